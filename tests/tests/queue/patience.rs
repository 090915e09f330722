//! Jobs that take longer than the server waits for an acknowledgement.

use std::fs;

use lapin::BasicProperties;
use tests::rabbitmq::{self, RabbitMq};
use tests::{Cluster, Plan, until};

use crate::{PATIENCE, bridge};

/// How often messages must go back to the queue, so that the test covers jobs beyond the server's time limit.
const RETURNS: usize = 3;

#[tokio::test(flavor = "multi_thread")]
async fn a_message_that_the_server_takes_back_while_its_job_runs_stays_one_job() {
    let folder = tempfile::tempdir().expect("a folder");
    // By default, the server checks its time limit once a minute. The limit itself can be short.
    let rabbit = RabbitMq::start_with("{consumer_timeout, 2000}, {channel_tick_interval, 500}").await;
    let (starts, end) = (folder.path().join("starts"), folder.path().join("end"));
    let lines = format!("cat >> {}\nwhile [ ! -e {} ]; do sleep 0.1; done", starts.display(), end.display());
    let script = rabbitmq::script(folder.path(), "slow", &lines);
    let plan = Plan::of(1).flag(format!("--script={}", script.display())).flag("--class=slow");
    let cluster = Cluster::start(plan.settings("[worker]\nslots = 4\n")).await;
    let bridge = bridge(&cluster, &rabbit, "bridge", &["--class", "slow"]);
    bridge.wait_for_output("[no-dead-letters]").await;
    bridge.wait_for_output("takes messages from work").await;
    let (_connection, channel) = rabbit.channel().await;
    let named = BasicProperties::default().with_message_id("17".into());
    for (line, properties) in
        [("same\n", BasicProperties::default()), ("same\n", BasicProperties::default()), ("named\n", named)]
    {
        rabbitmq::publish(&channel, "work", line.as_bytes(), properties).await;
    }
    until("the server has taken the messages back several times", PATIENCE, async || {
        (bridge.output().matches("Timeout value used: 2000 ms").count() >= RETURNS).then_some(())
    })
    .await;
    fs::write(end, "").expect("a file");
    until("every message is acknowledged", PATIENCE, async || (rabbit.size("work") == 0).then_some(())).await;
    let mut started: Vec<String> =
        fs::read_to_string(starts).expect("a file").lines().map(ToString::to_string).collect();
    started.sort();
    assert_eq!(started, ["named", "same", "same"]);
    let (_, jobs) = cluster.get(1, "/api/v1/jobs?class=slow").await.expect("an answer");
    assert_eq!(jobs["items"].as_array().map(Vec::len), Some(3));
    assert!(bridge.end().status.success());
}

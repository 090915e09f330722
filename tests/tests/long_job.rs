//! A job of ten minutes on machines with a network of their own. `scripts/test long-job` builds the newer program and runs it.

use std::fs;
use std::process::Command;
use std::time::Duration;

use serde_json::Value;
use tests::machines::{Machine, can_run};
use tests::{Machines, eventually, until};
use tokio::time::{Instant, sleep, sleep_until};

/// How long the job runs.
const JOB: Duration = Duration::from_secs(600);
/// How long its node is cut off, and the age of the job then: with `auto`, a fifth of that is waited for.
const CUT: Duration = Duration::from_secs(20);
const AGE_AT_CUT: Duration = Duration::from_secs(150);

fn job(machine: &Machine) -> Value {
    serde_json::from_str(&machine.shell("understudy job latest --json").out).unwrap_or_default()
}

#[tokio::test]
async fn an_at_most_once_job_starts_once_and_loses_no_byte_through_a_cut_an_upgrade_and_a_new_leader() {
    let Some(next) = std::env::var_os("UNDERSTUDY_NEXT_BIN").filter(|_| can_run()) else {
        return tests::needs::not_run(
            "it needs network namespaces and a newer program in UNDERSTUDY_NEXT_BIN",
        );
    };
    let mut machines = Machines::new(3);
    machines
        .iter()
        .for_each(|machine| machine.configure("[worker]\nallow = ['sh']\n[queue]\nlost_after = 'auto'"));
    machines.start(3).await;
    let folder = machines.folder().join("job");
    let at = folder.display();
    let script = format!(
        "echo started >> starts; n=0; end=$(($(date +%s) + {})); while [ $(date +%s) -lt $end ]; do \
         n=$((n + 1)); echo $n; sleep 0.1; done; echo $n > last",
        JOB.as_secs()
    );
    machines[0].must(&format!(
        "mkdir -m 777 {at}; cd {at}; \
         (set +e; understudy exec --at-most-once sh -c '{script}' > printed; echo $? > code) > errors 2>&1 &"
    ));
    let name =
        eventually("it runs", async || job(&machines[0])["attempts"][0]["node"].as_str().map(String::from))
            .await;
    let began = Instant::now();
    let runner = machines.iter().position(|machine| machine.node.name == name).expect("a machine");
    let other = (runner + 1) % 3;

    sleep_until(began + AGE_AT_CUT).await;
    machines[runner].must("ip link set eth0 down");
    sleep(CUT).await;
    println!("{}", machines[other].must("understudy nodes; understudy why latest"));
    machines[runner].must("ip link set eth0 up");
    machines.start(3).await;

    let level = machines[other].status()["level"].as_u64().expect("a level");
    machines.iter().for_each(|machine| machine.install(next.as_ref()));
    println!("{}", machines[other].must("understudy restart --all"));
    eventually("the level has risen", async || {
        (machines[other].status()["level"] == level + 1).then_some(())
    })
    .await;

    machines[other].must(&format!("understudy transfer {}", machines[other].node.name));
    machines[other].node.kill();
    eventually("another node leads", async || {
        machines[runner].status()["leader"]
            .as_str()
            .filter(|leader| *leader != machines[other].node.name)
            .map(drop)
    })
    .await;
    machines.start(3).await;

    let read = |file: &str| fs::read_to_string(folder.join(file)).unwrap_or_default();
    until("exec has ended", JOB, async || read("code").ends_with('\n').then_some(())).await;
    let ended = job(&machines[runner]);
    assert_eq!((read("code"), read("starts")), ("0\n".into(), "started\n".into()), "{}", read("errors"));
    assert_eq!(ended["attempts"].as_array().map(Vec::len), Some(1), "{}", ended["attempts"]);
    let expected = Command::new("seq").arg(read("last").trim()).output().expect("seq runs").stdout;
    assert!(read("printed").as_bytes() == expected, "{} of {} bytes", read("printed").len(), expected.len());
    println!("one start, and all {} bytes after {} s", expected.len(), began.elapsed().as_secs());
}

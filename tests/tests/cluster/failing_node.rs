//! One of three machines from `init` and `join` lacks a folder that the jobs of a batch read. Needs root and network namespaces.

use serde_json::Value;
use tests::account::join_line;
use tests::machines::{Machine, can_run};
use tests::{Machines, eventually};

const NAMED: &str = "c.example failed";

fn must(machine: &Machine, script: &str) -> String {
    let ended = machine.as_user(script);
    assert!(ended.status.success(), "{script}: {ended:?}");
    ended.out
}

fn jobs(machine: &Machine, filter: &str) -> Vec<Value> {
    let listed = must(machine, &format!("understudy jobs {filter} --json"));
    let listed: Value = serde_json::from_str(&listed).expect("JSON");
    listed["items"].as_array().expect("a list").clone()
}

/// Machines with two slots each. The third lacks `~/share`.
async fn three_machines() -> Machines {
    let mut machines = Machines::new(3);
    machines.iter_mut().for_each(Machine::give_own_home);
    machines[0].set_up("understudy init --slots 2").await;
    let join = format!("{} --slots 2", join_line(&machines[0].node));
    machines[1].set_up(&join).await;
    machines[2].set_up(&join).await;
    for machine in &machines[..2] {
        must(machine, "mkdir ~/share");
    }
    for name in ["b.example", "c.example"] {
        must(&machines[0], &format!("understudy run --node {name} -- true"));
    }
    machines
}

#[tokio::test]
async fn a_machine_that_fails_every_job_is_paused_and_named_and_retries_avoid_it() {
    if !can_run() {
        return;
    }
    let machines = three_machines().await;
    let first = &machines[0];
    let gate = machines.folder().join("gate");
    let script = format!("cd $HOME/share && until [ -e {} ]; do sleep 0.1; done # {{}}", gate.display());
    let submit = |name: &str, flags: &str| {
        must(
            first,
            &format!("seq 48 | understudy submit --each - --name {name} {flags} -- sh -c \"{script}\""),
        )
    };
    submit("once", "");
    eventually("why names the node", async || {
        let waiting = jobs(first, "--batch once --state queued");
        let why = must(first, &format!("understudy why {}", waiting.first()?["id"].as_str()?));
        why.contains("its batch is paused on c.example").then_some(())
    })
    .await;
    let running = jobs(first, "--batch once --state running --node a.example");
    assert_eq!(running.len(), 2);
    for job in running {
        assert_eq!(job["started_at"], job["submitted_at"], "the leader helps at once");
    }
    let shown = first.as_user("understudy batch show once");
    assert!(shown.err.contains(NAMED) && shown.err.contains("paused for the batch"), "{shown:?}");
    assert_eq!(must(first, "understudy run --node c.example -- echo other"), "other\n");

    std::fs::write(&gate, "").expect("a file");
    let waited = first.as_user("understudy wait --batch once");
    assert!(waited.status.code() == Some(3) && waited.err.contains(NAMED), "{waited:?}");
    let failed = jobs(first, "--batch once --state failed");
    assert!(failed.len() <= 8, "{}", waited.out);
    let page = format!(
        "curl -sSfL --noproxy '*' --cacert ~/.config/understudy/logins/*/ca.pem -b /dev/null -H 'Accept: text/html' \
         --data-urlencode \"token=$(understudy login --show-token)\" -d to=/batches/{} https://a.example:3002/login",
        failed[0]["batch"].as_str().expect("an id")
    );
    assert!(must(first, &page).contains(NAMED));

    let waited = first.as_user("understudy batch retry once; understudy wait --batch once");
    assert!(waited.status.success() && !waited.err.contains(NAMED), "{waited:?}");
    std::fs::remove_file(&gate).expect("a file");
    submit("chunks", "--chunk 2");
    eventually("three chunks have failed", async || {
        (jobs(first, "--batch chunks --state failed").len() >= 3).then_some(())
    })
    .await;
    std::fs::write(&gate, "").expect("a file");
    let waited = first.as_user("understudy wait --batch chunks");
    assert!(waited.err.contains(NAMED), "{waited:?}");

    for (name, attempts, counts) in [("halves", 1, "24 succeeded, 24 did not"), ("moved", 2, "48 succeeded")]
    {
        std::fs::remove_file(&gate).expect("a file");
        submit(name, &format!("--chunk 24 --max-attempts {attempts} --node b.example --node c.example"));
        std::fs::write(&gate, "").expect("a file");
        let waited = first.as_user(&format!("understudy wait --batch {name}"));
        assert!(waited.out.contains(counts) && waited.err.contains(NAMED), "{waited:?}");
    }

    submit("thrice", "--max-attempts 3");
    assert_eq!(must(first, "understudy wait --batch thrice"), "48 succeeded, 0 did not\n");
}

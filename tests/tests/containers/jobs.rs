//! Jobs that call `docker run`, on nodes that share this machine's daemon.

use std::process::Command;

use serde_json::{Value, json};
use tests::client::{fresh_key, id, job};
use tests::containers::docker;
use tests::shell::Bash;
use tests::{Cluster, Plan, eventually, needs};

/// An image with BusyBox. Dropping it removes its containers too.
struct Image(String);

impl Image {
    fn new() -> Option<Self> {
        if !needs::docker() || !needs::installed("busybox") {
            return None;
        }
        let name = format!("understudy-{}", fresh_key());
        // `ldd` lists nothing for a static one.
        let import = r#"program=$(command -v busybox)
            tar -ch "$program" $(ldd "$program" | grep -o '/[^ ]*') | docker import -c "ENTRYPOINT [\"$program\"]" - "$0""#;
        let imported = Command::new("sh").args(["-c", import, &name]).output().expect("a shell");
        assert!(imported.status.success(), "{imported:?}");
        Some(Self(name))
    }

    /// A job in which `$RUN` stands for the usual options and the image.
    fn job(&self, script: &str) -> Value {
        let mut job = job("sh", script);
        job["env"] = json!({"RUN": format!("--network none {}", self.0)});
        job["max_attempts"] = json!(1);
        job
    }

    /// A job whose container ignores SIGTERM, as a process 1 does.
    fn sleeper(&self) -> Value {
        self.job("docker run --rm $RUN sleep 600")
    }

    /// One line for each container.
    fn listed(&self, format: &str) -> Vec<String> {
        let listed =
            docker(&["ps", "--all", "--filter", &format!("ancestor={}", self.0), "--format", format]);
        listed.lines().map(String::from).collect()
    }

    fn states(&self) -> Vec<String> {
        let mut states = self.listed("{{.State}}");
        states.sort();
        states
    }

    async fn wait_for(&self, states: &[&str]) {
        eventually(&format!("the containers are {states:?}"), async || {
            (self.states() == states).then_some(())
        })
        .await;
    }
}

impl Drop for Image {
    fn drop(&mut self) {
        let remove = r#"images=$(docker ps -a --filter "ancestor=$0" --format '{{.Image}}')
            docker ps -aq --filter "ancestor=$0" | xargs -r docker rm -f; docker rmi -f $images "$0""#;
        let _ = Command::new("sh").args(["-c", remove, &self.0]).output();
    }
}

fn typed(cluster: &Cluster, script: &str) -> String {
    Bash { program: tests::process::program(), server: cluster.urls(), folder: cluster.folder() }
        .printed(script)
}

#[tokio::test]
async fn containers_end_before_the_slot_is_free_however_their_job_ends() {
    let Some(image) = Image::new() else { return };
    let cluster = Cluster::start(Plan::of(1).slots(1)).await;
    let client = cluster.client(1);
    // The name is free only once the container of the attempt before is gone.
    let named = image.job(&format!("docker container run --rm --name {} $RUN sleep 600", image.0));
    let first = client.submit(&named).await;
    image.wait_for(&["running"]).await;
    typed(&cluster, &format!("u requeue {}", id(&first)));
    let attempts = || image.listed(r#"{{.Label "understudy.attempt"}} {{.State}}"#);
    eventually("only the second attempt has a container", async || {
        (attempts() == ["2 running"]).then_some(())
    })
    .await;
    let list = image.job(&format!("docker ps -aq --filter ancestor={}", image.0));
    let next = client.submit(&list).await;
    let printed =
        typed(&cluster, &format!("u cancel {} >&2; u wait {1} >&2; u output {1}", id(&first), id(&next)));
    assert_eq!(printed, "");

    let mut late = image.sleeper();
    late["timeout"] = json!("3s");
    assert_eq!(client.run(&late).await["reason"], "timeout");
    assert!(image.states().is_empty());

    let script =
        "docker run -dit $RUN sleep 600; mkfifo up; docker run $RUN sh -c 'echo; sleep 600' >up & read _ <up";
    assert_eq!(client.run(&image.job(script)).await["state"], "succeeded");
    assert_eq!(image.states(), ["exited", "running"], "only the detached one runs");

    let script = r#"docker run --cidfile id $RUN true; made=$(docker commit "$(cat id)")
        docker run -d --rm --network none "$made" sleep 600"#;
    assert_eq!(client.run(&image.job(script)).await["state"], "succeeded");
    assert_eq!(image.states(), ["exited", "exited", "running", "running"], "an image passes no label on");
}

#[tokio::test]
async fn a_step_of_sbatch_finds_the_link_without_a_path() {
    let Some(image) = Image::new() else { return };
    let cluster = Cluster::start(Plan::of(1)).await;
    let step = format!("srun --export=NONE docker run --rm --network none {} sleep 600", image.0);
    typed(&cluster, &format!("u slurm install bin; bin/sbatch --wrap '{step}'"));
    image.wait_for(&["running"]).await;
    assert_eq!(image.listed(r#"{{.Label "understudy.attempt"}}"#), ["1"]);
}

#[tokio::test]
async fn a_container_gets_the_memory_limit_of_its_job_unless_it_has_one() {
    let Some(image) = Image::new() else { return };
    let cluster = Cluster::start(Plan::of(1)).await;
    for (options, reason) in [
        ("", json!("memory")),
        ("-m 400m", Value::Null),
        ("-m 100m", json!("exit")),
        ("--memory-reservation 300m", Value::Null),
    ] {
        let mut job = image
            .job(&format!("docker run --rm {options} $RUN dd if=/dev/zero of=/dev/null bs=200M count=1"));
        job["memory"] = json!("100MiB");
        let ended = cluster.client(1).run(&job).await;
        assert_eq!(ended["reason"], reason, "{options}: {ended}");
    }
    let step =
        format!("docker run --rm --network none {} dd if=/dev/zero of=/dev/null bs=200M count=1", image.0);
    let script = format!(
        "u slurm install bin >&2; bin/sbatch --wait --mem 100M -o out --wrap '{step}; true' >&2 || cat out; bin/sacct -o state%20"
    );
    let printed = typed(&cluster, &script);
    assert!(printed.contains("oom_kill event") && printed.contains("OUT_OF_MEMORY"), "{printed}");
}

#[tokio::test]
async fn containers_survive_a_restart_and_end_with_their_killed_node() {
    let Some(image) = Image::new() else { return };
    let mut cluster = Cluster::start(Plan::of(1)).await;
    let mut other = Cluster::start(Plan::of(1)).await;
    cluster.client(1).submit(&image.sleeper()).await;
    image.wait_for(&["running"]).await;
    other.client(1).submit(&image.sleeper()).await;
    image.wait_for(&["running", "running"]).await;
    let before = image.listed("{{.ID}} {{.State}}");
    typed(&cluster, "u restart --all");
    assert_eq!(image.listed("{{.ID}} {{.State}}"), before);

    // Nobody is left to end the container of the other node, until that starts again.
    other.pause(1);
    typed(&other, &format!("kill -9 $(cat /proc/{}/task/*/children)", other.node(1).pid()));
    other.kill(1);
    assert_eq!(image.listed("{{.ID}} {{.State}}"), before);
    // Docker lists the newest first.
    let orphan = before[0].clone();
    other.restart(1);
    eventually("the next start ends it", async || {
        (!image.listed("{{.ID}} {{.State}}").contains(&orphan)).then_some(())
    })
    .await;
    other.kill(1);
    image.wait_for(&["running"]).await;
    assert_eq!(image.listed("{{.ID}} {{.State}}"), before[1..]);

    cluster.kill(1);
    image.wait_for(&[]).await;
}

#[tokio::test]
async fn the_link_knows_which_options_of_this_docker_take_a_value() {
    let Some(image) = Image::new() else { return };
    let cluster = Cluster::start(Plan::of(1)).await;
    // A stand-in prints what it gets. After a switch `-d` is an option, and otherwise a value.
    let mut script =
        String::from("printf '#!/bin/sh\\necho \"$2\"' >docker; chmod +x docker; PATH=${PATH%%:*}:$PWD\n");
    let mut options = Vec::new();
    for line in docker(&["run", "--help"]).lines() {
        if !line.starts_with("  -") && !line.starts_with("      --") {
            continue;
        }
        let usage = line.trim_start().split("  ").next().unwrap_or_default();
        let is_switch = usage.rsplit(' ').next().is_some_and(|last| last.starts_with('-'));
        for name in usage.split([' ', ',']).filter(|word| word.starts_with('-')) {
            script += &format!("docker run {name} -d image\n");
            options.push((name.to_owned(), is_switch));
        }
    }
    let ended = cluster.client(1).run(&image.job(&script)).await;
    let printed = typed(&cluster, &format!("u output {}", id(&ended)));
    assert!(options.len() > 90 && printed.lines().count() == options.len(), "{ended}");
    for ((name, is_switch), line) in options.iter().zip(printed.lines()) {
        assert_eq!(line == name, *is_switch, "{name}");
    }
}

//! Jobs that call a stand-in for `docker`. The stage `containers` has tests with the real one.

use std::os::unix::fs::PermissionsExt as _;

use super::chunks::{chunk_of, records, scripts};
use super::*;
use crate::DockerSettings;

/// A container is a file that is named by its label, in the folder of a daemon. It runs until it is killed or removed.
const STAND_IN: &str = r#"#!/bin/sh
top=${0%/*}; echo "$*" >>"$top/calls"; daemon=${DOCKER_HOST:-usual}
if [ "$1" = -H ]; then daemon=$2; shift 2; fi
mkdir -p "$top/$daemon"; cd "$top/$daemon"
for word; do case $word in *understudy.record=*) id=${word##*=} ;; esac; done
if [ -e ../hangs ] && [ "$1" != run ]; then exec sleep 1000; fi
case $1 in
  run) [ -e ../late ] || echo running >"${id:-unlabelled}"; eval "${CLIENT:-}" ;;
  ps) if [ -e "$id" ]; then echo "$id $(cat "$id")"; elif [ -e ../late ]; then mv ../late "$id"; fi ;;
  kill) echo exited >"$word" ;;
  rm) rm "$word" ;;
  events) cat ../events ;;
esac
"#;

struct Docker {
    folder: TempDir,
}

impl Docker {
    fn new() -> Self {
        let docker = Self { folder: TempDir::new().unwrap() };
        // A file that this process has had open for writing could be busy in a child that another test has just forked.
        let mut write = Command::new("sh");
        write.args(["-c", r#"printf %s "$0" >"$1""#, STAND_IN]).arg(docker.path("docker"));
        assert!(write.status().unwrap().success());
        fs::set_permissions(docker.path("docker"), fs::Permissions::from_mode(0o700)).unwrap();
        docker
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    fn node(&self, name: &str) -> Fixture {
        let docker = Some(DockerSettings { program: self.path("docker"), cluster: protocol::ClusterId(7) });
        Fixture::with_settings(
            ExecutorSettings { docker, ..settings(&self.path(name), BTreeMap::new()) },
            None,
        )
    }

    /// The job has a `PATH` of its own, with the stand-in.
    fn job(&self, script: &str) -> JobSpec {
        let path = format!("{}:/usr/bin:/bin", self.folder.path().display());
        JobSpec { env: [("PATH".to_owned(), path)].into(), ..sh(script) }
    }

    fn calls(&self) -> Vec<String> {
        fs::read_to_string(self.path("calls")).unwrap_or_default().lines().map(String::from).collect()
    }

    /// The states of a daemon's containers.
    fn states(&self, daemon: &str) -> Vec<String> {
        let files = fs::read_dir(self.path(daemon)).into_iter().flatten().flatten();
        files.filter_map(|file| Some(fs::read_to_string(file.path()).ok()?.trim().to_owned())).collect()
    }

    /// Starts job 1, and waits for its container.
    fn start(&self, node: &Fixture, daemon: &str) {
        let script = format!("CLIENT='exec sleep 1000' docker -H {daemon} run --rm image");
        node.executor.run(&dispatch(1, self.job(&script)));
        eventually(|| (self.states(daemon) == ["running"]).then_some(()));
    }
}

#[test]
fn containers_get_labels_and_the_limit_and_other_calls_stay_as_they_are() {
    let docker = Docker::new();
    let node = docker.node("scratch");
    node.run_to_end(1, docker.job("true"));
    node.run_to_end(2, docker.job("docker run -d image; docker images keeper"));
    assert_eq!(docker.calls(), ["run -d image", "images keeper"]);
    let script = r#"env -i PATH="$PATH" setsid -w docker run a; docker run -m 1g b"#;
    node.run_to_end(3, JobSpec { memory_bytes: 500_000_000, ..docker.job(script) });
    let calls = docker.calls();
    let labels =
        format!("cluster={:032} --label=understudy.job={} --label=understudy.attempt=1", 7, JobId(3));
    assert!(calls[2].starts_with(&format!("run --label=understudy.{labels}")), "{calls:?}");
    assert!(calls[2].ends_with(" --memory=500000000 --memory-swap=500000000 a"), "{calls:?}");
    assert!(calls[3].ends_with(" -m 1g b") && !calls[3].contains("--memory"), "{calls:?}");
    let mut states = docker.states("usual");
    states.sort();
    assert_eq!(states, ["exited", "exited", "running"]);
}

#[test]
fn the_link_is_docker_when_it_is_resolved_or_mounted_and_images_do_not_get_its_label() {
    let docker = Docker::new();
    let script = r#"link=$(readlink -f "$(command -v docker)"); "$link" --version; docker create -v "$link:/d" a
        docker commit a image"#;
    docker.node("scratch").run_to_end(1, docker.job(script));
    let create = format!("create -v {}:/d a", docker.path("docker").display());
    assert_eq!(
        docker.calls(),
        ["--version", &create, r#"commit --change=LABEL understudy.record="" a image"#]
    );
}

#[test]
fn a_typed_command_with_the_path_of_docker_gets_the_link_also_in_a_chunk() {
    let docker = Docker::new();
    let node = docker.node("scratch");
    let mut items = scripts(&[protocol::EXEC_SCRIPT]);
    items[0].args = vec![docker.path("docker").to_str().unwrap().into(), "run".into(), "image".into()];
    node.run_to_end(1, JobSpec { args: items[0].args.clone(), ..sh(protocol::EXEC_SCRIPT) });
    node.run_to_end(2, chunk_of(&items, &sh("")));
    assert_eq!(docker.states("usual"), ["exited", "exited"]);
}

#[test]
fn containers_end_at_the_daemon_that_their_job_has_named() {
    let docker = Docker::new();
    let script = "docker -H one run --rm image; DOCKER_HOST=two docker run image";
    docker.node("scratch").run_to_end(1, docker.job(script));
    assert_eq!([docker.states("one"), docker.states("two")], [vec![], vec!["exited"]]);
}

#[test]
fn a_script_named_docker_that_calls_the_next_one_runs_once() {
    let docker = Docker::new();
    let script = r#"printf '#!/bin/sh\necho wrapped; exec %s "$@"\n' "$(command -v docker)" >docker; chmod +x docker
        PATH=$PWD:$PATH docker run --rm image; PATH=$PWD:/usr/bin:/bin docker run --rm image"#;
    let outcome = docker.node("scratch").run_to_end(1, docker.job(script));
    assert_eq!(&outcome.output[..], b"wrapped\nwrapped\n");
    assert_eq!(docker.calls().iter().filter(|call| call.starts_with("run --label")).count(), 2);
}

#[test]
fn a_container_that_is_created_after_the_cancel_is_removed() {
    let docker = Docker::new();
    let node = docker.node("scratch");
    fs::write(docker.path("late"), "created\n").unwrap();
    // The call stays recent, however slow this machine is.
    let client =
        format!("touch -d tomorrow {:?}/*/*; echo $$; exec sleep 1000", node.scratch.join("containers"));
    node.executor.run(&dispatch(1, docker.job(&format!("CLIENT='{client}' docker run image"))));
    node.printed_pids(attempt(1), 1);
    node.executor.kill(attempt(1));
    node.wait_for_end(attempt(1));
    assert!(!docker.path("late").exists() && docker.states("usual").is_empty(), "{:?}", docker.calls());
}

#[test]
fn the_containers_of_an_item_end_before_the_next_and_may_fail_it_for_memory() {
    let docker = Docker::new();
    fs::write(docker.path("events"), "container oom\n").unwrap();
    let list = format!("ls {:?}", docker.path("usual"));
    let items = scripts(&["docker run --rm image", &list, "CLIENT='exit 137' docker run --rm image"]);
    let like = JobSpec { memory_bytes: 500_000_000, ..docker.job("") };
    let records = records(&docker.node("scratch").run_to_end(1, chunk_of(&items, &like)));
    let reasons: Vec<_> = records.values().map(|record| record.reason).collect();
    assert_eq!((reasons, &records[&2].stdout[..]), (vec![None, None, Some(FailureReason::Memory)], &b""[..]));
}

#[test]
fn a_node_ends_the_containers_of_a_killed_supervisor_and_no_others() {
    let docker = Docker::new();
    let (node, other) = (docker.node("scratch"), docker.node("other"));
    docker.start(&other, "one");
    node.executor.run(&dispatch(1, docker.job("docker -H one run --rm image; kill -9 $PPID; sleep 1000")));
    assert_eq!(node.wait_for_end(attempt(1)).end, AttemptEnd::Failure(FailureReason::Lost));
    assert_eq!(docker.states("one"), ["running"]);
    other.executor.kill_all();
}

#[test]
fn a_daemon_that_hangs_frees_the_slot_and_its_containers_end_once_it_answers() {
    let docker = Docker::new();
    let node = docker.node("scratch");
    docker.start(&node, "one");
    fs::write(docker.path("hangs"), "").unwrap();
    node.executor.kill(attempt(1));
    node.wait_for_end(attempt(1));
    assert_eq!(docker.states("one"), ["running"]);
    fs::remove_file(docker.path("hangs")).unwrap();
    eventually(|| docker.states("one").is_empty().then_some(()));
}

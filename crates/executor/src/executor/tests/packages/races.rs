//! Jobs race for one environment, and none uses half of it.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;

use parking_lot::Mutex;

use super::*;

const WHEEL: &str = "rates-1.0-py3-none-any.whl";

/// Serves the lab's wheel, but not while a test holds `gate`. So a build has an environment without packages until then.
struct Server {
    requirement: String,
    gate: Arc<Mutex<()>>,
    requests: Receiver<()>,
}

impl Server {
    fn start(lab: &Lab) -> Self {
        let wheel = fs::read(lab.path("wheels").join(WHEEL)).unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let (sender, requests) = channel();
        let requirement = format!("rates @ http://{}/{WHEEL}", listener.local_addr().unwrap());
        let server = Self { requirement, gate: Arc::default(), requests };
        let gate = Arc::clone(&server.gate);
        std::thread::spawn(move || {
            for mut stream in listener.incoming().flatten() {
                let head =
                    BufReader::new(&stream).lines().map_while(Result::ok).take_while(|line| !line.is_empty());
                let has_body = head.collect::<String>().starts_with("GET");
                let _ = sender.send(());
                drop(gate.lock());
                let _ = write!(
                    stream,
                    "HTTP/1.1 200 OK\r\nContent-Length: {}\r\nConnection: close\r\n\r\n",
                    wheel.len()
                );
                let _ = stream.write_all(if has_body { &wheel } else { &[] });
            }
        });
        server
    }

    fn job(&self) -> JobSpec {
        with_packages(&self.requirement, sh("rate"))
    }

    fn wait_for_request(&self) {
        self.requests.recv_timeout(TIMEOUT).unwrap();
    }
}

fn wait_until_installing(fixture: &Fixture, attempts: usize) {
    eventually(|| {
        let progress = fixture.outputs.progress();
        (progress.iter().filter(|shown| shown.text == "installing packages").count() == attempts)
            .then_some(())
    });
}

/// The supervisor of the only build, and its processes.
fn processes_of_build(lab: &Lab) -> Vec<i32> {
    let processes = tree(Path::new(PROC), supervisor_pid(&lab.path("data")), 100);
    assert!(processes.len() > 1);
    processes
}

#[test]
fn one_build_serves_all_jobs_although_the_first_is_cancelled_and_their_limits_are_small() {
    let Some(lab) = Lab::new() else { return };
    let (server, fixture) = (Server::start(&lab), lab.start());
    let gate = server.gate.lock();
    fixture.executor.run(&dispatch(1, JobSpec { timeout_ms: Some(1), memory_bytes: 1, ..server.job() }));
    server.wait_for_request();
    let building = lab.venvs();
    for number in 2..=4 {
        fixture.executor.run(&dispatch(number, server.job()));
    }
    wait_until_installing(&fixture, 4);
    fixture.executor.kill(attempt(1));
    assert_eq!(fixture.wait_for_end(attempt(1)).error.unwrap(), "cancelled");
    assert_eq!(fixture.remove_unused(), 0);
    drop(gate);
    for _ in 2..=4 {
        assert_eq!(printed(&fixture.outcomes.recv_timeout(TIMEOUT).unwrap().1), "1.0\n");
    }
    assert_eq!((building.len(), lab.venvs()), (1, building));
}

#[test]
fn a_build_stops_when_nobody_waits_and_begins_again_after_a_handover() {
    let Some(lab) = Lab::new() else { return };
    let (server, fixture) = (Server::start(&lab), lab.start());
    let gate = server.gate.lock();
    fixture.executor.run(&dispatch(1, server.job()));
    server.wait_for_request();
    let processes = processes_of_build(&lab);
    fixture.executor.kill(attempt(1));
    fixture.wait_for_end(attempt(1));
    wait_until_gone(&processes);
    eventually(|| lab.venvs().is_empty().then_some(()));
    drop(gate);

    let server = Server::start(&lab);
    let gate = server.gate.lock();
    fixture.executor.run(&dispatch(2, server.job()));
    server.wait_for_request();
    let processes = processes_of_build(&lab);
    let fixture = handover::restarted(fixture, || assert!(!processes.iter().any(|pid| is_running(*pid))));
    drop(gate);
    assert_eq!(printed(&fixture.wait_for_end(attempt(2))), "1.0\n");
}

#[test]
fn a_build_ends_with_a_killed_node_and_its_half_environment_is_removed() {
    let Some(lab) = Lab::new() else { return };
    let server = Server::start(&lab);
    let gate = server.gate.lock();
    let mut node = Command::new(std::env::current_exe().unwrap());
    node.arg(TEST_NODE).arg(lab.path("data")).arg("rate").env(TEST_PACKAGES, &server.requirement);
    let mut node = node.stdin(Stdio::null()).spawn().unwrap();
    server.wait_for_request();
    let processes = processes_of_build(&lab);
    node.kill().unwrap();
    node.wait().unwrap();
    wait_until_gone(&processes);
    let half = lab.venvs().pop().unwrap();
    assert!(half.join("bin/python").exists());
    drop(gate);
    let fixture = lab.start();
    assert_eq!(printed(&fixture.outcome(server.job())), "1.0\n");
    eventually(|| (!half.exists()).then_some(()));
}

#[test]
fn a_full_disk_and_a_missing_uv_return_the_jobs_and_leave_no_environment() {
    if !hung_shares::has_own_mounts_if("true", "no root") {
        return;
    }
    let Some(lab) = Lab::new() else { return };
    lab.add_wheel("1.0", 16 << 20);
    let folder = lab.settings().environments.folder;
    fs::create_dir_all(&folder).unwrap();
    let mount = |options| {
        assert!(
            Command::new("mount")
                .args(["-t", "tmpfs", "-o", options, "tmpfs"])
                .arg(&folder)
                .status()
                .unwrap()
                .success()
        );
    };
    // The cache has room for the package, and the environment for half of it.
    mount("size=24m");
    let runtime = Runtime::new().unwrap();
    let start = |settings| {
        let (sender, events) = channel();
        let on_event = move |event| drop(sender.send(event));
        let executor =
            Executor::start(runtime.handle().clone(), settings, AttemptOutputs::default(), None, on_event);
        (executor.unwrap(), events)
    };
    let run = |executor: &Executor, number| executor.run(&dispatch(number, lab.needing("rates", sh("rate"))));
    let mut without_uv = lab.settings();
    without_uv.environments.find_uv = || None;
    let (executor, events) = start(without_uv);
    run(&executor, 1);
    assert_eq!(events.recv_timeout(TIMEOUT).unwrap(), ExecutorEvent::NotStarted(attempt(1)));
    executor.kill_all();

    let (executor, events) = start(lab.settings());
    (1..=3).for_each(|number| run(&executor, number));
    let ExecutorEvent::Lacks(lacks) = events.recv_timeout(TIMEOUT).unwrap() else {
        panic!("the node is told first")
    };
    assert_eq!(lacks.for_all.as_deref(), Some(crate::DISK_SPACE));
    let mut ends = std::iter::repeat_with(|| events.recv_timeout(TIMEOUT).unwrap())
        .filter(|event| !matches!(event, ExecutorEvent::Lacks(_)));
    for end in ends.by_ref().take(3) {
        assert!(matches!(end, ExecutorEvent::NotStarted(_)), "{end:?}");
    }
    assert_eq!(fs::read_dir(&folder).unwrap().count(), 0);
    mount("remount,size=64m");
    run(&executor, 4);
    let Some(ExecutorEvent::Ended(_, outcome)) = ends.next() else { panic!("there is room now") };
    assert_eq!(printed(&outcome), "1.0\n");
    executor.kill_all();
    assert!(Command::new("umount").arg("--lazy").arg(&folder).status().unwrap().success());
}

//! Tests with a share that hangs: a stopped `bindfs` stands for its server. They need root, and otherwise print `not run: …` and pass.

use std::process::Child;

use worker::MissingResources;

use super::*;

/// Set for a test that runs in a mount namespace of its own.
const IS_APART: &str = "HAS_OWN_MOUNTS";
const BINDFS: [&str; 3] = ["bindfs", "-f", "-oattr_timeout=600,entry_timeout=600"];

/// Runs the calling test again with mounts of its own, so that nothing else meets its share. Returns true in that run.
fn has_own_mounts() -> bool {
    has_own_mounts_if("command -v bindfs && : </dev/fuse", "no root, bindfs or /dev/fuse")
}

/// The same if the script `check` succeeds there. Otherwise the test is not run, for the reason `lack`.
pub(super) fn has_own_mounts_if(check: &str, lack: &str) -> bool {
    if std::env::var_os(IS_APART).is_some() {
        return true;
    }
    let tried = Command::new("unshare").args(["--mount", "sh", "-c", check]).output();
    if !tried.is_ok_and(|tried| tried.status.success()) {
        println!("not run: {lack}");
        return false;
    }
    let mut again = Command::new("unshare");
    again.arg("--mount").arg(std::env::current_exe().unwrap()).env(IS_APART, "1");
    let ended = again.args(["--exact", std::thread::current().name().unwrap()]).output().unwrap();
    let printed = String::from_utf8_lossy(&ended.stdout);
    assert!(printed.contains("ok. 1 passed"), "{printed}{}", String::from_utf8_lossy(&ended.stderr));
    false
}

/// A share whose entries the kernel keeps in its cache, as that of NFS does.
struct Share {
    server: Child,
    path: String,
    folder: TempDir,
}

fn mount(served: &Path, path: &str, options: &[&str]) -> Child {
    fs::create_dir_all(path).unwrap();
    let server =
        Command::new(BINDFS[0]).args(&BINDFS[1..]).args(options).arg(served).arg(path).spawn().unwrap();
    eventually(|| Path::new(path).join("work").exists().then_some(()));
    server
}

impl Share {
    fn new() -> Self {
        let folder = TempDir::new().unwrap();
        let served = folder.path().join("served");
        fs::create_dir_all(served.join("work")).unwrap();
        let path = folder.path().join("share").to_str().unwrap().to_owned();
        Self { server: mount(&served, &path, &[]), path, folder }
    }

    /// A share of this one. While this one hangs, its server accepts calls, which then survive KILL.
    fn passed_on(&self) -> Self {
        let folder = TempDir::new().unwrap();
        let path = folder.path().join("share").to_str().unwrap().to_owned();
        // With one thread, the server accepts only the first call, and KILL ends those that wait behind it.
        let server = mount(Path::new(&self.path), &path, &["--multithreaded"]);
        Self { server, path, folder }
    }

    fn signal(&self, signal: Signal) {
        kill(Pid::from_raw(i32::try_from(self.server.id()).unwrap()), signal).unwrap();
    }

    fn hang(&self) {
        self.signal(Signal::SIGSTOP);
        let pid = Pid::from_raw(i32::try_from(self.server.id()).unwrap());
        nix::sys::wait::waitpid(pid, Some(nix::sys::wait::WaitPidFlag::WUNTRACED)).unwrap();
    }

    fn job(&self, folder: &str, script: &str) -> JobSpec {
        let mut spec = sh(script);
        spec.extensions.workdir = Some(format!("{}/{folder}", self.path));
        spec
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        let _ = self.server.kill();
        // It is not awaited, because it may itself wait for a share.
        let _ = Command::new("umount").args(["--lazy", "--no-canonicalize", &self.path]).status();
    }
}

/// An executor whose runtime has few threads, and what it has reported.
struct Node {
    executor: Executor,
    events: Receiver<ExecutorEvent>,
    lacks: MissingResources,
    /// `None` for an attempt that was given back.
    ended: BTreeMap<u128, Option<Outcome>>,
    runtime: Runtime,
}

impl Node {
    fn new(settings: ExecutorSettings, handover: Option<crate::ExecutorHandover>) -> Self {
        let mut builder = tokio::runtime::Builder::new_multi_thread();
        let runtime = builder.worker_threads(1).max_blocking_threads(2).enable_all().build().unwrap();
        let (sender, events) = channel();
        let on_event = move |event| drop(sender.send(event));
        let outputs = AttemptOutputs::default();
        let executor =
            Executor::start(runtime.handle().clone(), settings, outputs, handover, on_event).unwrap();
        Self { executor, events, lacks: MissingResources::default(), ended: BTreeMap::new(), runtime }
    }

    fn wait_until(&mut self, holds: impl Fn(&Self) -> bool) {
        while !holds(self) {
            match self.events.recv_timeout(TIMEOUT).unwrap() {
                ExecutorEvent::Lacks(lacks) => self.lacks = lacks,
                ExecutorEvent::Ended(attempt, outcome) => _ = self.ended.insert(attempt.job.0, Some(outcome)),
                ExecutorEvent::NotStarted(attempt) => _ = self.ended.insert(attempt.job.0, None),
                other => panic!("{other:?}"),
            }
        }
    }

    fn end_of(&mut self, job: u128) -> Option<Outcome> {
        self.wait_until(|node| node.ended.contains_key(&job));
        self.ended.remove(&job).unwrap()
    }

    fn must_succeed(&mut self, spec: JobSpec) {
        self.executor.run(&dispatch(0, spec));
        assert_eq!(self.end_of(0).unwrap().end, AttemptEnd::Success);
    }
}

fn thread_count() -> usize {
    fs::read_dir("/proc/self/task").unwrap().count()
}

#[test]
fn jobs_on_a_hung_share_are_given_back_while_others_run() {
    if !has_own_mounts() {
        return;
    }
    let (share, scratch) = (Share::new(), TempDir::new().unwrap());
    let mut node = Node::new(settings(scratch.path(), BTreeMap::new()), None);
    let mut healthy = sh("true");
    healthy.extensions.workdir = Some(share.folder.path().join("served").to_str().unwrap().to_owned());
    // The check of a missing folder goes on while the share hangs.
    node.executor.run(&dispatch(1, share.job("missing", "true")));
    assert_eq!(node.end_of(1), None);
    share.hang();

    let mut in_environment = sh("true");
    in_environment.extensions.client_env.insert("VIRTUAL_ENV".into(), format!("{}/venv", share.path));
    let mut specs =
        vec![share.job("work", "true"), sh(&format!("#!{}/python\n", share.path)), in_environment];
    specs.extend((0..200).map(|number| share.job(&number.to_string(), "true")));
    for (job, spec) in (1..).zip(&specs) {
        node.executor.run(&dispatch(job, spec.clone()));
    }
    node.must_succeed(healthy.clone());
    node.wait_until(|node| node.ended.len() == specs.len());
    assert!(std::mem::take(&mut node.ended).values().all(Option::is_none));
    assert_eq!(node.lacks.hung, [share.path.clone()].into());
    assert_eq!(node.lacks.clone().for_level(5).for_all, None);
    assert_eq!(node.lacks.clone().for_level(4).for_all, Some(format!("an answer from {}", share.path)));

    let before = thread_count();
    for job in 1..=200 {
        node.executor.run(&dispatch(job, share.job(&format!("more/{job}"), "true")));
        assert_eq!(node.end_of(job), None);
    }
    assert!(thread_count() <= before, "no thread is sent to a folder that is known to hang");
    node.must_succeed(healthy);

    share.signal(Signal::SIGCONT);
    node.wait_until(|node| node.lacks.hung.is_empty());
    assert_eq!(node.lacks.clone().for_level(4).for_all, None);
    node.must_succeed(share.job("work", "true"));
}

#[test]
fn a_share_that_has_answered_late_gets_the_time_to_start_a_job() {
    /// More than a probe waits.
    const DELAY: Duration = Duration::from_secs(4);
    if !has_own_mounts() {
        return;
    }
    let (share, scratch) = (Share::new(), TempDir::new().unwrap());
    let mut node = Node::new(settings(scratch.path(), BTreeMap::new()), None);
    share.hang();
    node.executor.run(&dispatch(1, share.job("work", "true")));
    assert_eq!(node.end_of(1), None);
    std::thread::sleep(DELAY);
    share.signal(Signal::SIGCONT);
    node.wait_until(|node| node.lacks.hung.is_empty());

    share.hang();
    node.executor.run(&dispatch(1, share.job("work", "true")));
    std::thread::sleep(DELAY);
    share.signal(Signal::SIGCONT);
    assert_eq!(node.end_of(1).unwrap().end, AttemptEnd::Success);
}

#[test]
fn after_the_time_limit_results_outlast_a_short_hang_but_not_a_long_one() {
    const LIMIT_MS: u64 = 5_000;
    if !has_own_mounts() {
        return;
    }
    let scratch = TempDir::new().unwrap();
    let shares = [Share::new(), Share::new()];
    let mut node = Node::new(settings(scratch.path(), BTreeMap::new()), None);
    for (job, share) in (1..).zip(&shares) {
        let marks = share.folder.path();
        let script = format!(
            "echo kept >out; cd '{}'; echo $$ >pid; until [ -e end ]; do sleep 0.02; done",
            marks.display()
        );
        let mut spec = share.job("work", &script);
        spec.extensions.outputs = vec!["out".to_owned()];
        spec.timeout_ms = Some(LIMIT_MS);
        node.executor.run(&dispatch(job, spec));
        let pid = eventually(|| fs::read_to_string(marks.join("pid")).ok()?.trim().parse().ok());
        share.hang();
        fs::write(marks.join("end"), "").unwrap();
        wait_until_gone(&[pid]);
    }
    node.wait_until(|node| node.lacks.hung.len() == shares.len());
    std::thread::sleep(Duration::from_millis(2 * LIMIT_MS));
    shares[0].signal(Signal::SIGCONT);
    assert_eq!(node.end_of(1).unwrap().files["out"], "kept\n");
    let ended = loop {
        if let ExecutorEvent::Ended(_, outcome) = node.events.recv_timeout(2 * TIMEOUT).unwrap() {
            break outcome;
        }
    };
    assert_eq!(ended.end, AttemptEnd::Failure(FailureReason::Timeout));
}

#[test]
fn a_name_that_leads_elsewhere_has_no_personal_folder_to_wait_for() {
    let write = vec!["/srv/lab/{submitter}".to_owned(), "/srv/all".to_owned()];
    let isolation = crate::IsolationSettings { enabled: true, write, ..crate::IsolationSettings::default() };
    let needed = |name: &str| isolation.needed_paths(&JobSpec { submitter: name.to_owned(), ..sh("true") });
    assert_eq!(needed("ada"), ["/srv/lab/ada", "/srv/all"]);
    for name in ["", "..", "../../mnt", "ada/link"] {
        assert_eq!(needed(name), ["/srv/all"], "{name}");
    }
}

#[test]
fn results_on_a_hung_share_wait_through_a_restart_until_a_cancel() {
    if !has_own_mounts() {
        return;
    }
    let (share, scratch) = (Share::new(), TempDir::new().unwrap());
    let mut node = Node::new(settings(scratch.path(), BTreeMap::new()), None);
    let marks = share.folder.path();
    for job in 1..=2 {
        let script = format!(
            "echo kept >out{job}; cd '{}'; echo $$ >{job}; until [ -e end ]; do sleep 0.02; done",
            marks.display()
        );
        let mut spec = share.job("work", &script);
        spec.extensions.outputs = vec![format!("out{job}")];
        node.executor.run(&dispatch(job, spec));
    }
    let pid_of = |job| eventually(|| fs::read_to_string(marks.join(job)).ok()?.trim().parse().ok());
    let pids = ["1", "2"].map(pid_of);
    share.hang();
    fs::write(marks.join("end"), "").unwrap();
    wait_until_gone(&pids);
    node.executor.kill(attempt(2));
    let cancelled = node.end_of(2).unwrap();
    assert!(cancelled.error.unwrap().contains(&format!("{} does not answer", share.path)));

    let handover = node.runtime.block_on(node.executor.hand_over()).unwrap();
    let bytes = postcard::to_allocvec(&handover).unwrap();
    // Its files stay open, as they do when another program is executed.
    std::mem::forget(handover);
    drop(node);
    let mut node = Node::new(settings(scratch.path(), BTreeMap::new()), postcard::from_bytes(&bytes).ok());
    node.must_succeed(sh("true"));
    share.signal(Signal::SIGCONT);
    assert_eq!(node.end_of(1).unwrap().files["out1"], "kept\n");
}

#[test]
fn a_node_takes_no_programs_while_a_share_of_all_its_sandboxes_hangs() {
    let isolates = Command::new("bwrap").args("--unshare-user --ro-bind / / true".split(' ')).output();
    if !isolates.is_ok_and(|ended| ended.status.success()) || !has_own_mounts() {
        return;
    }
    let (share, scratch) = (Share::new(), TempDir::new().unwrap());
    let mut settings = settings(scratch.path(), BTreeMap::new());
    settings.isolation.enabled = true;
    settings.isolation.read = vec![format!("{}/work", share.path)];
    let mut node = Node::new(settings, None);
    share.hang();
    node.executor.run(&dispatch(1, sh("true")));
    assert_eq!(node.end_of(1), None);
    assert_eq!(node.lacks.for_all, Some(format!("an answer from {}", share.path)));
    share.signal(Signal::SIGCONT);
    node.wait_until(|node| node.lacks == MissingResources::default());
    node.must_succeed(sh("true"));
}

#[test]
fn calls_that_survive_kill_keep_neither_a_slot_nor_a_thread_of_the_node() {
    if !has_own_mounts() {
        return;
    }
    let (inner, scratch) = (Share::new(), TempDir::new().unwrap());
    let share = inner.passed_on();
    let mut node = Node::new(settings(scratch.path(), BTreeMap::new()), None);
    let pid_file = inner.folder.path().join("pid");
    let script = format!("echo $$ >'{}'; while :; do echo >file; done", pid_file.display());
    let mut writer = share.job("work", &script);
    writer.extensions.kill_grace_ms = Some(1);
    node.executor.run(&dispatch(1, writer));
    let pid: i32 = eventually(|| fs::read_to_string(&pid_file).ok()?.trim().parse().ok());
    inner.hang();
    node.executor.run(&dispatch(2, share.job("work", "true")));
    assert_eq!(node.end_of(2), None);
    node.executor.kill(attempt(1));
    assert_eq!(node.end_of(1).unwrap().error.as_deref(), Some("cancelled"));
    assert!(is_running(pid), "the test needs a process that cannot be killed");
    for thread in fs::read_dir("/proc/self/task").unwrap() {
        let waits_in = fs::read_to_string(thread.unwrap().path().join("wchan")).unwrap_or_default();
        assert!(!waits_in.contains("request_wait") && !waits_in.contains("fuse"), "{waits_in}");
    }

    // The calls still hang, but the path leads elsewhere now.
    assert!(
        Command::new("umount").args(["--lazy", "--no-canonicalize", &share.path]).status().unwrap().success()
    );
    node.wait_until(|node| node.lacks.hung.is_empty());
    node.must_succeed(share.job(".", "true"));
    inner.signal(Signal::SIGCONT);
}

#[test]
#[expect(unsafe_code, reason = "the executor reads `TMPDIR` from its process")]
fn a_hung_tmpdir_stops_no_thread_of_the_runtime() {
    if !has_own_mounts() {
        return;
    }
    let (share, scratch) = (Share::new(), TempDir::new().unwrap());
    // SAFETY: this process runs only this test, which has started no thread yet.
    // The path does not begin with `/tmp`, and the kernel keeps no missing entry in its cache.
    unsafe { std::env::set_var("TMPDIR", format!("/proc/self/root{}/missing", share.path)) };
    // After a failure the share must end first, because the runtime waits for its threads.
    let (mut node, share) = (Node::new(settings(scratch.path(), BTreeMap::new()), None), share);
    share.hang();
    node.executor.run(&dispatch(1, sh("true")));
    node.must_succeed(job("sleep", "1ms"));
    share.signal(Signal::SIGCONT);
    assert_eq!(node.end_of(1).unwrap().end, AttemptEnd::Success);
}

//! Attempts in a runner process. A thread stands in for the starter, so the runners have the account of the test.

mod false_runners;

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::os::fd::OwnedFd;
use std::os::unix::net::{UnixListener, UnixStream};

use file_policy::{FileNode, FileNodes, FileOwner, Question, Reply};
use file_store::{FileStore, StoreSettings};
use futures_util::future::BoxFuture;
use protocol::{FileKind, FileSum, NodeId, StoredFile};
use worker::MissingResources;

use super::handover::{restarted_with, until};
use super::*;
use crate::AccountSettings;
use crate::os::starter::{Member, NoMember, RUNNER};

/// With this variable, the programs of all fixtures run in a runner process.
const THROUGH_RUNNER: &str = "THROUGH_RUNNER";

/// Serves a connection in the place of a runner.
type FalseRunner = fn(UnixStream);

/// Adds accounts to the settings if the tests are to run that way. Returns the scratch folder in which the programs then are.
pub(super) fn for_all_tests(settings: &mut ExecutorSettings) -> PathBuf {
    if std::env::var_os(THROUGH_RUNNER).is_none() {
        return settings.scratch.clone();
    }
    fs::create_dir_all(&settings.scratch).unwrap();
    settings.accounts = Some(listen(&settings.scratch, None));
    settings.scratch.join(protocol::accounts::GUEST).join("scratch-0")
}

/// Starts a starter, unless one listens in this folder. The account `false` gets `false_runner`, and `nobody` does not exist.
fn listen(folder: &Path, false_runner: Option<FalseRunner>) -> AccountSettings {
    let starter = folder.join("starter");
    if let Ok(listener) = UnixListener::bind(&starter) {
        let folder = folder.to_path_buf();
        std::thread::spawn(move || {
            for node in listener.incoming() {
                let folder = folder.clone();
                std::thread::spawn(move || serve(node.unwrap(), &folder, false_runner));
            }
        });
    }
    let find_member = |_: &str, name: &str| match name {
        "nobody" => Err(NoMember::Refused("an account named nobody".into())),
        name => Ok(Member { name: name.into(), uid: 7, gid: 7, home: String::new(), groups: Vec::new() }),
    };
    AccountSettings { group: "lab".into(), starter, find_member, find_group: |_| Ok("7".into()) }
}

fn serve(mut node: UnixStream, folder: &Path, false_runner: Option<FalseRunner>) {
    let mut name = String::new();
    if BufReader::new(&node).read_line(&mut name).unwrap_or(0) == 0 {
        return;
    }
    if name.trim() == "?" {
        return writeln!(node, "lacks an account named \"?\"").unwrap();
    }
    if let Some(false_runner) = false_runner.filter(|_| name.trim() == "false") {
        writeln!(node, "ok 0").unwrap();
        return false_runner(node);
    }
    let home = folder.join(name.trim());
    fs::create_dir_all(&home).unwrap();
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.arg(RUNNER).current_dir(home).env_clear().env("USER", name.trim());
    let mut runner = command.stdin(OwnedFd::from(node.try_clone().unwrap())).spawn().unwrap();
    drop(command);
    writeln!(node, "ok {}", runner.id()).unwrap();
    runner.wait().unwrap();
}

/// A cluster of this node alone.
struct OneNode;

fn file_node() -> FileNode {
    FileNode { id: NodeId(1), name: "b".into(), link: String::new(), is_alive: true }
}

impl file_store::Cluster for OneNode {
    fn ask<'a>(&'a self, _: &'a FileNode, _: Question, _: Duration) -> BoxFuture<'a, Option<Reply>> {
        Box::pin(async { None })
    }

    fn nodes(&self) -> BoxFuture<'_, Option<FileNodes>> {
        Box::pin(async { Some(FileNodes { nodes: vec![file_node()], voters: vec![NodeId(1)] }) })
    }

    fn named(&self, sums: Vec<FileSum>) -> BoxFuture<'_, Option<Vec<FileSum>>> {
        Box::pin(async { Some(sums) })
    }

    fn owners(&self) -> BoxFuture<'_, Option<Vec<FileOwner>>> {
        Box::pin(async { None })
    }
}

/// The settings of a node with accounts and a file store.
struct Node {
    folder: TempDir,
    settings: ExecutorSettings,
    /// That of the store, which outlasts the executors.
    _runtime: Runtime,
}

impl Node {
    fn new(false_runner: Option<FalseRunner>) -> Self {
        let (folder, runtime) = (TempDir::new().unwrap(), Runtime::new().unwrap());
        let store = StoreSettings { folder: folder.path().join("files"), ..StoreSettings::default() };
        let files = FileStore::open(runtime.handle(), store, file_node(), Arc::new(OneNode)).unwrap();
        files.set_level(protocol::LEVEL);
        let mut settings = settings(&folder.path().join("scratch"), BTreeMap::new());
        settings.accounts = Some(listen(folder.path(), false_runner));
        settings.files = Some(files);
        Self { folder, settings, _runtime: runtime }
    }

    fn start(&self) -> Fixture {
        Fixture::with_settings(self.settings.clone(), None)
    }

    /// An executor whose events all go to the receiver.
    fn start_with_events(&self, runtime: &Runtime) -> (Executor, Receiver<ExecutorEvent>) {
        let (sender, events) = channel();
        let on_event = move |event| drop(sender.send(event));
        let outputs = AttemptOutputs::default();
        (
            Executor::start(runtime.handle().clone(), self.settings.clone(), outputs, None, on_event)
                .unwrap(),
            events,
        )
    }
}

fn of(submitter: &str, script: &str) -> JobSpec {
    JobSpec { submitter: submitter.into(), ..sh(script) }
}

fn parent(pid: i32) -> i32 {
    stat(Path::new(PROC), pid).unwrap().parent
}

fn next_lacks(events: &Receiver<ExecutorEvent>) -> MissingResources {
    loop {
        if let ExecutorEvent::Lacks(lacks) = events.recv_timeout(TIMEOUT).unwrap() {
            return lacks;
        }
    }
}

/// The tests that look only at what programs do, and not into the executor.
#[test]
fn the_tests_of_programs_pass_through_a_runner() {
    let mut tests = Command::new(std::env::current_exe().unwrap());
    tests.env(THROUGH_RUNNER, "1").args(["executor::tests::", "--test-threads=3"]);
    let modules = ["accounts", "built_in", "hung_shares", "killed_node", "lacking", "packages", "starts"];
    tests.args(modules.map(|module| format!("--skip=executor::tests::{module}::")));
    // These expect the node's own supervisors or home folder, or wait for a minute.
    let others =
        ["an_unused_supervisor", "that_ends_during_the_handover", "the_home_of_the", "a_daemon_that_hangs"];
    let ended = tests.args(others.map(|name| format!("--skip={name}"))).output().unwrap();
    assert!(ended.status.success(), "{}", String::from_utf8_lossy(&ended.stdout));
}

#[test]
fn a_runner_confirms_and_keeps_a_changed_limit() {
    let node = Node::new(None);
    let fixture = node.start();
    let limit = |ms| protocol::TimeLimit { timeout_ms: Some(ms), kill_after_ms: None };
    fixture.executor.run(&dispatch(1, of("anna", "echo $$; sleep 600")));
    fixture.printed_pids(attempt(1), 1);
    fixture.change_limit(attempt(1), limit(3_600_000));
    let fixture = restarted_with(fixture, node.settings.clone(), || {});
    // As the worker of the next run repeats it.
    fixture.change_limit(attempt(1), limit(3_600_000));
    fixture.executor.set_time_limit(attempt(1), limit(7));
    assert_eq!(
        fixture.wait_for_end(attempt(1)).error.as_deref(),
        Some("ran longer than its timeout of 7 ms")
    );
}

#[test]
fn each_account_has_one_runner_and_gpus_are_counted_across_them() {
    let node = Node::new(None);
    let fixture = node.start();
    let with_gpu = |submitter| {
        let mut spec = of(submitter, "echo $PPID $UNDERSTUDY_RESOURCE_GPU; sleep 600");
        spec.extensions.resources = [("gpu".to_owned(), 1_000)].into();
        spec
    };
    let mut printed = Vec::new();
    for (job, spec) in
        [(1, with_gpu("anna")), (2, with_gpu("ben")), (3, of("anna", "echo $PPID 9; sleep 600"))]
    {
        fixture.executor.run(&dispatch(job, spec));
        let words = fixture.printed_pids(attempt(job), 2);
        printed.push((parent(words[0]), words[1]));
    }
    let [(anna, 0), (ben, 1), (again, 9)] = printed[..] else { panic!("{printed:?}") };
    assert!(anna == again && anna != ben);
    assert_eq!(fixture.executor.runners().starters(), [anna, ben].into());

    fixture.executor.run(&dispatch(4, with_gpu("ben")));
    kill(Pid::from_raw(anna), Signal::SIGKILL).unwrap();
    let lost = [(); 2].map(|()| fixture.outcomes.recv_timeout(TIMEOUT).unwrap());
    let lost = BTreeMap::from(lost.map(|(attempt, outcome)| (attempt.job.0, outcome.error.unwrap())));
    assert_eq!(lost, [(1, "Unsupervised".into()), (3, "Unsupervised".into())].into());
    assert_eq!(fixture.printed_pids(attempt(4), 2)[1], 0);
    drop(fixture);
    wait_until_gone(&[ben]);
}

#[test]
fn what_an_account_lacks_holds_for_it_alone_until_it_is_there() {
    let (node, runtime) = (Node::new(None), Runtime::new().unwrap());
    let (executor, events) = node.start_with_events(&runtime);
    let folder = node.folder.path().join("later").to_str().unwrap().to_owned();
    let mut spec = of("ben", "true");
    spec.extensions.workdir = Some(folder.clone());
    executor.run(&dispatch(1, spec));
    let of_ben = MissingResources { folders: [folder.clone()].into(), ..MissingResources::default() };
    let only = |accounts| MissingResources { accounts, ..MissingResources::default() };
    assert_eq!(next_lacks(&events), only([("ben".into(), of_ben)].into()));
    fs::create_dir(&folder).unwrap();
    assert_eq!(next_lacks(&events), MissingResources::default());

    executor.run(&dispatch(2, of("nobody", "true")));
    let for_all = Some("an account named nobody".into());
    let of_nobody = MissingResources { for_all, ..MissingResources::default() };
    assert_eq!(next_lacks(&events), only([("nobody".into(), of_nobody)].into()));
    assert_eq!(events.recv_timeout(TIMEOUT), Ok(ExecutorEvent::NotStarted(attempt(2))));
}

#[test]
fn without_a_starter_no_program_runs() {
    let (node, runtime) = (Node::new(None), Runtime::new().unwrap());
    fs::remove_file(node.folder.path().join("starter")).unwrap();
    let (executor, events) = node.start_with_events(&runtime);
    assert!(next_lacks(&events).for_all.unwrap().contains("the starter of accounts"));
    executor.run(&dispatch(1, of("anna", "true")));
    assert_eq!(events.recv_timeout(TIMEOUT), Ok(ExecutorEvent::NotStarted(attempt(1))));
    listen(node.folder.path(), None);
    assert_eq!(next_lacks(&events), MissingResources::default());
}

#[test]
fn a_missing_group_is_reported_for_all_members() {
    let (mut node, runtime) = (Node::new(None), Runtime::new().unwrap());
    node.settings.accounts.as_mut().unwrap().find_group = |_| Err(NoMember::Refused("a group".into()));
    let (_executor, events) = node.start_with_events(&runtime);
    let lacks = next_lacks(&events);
    assert_eq!(lacks.accounts[protocol::accounts::ALL_MEMBERS].for_all.as_deref(), Some("a group"));
    assert_eq!(lacks.for_all, None, "the guest and attached workers go on");
}

#[test]
fn a_program_that_ends_while_the_node_does_not_read_loses_no_output_and_is_not_quiet() {
    let node = Node::new(None);
    let (fixture, marks) = (node.start(), node.folder.path());
    // More than fits between the program and the node, so it has to wait. The second job's output is just short of that.
    let printing = |job: u128, bytes: u32| {
        let script = format!("echo $$; {}; head -c {bytes} /dev/zero; echo end", until(&marks.join("go")));
        fixture.executor.run(&dispatch(job, of("anna", &script)));
        fixture.printed_pids(attempt(job), 1)[0]
    };
    let sizes = [300_000, 400_000, 500_000, 600_000, 700_000, 800_000];
    let pids: Vec<i32> = (1..).zip(sizes).map(|(job, bytes)| printing(job, bytes)).collect();
    let mut talking =
        of("anna", &format!("echo $$; until [ -e {}/end ]; do seq 50000; done", marks.display()));
    talking.extensions.quiet_limit_ms = Some(1_000);
    fixture.executor.run(&dispatch(9, talking));
    eventually(|| fixture.outputs.read(attempt(9)).filter(|output| output.output_bytes > 0));
    let fixture = restarted_with(fixture, node.settings.clone(), || {
        fs::write(marks.join("go"), "").unwrap();
        wait_until_gone(&pids[..1]);
        // The time that passes is the subject: more than the quiet limit, and than pipes are read after the end.
        std::thread::sleep(Duration::from_secs(2));
    });
    fs::write(marks.join("end"), "").unwrap();
    for _ in 0..=sizes.len() {
        let (attempt, outcome) = fixture.outcomes.recv_timeout(TIMEOUT).unwrap();
        assert_eq!(outcome.error, None, "{attempt:?}");
        assert!(attempt.job.0 == 9 || outcome.output.ends_with(b"\0end\n"), "{attempt:?}");
    }
}

#[test]
fn inputs_and_results_arrive_whole_although_the_node_restarts_during_their_transfer() {
    let node = Node::new(None);
    let mut fixture = node.start();
    let mut making = of("anna", "head -c 40000000 /dev/urandom >large; sha256sum <large");
    making.extensions.outputs = vec!["large".into()];
    fixture.executor.run(&dispatch(1, making));
    let attempts = node.settings.scratch.join("attempts");
    let is_arriving =
        || fs::read_dir(&attempts).unwrap().flatten().any(|entry| entry.path().join("content").exists());
    let end = Instant::now() + TIMEOUT;
    while !is_arriving() {
        assert!(Instant::now() < end);
    }
    fixture = restarted_with(fixture, node.settings.clone(), || {});
    let made = fixture.wait_for_end(attempt(1));
    let [StoredFile { sum, bytes: 40_000_000, .. }] = made.stored_files[..] else { panic!("{made:?}") };
    assert_eq!(sum.to_string().as_bytes()["sha256:".len()..], made.output[..64]);

    // The node looks for a file that it does not have yet.
    let content = b"late input";
    let late = FileSum(<sha2::Sha256 as sha2::Digest>::digest(content).into());
    let input = |name: &str, sum, bytes| StoredFile { name: name.into(), kind: FileKind::Plain, sum, bytes };
    let mut reading = of("ben", "sha256sum <large; cat late");
    reading.extensions.stored_files = vec![input("large", sum, 40_000_000), input("late", late, 10)];
    fixture.executor.run(&dispatch(2, reading));
    let copy = node.folder.path().join("ben/scratch-0/attempts");
    let is_copied = |entry: fs::DirEntry| {
        entry.path().join("work/large").metadata().is_ok_and(|file| file.len() == 40_000_000)
    };
    eventually(|| fs::read_dir(&copy).ok()?.flatten().any(is_copied).then_some(()));
    fixture = restarted_with(fixture, node.settings.clone(), || {});
    let mut file = tempfile::tempfile().unwrap();
    file.write_all(content).unwrap();
    let result = file_store::ResultFile { file, movable: None };
    fixture.runtime.block_on(node.settings.files.as_ref().unwrap().keep(result, &|_, _| {})).unwrap();
    assert_eq!(fixture.wait_for_end(attempt(2)).output, [&made.output[..], content].concat());
}

//! Tests of a node that cannot start programs.

use super::*;

#[test]
fn a_node_that_cannot_start_programs_charges_no_job_and_notices_when_it_can() {
    let folder = TempDir::new().unwrap();
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
    let supervisor = folder.path().join("later");
    let settings =
        ExecutorSettings { supervisor: supervisor.clone(), ..settings(folder.path(), BTreeMap::new()) };
    let (sender, events) = channel();
    let on_event = move |event| sender.send(event).unwrap();
    let executor =
        Executor::start(runtime.handle().clone(), settings, AttemptOutputs::default(), None, on_event)
            .unwrap();
    let mut once = sh("echo once");
    once.extensions.at_most_once = true;
    executor.run(&dispatch(1, sh("true")));
    let next = || events.recv_timeout(TIMEOUT).unwrap();
    let ExecutorEvent::Lacks(lacks) = next() else { panic!("the node is told first") };
    assert!(lacks.for_all.is_some_and(|what| what.contains("a supervisor")));
    assert_eq!(next(), ExecutorEvent::NotStarted(attempt(1)));
    // An at-most-once attempt must not move to another node, so it waits here.
    executor.run(&dispatch(2, once));
    std::os::unix::fs::symlink(std::env::current_exe().unwrap(), supervisor).unwrap();
    let mut last = [next(), next()];
    last.sort_by_key(|event| matches!(event, ExecutorEvent::Ended(..)));
    assert_eq!(last[0], ExecutorEvent::Lacks(worker::MissingResources::default()));
    let ExecutorEvent::Ended(ended, outcome) = &last[1] else { panic!("{last:?}") };
    assert_eq!((*ended, &outcome.output[..]), (attempt(2), &b"once\n"[..]));
    executor.kill_all();
}

#[test]
fn a_node_with_another_folder_returns_the_job_until_it_has_the_very_one() {
    use protocol::workdir_id::{FileSystem, SeenFolder, WorkdirId};

    let folder = TempDir::new().unwrap();
    let (very, path) = (folder.path().join("very"), folder.path().join("code"));
    std::fs::create_dir(&very).unwrap();
    std::fs::create_dir(&path).unwrap();
    let facts = system::FolderFacts::of(&very).unwrap();
    if FileSystem::of(facts.file_system) != FileSystem::Local {
        return println!("not run: the temporary folder is not on a local disk");
    }
    let seen = SeenFolder {
        machine: "another".to_owned(),
        file_system: FileSystem::Local,
        inode: facts.inode,
        kernel_stamp: facts.kernel_stamp,
    };
    let id = WorkdirId::new(path.to_str().unwrap(), "a".to_owned(), seen);
    let mut job = sh("true");
    job.extensions.workdir = path.to_str().map(str::to_owned);
    job.extensions.workdir_id = Some(id.clone().into());
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
    let scratch = TempDir::new().unwrap();
    let settings = settings(scratch.path(), BTreeMap::new());
    let (sender, events) = channel();
    let on_event = move |event| sender.send(event).unwrap();
    let executor =
        Executor::start(runtime.handle().clone(), settings, AttemptOutputs::default(), None, on_event)
            .unwrap();
    let next = || events.recv_timeout(TIMEOUT).unwrap();
    executor.run(&dispatch(1, job.clone()));
    let lacks = worker::MissingResources { other_folders: [id.digest()].into(), ..Default::default() };
    assert_eq!([next(), next()], [ExecutorEvent::Lacks(lacks), ExecutorEvent::NotStarted(attempt(1))]);
    std::fs::rename(&very, &path).unwrap();
    assert_eq!(next(), ExecutorEvent::Lacks(worker::MissingResources::default()));
    executor.run(&dispatch(2, job));
    let ExecutorEvent::Ended(_, outcome) = next() else { panic!("it runs") };
    assert_eq!(outcome.exit_code, Some(0));
    executor.kill_all();
}

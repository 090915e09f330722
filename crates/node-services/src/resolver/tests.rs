//! The resolver with a real ledger and a file store in a temporary folder.

use std::fs;
use std::os::unix::fs::symlink;

use bytes::Bytes;
use file_policy::{FileNode, FileNodes, FileOwner, Question, Reply};
use file_store::{Cluster, StoreSettings, archive};
use futures_util::future::BoxFuture;
use master::Ledger;
use protocol::{Command, FileSum, Job, JobState, Outcome};
use serde_json::json;
use tempfile::TempDir;

use super::*;
use crate::tests::{self as fake_node, FakeNode, ME};

const CHILD: JobId = JobId(100);

/// A cluster of this node alone.
struct Alone;

fn me() -> FileNode {
    FileNode { id: ME, name: "n1".into(), link: String::new(), is_alive: true }
}

impl Cluster for Alone {
    fn ask<'a>(&'a self, _: &'a FileNode, _: Question, _: Duration) -> BoxFuture<'a, Option<Reply>> {
        Box::pin(async { None })
    }

    fn nodes(&self) -> BoxFuture<'_, Option<FileNodes>> {
        Box::pin(async { Some(FileNodes { nodes: vec![me()], voters: vec![ME] }) })
    }

    fn named(&self, sums: Vec<FileSum>) -> BoxFuture<'_, Option<Vec<FileSum>>> {
        Box::pin(async { Some(sums) })
    }

    fn owners(&self) -> BoxFuture<'_, Option<Vec<FileOwner>>> {
        Box::pin(async { None })
    }
}

struct Leader {
    client: NodeClient,
    node: FakeNode,
    folder: TempDir,
}

impl Leader {
    fn new() -> Self {
        let (client, node) =
            fake_node::start(fake_node::settings(true, None), Ledger::new(), None, protocol::LEVEL);
        let leader = Self { client, node, folder: TempDir::new().unwrap() };
        leader.open_store(None);
        leader
    }

    fn open_store(&self, limit_bytes: Option<u64>) {
        let folder = self.folder.path().join("files");
        let settings = StoreSettings { folder, limit_bytes, ..StoreSettings::default() };
        let store = FileStore::open(&Handle::current(), settings, me(), Arc::new(Alone)).unwrap();
        self.node.handle.files.set(Some(store));
    }

    /// Submits [`CHILD`] with the files of one parent for each of these results, and lets the parents end.
    fn submit_after(&self, results: Vec<Outcome>) {
        let parents: Vec<JobId> =
            (1..=results.len()).map(|id| self.node.accept(id as u128, "sh", b"")).collect();
        let sources: Vec<_> = parents.iter().map(|id| json!({"job": id.to_string()})).collect();
        let fields = json!({"class": "sh", "input_from": sources});
        let spec = protocol::submit::parse(fields.as_object().unwrap(), 0).unwrap();
        self.node.submit(CHILD, Arc::new(spec), None, [0; 32]);
        for (parent, result) in parents.into_iter().zip(results) {
            self.node.assign(parent);
            self.node.finish(parent, result);
        }
    }

    /// Tries once, and returns the pause before the next try.
    async fn resolve(&self) -> Option<Duration> {
        run(self.client.clone(), CHILD, 0).await
    }

    fn child(&self) -> Arc<Job> {
        self.node.view().ledger.job(CHILD).unwrap()
    }

    /// Resolves the child, which must fail for good, and returns its error.
    async fn error(&self) -> String {
        assert_eq!(self.resolve().await, None);
        assert_eq!(self.child().state, JobState::Failed);
        self.child().spec.extensions.start_error.clone().unwrap()
    }
}

fn result(name: &str, content: &'static str) -> Outcome {
    Outcome { files: [(name.into(), content.into())].into(), ..Outcome::success(Bytes::new()) }
}

#[tokio::test]
async fn equal_files_of_two_parents_fit_into_one_folder() {
    let leader = Leader::new();
    leader.submit_after(vec![result("a", "same"), result("a", "same"), result("b", "other")]);
    assert_eq!(leader.resolve().await, None);
    let child = leader.child();
    assert_eq!(child.state, JobState::Queued);
    assert_eq!(child.spec.extensions.sections.len(), 2);
    assert_eq!(child.spec.extensions.stored_files[0].kind, FileKind::Manifest);
}

#[tokio::test]
async fn different_files_of_one_name_fail_the_job() {
    let leader = Leader::new();
    leader.submit_after(vec![result("a", "one"), result("a", "two")]);
    let error = leader.error().await;
    assert!(error.contains("have different results named \"a\""), "{error}");
}

#[tokio::test]
async fn a_deleted_parent_fails_the_job() {
    let leader = Leader::new();
    leader.submit_after(vec![result("a", "one")]);
    leader.node.apply(vec![Command::Forget { after: 0, upto: 1 }]);
    assert_eq!(
        leader.error().await,
        format!("inputs from job {}: it was deleted, and its results with it", JobId(1))
    );
}

#[tokio::test]
async fn a_link_to_a_file_that_is_no_result_fails_the_job() {
    let leader = Leader::new();
    let made = TempDir::new().unwrap();
    symlink("../gone", made.path().join("link")).unwrap();
    let entries = archive::list(made.path(), |_, _| false).unwrap();
    let file = tempfile::tempfile().unwrap();
    archive::pack(made.path(), &entries, &file, &CancelFlag::default()).unwrap();
    let stored = keep(&leader.node.handle.files.now().unwrap(), file).await.unwrap();
    let stored_files = vec![StoredFile { name: "out".into(), kind: FileKind::Archive, ..stored }];
    leader.submit_after(vec![Outcome { stored_files, ..Outcome::success(Bytes::new()) }]);
    let error = leader.error().await;
    assert!(error.contains("\"out/link\" is a link to \"gone\""), "{error}");
}

#[tokio::test]
async fn a_job_waits_while_the_disk_is_full() {
    let leader = Leader::new();
    leader.open_store(Some(1));
    leader.submit_after(vec![result("a", "one")]);
    assert_eq!(leader.resolve().await, Some(RESOLVE_ERROR_PAUSE));
    assert_eq!(leader.child().state, JobState::Blocked);
    leader.open_store(None);
    assert_eq!(leader.resolve().await, None);
    assert_eq!(leader.child().state, JobState::Queued);
}

#[tokio::test(start_paused = true)]
async fn an_error_of_the_system_is_retried_and_does_not_fail_the_job() {
    let leader = Leader::new();
    let obstacle = leader.folder.path().join("files");
    fs::write(&obstacle, "no folder").unwrap();
    leader.submit_after(vec![result("a", "one")]);
    let mut events = leader.client.events();
    start(leader.client.clone());
    leader.node.handle.unresolved.add(CHILD, 0);
    // The clock is paused, and moves on only when the resolver waits.
    tokio::time::sleep(RESOLVE_ERROR_PAUSE * 5 / 2).await;
    assert_eq!(leader.child().state, JobState::Blocked);
    fs::remove_file(obstacle).unwrap();
    tokio::time::timeout(RESOLVE_ERROR_PAUSE * 2, events.recv()).await.unwrap().unwrap();
    assert_eq!(leader.child().state, JobState::Queued);
}

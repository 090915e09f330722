//! Which stored files the ended jobs keep.

use protocol::{FileKind, FileSum, StoredFile};

use super::*;

#[tokio::test]
async fn a_lasting_file_is_named_until_its_job_is_forgotten() {
    let folder = TempDir::new().unwrap();
    let (mut model, history) = (Model::new(), open(folder.path()).await);
    let (large, small) = (FileSum([1; 32]), FileSum([2; 32]));
    let file = |name: &str, sum| StoredFile { name: name.into(), kind: FileKind::Plain, sum, bytes: 1 };
    let outcome = Outcome {
        stored_files: vec![file("copy", small), file("large", large), file("small", small)],
        lasting_files: ["small".to_string()].into(),
        ..Outcome::success(Bytes::new())
    };
    let job = model.submit(1, submit::raw("echo", Bytes::new()).unwrap());
    model.assign(job);
    model.finish(job, outcome);
    push_all(&mut model, &history);
    wait_written(&history, model.ledger.applied()).await;
    assert_eq!(history.named_files(&[large, small], 0).await.unwrap().len(), 2);
    assert_eq!(history.named_files(&[large, small], 1).await.unwrap(), [small]);
    assert_eq!(history.kept_files(1).await.unwrap().into_keys().collect::<Vec<_>>(), [small]);

    model.entry(vec![Command::Forget { after: 0, upto: 1 }]);
    push_all(&mut model, &history);
    wait_written(&history, model.ledger.applied()).await;
    assert_eq!(history.named_files(&[large, small], 1).await.unwrap(), []);
    history.close().await;
}

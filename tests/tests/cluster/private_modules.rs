//! Only its owner and admins see the modules of a Python function, or their checksums.

use serde_json::{Value, json};
use tests::client::{answer, id};

use crate::roles::USERS;
use crate::team::{Team, Visitor, token_file};

/// Laid out as by the Python client. It prints the path of its archive, as a traceback does.
const PAYLOAD: &str = "
# understudy: shared inputs
import os
_understudy_top = b'hunter2'
def _understudy_run():
    path = os.environ['_UNDERSTUDY_SHARED'].strip().split('=', 1)[1]
    print(path, os.path.realpath(path), os.path.getsize(path))
_understudy_run()
";
/// The same password in a pickle.
const STDIN_BASE64: &str = "gGh1bnRlcjI=";

/// Stores an archive. Returns a function's job with it, and its checksum.
async fn function(owner: &Visitor) -> (Value, String) {
    let (_, stored) = answer(owner.request("POST", "/api/v1/files").body("hunter2")).await.expect("a file");
    let sum = stored["file"].as_str().expect("a checksum").replace("sha256:", "");
    let files = json!({".understudy-a": {"file": sum}, "data": "b3Blbg=="});
    (json!({"class": "python", "payload": PAYLOAD, "files": files, "stdin": {"file": sum}}), sum)
}

#[tokio::test(flavor = "multi_thread")]
async fn others_see_a_function_without_its_modules_and_cannot_copy_it() {
    let team = Team::start(&token_file(&USERS)).await;
    let [reader, anna, ops, other] = USERS.map(|(name, _)| Visitor::with_token(&team.web.url(), name));
    let (mut fields, sum) = function(&anna).await;
    let inline = json!({"class": "own", "payload": PAYLOAD, "stdin_base64": STDIN_BASE64});
    anna.may("PUT", "/schedules/a", json!({"cron": "@yearly", "job": inline})).await;
    fields["delay"] = json!("1h");
    let job = format!("/jobs/{}", id(&anna.may("POST", "/jobs", fields.clone()).await));
    let shows = async |visitor: &Visitor, path: &str| {
        let shown = visitor.send("GET", path, Value::Null).await.1.to_string();
        ["hunter2", STDIN_BASE64, &sum].iter().any(|private| shown.contains(private))
    };
    let parts = ["fields", "payload", "files/.understudy-a"].map(|part| format!("/api/v1{job}/{part}"));
    for path in parts.iter().map(String::as_str).chain([&job, "/api/v1/schedules/a"]) {
        assert!(shows(&anna, path).await && shows(&ops, path).await, "{path}");
        assert!(!shows(&reader, path).await && !shows(&other, path).await, "{path}");
    }
    for path in ["/api/v1/jobs", "/api/v1/schedules", "/schedules/a", &job.replace("s/", "s/new?from=")] {
        assert!(!shows(&other, path).await, "{path}");
    }
    assert_eq!(reader.may("GET", "/jobs?search=hunter", Value::Null).await["items"], json!([]));
    assert_eq!(reader.page(&format!("/api/v1{job}/files/data")).await, "open");

    let mut copy = other.may("GET", &format!("{job}/fields"), Value::Null).await;
    assert!(copy["payload"].as_str().expect("text").contains("\ndef _understudy_run("));
    copy["submitter"] = json!("jiří");
    let (status, refusal) = other.send("POST", "/api/v1/jobs", copy).await;
    assert!(status == 422 && refusal.to_string().contains("is hidden"), "{refusal}");
    other.may_not("POST", &format!("{job}/resubmit?copy=1"), json!({"submitter": "jiří"})).await;

    fields["payload"] = json!("print()");
    let script = anna.may("POST", "/jobs", fields).await;
    assert!(shows(&reader, &format!("/api/v1/jobs/{}/fields", id(&script))).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_path_of_a_shared_input_has_only_half_of_its_checksum() {
    let team = Team::start(&token_file(&USERS)).await;
    let anna = Visitor::with_token(&team.node(1), "anna");
    let (mut fields, sum) = function(&anna).await;
    // The first node has the file, and the second one fetches it.
    for node in ["master", "worker1"] {
        fields["nodes"] = json!([node]);
        let ended = anna.may("POST", "/jobs?wait=1m", fields.clone()).await;
        let output = ended["result"]["output"].as_str().unwrap_or_default();
        let end = format!("/.understudy-{} 7\n", &sum[32..]);
        assert!(output.ends_with(&end) && !output.contains(&sum), "{ended}");
    }
}

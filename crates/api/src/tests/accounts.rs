//! What a node does with new jobs in a cluster whose ledger has recorded accounts.

use std::sync::Arc;

use axum::body::Body;
use http_service::{GuardedService, TokenList};
use master::Ledger;
use protocol::accounts::AccountRules;
use protocol::{ClusterChange, Command, JobSpec, client_shell};
use serde_json::{Value, json};

use super::{JSON, call};
use crate::tests::fake_node::FakeNode;

const ADMIN: &str = "0123456789abcdef0123456789abcdef";
const ANNA: &str = "1123456789abcdef0123456789abcdef";

/// A node at which Anna has the role `own`.
fn start(group: Option<&str>, level: u16) -> (GuardedService, FakeNode) {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, format!("{ADMIN}\nanna own {ANNA}")).unwrap();
    let mut settings = node_services::tests::settings(false, None);
    settings.security.tokens = Some(TokenList::of_server(file.path()).unwrap());
    settings.accounts_group = group.map(String::from);
    let (client, node) = node_services::tests::start(settings, Ledger::new(), None, level);
    (crate::service(client, |_| axum::Router::new()), node)
}

/// The job as it is stored, or the status of its refusal.
async fn submit(app: &GuardedService, node: &FakeNode, job: Value) -> Result<Arc<JobSpec>, u16> {
    let token = format!("Bearer {ANNA}");
    let headers = [JSON, ("authorization", &token)];
    let answer = call(app, "POST /api/v1/jobs", &headers, Body::from(job.to_string())).await;
    let Some(id) = answer.json()["id"].as_str().map(|id| id.parse().unwrap()) else {
        return Err(answer.status.as_u16());
    };
    Ok(Arc::clone(node.view().ledger.spec(id).unwrap()))
}

#[tokio::test]
async fn the_ledger_decides_whether_a_job_needs_a_sandbox() {
    let (app, node) = start(Some("lab"), protocol::LEVEL);
    let is_isolated =
        async |class| submit(&app, &node, json!({"class": class})).await.map(|job| job.extensions.isolated);
    assert_eq!(is_isolated("sh").await, Err(503), "the record is about to come");
    let rules = AccountRules { classes: ["render".into()].into(), own_unless: None };
    let changes = [ClusterChange::Accounts(true), ClusterChange::AccountRules(Arc::new(rules))];
    node.apply(changes.map(Command::Configure).into());
    for (class, needs_sandbox) in [("sh", false), ("render", false), ("of-attached-workers", true)] {
        assert_eq!(is_isolated(class).await, Ok(needs_sandbox), "{class}");
    }
}

#[tokio::test]
async fn only_the_shell_is_left_out_without_accounts_or_its_level() {
    let level = client_shell::LEVEL;
    for (group, level, is_kept) in
        [(Some("lab"), level, true), (Some("lab"), level - 1, false), (None, level, false)]
    {
        let (app, node) = start(group, level);
        node.apply(vec![Command::Configure(ClusterChange::Accounts(group.is_some()))]);
        let job =
            json!({"class": "sh", "home": "node", "client_shell": {"umask": "077", "stack": "unlimited"}});
        let job = &submit(&app, &node, job).await.unwrap().extensions;
        assert_eq!((job.client_shell.is_some(), job.node_home), (is_kept, true), "{group:?} {level}");
    }
}

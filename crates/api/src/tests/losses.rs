//! What the loss of a node would mean, and which nodes count for that.

use axum::http::StatusCode;
use node::{NodeView, json};
use protocol::{NodeId, NodeLoad};
use serde_json::json;

use super::{JSON, call, get};
use crate::cluster::contacts;
use crate::cluster::losses::losses;
use crate::tests::fake_node::start;

#[tokio::test]
async fn a_loss_counts_votes_slots_and_the_jobs_that_need_the_node() {
    let (app, node) = start();
    let mut ids = Vec::new();
    for job in [
        json!({"class": "echo"}),
        json!({"class": "echo", "at_most_once": true}),
        json!({"class": "render"}),
        json!({"class": "render"}),
    ] {
        let answer = call(&app, "POST /api/v1/jobs", &[JSON], job.to_string()).await;
        ids.push(answer.json()["id"].as_str().unwrap().parse().unwrap());
    }
    ids[..3].iter().for_each(|job| node.assign(*job));
    let mut view = node.view();
    let busy = view.ledger.busy_nodes().next().unwrap();
    std::sync::Arc::make_mut(&mut view.roster)
        .iter_mut()
        .find(|node| node.id == busy)
        .unwrap()
        .offer
        .classes
        .insert("render".into());
    let all: Vec<NodeId> = view.voters.clone();
    let of = |view: &NodeView, name: &str| {
        let items = losses(view, &all, Default::default()).items;
        items.into_iter().find(|loss| loss.node == name).unwrap()
    };
    let name = json::node_name(&view.ledger, busy);
    let loss = of(&view, &name);
    assert_eq!((loss.running, loss.moving, loss.failing, loss.stranded), (3, 1, 1, 2), "{loss:?}");
    assert!(loss.why.as_ref().is_some_and(|why| why.contains("render")), "{loss:?}");
    assert_eq!((loss.keeps_majority, loss.slots_left), (false, 4), "one of two voters is no majority");
    assert_eq!((of(&view, "n1").election, of(&view, "n2").election), (true, false));

    std::sync::Arc::make_mut(&mut view.roster)
        .iter_mut()
        .for_each(|node| node.offer.draining = node.id != busy);
    let loss = of(&view, &name);
    assert_eq!((loss.moving, loss.stranded, loss.slots_left), (0, 3, 0), "a draining node takes none");
    let answer = get(&app, "/api/v1/losses").await;
    assert_eq!((answer.status, answer.json()["items"].as_array().unwrap().len()), (StatusCode::OK, 2));
}

#[tokio::test]
async fn a_node_has_answered_only_when_the_present_leader_has_its_report() {
    let (_app, node) = start();
    let mut view = node.view();
    let other = view.roster[1].id;
    assert!(contacts::has_answered(&view, other));
    assert!(!contacts::has_answered(&NodeView { roster_is_new: false, ..node.view() }, other));
    // A new leader takes the members for alive before it has heard of them.
    std::sync::Arc::make_mut(&mut view.roster)[1] =
        NodeLoad { level: None, load: Default::default(), ..view.roster[1].clone() };
    assert!(view.roster[1].alive && !contacts::has_answered(&view, other));
}

//! A follower that loses its session while a large request is open, as when its link stalls for an election timeout.

use std::sync::Arc;

use node_core::Input;
use protocol::flow::WINDOW_BYTES;
use protocol::{Answer, JobId, JobSpec, NodeId, Request, submit};
use worker::RequestOutcome;

use crate::late::Cluster;

const GATEWAY: u64 = 2;
const REQUEST_ID: u64 = 10;
const JOB: JobId = JobId(10);

/// A cluster in which large requests are sent at once, and no request has been counted yet.
fn open_cluster() -> Cluster {
    let mut cluster = Cluster::new();
    cluster.run_until(|cluster| {
        let core = cluster.core(GATEWAY);
        core.ledger().is_open() && core.level() == protocol::LEVEL && !core.roster().is_empty()
    });
    cluster.forwards = 0;
    cluster
}

fn submit_large_job(cluster: &mut Cluster) {
    let spec = Arc::new(JobSpec { payload: vec![0; WINDOW_BYTES / 4].into(), ..submit::defaults("echo") });
    cluster.request(GATEWAY, REQUEST_ID, Request::Submit { job: JOB, spec, key: None, fingerprint: [0; 32] });
    cluster.deliver_all();
    assert_eq!((cluster.forwards, cluster.outcome(GATEWAY, REQUEST_ID)), (1, None));
}

fn begin_new_session(cluster: &mut Cluster) {
    cluster.handle(GATEWAY, Input::SessionLost);
    cluster.deliver_all();
}

fn assert_is_accepted(cluster: &Cluster) {
    let accepted = RequestOutcome::Answer(Answer::Accepted { job: JOB, replayed: false });
    assert_eq!(cluster.outcome(GATEWAY, REQUEST_ID), Some(&accepted));
}

#[test]
fn a_large_request_that_waits_for_its_commit_is_not_sent_again() {
    let mut cluster = open_cluster();
    cluster.isolated.extend([NodeId(2), NodeId(3)]);
    submit_large_job(&mut cluster);
    begin_new_session(&mut cluster);
    cluster.isolated.clear();
    cluster.run_until(|cluster| cluster.outcome(GATEWAY, REQUEST_ID).is_some());
    assert_is_accepted(&cluster);
    assert_eq!(cluster.forwards, 1);
}

#[test]
fn a_large_request_whose_answer_was_lost_is_not_sent_again() {
    let mut cluster = open_cluster();
    cluster.isolated.insert(NodeId(GATEWAY));
    cluster.deaf.insert(NodeId(GATEWAY));
    submit_large_job(&mut cluster);
    assert!(cluster.core(1).ledger().state(JOB).is_some(), "the other two have committed it");
    cluster.deaf.clear();
    begin_new_session(&mut cluster);
    assert_is_accepted(&cluster);
    assert_eq!(cluster.forwards, 1);
}

//! Tests the measurements themselves with the minimal brokers, which need no cluster.

use crate::zeromq::BareBroker;
use crate::{lab, recodex};

#[test]
fn every_request_gets_its_own_answer_from_the_bare_broker() {
    let bare = BareBroker::start::<lab::broker::Broker>().unwrap();
    let load = lab::Load { requests: 500, outstanding: 32, workers: 3, bytes: 10 };
    let measured = lab::measure(&bare.addresses, load).unwrap();
    assert_eq!(measured.jobs, 500);
    assert!(measured.p50_us <= measured.p99_us);
    assert!(measured.per_second() > 0);
}

#[test]
fn every_evaluation_is_done_once_by_workers_of_the_bare_broker_and_pings_are_answered_meanwhile() {
    let bare = BareBroker::start::<recodex::broker::Broker>().unwrap();
    let (clients, workers_at) = (Vec::new(), Vec::new());
    let load = crate::flags::RecodexFlags {
        clients,
        workers_at,
        evaluations: 2_000,
        outstanding: 100,
        workers: 40,
        rounds: 1,
    };
    let measured = recodex::measure(&bare.addresses, &load).unwrap();
    assert_eq!((measured.evaluations, measured.repeated), (2_000, 0));
    assert!(measured.per_second > 0, "{measured:?}");
}

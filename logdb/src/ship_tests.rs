//! Tests the shipper without a log store. `log_store_tests.rs` has the tests with one.

use super::*;
use crate::record::Level;

#[test]
fn an_endpoint_that_is_none_is_named() {
    let log = Log::in_memory("n1");
    let (_keep, stopped) = watch::channel(false);
    let error = Shipper::start(&log, "database:9995", OtherLogger::Json, stopped).unwrap_err().to_string();
    assert!(error.starts_with("shipping the log to database:9995: "), "{error}");
}

#[test]
fn without_a_store_recording_does_not_wait_and_the_end_comes_within_its_patience() {
    let log = Log::in_memory("n1");
    log.set_number(1);
    let (_keep, stopped) = watch::channel(false);
    // This port accepts the connection but never completes the ZeroMQ handshake, so no line can be sent.
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let shipper =
        Shipper::start(&log, &format!("tcp://{}", silent.local_addr().unwrap()), OtherLogger::Json, stopped)
            .unwrap();
    let started = Instant::now();
    for _ in 0..50_000 {
        log.record(Level::Info, "test", None, "a line");
    }
    assert!(started.elapsed() < Duration::from_secs(10), "{:?}", started.elapsed());
    assert_eq!(log.last() - log.first() + 1, limits::RING_LINES as u64, "the ring bounds what waits");
    let started = Instant::now();
    shipper.end(Duration::from_millis(300));
    assert!(started.elapsed() < Duration::from_secs(5), "{:?}", started.elapsed());
}

/// Sends three lines to a PULL socket, behind a guard as in 0.2.0 or without one. Returns the first two frames that arrive.
fn received(is_guarded: bool, other_logger: OtherLogger) -> [String; 2] {
    let (folder, runtime) = (tempfile::tempdir().unwrap(), Runtime::new().unwrap());
    let pull = zmq::Context::new().socket(zmq::PULL).unwrap();
    pull.set_rcvtimeo(60_000).unwrap();
    let (endpoint, _guard) = if is_guarded {
        let private = broker::PrivateSocket::in_folder(folder.path(), "lines").unwrap();
        pull.bind(&private.endpoint()).unwrap();
        let rules = crate::store::port::rules();
        let guard = broker::Guard::open(runtime.handle(), "127.0.0.1:0", &private, rules, |_| {}).unwrap();
        (format!("tcp://{}", guard.address()), Some(guard))
    } else {
        pull.bind("tcp://127.0.0.1:*").unwrap();
        (pull.get_last_endpoint().unwrap().unwrap(), None)
    };
    let log = Log::in_memory("n1");
    log.set_number(1);
    for (event, text) in
        [(LAB_EVENT, "FROM Client C_1"), ("promoted", "Is master"), (LAB_EVENT, "TO Client C_1")]
    {
        log.record(crate::Level::Info, event, None, text);
    }
    let (_stop, stopped) = watch::channel(false);
    let _shipper = Shipper::start(&log, &endpoint, other_logger, stopped).unwrap();
    [(); 2].map(|()| pull.recv_string(0).unwrap().unwrap())
}

#[test]
fn an_older_store_gets_json_and_the_labs_logger_its_own_lines() {
    assert_eq!(received(false, OtherLogger::Lab), ["FROM Client C_1", "TO Client C_1"]);
    for (is_guarded, other_logger) in [(true, OtherLogger::Lab), (false, OtherLogger::Json)] {
        let frames = received(is_guarded, other_logger);
        let read = frames.map(|frame| serde_json::from_str::<IncomingRecord>(&frame).unwrap());
        assert_eq!(read.map(|line| (line.record.seq, line.number)), [(1, Some(1)), (2, Some(1))]);
    }
}

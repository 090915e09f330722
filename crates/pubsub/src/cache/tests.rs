//! Tests of what the cache stores, drops and repeats.

use serde_json::value::RawValue;
use serde_json::{Value, json};

use super::super::topics::message;
use super::*;
use crate::messages::{AgentMessage, MessageSource, body};

fn source(node: &str, id: &str, boot: u64) -> MessageSource {
    MessageSource { node: node.into(), id: id.into(), boot }
}

fn role(source: &MessageSource, number: u64, role: &str) -> (String, String) {
    let at = format!("2026-01-01T00:00:{number:02}.000Z");
    (info(InfoKind::State, &source.node), body(source, number, &at, &json!({ "role": role })).unwrap())
}

fn agent_message(source: &MessageSource, number: u64, name: &str, value: &str) -> (String, String) {
    let value = RawValue::from_string(value.to_string()).unwrap();
    let what = AgentMessage { kind: "k", name, value: &value };
    (message("k", name), body(source, number, "2026-01-01T00:00:00.000Z", &what).unwrap())
}

struct Fixture {
    cache: NodeInfoCache,
    now: Instant,
}

impl Fixture {
    fn new() -> Self {
        Self { cache: NodeInfoCache::default(), now: Instant::now() }
    }

    fn receive(&mut self, (topic, body): &(String, String)) -> UpdateResult {
        self.cache.update(topic, body, self.now)
    }

    fn value(&self, node: &str, kind: &str) -> Option<Value> {
        let one = self.cache.one(node, kind, self.now)?;
        Some(serde_json::from_str(one.value()).unwrap())
    }

    fn role(&self, node: &str) -> Option<Value> {
        self.value(node, "state").map(|state| state["role"].clone())
    }
}

#[test]
fn the_higher_number_wins_and_a_repetition_keeps_its_age() {
    let (mut fixture, n) = (Fixture::new(), source("n", "a", 1));
    assert_eq!(fixture.receive(&role(&n, 2, "leader")), UpdateResult::New);
    fixture.now += Duration::from_secs(7);
    assert_eq!(fixture.receive(&role(&n, 2, "leader")), UpdateResult::Old);
    assert_eq!(fixture.receive(&role(&n, 1, "worker")), UpdateResult::Old);
    assert_eq!(fixture.role("n"), Some("leader".into()));
    assert_eq!(fixture.cache.one("n", "state", fixture.now).unwrap().age, Duration::from_secs(7));
    assert_eq!(fixture.receive(&role(&n, 3, "worker")), UpdateResult::New);
    assert_eq!(fixture.role("n"), Some("worker".into()));
}

#[test]
fn a_later_start_empties_the_entry_and_an_earlier_one_is_not_heard() {
    let mut fixture = Fixture::new();
    let (first, second) = (source("n", "a", 1), source("n", "a", 2));
    fixture.receive(&role(&first, 9, "leader"));
    fixture.receive(&agent_message(&first, 1, "x", "1"));
    assert_eq!(fixture.receive(&agent_message(&second, 1, "y", "2")), UpdateResult::New);
    assert_eq!(
        (fixture.role("n"), fixture.value("n", "msg/k/x")),
        (None, None),
        "what is withheld now is gone"
    );
    assert_eq!(fixture.receive(&role(&first, 10, "leader")), UpdateResult::Old);
    assert_eq!(fixture.value("n", "msg/k/y"), Some(2.into()));
}

#[test]
fn another_node_of_the_same_name_takes_its_place_by_the_clock_or_by_silence() {
    let mut fixture = Fixture::new();
    let (old, new) = (source("n", "a", 5), source("n", "b", 1));
    fixture.receive(&role(&old, 30, "leader"));
    assert_eq!(fixture.receive(&role(&new, 20, "worker")), UpdateResult::Old);
    assert_eq!(fixture.receive(&role(&new, 31, "worker")), UpdateResult::New);
    assert_eq!(fixture.receive(&role(&old, 30, "leader")), UpdateResult::Old);
    fixture.now += STALE + Duration::from_secs(1);
    assert_eq!(
        fixture.receive(&role(&old, 30, "leader")),
        UpdateResult::New,
        "after a minute of silence anything is news"
    );
}

#[test]
fn only_wanted_nodes_are_heard_and_one_that_left_is_forgotten() {
    let mut fixture = Fixture::new();
    let want = |list: &[(&str, &str, u64)]| {
        let wanted = |(name, id, boot): &(&str, &str, u64)| {
            ((*name).to_string(), WatchedNode { id: (*id).to_string(), boot: *boot })
        };
        list.iter().map(wanted).collect()
    };
    fixture.cache.watch(want(&[("n", "a", 1), ("m", "b", 1)]));
    for (name, id) in [("n", "a"), ("m", "b")] {
        assert_eq!(fixture.receive(&role(&source(name, id, 1), 1, "worker")), UpdateResult::New);
    }
    assert_eq!(fixture.receive(&role(&source("x", "c", 1), 1, "worker")), UpdateResult::Refused);
    assert_eq!(
        fixture.receive(&role(&source("n", "c", 1), 5, "worker")),
        UpdateResult::Refused,
        "an id is no guess"
    );
    fixture.cache.watch(want(&[("n", "a", 2)]));
    assert_eq!(fixture.role("m"), None, "it left");
    assert_eq!(fixture.role("n"), None, "it began anew and has said nothing yet");
    assert_eq!(fixture.receive(&role(&source("n", "a", 1), 9, "leader")), UpdateResult::Refused);
    assert_eq!(fixture.receive(&role(&source("n", "a", 2), 1, "worker")), UpdateResult::New);
}

#[test]
fn messages_are_bounded_in_number_and_bytes_and_the_oldest_goes() {
    let (mut fixture, n) = (Fixture::new(), source("n", "a", 1));
    for number in 1..=MESSAGES_A_NODE as u64 + 2 {
        assert_eq!(
            fixture.receive(&agent_message(&n, number, &format!("x{number}"), "0")),
            UpdateResult::New
        );
    }
    assert_eq!((fixture.value("n", "msg/k/x1"), fixture.value("n", "msg/k/x2")), (None, None));
    assert_eq!(fixture.value("n", "msg/k/x3"), Some(0.into()));
    let large = format!("\"{}\"", "y".repeat(60 << 10));
    for number in 2_000..2_000 + 2 * MESSAGES_A_NODE as u64 {
        // All have the same number. A sender with false numbers gets no additional space.
        fixture.receive(&agent_message(&n, 5_000, &format!("y{number}"), &large));
    }
    let bytes: usize = fixture.cache.nodes["n"].messages.values().map(|cached| cached.body.len()).sum();
    assert!(bytes <= MESSAGES_BYTES / MIN_SHARING_NODES, "{bytes}");
    assert_eq!(fixture.cache.nodes["n"].message_bytes, bytes);
    assert_eq!(fixture.cache.nodes["n"].order.len(), fixture.cache.nodes["n"].messages.len());
}

#[test]
fn nodes_are_bounded_and_the_most_silent_gives_way() {
    let mut fixture = Fixture::new();
    for k in 0..=MEMBERS {
        fixture.now += Duration::from_millis(1);
        assert_eq!(fixture.receive(&role(&source(&format!("n{k}"), "a", 1), 1, "worker")), UpdateResult::New);
    }
    assert_eq!(fixture.cache.nodes.len(), MEMBERS);
    assert_eq!((fixture.role("n0"), fixture.role("n1")), (None, Some("worker".into())));
}

#[test]
fn what_has_not_the_form_or_is_too_large_is_refused() {
    let (mut fixture, n) = (Fixture::new(), source("n", "a", 1));
    let (topic, good) = role(&n, 1, "worker");
    for (topic, body) in [
        (topic.as_str(), ""),
        (&topic, "{}"),
        (&topic, "\u{0}\u{1}"),
        (&topic, "[[[["),
        ("info/state/other", &good),
        ("info/mood/n", &good),
        ("msg/k/n", &good),
        ("", &good),
    ] {
        assert_eq!(fixture.cache.update(topic, body, fixture.now), UpdateResult::Refused, "{topic} {body}");
    }
    let large = body(&n, 1, "x", &json!({"role": "r".repeat(VALUE_BYTES)})).unwrap();
    assert_eq!(fixture.cache.update(&topic, &large, fixture.now), UpdateResult::Refused);
    let bad = body(&source("a b", "a", 1), 1, "x", &json!({})).unwrap();
    assert_eq!(fixture.cache.update("info/state/a b", &bad, fixture.now), UpdateResult::Refused);
    let bad = body(&source("a b", "a", 1), 1, "x", &json!({"value": 1})).unwrap();
    assert_eq!(fixture.cache.update("msg/k/n", &bad, fixture.now), UpdateResult::Refused);
    assert!(fixture.cache.nodes.is_empty());
    assert_eq!(fixture.cache.update("job/echo", "anything", fixture.now), UpdateResult::Event);
}

#[test]
fn whoever_comes_late_is_told_the_four_kinds_and_by_wish_the_messages() {
    let (mut fixture, n) = (Fixture::new(), source("n", "a", 1));
    fixture.receive(&role(&n, 1, "worker"));
    fixture.receive(&agent_message(&n, 1, "x", "1"));
    fixture.receive(&role(&source("m", "b", 1), 1, "worker"));
    let topics = |fixture: &Fixture, node, messages| {
        let again = fixture.cache.repeats(node, messages, fixture.now);
        again.into_iter().map(|(topic, _)| topic).collect::<Vec<_>>()
    };
    assert_eq!(topics(&fixture, Some("n"), false), ["info/state/n"]);
    assert_eq!(topics(&fixture, None, true), ["info/state/m", "info/state/n", "again/msg/k/x"]);
    fixture.now += STALE + Duration::from_secs(1);
    assert_eq!(topics(&fixture, None, false), [""; 0], "the silent are not made to seem alive");
    assert_eq!(topics(&fixture, Some("n"), false), ["info/state/n"], "a node knows itself");
}

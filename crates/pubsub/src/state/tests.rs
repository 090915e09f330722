//! Tests of what a node publishes and of its own view.

use serde_json::{Value, json};

use super::*;
use crate::topics::share_all;

fn state(share: SharedKinds) -> (PubSubState, Arc<PublishQueue>) {
    let queue = Arc::new(PublishQueue::new().unwrap());
    let state = PubSubState::default();
    let source = MessageSource { node: "n1".into(), id: "0a".into(), boot: 2 };
    state.open(PublisherHandle::new(source, share, Arc::clone(&queue)));
    (state, queue)
}

fn raw(text: &str) -> Box<RawValue> {
    RawValue::from_string(text.to_string()).unwrap()
}

fn page(state: &PubSubState) -> Value {
    serde_json::from_str(&state.page()).unwrap()
}

#[test]
fn what_is_told_is_published_and_is_in_the_own_view() {
    let (state, queue) = state(share_all());
    assert!(state.publish_info(InfoKind::State, &json!({"role": "worker"})));
    state.publish_message("weather", "hall", &raw("21.50"), None).unwrap();
    let sent = queue.take(9);
    let topics: Vec<&str> = sent.iter().map(|(topic, _)| topic.as_str()).collect();
    assert_eq!(topics, ["info/state/n1", "msg/weather/hall"]);
    let body: Value = serde_json::from_str(&sent[1].1).unwrap();
    let same = ["node", "id", "boot", "number", "kind", "name", "value"].map(|field| body[field].clone());
    assert_eq!(Value::from(same.to_vec()), json!(["n1", "0a", 2, 1, "weather", "hall", 21.5]));
    let page = page(&state);
    assert_eq!(
        (&page["n1"]["state"]["role"], &page["n1"]["msg/weather/hall"]),
        (&json!("worker"), &json!(21.5))
    );
    assert_eq!(state.one("n1", "msg/weather/hall").unwrap().value(), "21.50", "as it was said");
    assert!(state.one("n1", "common").is_none() && state.one("n2", "state").is_none());
}

#[test]
fn a_withheld_kind_is_neither_published_nor_in_the_own_view() {
    let (state, queue) = state([InfoKind::State].into());
    assert!(!state.publish_info(InfoKind::Static, &json!({"kernel": "Linux"})));
    assert!(state.publish_info(InfoKind::State, &json!({"role": "worker"})));
    assert_eq!(queue.take(9).len(), 1);
    assert_eq!(page(&state)["n1"].as_object().unwrap().keys().collect::<Vec<_>>(), ["state"]);
    assert_eq!(state.repeats(true).len(), 1);
}

#[test]
fn messages_are_numbered_without_holes_and_a_repeated_key_is_one_message() {
    let (state, queue) = state(share_all());
    state.publish_info(InfoKind::State, &json!({"role": "worker"}));
    let publish =
        |value: &str, key: Option<&str>| state.publish_message("k", "n", &raw(value), key.map(String::from));
    assert_eq!(publish("1", None).unwrap().number, 1);
    let first = publish("2", Some("key"));
    assert_eq!(publish("2", Some("key")), first);
    assert_eq!(publish("3", Some("key")), Err(PublishError::KeyReused));
    assert_eq!(publish("3", None).unwrap().number, 3);
    assert_eq!(queue.take(9).len(), 4);
    for k in 0..=KEYS {
        publish("4", Some(&k.to_string())).unwrap();
    }
    assert!(state.0.lock().keys.known.len() <= KEYS && state.0.lock().keys.order.len() <= KEYS);
}

#[test]
fn a_message_without_room_is_refused_and_is_in_no_view() {
    let (state, queue) = state(share_all());
    while queue.put("x".into(), "x".into()).is_ok() {}
    assert_eq!(state.publish_message("k", "n", &raw("1"), None), Err(PublishError::Full));
    assert!(!state.publish_info(InfoKind::State, &json!({"role": "worker"})));
    assert_eq!(page(&state), json!({}));
    queue.take(1);
    assert_eq!(state.publish_message("k", "n", &raw("1"), None).unwrap().number, 1);
    assert_eq!(state.dropped(), 3);
}

#[test]
fn a_stopped_node_says_and_knows_nothing_and_begins_anew() {
    let (state, queue) = state(share_all());
    state.publish_last_info(InfoKind::State, &json!({"stopped": true}));
    assert!(!state.publish_info(InfoKind::State, &json!({"stopped": false})), "that was its last word");
    assert_eq!(page(&state)["n1"]["state"]["stopped"], true);
    queue.count_dropped(5);
    state.close();
    assert_eq!((page(&state), state.dropped()), (json!({}), 5));
    assert_eq!(state.publish_message("k", "n", &raw("1"), None), Err(PublishError::NotPublishing));
}

#[test]
fn a_value_over_its_bound_is_not_told() {
    let (state, queue) = state(share_all());
    assert!(!state.publish_info(InfoKind::Static, &json!({"classes": "c".repeat(VALUE_BYTES)})));
    assert_eq!((queue.take(9).len(), state.dropped()), (0, 1));
}

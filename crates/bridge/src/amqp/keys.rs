//! Idempotency keys for the jobs of messages. A message with a `message-id` has the same key on every bridge and at each
//! delivery. Messages without an id cannot be told apart if their contents are equal. For these, the bridge remembers the keys of
//! jobs whose messages went back to the queue unacknowledged, and gives each key to one redelivered message.
//!
//! So each acknowledged message has had a job of its own, however many messages are equal.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use http_service::RandomKeyError;
use lapin::message::Delivery;
use lapin::types::{FieldTable, ShortString};
use parking_lot::Mutex;
use sha2::{Digest as _, Sha256};

use crate::limits;

const RETENTION: Duration = Duration::from_millis(limits::AMQP_RETURNED_MS);
/// Headers in which quorum queues count deliveries. They are left out of the fingerprint because each delivery changes them.
const COUNTERS: [&str; 2] = ["x-delivery-count", "x-acquired-count"];

/// Hash of a message's body and of its properties without the delivery counters.
type Fingerprint = [u8; 32];

/// Keys of jobs whose messages went back to the queue.
#[derive(Default)]
pub(super) struct ReturnedKeys {
    /// Ordered by time, the newest last.
    keys: Mutex<VecDeque<(Fingerprint, String, Instant)>>,
}

/// The idempotency key of one delivery's job.
pub(super) struct JobKey {
    text: String,
    /// Set for a message without an id until it is acknowledged: on drop, the key goes back to this store.
    returns_to: Option<(Fingerprint, Arc<ReturnedKeys>)>,
}

impl JobKey {
    pub(super) fn of(
        queue: &str,
        delivery: &Delivery,
        returned: &Arc<ReturnedKeys>,
    ) -> Result<Self, RandomKeyError> {
        if let Some(id) = id_of(delivery) {
            return Ok(Self { text: key_of(queue, id), returns_to: None });
        }
        let fingerprint = fingerprint_of(delivery);
        let known = delivery.redelivered.then(|| returned.take(fingerprint)).flatten();
        let text = known.map_or_else(http_service::new_key, Ok)?;
        Ok(Self { text, returns_to: Some((fingerprint, Arc::clone(returned))) })
    }

    pub(super) fn as_str(&self) -> &str {
        &self.text
    }

    /// Marks the message as acknowledged, so that the key is not kept for a redelivery.
    pub(super) fn acknowledged(mut self) {
        self.returns_to = None;
    }
}

impl Drop for JobKey {
    fn drop(&mut self) {
        if let Some((fingerprint, returned)) = self.returns_to.take() {
            returned.put(fingerprint, std::mem::take(&mut self.text));
        }
    }
}

impl ReturnedKeys {
    /// Takes the newest matching key, so an older key that is never redelivered does not block later ones.
    fn take(&self, fingerprint: Fingerprint) -> Option<String> {
        let mut keys = self.keys.lock();
        keys.retain(|(_, _, since)| since.elapsed() < RETENTION);
        let index = keys.iter().rposition(|(other, _, _)| *other == fingerprint)?;
        keys.remove(index).map(|(_, key, _)| key)
    }

    fn put(&self, fingerprint: Fingerprint, key: String) {
        let mut keys = self.keys.lock();
        if keys.len() >= limits::AMQP_RETURNED {
            keys.pop_front();
        }
        keys.push_back((fingerprint, key, Instant::now()));
    }
}

/// The `message-id`. Returns `None` if it is missing or empty.
pub(super) fn id_of(delivery: &Delivery) -> Option<&str> {
    delivery.properties.message_id().as_ref().map(ShortString::as_str).filter(|id| !id.is_empty())
}

/// The key for a message with an id: the same for each delivery and for every bridge on the queue.
fn key_of(queue: &str, id: &str) -> String {
    let mut hash = Sha256::new();
    hash.update((queue.len() as u64).to_be_bytes());
    hash.update(queue);
    hash.update(id);
    let hex: String = hash.finalize().iter().map(|byte| format!("{byte:02x}")).collect();
    format!("amqp-{hex}")
}

fn fingerprint_of(delivery: &Delivery) -> Fingerprint {
    let mut headers = FieldTable::default();
    for (name, value) in delivery.properties.headers().iter().flat_map(|headers| headers.inner()) {
        if !COUNTERS.contains(&name.as_str()) {
            headers.insert(name.clone(), value.clone());
        }
    }
    let properties = format!("{:?}", delivery.properties.clone().with_headers(headers));
    let mut hash = Sha256::new();
    hash.update((properties.len() as u64).to_be_bytes());
    hash.update(properties);
    hash.update(&delivery.data);
    hash.finalize().into()
}

#[cfg(test)]
mod tests {
    use lapin::BasicProperties;
    use lapin::types::AMQPValue;

    use super::*;

    fn delivery(body: &str, redelivered: bool) -> Delivery {
        Delivery::mock(1, "".into(), "work".into(), redelivered, body.into())
    }

    #[test]
    fn a_message_has_the_same_key_each_time_and_no_other_has_it() {
        let key = key_of("orders", "17");
        assert_eq!(key, key_of("orders", "17"));
        assert!(protocol::submit::check_key(key.as_bytes()).is_ok(), "{key}");
        for (queue, id) in [("orders", "18"), ("order", "s17"), ("orders1", "7")] {
            assert_ne!(key, key_of(queue, id));
        }
    }

    #[test]
    fn of_messages_without_an_id_each_that_comes_again_gets_one_of_their_jobs() {
        let returned = Arc::<ReturnedKeys>::default();
        let key = |delivery: &Delivery| JobKey::of("work", delivery, &returned).unwrap();
        let (first, second) = (key(&delivery("a", false)), key(&delivery("a", false)));
        let mut gone = vec![first.as_str().to_string(), second.as_str().to_string()];
        drop((first, second));
        assert!(!gone.contains(&key(&delivery("a", false)).as_str().to_string()), "a new message is another");
        assert!(!gone.contains(&key(&delivery("b", true)).as_str().to_string()));
        // The key of the new message was returned last, so it is taken first.
        key(&delivery("a", true)).acknowledged();
        let mut counted = delivery("a", true);
        let mut headers = FieldTable::default();
        headers.insert("x-delivery-count".into(), AMQPValue::LongLongInt(1));
        counted.properties = BasicProperties::default().with_headers(headers);
        let (third, fourth) = (key(&counted), key(&delivery("a", true)));
        let mut again = vec![third.as_str().to_string(), fourth.as_str().to_string()];
        again.sort();
        gone.sort();
        assert_eq!(again, gone);
        third.acknowledged();
        fourth.acknowledged();
        assert!(!gone.contains(&key(&delivery("a", true)).as_str().to_string()), "each is given once");
    }
}

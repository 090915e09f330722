//! Envelope of every published value: the source, its run, a number and the time.
//!
//! With these fields a subscriber recognizes new values, even if a message arrives several times or by different routes.

use std::borrow::Cow;
use std::ops::Range;

use serde::{Deserialize, Deserializer, Serialize};
use serde_json::value::RawValue;

/// Source of a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct MessageSource {
    /// Name of the node.
    pub(crate) node: String,
    /// Id of the node, in hexadecimal.
    pub(crate) id: String,
    /// Number of the node's run.
    pub(crate) boot: u64,
}

/// Message of an agent.
#[derive(Serialize)]
pub(crate) struct AgentMessage<'a> {
    pub(crate) kind: &'a str,
    pub(crate) name: &'a str,
    pub(crate) value: &'a RawValue,
}

#[derive(Serialize)]
struct PubSubBody<'a, What> {
    node: &'a str,
    id: &'a str,
    boot: u64,
    number: u64,
    at: &'a str,
    #[serde(flatten)]
    what: &'a What,
}

/// Serializes the envelope's fields, followed by those of `what`. Returns `None` if `what` is not an object.
pub(crate) fn body<What: Serialize>(
    source: &MessageSource,
    number: u64,
    at: &str,
    what: &What,
) -> Option<String> {
    let MessageSource { node, id, boot } = source;
    serde_json::to_string(&PubSubBody { node, id, boot: *boot, number, at, what }).ok()
}

/// Received body.
#[derive(Debug, Deserialize)]
pub(crate) struct PubSubMessage<'a> {
    #[serde(borrow)]
    pub(crate) node: Cow<'a, str>,
    #[serde(borrow)]
    pub(crate) id: Cow<'a, str>,
    pub(crate) boot: u64,
    pub(crate) number: u64,
    #[serde(borrow)]
    pub(crate) at: Cow<'a, str>,
    /// Value of an agent's message. `Some` also if the value is `null`.
    #[serde(borrow, default, deserialize_with = "present")]
    value: Option<&'a RawValue>,
}

fn present<'de, D: Deserializer<'de>>(from: D) -> Result<Option<&'de RawValue>, D::Error> {
    <&RawValue>::deserialize(from).map(Some)
}

impl<'a> PubSubMessage<'a> {
    /// Parses a body. Returns `None` if it is invalid.
    pub(crate) fn read(text: &'a str) -> Option<Self> {
        serde_json::from_str(text).ok()
    }

    /// Returns the position of the agent's value within `text`, from which this body was parsed.
    pub(crate) fn value(&self, text: &str) -> Option<Range<usize>> {
        let value = self.value?.get();
        let from = (value.as_ptr() as usize).checked_sub(text.as_ptr() as usize)?;
        text.get(from..from + value.len()).map(|_| from..from + value.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn source() -> MessageSource {
        MessageSource { node: "n1".into(), id: "0a".into(), boot: 3 }
    }

    #[test]
    fn a_value_comes_back_as_the_very_text_it_was() {
        for text in ["21.50", "\"0 1 2000\"", "null", "{\"b\":1, \"a\":12345678901234567890123}"] {
            let value = RawValue::from_string(text.to_string()).unwrap();
            let what = AgentMessage { kind: "k", name: "n", value: &value };
            let body = body(&source(), 7, "2026-01-01T00:00:00.000Z", &what).unwrap();
            let message = PubSubMessage::read(&body).unwrap();
            assert_eq!(
                (message.node.as_ref(), message.id.as_ref(), message.boot, message.number),
                ("n1", "0a", 3, 7)
            );
            assert_eq!(&body[message.value(&body).unwrap()], text);
        }
    }

    #[test]
    fn a_body_without_an_envelope_is_none() {
        for text in ["", "1", "{}", "{\"node\":\"n\"}", "[]", "{\"node\":1,\"id\":\"a\",\"boot\":1}"] {
            assert!(PubSubMessage::read(text).is_none(), "{text}");
        }
        let without =
            "{\"node\":\"n\",\"id\":\"a\",\"boot\":1,\"number\":1,\"at\":\"x\",\"role\":\"worker\"}";
        assert!(PubSubMessage::read(without).unwrap().value(without).is_none());
    }
}

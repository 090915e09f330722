//! The outcome of a message's job, and how replies and dead letters report it.

use api_types::Job;
use lapin::BasicProperties;
use lapin::types::{AMQPValue, FieldTable, LongString, ShortString};

/// Longest text in a header, in bytes.
const HEADER_BYTES: usize = 1_024;

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct MessageResult {
    state: String,
    job: Option<String>,
    reason: Option<String>,
    exit_code: Option<i64>,
    error: Option<String>,
}

impl MessageResult {
    pub(super) fn has_succeeded(&self) -> bool {
        self.state == "succeeded"
    }

    pub(super) fn of(job: &Job) -> Self {
        let result = job.result.as_ref();
        Self {
            state: job.state.clone(),
            job: Some(job.id.clone()),
            reason: job.reason.clone(),
            exit_code: result.and_then(|result| result.exit_code).map(i64::from),
            error: result.and_then(|result| result.error.clone()),
        }
    }

    pub(super) fn refused(name: &str, text: &str) -> Self {
        let (reason, error) = (Some(name.to_string()), Some(text.to_string()));
        Self { state: "refused".to_string(), reason, error, ..Self::default() }
    }

    /// The properties of a dead letter: those of the message plus the outcome of its job. Properties that would make the server
    /// refuse, expire or copy the dead letter become headers.
    pub(super) fn dead_letter_properties(&self, message: &BasicProperties) -> BasicProperties {
        let headers = message.headers().clone().unwrap_or_default();
        let copies_to = headers.inner().get("CC").cloned();
        let text = |text: &ShortString| AMQPValue::LongString(text.as_str().into());
        let moved = [
            ("x-understudy-user-id", message.user_id().as_ref().map(text)),
            ("x-understudy-expiration", message.expiration().as_ref().map(text)),
            ("x-understudy-cc", copies_to),
        ];
        let mut kept = FieldTable::default();
        for (name, value) in headers.inner().iter().filter(|(name, _)| name.as_str() != "CC") {
            kept.insert(name.clone(), value.clone());
        }
        for (name, value) in moved {
            if let Some(value) = value {
                kept.insert(name.into(), value);
            }
        }
        self.add_to(descriptive_properties(message).with_headers(kept))
    }

    /// Adds the outcome of the job to the headers.
    pub(super) fn add_to(&self, properties: BasicProperties) -> BasicProperties {
        let mut headers = properties.headers().clone().unwrap_or_default();
        let texts = [
            ("state", Some(&self.state)),
            ("job", self.job.as_ref()),
            ("reason", self.reason.as_ref()),
            ("error", self.error.as_ref()),
        ];
        for (name, text) in texts {
            if let Some(text) = text {
                let text =
                    AMQPValue::LongString(LongString::from(text::truncated(text, HEADER_BYTES).as_bytes()));
                headers.insert(format!("x-understudy-{name}").into(), text);
            }
        }
        if let Some(code) = self.exit_code {
            headers.insert("x-understudy-exit-code".into(), AMQPValue::LongLongInt(code));
        }
        properties.with_headers(headers)
    }
}

/// Sets one text property.
type SetText = fn(BasicProperties, ShortString) -> BasicProperties;

/// Copies the properties that describe the message, not those that control how the server treats it.
fn descriptive_properties(message: &BasicProperties) -> BasicProperties {
    let mut kept = BasicProperties::default();
    let texts: [(&Option<ShortString>, SetText); 8] = [
        (message.content_type(), BasicProperties::with_content_type),
        (message.content_encoding(), BasicProperties::with_content_encoding),
        (message.correlation_id(), BasicProperties::with_correlation_id),
        (message.reply_to(), BasicProperties::with_reply_to),
        (message.message_id(), BasicProperties::with_message_id),
        (message.kind(), BasicProperties::with_type),
        (message.app_id(), BasicProperties::with_app_id),
        (message.cluster_id(), BasicProperties::with_cluster_id),
    ];
    for (text, with) in texts {
        if let Some(text) = text {
            kept = with(kept, text.clone());
        }
    }
    if let Some(priority) = message.priority() {
        kept = kept.with_priority(*priority);
    }
    if let Some(timestamp) = message.timestamp() {
        kept = kept.with_timestamp(*timestamp);
    }
    kept
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_dead_letter_says_why_and_keeps_what_the_message_had() {
        let job = json!({"id": "J", "state": "failed", "reason": "exit", "result": {"exit_code": 3, "error": "ä".repeat(600)}});
        let mut own_headers = FieldTable::default();
        own_headers.insert("mine".into(), AMQPValue::Boolean(true));
        own_headers
            .insert("CC".into(), AMQPValue::FieldArray(vec![AMQPValue::LongString("other".into())].into()));
        let properties = BasicProperties::default().with_headers(own_headers).with_message_id("17".into());
        let properties = properties.with_timestamp(5).with_priority(3).with_type("order".into());
        let message = properties.clone().with_expiration("9000".into()).with_user_id("somebody".into());
        let dead_letter =
            MessageResult::of(&serde_json::from_value(job).unwrap()).dead_letter_properties(&message);
        let table = dead_letter.headers().clone().unwrap();
        assert_eq!(dead_letter, properties.with_headers(table), "all else is as it was");
        let headers = dead_letter.headers().clone().unwrap();
        let text = |name: &str| match headers.inner().get(name) {
            Some(AMQPValue::LongString(text)) => String::from_utf8(text.as_bytes().to_vec()).unwrap(),
            other => panic!("{name}: {other:?}"),
        };
        assert_eq!(
            (text("x-understudy-job"), text("x-understudy-reason")),
            ("J".to_string(), "exit".to_string())
        );
        assert_eq!(text("x-understudy-error").len(), 1_024);
        assert_eq!(
            (text("x-understudy-expiration"), text("x-understudy-user-id")),
            ("9000".to_string(), "somebody".to_string())
        );
        assert!(headers.inner().contains_key("x-understudy-cc") && !headers.inner().contains_key("CC"));
        assert_eq!(headers.inner().get("x-understudy-exit-code"), Some(&AMQPValue::LongLongInt(3)));
        assert_eq!(headers.inner().get("mine"), Some(&AMQPValue::Boolean(true)));
    }
}

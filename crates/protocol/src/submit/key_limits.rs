//! Reads `limits` of a submission: limits shared with other jobs of the same key.

use alloc::format;
use alloc::string::{String, ToString};

use serde_json::Value;

use super::reader::FieldReader;
use crate::job_extensions::KeyLimits;
use crate::limits::{LIMITS_CONCURRENCY, LIMITS_KEY_BYTES, LIMITS_STARTS, RATE_PERIODS_MS};

impl FieldReader<'_> {
    pub(super) fn key_limits(&mut self) -> Option<KeyLimits> {
        let Some(object) = self.get("limits")?.as_object() else {
            self.add_error("limits", "must be an object of key, concurrency and rate".to_string(), None);
            return None;
        };
        for name in object.keys().filter(|name| !["key", "concurrency", "rate"].contains(&name.as_str())) {
            self.add_error(
                &format!("limits.{name}"),
                "is none of key, concurrency and rate".to_string(),
                None,
            );
        }
        let given = |name: &str| object.get(name).filter(|value| !value.is_null());
        let key = self.limits_key(given("key"));
        let concurrency = given("concurrency").and_then(|value| self.concurrency(value));
        let rate = given("rate").and_then(|value| self.rate(value));
        if given("concurrency").is_none() && given("rate").is_none() {
            self.add_error("limits", "names neither concurrency nor rate".to_string(), None);
        }
        Some(KeyLimits { key, concurrency, rate })
    }

    fn limits_key(&mut self, value: Option<&Value>) -> String {
        let max = LIMITS_KEY_BYTES as u64;
        let (detail, limit) = match value {
            None => ("is required".to_string(), None),
            Some(Value::String(key)) if key.is_empty() || key.len() > LIMITS_KEY_BYTES => {
                (format!("must have 1 to {max} bytes, has {}", key.len()), Some(max))
            }
            Some(Value::String(key)) if key.chars().any(char::is_control) => {
                ("must not hold control characters".to_string(), None)
            }
            Some(Value::String(key)) => return key.clone(),
            Some(_) => ("must be text".to_string(), None),
        };
        self.add_error("limits.key", detail, limit);
        String::new()
    }

    fn concurrency(&mut self, value: &Value) -> Option<u32> {
        let number = value.as_u64().filter(|number| (1..=LIMITS_CONCURRENCY).contains(number));
        if number.is_none() {
            let detail = format!("must be a whole number from 1 to {LIMITS_CONCURRENCY}");
            self.add_error("limits.concurrency", detail, Some(LIMITS_CONCURRENCY));
        }
        number.and_then(|number| u32::try_from(number).ok())
    }

    fn rate(&mut self, value: &Value) -> Option<(u32, u64)> {
        let rate = value.as_str().and_then(rate_of);
        if rate.is_none() {
            let detail =
                format!("must be text such as 5/s, 100/m or 2000/h, the number from 1 to {LIMITS_STARTS}");
            self.add_error("limits.rate", detail, Some(LIMITS_STARTS));
        }
        rate
    }
}

impl KeyLimits {
    /// The rate as a submission has it.
    #[must_use]
    pub fn rate_text(&self) -> Option<String> {
        let (starts, period_ms) = self.rate?;
        let unit = RATE_PERIODS_MS.iter().position(|known| *known == period_ms).unwrap_or_default();
        Some(format!("{starts}/{}", ["s", "m", "h"][unit]))
    }
}

/// Parses a rate like `5/s` into a number of starts and a period in milliseconds.
fn rate_of(text: &str) -> Option<(u32, u64)> {
    let (number, unit) = text.split_once('/')?;
    let index = ["s", "m", "h"].iter().position(|known| *known == unit)?;
    let is_plain = !number.is_empty() && number.bytes().all(|byte| byte.is_ascii_digit());
    let starts = number.parse::<u64>().ok().filter(|n| is_plain && (1..=LIMITS_STARTS).contains(n))?;
    Some((u32::try_from(starts).ok()?, RATE_PERIODS_MS[index]))
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec::Vec;
    use serde_json::json;

    fn read(limits: &Value) -> Result<Option<KeyLimits>, Vec<String>> {
        let job = json!({"class": "echo", "limits": limits});
        let fields = job.as_object().expect("an object");
        let read = super::super::parse(fields, 0).map(|spec| spec.extensions.limits);
        read.map_err(|errors| errors.into_iter().map(|error| error.field).collect())
    }

    #[test]
    fn limits_are_read_as_they_are_written() {
        let key_limits = |concurrency, rate| KeyLimits { key: "shop".to_string(), concurrency, rate };
        for (limits, expected) in [
            (json!({"key": "shop", "concurrency": 2}), key_limits(Some(2), None)),
            (json!({"key": "shop", "rate": "5/s", "concurrency": null}), key_limits(None, Some((5, 1_000)))),
            (
                json!({"key": "shop", "rate": "100/m", "concurrency": 100_000}),
                key_limits(Some(100_000), Some((100, 60_000))),
            ),
            (json!({"key": "shop", "rate": "1000000/h"}), key_limits(None, Some((1_000_000, 3_600_000)))),
        ] {
            assert_eq!(read(&limits), Ok(Some(expected)), "{limits}");
        }
        assert_eq!(read(&Value::Null), Ok(None));
    }

    #[test]
    fn bad_limits_are_refused_by_the_name_of_their_member() {
        let long = "k".repeat(201);
        for (limits, fields) in [
            (json!("shop"), &["limits"][..]),
            (json!({"key": "shop"}), &["limits"]),
            (json!({"concurrency": 1}), &["limits.key"]),
            (json!({"key": "", "concurrency": 1}), &["limits.key"]),
            (json!({"key": 7, "concurrency": 1}), &["limits.key"]),
            (json!({"key": "a\nb", "concurrency": 1}), &["limits.key"]),
            (json!({"key": long, "concurrency": 1}), &["limits.key"]),
            (json!({"key": "k", "concurrency": 0}), &["limits.concurrency"]),
            (json!({"key": "k", "concurrency": -1}), &["limits.concurrency"]),
            (json!({"key": "k", "concurrency": 100_001}), &["limits.concurrency"]),
            (json!({"key": "k", "concurrency": 1.5}), &["limits.concurrency"]),
            (json!({"key": "k", "concurrency": "2"}), &["limits.concurrency"]),
            (json!({"key": "k", "concurrency": 1, "speed": 2}), &["limits.speed"]),
            (json!({"speed": 2}), &["limits.speed", "limits.key", "limits"]),
        ] {
            assert_eq!(read(&limits), Err(fields.iter().map(ToString::to_string).collect()), "{limits}");
        }
        for rate in [
            "5",
            "5/d",
            "0/s",
            "-5/s",
            "+5/s",
            "1000001/s",
            "5/",
            "/s",
            " 5/s",
            "1.5/s",
            "5/sec",
            "99999999999999999999/s",
        ] {
            assert_eq!(
                read(&json!({"key": "k", "rate": rate})),
                Err([String::from("limits.rate")].into()),
                "{rate}"
            );
        }
        assert_eq!(read(&json!({"key": "k", "rate": 5})), Err([String::from("limits.rate")].into()));
    }
}

//! Parses the members of a submission by type: texts, numbers, sizes, times, lists. Collects all errors with their fields.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use base64::Engine as _;
use bytes::Bytes;
use serde_json::{Map, Value};

use super::FieldError;
use super::batch::BatchNames;
use crate::limits;

/// Reads the members of a submission and collects errors.
pub(super) struct FieldReader<'a> {
    pub(super) fields: &'a Map<String, Value>,
    /// Milliseconds since 1970.
    pub(super) now_ms: u64,
    /// The names of the jobs in the same batch.
    pub(super) batch: Option<&'a BatchNames<'a>>,
    pub(super) errors: Vec<FieldError>,
}

impl<'a> FieldReader<'a> {
    pub(super) fn add_error(&mut self, field: &str, detail: String, limit: Option<u64>) {
        self.errors.push(FieldError { field: field.chars().take(200).collect(), detail, limit, code: None });
    }

    /// Returns a member unless it is missing or null.
    pub(super) fn get(&self, name: &str) -> Option<&'a Value> {
        self.fields.get(name).filter(|v| !v.is_null())
    }

    pub(super) fn text(&mut self, name: &str) -> Option<String> {
        match self.get(name)? {
            Value::String(text) => Some(text.clone()),
            _ => {
                self.add_error(name, "must be text".to_string(), None);
                None
            }
        }
    }

    /// Reads bytes from a text field or, for binary data, from a base64 field.
    pub(super) fn bytes(&mut self, name: &str, name_base64: &str) -> Option<Bytes> {
        let plain = self.text(name).map(|text| Bytes::from(text.into_bytes()));
        let Some(text) = self.text(name_base64) else { return plain };
        if plain.is_some() {
            self.add_error(name_base64, format!("cannot be given together with {name}"), None);
            return None;
        }
        let decoded = base64::engine::general_purpose::STANDARD.decode(text.as_bytes());
        if decoded.is_err() {
            self.add_error(name_base64, "must be base64 (RFC 4648, with padding)".to_string(), None);
        }
        decoded.ok().map(Bytes::from)
    }

    pub(super) fn list(&mut self, name: &str) -> Vec<String> {
        let Some(value) = self.get(name) else { return Vec::new() };
        let texts: Option<Vec<String>> = value
            .as_array()
            .filter(|items| items.len() <= limits::JOB_LIST)
            .and_then(|items| items.iter().map(|i| i.as_str().map(ToString::to_string)).collect());
        match texts {
            Some(texts) if texts.iter().all(|t| !t.contains('\0')) => texts,
            _ => {
                let limit = limits::JOB_LIST as u64;
                self.add_error(
                    name,
                    format!("must be a list of at most {limit} texts without NUL"),
                    Some(limit),
                );
                Vec::new()
            }
        }
    }

    pub(super) fn map(&mut self, name: &str, limit: usize) -> BTreeMap<String, String> {
        let Some(value) = self.get(name) else { return BTreeMap::new() };
        let Some(object) = value.as_object() else {
            self.add_error(name, "must be an object of texts".to_string(), None);
            return BTreeMap::new();
        };
        if object.len() > limit {
            let detail = format!("has {} members, the limit is {limit}", object.len());
            self.add_error(name, detail, Some(limit as u64));
            return BTreeMap::new();
        }
        let mut map = BTreeMap::new();
        for (key, value) in object {
            let text = match value {
                Value::String(text) => text.clone(),
                Value::Number(number) => number.to_string(),
                _ => {
                    self.add_error(&format!("{name}.{key}"), "must be text or a number".to_string(), None);
                    continue;
                }
            };
            if key.is_empty() || key.contains(['\0', '=']) || text.contains('\0') {
                self.add_error(
                    &format!("{name}.{key}"),
                    "name and value must not hold NUL, the name no '='".to_string(),
                    None,
                );
            } else {
                map.insert(key.clone(), text);
            }
        }
        map
    }

    /// Reads a boolean. False if it is missing.
    pub(super) fn flag(&mut self, name: &str) -> bool {
        match self.get(name) {
            None => false,
            Some(Value::Bool(flag)) => *flag,
            Some(_) => {
                self.add_error(name, "must be true or false".to_string(), None);
                false
            }
        }
    }

    pub(super) fn number(&mut self, name: &str, min: u64, max: u64) -> Option<u64> {
        match self.get(name)?.as_u64() {
            Some(number) if (min..=max).contains(&number) => Some(number),
            _ => {
                self.add_error(name, format!("must be a whole number from {min} to {max}"), Some(max));
                None
            }
        }
    }

    /// Reads `cpu`: a number of cores with at most three decimals, like `0.5` or `"2"`.
    pub(super) fn cores(&mut self) -> u32 {
        let max = 1_000;
        let text = match self.get("cpu") {
            None => return 0,
            Some(Value::Number(number)) => number.to_string(),
            Some(Value::String(text)) => text.clone(),
            Some(_) => String::new(),
        };
        match text::parse_milli(&text, max) {
            Some(milli) => milli as u32,
            None => {
                let detail =
                    format!("must be cores from 0 to {max} with at most three decimals, such as 0.5");
                self.add_error("cpu", detail, Some(max));
                0
            }
        }
    }

    pub(super) fn memory(&mut self) -> u64 {
        let text = match self.get("memory") {
            None => return 0,
            Some(Value::Number(number)) => number.to_string(),
            Some(Value::String(text)) => text.clone(),
            Some(_) => String::new(),
        };
        if let Some(bytes) = text::parse_bytes(&text) {
            return bytes;
        }
        self.add_error("memory", "must be a size such as 512MiB or 1.5G".to_string(), None);
        0
    }

    /// Reads `kill_grace`: a duration that may be zero.
    pub(super) fn kill_grace(&mut self) -> Option<u64> {
        let parsed = self.get("kill_grace")?.as_str().and_then(|text| text::parse_ms(text).ok());
        let grace_ms = parsed.filter(|ms| *ms <= limits::KILL_GRACE_MS);
        if grace_ms.is_none() {
            let detail = "must be a duration from 0s to 1h, such as 30s".to_string();
            self.add_error("kill_grace", detail, Some(limits::KILL_GRACE_MS));
        }
        grace_ms
    }

    pub(super) fn duration(&mut self, field: &str, value: Option<&Value>) -> Option<u64> {
        match value {
            None | Some(Value::Null) => None,
            Some(Value::String(text)) => match text::parse_ms(text) {
                Ok(0) => {
                    self.add_error(field, "must be greater than zero".to_string(), None);
                    None
                }
                Ok(ms) => Some(ms),
                Err(error) => {
                    self.add_error(field, error.to_string(), Some(limits::DURATION_MS));
                    None
                }
            },
            Some(_) => {
                self.add_error(field, text::DurationError::Malformed.to_string(), None);
                None
            }
        }
    }
}

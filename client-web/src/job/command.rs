//! A command that submits a job again.

use serde_json::{Map, Value};

use crate::limits::COMMAND_BYTES;

/// Returns a line for a shell. `base` is the address of this page without its path.
pub(super) fn curl(base: &str, id: &str, fields: &Map<String, Value>) -> String {
    let submit = format!("curl -s '{base}/api/v1/jobs' -H 'content-type: application/json' -d");
    let json = serde_json::to_string(fields).unwrap_or_default();
    let is_wrapped = fields.get("payload").is_some_and(|payload| payload == protocol::EXEC_SCRIPT);
    let is_readable = !is_wrapped && !fields.contains_key(protocol::workdir_id::FIELD);
    if fields.is_empty() || json.len() > COMMAND_BYTES || !is_readable {
        return format!("curl -s '{base}/api/v1/jobs/{id}/fields' | {submit} @-");
    }
    // A quote ends the quoted text, is added by itself, and begins the next quoted text.
    format!("{submit} '{}'", json.replace('\'', "'\\''"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quote_in_the_job_stays_in_the_job() {
        let mut fields = Map::new();
        fields.insert("payload".into(), "echo 'a b'".into());
        let line = curl("http://localhost:3001", "X", &fields);
        assert!(line.ends_with(r#"-d '{"payload":"echo '\''a b'\''"}'"#), "{line}");
        fields.insert("stdin".into(), "x".repeat(COMMAND_BYTES).into());
        let line = curl("http://localhost:3001", "X", &fields);
        assert!(
            line.starts_with("curl -s 'http://localhost:3001/api/v1/jobs/X/fields' | ")
                && line.ends_with("-d @-"),
            "{line}"
        );
    }
}

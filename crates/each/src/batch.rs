//! The request for a batch, around its jobs.

use protocol::limits::BATCH_NAME_BYTES;
use serde_json::{Value, json};

/// The level from which a backslash in `outputs` escapes the next character.
pub const ESCAPES_LEVEL: u16 = 3;

/// A batch without its jobs, which have this name. It has their packages once, and without placeholders.
#[must_use]
pub fn empty_batch(name: Option<&str>, packages: Option<Value>, webhooks: Option<Value>) -> Value {
    let mut batch = json!({"jobs": []});
    if let Some(name) = name {
        batch["name"] = json!(batch_name(name));
    }
    if let Some(packages) = packages {
        batch["common"] = json!({"packages": packages});
    }
    if let Some(webhooks) = webhooks {
        batch["webhook"] = webhooks;
    }
    batch
}

/// The name of a batch whose jobs have this name, which may be longer.
fn batch_name(name: &str) -> String {
    let printable = name.chars().filter(|c| !c.is_control());
    let ends = printable.scan(0, |bytes, c| {
        *bytes += c.len_utf8();
        Some((*bytes, c))
    });
    ends.take_while(|(bytes, _)| *bytes <= BATCH_NAME_BYTES).map(|(_, c)| c).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_has_the_name_of_its_jobs_as_far_as_it_may() {
        assert_eq!(batch_name("import {}\n"), "import {}");
        assert_eq!(batch_name(&"ä".repeat(101)), "ä".repeat(100));
    }
}

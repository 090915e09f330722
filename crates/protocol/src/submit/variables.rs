//! Values of variables, which only the owner of a job and admins may see.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::{String, ToString};

use serde_json::{Map, Value};

use super::reader::FieldReader;
use crate::limits::JOB_LIST;

/// What others see instead of a value.
pub const HIDDEN_VALUE: &str = "(hidden value)";

/// Hides the values of all variables in the [fields](super::fields_of) of a job.
pub fn hide_variables(job: &mut Map<String, Value>) {
    for field in ["env", "client_env"] {
        if let Some(Value::Object(variables)) = job.get_mut(field) {
            variables.values_mut().for_each(|value| *value = HIDDEN_VALUE.into());
        }
    }
}

impl FieldReader<'_> {
    /// Reads variables. The copy of somebody else's job must not run with the placeholder as its password.
    pub(super) fn variables(&mut self, field: &str) -> BTreeMap<String, String> {
        let variables = self.map(field, JOB_LIST);
        for (name, _) in variables.iter().filter(|(_, value)| *value == HIDDEN_VALUE) {
            let detail =
                "is hidden, because it was read from somebody else's job; give a value or leave it out";
            self.add_error(&format!("{field}.{name}"), detail.to_string(), None);
        }
        variables
    }
}

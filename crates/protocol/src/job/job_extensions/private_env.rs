//! Variables of a job that nobody can read back.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::sync::Arc;
use core::fmt;

use serde::{Deserialize, Serialize};

/// `NAME=value` and a NUL for each variable, in one text that copies of a job share.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PrivateEnv(Arc<String>);

impl fmt::Debug for PrivateEnv {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PrivateEnv(…)")
    }
}

impl PrivateEnv {
    /// `None` without variables. They have no NUL, and their names no `=`.
    pub(crate) fn of(variables: &BTreeMap<String, String>) -> Option<Self> {
        let mut text: String = variables.iter().flat_map(|(name, value)| [name, "=", value, "\0"]).collect();
        text.shrink_to_fit();
        (!text.is_empty()).then(|| Self(Arc::new(text)))
    }

    /// Names and values.
    pub fn variables(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.split('\0').filter_map(|variable| variable.split_once('='))
    }

    pub(crate) fn bytes(&self) -> usize {
        self.0.len()
    }
}

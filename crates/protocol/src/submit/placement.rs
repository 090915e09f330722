//! Fields that limit where a job may run: requirements and reservations.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use serde_json::Value;

use super::reader::FieldReader;
use crate::{limits, requires};

impl FieldReader<'_> {
    /// Reads `requires`: required headers of the node.
    pub(super) fn requires(&mut self) -> BTreeMap<String, String> {
        let requirements = self.map("requires", limits::JOB_LIST);
        for (name, requirement) in &requirements {
            if let Err(error) = requires::check(requirement) {
                self.add_error(&format!("requires.{name}"), error.to_string(), None);
            }
        }
        requirements
    }

    /// Reads a list of names of nodes.
    pub(super) fn node_names(&mut self, field: &str) -> Vec<String> {
        let mut names = self.list(field);
        for (position, name) in names.iter().enumerate() {
            let is_word = name.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c));
            if !is_word || name.is_empty() || name.len() > limits::NODE_NAME_BYTES {
                let most = limits::NODE_NAME_BYTES;
                let detail =
                    format!("must be the name of a node: 1 to {most} letters, digits, '-', '_' or '.'");
                self.add_error(&format!("{field}[{position}]"), detail, None);
            }
        }
        names.sort();
        names.dedup();
        names
    }

    /// Reads `resources` in thousandths. Leaves out amounts of 0.
    pub(super) fn resources(&mut self) -> BTreeMap<String, u64> {
        let Some(value) = self.get("resources") else { return BTreeMap::new() };
        let Some(object) = value.as_object() else {
            self.add_error("resources", "must be an object of numbers".to_string(), None);
            return BTreeMap::new();
        };
        if object.len() > limits::RESOURCES {
            let limit = limits::RESOURCES;
            let detail = format!("has {} members, the limit is {limit}", object.len());
            self.add_error("resources", detail, Some(limit as u64));
            return BTreeMap::new();
        }
        let mut resources_milli = BTreeMap::new();
        for (name, value) in object {
            let field = format!("resources.{name}");
            match (check_resource(name), amount_of(value)) {
                (Err(detail), _) => self.add_error(&field, detail, Some(limits::RESOURCE_NAME_BYTES as u64)),
                (Ok(()), None) => self.add_error(&field, resource_range(), Some(limits::RESOURCE_MAX)),
                (Ok(()), Some(0)) => {}
                (Ok(()), Some(milli)) => drop(resources_milli.insert(name.clone(), milli)),
            }
        }
        resources_milli
    }
}

fn amount_of(value: &Value) -> Option<u64> {
    let text = match value {
        Value::Number(number) => number.to_string(),
        Value::String(text) => text.clone(),
        _ => return None,
    };
    text::parse_milli(&text, limits::RESOURCE_MAX)
}

/// The error text for an invalid amount of a resource.
#[must_use]
pub fn resource_range() -> String {
    format!("must be a number from 0 to {} with at most three decimals", limits::RESOURCE_MAX)
}

/// Checks the name of a resource.
///
/// # Errors
/// The error text for an invalid name.
pub fn check_resource(name: &str) -> Result<(), String> {
    let max = limits::RESOURCE_NAME_BYTES;
    let is_fine = (1..=max).contains(&name.len()) && !name.contains(|c: char| c.is_control() || c == '=');
    is_fine.then_some(()).ok_or_else(|| {
        format!("the name of a resource has 1 to {max} bytes, no '=' and no control characters")
    })
}

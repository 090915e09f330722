//! Which of the machine's GPUs a node may use, and what its programs are told of them.

use std::collections::BTreeMap;

use protocol::JobSpec;
use serde::{Deserialize, Serialize};

/// The GPUs of a node.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct GpuSettings {
    /// The node's own value of [`Self::VISIBLE_DEVICES`]. `None` allows all GPUs, and an empty text none.
    pub visible_devices: Option<String>,
    /// The node's own value of [`Self::DEVICE_ORDER`].
    pub device_order: Option<String>,
    /// Whether a job that has reserved no GPU sees none.
    pub hides_unreserved: bool,
}

impl GpuSettings {
    /// The resource whose units are GPUs.
    pub const RESOURCE: &str = "gpu";
    /// The variable that names a program's GPUs.
    pub const VISIBLE_DEVICES: &str = "CUDA_VISIBLE_DEVICES";
    /// The variable that decides which GPU an index means.
    pub const DEVICE_ORDER: &str = "CUDA_DEVICE_ORDER";

    /// The indices and UUIDs in a value of [`Self::VISIBLE_DEVICES`]. CUDA stops at the first other entry, such as `-1`.
    #[must_use]
    pub fn entries(list: &str) -> Vec<&str> {
        let mut entries = Vec::new();
        for entry in list.split(',').map(str::trim) {
            let is_uuid = entry.starts_with("GPU-") || entry.starts_with("MIG-");
            if !is_uuid && entry.parse::<u32>().is_err() {
                break;
            }
            entries.push(entry);
        }
        entries
    }

    /// The value of [`Self::VISIBLE_DEVICES`] for these units of the resource.
    pub(crate) fn names(&self, units: impl Iterator<Item = usize>) -> String {
        let allowed = self.visible_devices.as_deref().map(Self::entries);
        let mut names = Vec::new();
        for unit in units {
            match &allowed {
                Some(allowed) => names.extend(allowed.get(unit).map(|name| name.to_string())),
                None => names.push(unit.to_string()),
            }
        }
        names.join(",")
    }

    /// The variable of [`Self::add_to`] that a job's `env` does not override.
    pub(crate) fn fixed_name(&self, spec: &JobSpec) -> Option<&'static str> {
        if spec.extensions.resources.contains_key(Self::RESOURCE) {
            // In another order, the index of a reserved GPU would mean another one.
            self.device_order.is_some().then_some(Self::DEVICE_ORDER)
        } else {
            self.hides_unreserved.then_some(Self::VISIBLE_DEVICES)
        }
    }

    /// Adds the node's variables to those of a job. Only the job's `env` overrides them: the other variables, such as those of
    /// `sbatch`, describe the submitter's machine.
    pub(crate) fn add_to(&self, env: &mut BTreeMap<String, String>, spec: &JobSpec, is_isolated: bool) {
        let fixed = self.fixed_name(spec);
        if let Some(order) = &self.device_order
            && (fixed == Some(Self::DEVICE_ORDER) || !spec.env.contains_key(Self::DEVICE_ORDER))
        {
            env.insert(Self::DEVICE_ORDER.into(), order.clone());
        }
        if fixed == Some(Self::VISIBLE_DEVICES) {
            env.insert(Self::VISIBLE_DEVICES.into(), String::new());
        } else if let Some(list) = &self.visible_devices
            && !is_isolated
            && !spec.env.contains_key(Self::VISIBLE_DEVICES)
        {
            env.insert(Self::VISIBLE_DEVICES.into(), list.clone());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_unit_is_never_a_gpu_that_the_node_may_not_use() {
        for (of_node, expected) in [
            (None, "0,1"),
            (Some("4, 6,7"), "4,6"),
            (Some("GPU-8932f937,MIG-56679450"), "GPU-8932f937,MIG-56679450"),
            (Some("4"), "4"),
            (Some("2,-1,1"), "2"),
            (Some("NoDevFiles"), ""),
            (Some(""), ""),
        ] {
            let gpus = GpuSettings { visible_devices: of_node.map(String::from), ..GpuSettings::default() };
            assert_eq!(gpus.names(0..2), expected, "{of_node:?}");
        }
    }

    /// `traits` are words that describe the job and its node.
    fn variables(of_node: Option<&str>, traits: &str) -> [Option<String>; 2] {
        let gpus = GpuSettings {
            visible_devices: of_node.map(String::from),
            device_order: of_node.map(|_| "node".into()),
            hides_unreserved: traits.contains("hides"),
        };
        let names = [GpuSettings::VISIBLE_DEVICES, GpuSettings::DEVICE_ORDER];
        let mut spec = protocol::submit::defaults("sh");
        let mut env = BTreeMap::new();
        if traits.contains("inherited") {
            env.extend(names.map(|name| (name.to_string(), "shell".to_string())));
        }
        if traits.contains("own") {
            spec.env.extend(names.map(|name| (name.to_string(), "job".to_string())));
        }
        if traits.contains("reserved") {
            spec.extensions.resources.insert("gpu".into(), 1_000);
        }
        env.extend(spec.env.clone());
        gpus.add_to(&mut env, &spec, traits.contains("isolated"));
        names.map(|name| env.remove(name))
    }

    #[test]
    fn the_variables_of_the_node_are_the_default() {
        for (of_node, traits, expected) in [
            (None, "", [None, None]),
            (None, "inherited", [Some("shell"), Some("shell")]),
            (Some("1"), "", [Some("1"), Some("node")]),
            (Some(""), "", [Some(""), Some("node")]),
            (Some("1"), "inherited", [Some("1"), Some("node")]),
            (Some("1"), "own", [Some("job"), Some("job")]),
            (Some("1"), "isolated", [None, Some("node")]),
            (Some("1"), "isolated own reserved", [Some("job"), Some("node")]),
            (None, "hides", [Some(""), None]),
            (Some("1"), "hides own", [Some(""), Some("job")]),
            (Some("1"), "hides reserved", [Some("1"), Some("node")]),
        ] {
            let found = variables(of_node, traits);
            assert_eq!(found.each_ref().map(Option::as_deref), expected, "{of_node:?} {traits}");
        }
    }
}

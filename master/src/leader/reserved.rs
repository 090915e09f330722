//! Sums of the resources that the attempts on one node reserve. An attempt counts from its planning until its worker
//! reports that it is gone, whatever the state of its job.

use alloc::collections::BTreeMap;
use alloc::string::String;

use crate::leader::placement::Resource;
use protocol::JobSpec;

/// Sums of the reserved resources.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ReservedResources {
    /// Thousandths of a core.
    cpu_milli: u64,
    memory_bytes: u64,
    /// Thousandths of each named resource. Resources without reservation are missing.
    resources: BTreeMap<String, u64>,
    /// Attempts whose specification is no longer known. While there is one, the node counts as fully reserved.
    unknown: u32,
}

impl ReservedResources {
    /// Adds an attempt. `None` means that its specification is not known.
    pub(crate) fn add(&mut self, spec: Option<&JobSpec>) {
        let Some(spec) = spec else {
            self.unknown += 1;
            return;
        };
        self.cpu_milli += u64::from(spec.cpu_milli);
        self.memory_bytes += spec.memory_bytes;
        for (name, milli) in &spec.extensions.resources {
            match self.resources.get_mut(name) {
                Some(sum) => *sum += milli,
                None => drop(self.resources.insert(name.clone(), *milli)),
            }
        }
    }

    /// Removes an attempt, given the same specification as for [`ReservedResources::add`].
    pub(crate) fn remove(&mut self, spec: Option<&JobSpec>) {
        let Some(spec) = spec else {
            self.unknown -= 1;
            return;
        };
        self.cpu_milli -= u64::from(spec.cpu_milli);
        self.memory_bytes -= spec.memory_bytes;
        for (name, milli) in &spec.extensions.resources {
            match self.resources.get_mut(name) {
                Some(sum) if *sum > *milli => *sum -= milli,
                _ => drop(self.resources.remove(name)),
            }
        }
    }

    /// The reserved amount of a resource.
    pub(crate) fn of(&self, resource: Resource<'_>) -> u64 {
        match resource {
            _ if self.unknown > 0 => u64::MAX,
            Resource::Cpu => self.cpu_milli,
            Resource::Memory => self.memory_bytes,
            Resource::Named(name) => self.resources.get(name).copied().unwrap_or(0),
        }
    }
}

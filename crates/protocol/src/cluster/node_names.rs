//! Jobs that ask for nodes by name. A node reports its name and its machine in headers that no setting can give, so that a user's own
//! header `node` keeps its meaning.

use alloc::string::String;

use crate::{JobSpec, Offer};

/// The level from which on nodes report these headers, and jobs may have `nodes` and `exclude_nodes`.
pub const LEVEL: u16 = 4;
const NAME: &str = "understudy.node";
const HOST: &str = "understudy.host";
const MACHINE: &str = "understudy.machine";
/// The names of the headers.
pub const HEADERS: [&str; 3] = [NAME, HOST, MACHINE];

impl JobSpec {
    /// Whether `nodes` and `exclude_nodes` let the job run on this node.
    #[must_use]
    pub fn allows_node(&self, offer: &Offer) -> bool {
        let (wanted, excluded) = (&self.extensions.nodes, &self.extensions.exclude_nodes);
        if wanted.is_empty() && excluded.is_empty() {
            return true;
        }
        // A node that has not reported its name yet may be an excluded one.
        let Some(name) = offer.name() else { return false };
        (wanted.is_empty() || wanted.contains(name)) && !excluded.contains(name)
    }
}

impl Offer {
    /// The name of the node.
    #[must_use]
    pub fn name(&self) -> Option<&String> {
        self.first_of(NAME)
    }

    /// The host name of the node's machine.
    #[must_use]
    pub fn host(&self) -> Option<&String> {
        self.first_of(HOST)
    }

    /// A text that only the nodes of one machine have in common.
    #[must_use]
    pub fn machine(&self) -> Option<&String> {
        self.first_of(MACHINE)
    }

    /// Sets the name of the node.
    pub fn set_name(&mut self, name: String) {
        self.headers.insert(NAME.into(), [name].into());
    }

    /// Sets [`Self::host`] and [`Self::machine`].
    pub fn set_machine(&mut self, host: String, machine: String) {
        self.headers.insert(HOST.into(), [host].into());
        self.headers.insert(MACHINE.into(), [machine].into());
    }

    /// Removes the name and the machine.
    pub fn remove_names(&mut self) {
        self.headers.retain(|name, _| !HEADERS.contains(&name.as_str()));
    }

    fn first_of(&self, header: &str) -> Option<&String> {
        self.headers.get(header)?.first()
    }
}

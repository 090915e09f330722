//! Keeps a copy of a data folder from starting as the node that it was copied from, and tells it how to become a new one.

use std::net::IpAddr;

use nix::ifaddrs::{InterfaceAddress, getifaddrs};
use protocol::copies::Home;
use storage::{Identity, MachineNote, RepairNote};
use system::StepError;

use crate::error::NodeError;
use crate::own_address::Guess;
use crate::settings::Settings;

/// Checks that this folder may run as its node here.
///
/// # Errors
/// The cluster has refused the folder, or its guessed address has changed together with the machine.
pub(crate) fn check(settings: &Settings, identity: Identity) -> Result<(), StepError> {
    let what = format!("starting node {} from {}", settings.name, settings.data.display());
    match read_note(settings, identity) {
        Some(MachineNote::Copy { told_by }) => {
            let why = format!(
                "the cluster has refused this folder as a copy. {}. If it is the node's newest folder, and the other one is never \
                 started again, delete {} instead",
                remedy(settings, &told_by),
                settings.data.join("machine").display()
            );
            Err(StepError::new(what, why))
        }
        Some(MachineNote::Home(last)) if settings.advertise_is_guessed => {
            let interfaces = interfaces();
            let cards: Vec<[u8; 6]> = interfaces.iter().filter_map(card_of).collect();
            let present = present_home(settings, &interfaces);
            if last.may_start_at(&present, &cards, None) {
                return Ok(());
            }
            let (old, new) = (&last.address, &present.address);
            let original = format!("{old}:{}", settings.http_port);
            let why = format!(
                "it ran at {old} on another machine or from another folder, and this machine has {new}, so the folder may be a \
                 copy. {}. If the node has only moved, and its old folder is never started again: \
                 `understudy join --advertise {new}`",
                remedy(settings, settings.join.first().unwrap_or(&original))
            );
            Err(StepError::new(what, why))
        }
        _ => Ok(()),
    }
}

/// Records where the cluster has admitted a node with a guessed address. Blocks.
pub(crate) fn remember(settings: &Settings, identity: Identity) {
    let note = MachineNote::Home(present_home(settings, &interfaces()));
    if read_note(settings, identity).as_ref() != Some(&note) {
        write_note(settings, identity, note);
    }
}

/// Records that the node at `told_by` has refused this folder. Otherwise a service would start it again and again, until it met the
/// original in a restart. Blocks.
pub(crate) fn remember_refusal(settings: &Settings, identity: Identity, told_by: &str) {
    write_note(settings, identity, MachineNote::Copy { told_by: told_by.to_owned() });
}

/// Marks the folder, and returns the error with which the node ends. Without the mark, a service would start the node again and again,
/// until a new boot number hid what it has forgotten, or the leader had overwritten its history. Blocks.
pub(crate) fn end_until_repaired(settings: &Settings, identity: Identity, why: String) -> NodeError {
    let note = RepairNote { identity, why };
    if let Err(error) = note.write(&settings.data) {
        tracing::warn!(name: "machine", "{error}; the next start may not notice that this folder needs a repair");
    }
    NodeError::NeedsRepair { why: note.why, folder: settings.data.clone() }
}

/// Refuses a folder with that mark.
pub(crate) fn check_repaired(settings: &Settings, identity: Identity) -> Result<(), NodeError> {
    match RepairNote::read(&settings.data, identity)? {
        Some(note) => Err(NodeError::NeedsRepair { why: note.why, folder: settings.data.clone() }),
        None => Ok(()),
    }
}

/// How a copy becomes a new node of the cluster that has a member at the address `member`.
pub(crate) fn remedy(settings: &Settings, member: &str) -> String {
    // A guessed IP address is one that this machine has. A host name may be that of the original.
    let has_own_address = settings.advertise_is_guessed && ip_in(&settings.advertise).is_some();
    let address = if has_own_address { "" } else { " --advertise OWN_HOST" };
    format!(
        "To make this machine a new node: `understudy repair --data {} --yes`, then \
         `understudy join {member} --name NEW_NAME{address}`, with --dir or --service if it was set up so. \
         A node that neither init nor join has set up needs its own node.name and node.advertise instead",
        settings.data.display()
    )
}

fn read_note(settings: &Settings, identity: Identity) -> Option<MachineNote> {
    MachineNote::read(&settings.data, identity).unwrap_or_else(|error| {
        tracing::warn!(name: "machine", "{error}; this node cannot tell whether its folder is a copy");
        None
    })
}

fn write_note(settings: &Settings, identity: Identity, note: MachineNote) {
    if let Err(error) = note.write(&settings.data, identity) {
        tracing::warn!(name: "machine", "{error}; a copy of this folder may not be recognised");
    }
}

fn interfaces() -> Vec<InterfaceAddress> {
    getifaddrs().into_iter().flatten().collect()
}

fn present_home(settings: &Settings, interfaces: &[InterfaceAddress]) -> Home {
    // The node may advertise a host name, which a clone has too.
    let address = Guess::read(&settings.data).map(|guess| guess.updated().address);
    Home {
        machine: format!("{} {}", system::machine::installation(), storage::folder_stamp(&settings.data)),
        card: address.and_then(|address| card_with(address, interfaces)),
        address: address.map_or_else(|| settings.advertise.clone(), system::network::host_of),
    }
}

/// The hardware address of the card that has this IP address.
fn card_with(ip: IpAddr, interfaces: &[InterfaceAddress]) -> Option<[u8; 6]> {
    let holder = interfaces.iter().find(|entry| ip_of(entry) == Some(ip))?;
    interfaces.iter().filter(|entry| entry.interface_name == holder.interface_name).find_map(card_of)
}

fn ip_in(host: &str) -> Option<IpAddr> {
    host.trim_matches(['[', ']']).parse().ok()
}

fn ip_of(entry: &InterfaceAddress) -> Option<IpAddr> {
    let address = entry.address.as_ref()?;
    match address.as_sockaddr_in() {
        Some(v4) => Some(v4.ip().into()),
        None => Some(address.as_sockaddr_in6()?.ip().into()),
    }
}

fn card_of(entry: &InterfaceAddress) -> Option<[u8; 6]> {
    entry.address.as_ref()?.as_link_addr()?.addr()
}

//! The record that a node's address was guessed, and the choice of a new one after the machine has lost it.
//!
//! It is a file in the data folder: a service cannot write to its settings, and earlier versions refuse a setting that they do not know.

use std::io;
use std::net::IpAddr;
use std::path::Path;

use serde::{Deserialize, Serialize};
use storage::ADDRESS_FILE;
use system::network::{Interface, host_of, interfaces, resolve};

/// Size limit of the file.
const FILE_BYTES: u64 = 1 << 20;

/// An address that `init` or `join` has guessed. Later versions read this, so its fields stay.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Guess {
    /// What was written to `node.advertise`. Any other value there comes from the operator.
    pub setting: String,
    /// The host that the node advertises now: `address`, or a name for it.
    pub host: String,
    pub(crate) address: IpAddr,
    /// The interface that had the address.
    interface: String,
    /// The addresses that the machine had beside it. None of them is its replacement.
    others: Vec<IpAddr>,
}

impl Guess {
    /// The guess that other nodes reach this machine as `host`, which stands for `address`. `None` if the machine lacks that address.
    #[must_use]
    pub fn new(host: &str, address: IpAddr) -> Option<Self> {
        Self::among(&interfaces(), host, host, address)
    }

    fn among(present: &[Interface], setting: &str, host: &str, address: IpAddr) -> Option<Self> {
        let interface = present.iter().find(|interface| interface.address == address)?;
        let addresses = present.iter().map(|other| other.address);
        Some(Self {
            setting: setting.to_string(),
            host: host.to_string(),
            address,
            interface: interface.name.clone(),
            others: addresses.filter(|other| *other != address).collect(),
        })
    }

    /// Reads the record in a data folder. Without a readable one, the address counts as set by the operator.
    #[must_use]
    pub fn read(data: &Path) -> Option<Self> {
        let text = http_service::read_text(&data.join(ADDRESS_FILE), FILE_BYTES).ok()?;
        serde_json::from_str(&text).ok()
    }

    /// Writes the record into a data folder.
    ///
    /// # Errors
    /// Those of the file system.
    pub fn write(&self, data: &Path) -> io::Result<()> {
        system::folders::write_private(&data.join(ADDRESS_FILE), &serde_json::to_vec(self)?)
    }

    /// Removes the record from a data folder. Returns true if there was one.
    ///
    /// # Errors
    /// Those of the file system.
    pub fn remove(data: &Path) -> io::Result<bool> {
        match std::fs::remove_file(data.join(ADDRESS_FILE)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
            removed => removed.map(|()| true),
        }
    }

    /// The same guess with another address of this machine. `None` if the machine lacks it.
    pub(super) fn at(&self, address: IpAddr) -> Option<Self> {
        Self::among(&interfaces(), &self.setting, &host_of(address), address)
    }

    /// The guess for the addresses that the machine has now. After a move, this may wait for the look-up of a name.
    #[must_use]
    pub fn updated(&self) -> Self {
        self.after_move(&interfaces(), resolve).unwrap_or_else(|| self.clone())
    }

    /// `None` if the machine still has the address, or if it is not clear which one has replaced it.
    fn after_move(&self, present: &[Interface], resolve: impl Fn(&str) -> Vec<IpAddr>) -> Option<Self> {
        if present.iter().any(|interface| interface.address == self.address) {
            return None;
        }
        let address = self.replacement(present)?;
        // A name that has moved with the machine stays.
        let is_named = resolve(&self.host).contains(&address);
        let host = if is_named { self.host.clone() } else { host_of(address) };
        Self::among(present, &self.setting, &host, address)
    }

    /// The only new address of the same interface, or else the only new one in the same network. While the network is not up yet, a
    /// bridge of containers may have the only address of the machine.
    fn replacement(&self, present: &[Interface]) -> Option<IpAddr> {
        let is_new = |interface: &&Interface| {
            interface.is_external()
                && interface.address.is_ipv4() == self.address.is_ipv4()
                && !self.others.contains(&interface.address)
        };
        let mut new: Vec<&Interface> = present.iter().filter(is_new).collect();
        if new.iter().any(|interface| interface.name == self.interface) {
            new.retain(|interface| interface.name == self.interface);
            if let [only] = new[..] {
                return Some(only.address);
            }
        }
        new.retain(|interface| interface.is_in_network(self.address));
        if let [only] = new[..] { Some(only.address) } else { None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Interfaces from words such as `eth0=10.9.0.3`, each in a network of 256 addresses.
    fn machine(words: &str) -> Vec<Interface> {
        let interface = |word: &str| {
            let (name, address) = word.split_once('=').unwrap();
            Interface { name: name.into(), address: address.parse().unwrap(), prefix_bits: 24 }
        };
        words.split_whitespace().map(interface).collect()
    }

    fn guess(host: &str) -> Guess {
        let present = machine("lo=127.0.0.1 eth0=10.9.0.3 eth0=10.7.0.1 nat0=10.0.2.15");
        Guess::among(&present, host, host, "10.9.0.3".parse().unwrap()).unwrap()
    }

    #[test]
    fn a_lost_address_is_replaced_only_where_the_choice_is_clear() {
        for (present, expected) in [
            ("eth0=10.9.0.3 eth0=10.9.0.13", None),
            ("eth0=10.9.0.13 eth0=10.7.0.1 nat0=10.0.2.15", Some("10.9.0.13")),
            ("eth0=10.8.0.13 eth0=fd00::1 wlan0=10.9.0.14", Some("10.8.0.13")),
            ("eth0=10.8.0.13 eth0=10.9.0.13", Some("10.9.0.13")),
            ("ens3=10.9.0.13 docker0=172.17.0.1", Some("10.9.0.13")),
            ("eth0=10.9.0.13 eth0=10.9.0.14", None),
            ("lo=127.0.0.1 eth0=10.7.0.1 nat0=10.0.2.15 docker0=172.17.0.1", None),
            ("eth0=169.254.3.4", None),
        ] {
            let moved = guess("10.9.0.3").after_move(&machine(present), |_| Vec::new());
            assert_eq!(moved.as_ref().map(|moved| moved.host.as_str()), expected, "{present}");
            assert!(moved.is_none_or(|moved| moved.setting == "10.9.0.3"));
        }
    }

    #[test]
    fn a_name_stays_only_if_it_leads_to_the_new_address() {
        for (resolved, expected) in
            [("10.9.0.13", "gamma"), ("10.9.0.3", "10.9.0.13"), ("127.0.1.1", "10.9.0.13")]
        {
            let resolve = |_: &str| vec![resolved.parse().unwrap()];
            let moved = guess("gamma").after_move(&machine("eth0=10.9.0.13"), resolve).unwrap();
            assert_eq!(moved.host, expected, "{resolved}");
        }
    }

    #[test]
    fn the_first_format_is_read_and_written() {
        let recorded = include_str!("address-1.json");
        let data = tempfile::tempdir().unwrap();
        guess("gamma").write(data.path()).unwrap();
        assert_eq!(std::fs::read_to_string(data.path().join("address.json")).unwrap(), recorded.trim_end());
        assert_eq!(Guess::read(data.path()), Some(guess("gamma")));
    }

    #[test]
    fn the_guess_of_a_released_init_follows_its_machine() {
        for release in fixtures::V0_6_0.and_later() {
            let guess = Guess::read(release.unpack("guessed").path()).expect("a record");
            assert_eq!(guess.host, "alpha");
            assert_eq!(guess.after_move(&machine("eth0=10.9.0.3"), |_| Vec::new()), None);
            let moved = guess.after_move(&machine("eth0=10.8.0.13 wlan0=10.9.0.14"), |_| Vec::new()).unwrap();
            assert_eq!([moved.setting, moved.host], ["alpha", "10.8.0.13"]);
        }
    }
}

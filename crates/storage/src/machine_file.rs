//! The file `machine` of a data folder: where the node last ran, or that the cluster has refused the folder as a copy.

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::UNIX_EPOCH;

use protocol::codec;
use protocol::copies::Home;
use serde::{Deserialize, Serialize};

use crate::data_dir::{Identity, identity_file};
use crate::error::DiskError;
use crate::small_files::SmallFile;

/// What the file says.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MachineNote {
    /// The cluster has last admitted the node here.
    Home(Home),
    /// The folder is a copy, and must not be used again.
    Copy {
        /// `HOST:PORT` of the node that has said so.
        told_by: String,
    },
}

/// A recovered or restored cluster has another identity, so a note from before does not apply to it.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
struct MachineRecord {
    identity: Identity,
    note: MachineNote,
}

fn machine_file(folder: &Path) -> SmallFile {
    SmallFile { folder: folder.to_owned(), name: "machine", kind: b"UNDR-MC1" }
}

impl MachineNote {
    /// Reads the note about this node. `None` if there is none.
    ///
    /// # Errors
    /// [`DiskError`], naming the file.
    pub fn read(folder: &Path, identity: Identity) -> Result<Option<Self>, DiskError> {
        let file = machine_file(folder);
        let Some(bytes) = file.read()? else { return Ok(None) };
        let record: MachineRecord =
            codec::decode(&bytes).map_err(|error| DiskError::damaged(&file.path(), 0, error.to_string()))?;
        Ok((record.identity == identity).then_some(record.note))
    }

    /// Replaces the note. Durable on return.
    ///
    /// # Errors
    /// [`DiskError`], naming the file.
    pub fn write(self, folder: &Path, identity: Identity) -> Result<(), DiskError> {
        machine_file(folder).replace(&codec::encode(&MachineRecord { identity, note: self }))
    }
}

/// A text that changes when the files of a data folder are copied, but not when they are renamed. Empty for a folder without a node.
#[must_use]
pub fn folder_stamp(folder: &Path) -> String {
    let Ok(file) = identity_file(folder).path().metadata() else { return String::new() };
    let created = file.created().ok().and_then(|time| time.duration_since(UNIX_EPOCH).ok());
    format!("{} {}", file.ino(), created.unwrap_or_default().as_nanos())
}

#[cfg(test)]
mod tests {
    use protocol::{ClusterId, NodeId};

    use super::*;

    const IDENTITY: Identity = Identity { cluster: ClusterId(1), node: NodeId(2), founder: NodeId(3) };

    #[test]
    fn a_note_applies_only_to_the_node_that_wrote_it() {
        let folder = tempfile::tempdir().unwrap();
        assert_eq!(MachineNote::read(folder.path(), IDENTITY).unwrap(), None);
        let note = MachineNote::Copy { told_by: "a:1".into() };
        note.clone().write(folder.path(), IDENTITY).unwrap();
        assert_eq!(MachineNote::read(folder.path(), IDENTITY).unwrap(), Some(note));
        let recovered = Identity { cluster: ClusterId(9), ..IDENTITY };
        assert_eq!(MachineNote::read(folder.path(), recovered).unwrap(), None);
    }

    #[test]
    fn the_first_format_is_read() {
        let home = Home { machine: "m".into(), card: Some([7; 6]), address: "h".into() };
        let fixtures: [(&[u8], _); 2] = [
            (b"\x01\x02\x03\x00\x01m\x01\x07\x07\x07\x07\x07\x07\x01h", MachineNote::Home(home)),
            (b"\x01\x02\x03\x01\x03a:1", MachineNote::Copy { told_by: "a:1".into() }),
        ];
        for (bytes, note) in fixtures {
            assert_eq!(codec::decode(bytes), Ok(MachineRecord { identity: IDENTITY, note }));
        }
    }
}

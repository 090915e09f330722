//! The file `needs-repair` of a data folder: the cluster has shown that the folder is out of date, or has another history.

use std::path::Path;

use protocol::codec;
use serde::{Deserialize, Serialize};

use crate::data_dir::Identity;
use crate::error::DiskError;
use crate::small_files::SmallFile;

/// What the file says.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RepairNote {
    /// The node. A recovery gives it another identity, to which the note does not apply.
    pub identity: Identity,
    /// How the node has noticed.
    pub why: String,
}

fn note_file(folder: &Path) -> SmallFile {
    SmallFile { folder: folder.to_owned(), name: "needs-repair", kind: b"UNDR-NR1" }
}

impl RepairNote {
    /// Reads the note about this node. `None` if there is none.
    ///
    /// # Errors
    /// [`DiskError`], naming the file.
    pub fn read(folder: &Path, identity: Identity) -> Result<Option<Self>, DiskError> {
        let file = note_file(folder);
        let Some(bytes) = file.read()? else { return Ok(None) };
        let note: Self =
            codec::decode(&bytes).map_err(|error| DiskError::damaged(&file.path(), 0, error.to_string()))?;
        Ok((note.identity == identity).then_some(note))
    }

    /// Writes the note. Durable on return.
    ///
    /// # Errors
    /// [`DiskError`], naming the file.
    pub fn write(&self, folder: &Path) -> Result<(), DiskError> {
        note_file(folder).replace(&codec::encode(self))
    }
}

#[cfg(test)]
mod tests {
    use protocol::{ClusterId, NodeId};

    use super::*;

    #[test]
    fn a_note_of_the_first_format_applies_only_to_the_node_that_wrote_it() {
        let folder = tempfile::tempdir().unwrap();
        let identity = Identity { cluster: ClusterId(1), node: NodeId(2), founder: NodeId(3) };
        note_file(folder.path()).replace(b"\x01\x02\x03\x03why").unwrap();
        let note = RepairNote { identity, why: "why".into() };
        assert_eq!(RepairNote::read(folder.path(), identity).unwrap(), Some(note));
        let recovered = Identity { cluster: ClusterId(9), ..identity };
        assert_eq!(RepairNote::read(folder.path(), recovered).unwrap(), None);
    }
}

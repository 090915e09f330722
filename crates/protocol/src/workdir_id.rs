//! Which folder a job means by its `workdir`, where machines have different folders under one path
//! ([decision 28](../../../docs/adr/0028-the-very-folder.md)).

use alloc::format;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::limits::NODE_NAME_BYTES;
use crate::{JobSpec, Offer, codec};

/// The level from which on a job keeps the id.
pub const LEVEL: u16 = 5;
/// The name of the id in a submission.
pub const FIELD: &str = "workdir_id";
/// The header in which a node lists the [digests](WorkdirId::digest) of ids for whose paths it has another folder.
pub const HEADER: &str = "understudy.other-folders";
/// Most nodes in each list of an id.
pub const LISTED_NODES: usize = 256;

/// The types of statfs(2) whose files no other machine sees, unless it mounts them as another type.
const LOCAL_TYPES: [u32; 17] = [
    0xef53,      // ext2, ext3, ext4
    0x5846_5342, // XFS
    0x9123_683e, // Btrfs
    0x2fc1_2fc1, // ZFS
    0xf2f5_2010, // F2FS
    0xca45_1a4e, // bcachefs
    0x3153_464a, // JFS
    0x5265_4973, // ReiserFS
    0x3434,      // NILFS
    0x0102_1994, // tmpfs
    0x8584_58f6, // ramfs
    0x794c_7630, // overlay
    0xf15f,      // eCryptfs
    0x4d44,      // FAT
    0x2011_bab0, // exFAT
    0x5346_544e, // NTFS
    0x7366_746e, // NTFS3
];
/// The types that give a folder the same inode on all machines.
const SHARED_TYPES: [u32; 7] = [
    0x6969,      // NFS
    0x0bd0_0bd0, // Lustre
    0x4750_4653, // GPFS
    0x00c3_6400, // CephFS
    0x1983_0326, // BeeGFS
    0x0116_1970, // GFS2
    0x7461_636f, // OCFS2
];

/// What the type of a file system tells about its folders. The order of the variants must not change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum FileSystem {
    /// A disk of one machine.
    Local,
    /// Shared, with the inodes of its server.
    Shared,
    /// Perhaps shared, perhaps with inodes of its own: FUSE, SMB and all others.
    Unknown,
}

impl FileSystem {
    /// The kind of a type of statfs(2).
    #[must_use]
    pub fn of(magic: u32) -> Self {
        if LOCAL_TYPES.contains(&magic) {
            Self::Local
        } else if SHARED_TYPES.contains(&magic) {
            Self::Shared
        } else {
            Self::Unknown
        }
    }
}

/// A folder as one machine sees it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SeenFolder {
    /// As [`Offer::machine`].
    pub machine: String,
    /// The kind of its file system.
    pub file_system: FileSystem,
    /// Its inode.
    pub inode: u64,
    /// Equal only for one folder under one running kernel, and so also in a container that has it by a bind mount.
    pub kernel_stamp: u64,
}

/// A node that has had the folder.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Holder {
    /// Its name.
    pub node: String,
    /// Whether the folder was on its own disk.
    pub is_local: bool,
}

/// The folder that a client has under the path `workdir`, and what admission has learnt about it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct WorkdirId {
    /// Programs that do not know the id send it back with another `workdir`. This sum of the path shows that.
    path_sum: u32,
    /// The host name of the client, for messages.
    pub host: String,
    /// The folder as the client saw it.
    pub folder: SeenFolder,
    /// Nodes that have had it. For these, a reboot or a folder that is made anew changes nothing.
    pub holders: Vec<Holder>,
    /// The names of nodes that the job is not sent to.
    pub excluded: Vec<String>,
    /// No member that fits the job had the folder, so the job runs by its path. The id stays, because a retry or an edit may change that.
    pub is_by_path: bool,
}

impl WorkdirId {
    /// The id of the folder that a client on `host` sees under `path`.
    #[must_use]
    pub fn new(path: &str, host: String, folder: SeenFolder) -> Self {
        Self {
            path_sum: path_sum(path),
            host,
            folder,
            holders: Vec::new(),
            excluded: Vec::new(),
            is_by_path: false,
        }
    }

    /// Reads [`Self::text`]. `None` for any other text.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let bytes = URL_SAFE_NO_PAD.decode(text).ok()?;
        let id: Self = codec::decode(&bytes).ok()?;
        let has_short_lists = id.holders.len() <= LISTED_NODES && id.excluded.len() <= LISTED_NODES;
        let has_short_names = id.names().all(|name| name.len() <= NODE_NAME_BYTES);
        (has_short_lists && has_short_names).then_some(id)
    }

    /// The id as it stands in a submission.
    #[must_use]
    pub fn text(&self) -> String {
        URL_SAFE_NO_PAD.encode(codec::encode(self))
    }

    /// Whether the id was made for this path.
    #[must_use]
    pub fn is_for(&self, path: &str) -> bool {
        self.path_sum == path_sum(path)
    }

    /// How the id stands in [`HEADER`].
    #[must_use]
    pub fn digest(&self) -> String {
        let digest = Sha256::digest(codec::encode(&(self.path_sum, &self.folder, &self.holders)));
        digest[..8].iter().map(|byte| format!("{byte:02x}")).collect()
    }

    /// Whether what the node with this name sees under the path may be this folder. True in doubt.
    #[must_use]
    pub fn matches(&self, node: &str, seen: &SeenFolder) -> bool {
        use FileSystem::{Local, Shared, Unknown};

        let meant = &self.folder;
        // A local folder in place of a shared one is the mount point of a share that is not mounted.
        let stays = |was_local: bool| was_local || seen.file_system != Local;
        if self.holders.iter().any(|holder| holder.node == node && stays(holder.is_local)) {
            return true;
        }
        if meant.machine == seen.machine && stays(meant.file_system == Local) {
            return true;
        }
        match (meant.file_system, seen.file_system) {
            (Local, Local) => meant.kernel_stamp == seen.kernel_stamp,
            // One of the two machines may be the file server.
            (Local, Shared) | (Shared | Unknown, Local) => meant.inode == seen.inode,
            (Local, Unknown) | (Shared | Unknown, Shared | Unknown) => true,
        }
    }

    /// Approximate size in memory and in the log.
    #[must_use]
    pub fn weight_bytes(&self) -> usize {
        let names: usize = self.names().map(|name| name.len() + 24).sum();
        names + 32
    }

    fn names(&self) -> impl Iterator<Item = &String> {
        let holders = self.holders.iter().map(|holder| &holder.node);
        holders.chain(&self.excluded).chain([&self.host, &self.folder.machine])
    }
}

fn path_sum(path: &str) -> u32 {
    let digest = Sha256::digest(path);
    u32::from_be_bytes([digest[0], digest[1], digest[2], digest[3]])
}

impl JobSpec {
    /// The id of the folder, if the job runs only in that very folder.
    #[must_use]
    pub fn bound_folder(&self) -> Option<&Arc<WorkdirId>> {
        self.extensions.workdir_id.as_ref().filter(|id| !id.is_by_path)
    }
}

impl Offer {
    /// The id of the job's folder, if this node is known not to have that very folder.
    #[must_use]
    pub fn lacks_very_folder<'a>(&self, spec: &'a JobSpec) -> Option<&'a WorkdirId> {
        let id = spec.bound_folder()?;
        let is_excluded = self.name().is_some_and(|name| id.excluded.contains(name));
        let is_reported =
            || self.lacks_for(spec, HEADER).is_some_and(|digests| digests.contains(&id.digest()));
        (is_excluded || is_reported()).then_some(&**id)
    }
}

#[cfg(test)]
mod tests {
    use alloc::string::ToString;
    use alloc::vec;

    use serde_json::{Value, json};

    use super::FileSystem::{Local, Shared, Unknown};
    use super::*;
    use crate::submit::{JobChanges, fields_of, parse, remove_client_fields};

    fn seen(machine: &str, file_system: FileSystem, inode: u64, kernel_stamp: u64) -> SeenFolder {
        SeenFolder { machine: machine.into(), file_system, inode, kernel_stamp }
    }

    fn id(file_system: FileSystem) -> WorkdirId {
        WorkdirId::new("/code", "a".into(), seen("a", file_system, 7, 1))
    }

    #[test]
    fn a_folder_is_the_same_on_its_machine_through_a_share_and_in_doubt() {
        let cases = [
            ("made anew, or after a reboot", Local, seen("a", Local, 8, 2), true),
            ("a bind mount in a container", Local, seen("b", Local, 7, 1), true),
            ("a copy", Local, seen("b", Local, 8, 2), false),
            ("a clone of the disk", Local, seen("b", Local, 7, 2), false),
            ("the client is the file server", Local, seen("b", Shared, 7, 2), true),
            ("the share of another server", Local, seen("b", Shared, 8, 2), false),
            ("sshfs makes up its inodes", Local, seen("b", Unknown, 8, 2), true),
            ("the node is the file server", Shared, seen("b", Local, 7, 2), true),
            ("a copy of a shared folder", Shared, seen("b", Local, 8, 2), false),
            ("a copy of a folder in FUSE", Unknown, seen("b", Local, 8, 2), false),
            ("a share that is not mounted", Shared, seen("a", Local, 8, 2), false),
            ("made anew on a share", Shared, seen("b", Shared, 8, 2), true),
        ];
        for (case, of_client, of_node, expected) in cases {
            assert_eq!(id(of_client).matches("node", &of_node), expected, "{case}");
        }
    }

    #[test]
    fn a_holder_keeps_the_folder_unless_its_share_is_gone() {
        let mut id = id(Local);
        id.holders = vec![
            Holder { node: "container".into(), is_local: true },
            Holder { node: "mounts".into(), is_local: false },
        ];
        assert!(id.matches("container", &seen("new", Local, 8, 2)));
        assert!(id.matches("mounts", &seen("b", Shared, 8, 2)));
        assert!(!id.matches("mounts", &seen("b", Local, 8, 2)));
        assert!(!id.matches("other", &seen("new", Local, 8, 2)));
    }

    #[test]
    fn the_id_belongs_to_its_path_and_not_to_the_fingerprint() {
        let fields = json!({"class": "sh", "workdir": "/code", "workdir_id": id(Local).text()});
        let read = |fields: &Value| parse(fields.as_object().unwrap(), 0);
        let job = read(&fields).unwrap();
        assert_eq!(Value::Object(fields_of(&job)), fields);
        for (change, is_kept) in [
            (json!({"cpu": 1}), true),
            (json!({"workdir": "/code"}), false),
            (json!({"workdir": null}), false),
        ] {
            let changes = JobChanges::parse(change.as_object().unwrap().clone(), 0).unwrap();
            assert_eq!(changes.apply(&job, 0).unwrap().extensions.workdir_id.is_some(), is_kept, "{change}");
        }
        let mut sent_back = fields.clone();
        sent_back["workdir"] = json!("/other");
        assert_eq!(read(&sent_back).unwrap().extensions.workdir_id, None);
        sent_back["workdir_id"] = json!("a");
        assert_eq!(read(&sent_back).unwrap_err()[0].field, FIELD);
        let mut plain = fields;
        remove_client_fields(&mut plain);
        assert_eq!(plain, json!({"class": "sh", "workdir": "/code"}));
    }

    #[test]
    fn the_id_keeps_its_bytes_and_has_a_bounded_size() {
        let mut id = id(Shared);
        id.holders.push(Holder { node: "b".into(), is_local: true });
        id.excluded.push("c".into());
        id.path_sum = 5;
        let job = crate::JobExtensions { workdir_id: Some(id.clone().into()), ..Default::default() };
        let bytes = vec![2, 1, 52, 5, 1, b'a', 1, b'a', 1, 7, 1, 1, 1, b'b', 1, 1, 1, b'c', 0];
        assert_eq!((codec::encode(&job), job.level()), (bytes, 5));
        id.excluded = vec!["c".to_string(); LISTED_NODES + 1];
        assert_eq!(WorkdirId::parse(&id.text()), None);
    }
}

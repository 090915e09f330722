//! How much of a disk files may take. Uploads leave more free than results do, so a full cluster refuses new data and still takes what
//! has been computed.

use serde::{Deserialize, Serialize};

/// Results leave a tenth of what files could have, and at most this.
const MOST_RESERVE_BYTES: u64 = 25 << 30;
/// They leave at least this for log and history, or an eighth of a small disk: more than a disk has that counts as nearly full.
const LEAST_RESERVE_BYTES: u64 = 2 * protocol::limits::DISK_LOW_BYTES;

/// Why a file is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Purpose {
    /// New data of a user.
    Upload,
    /// A result, or a copy of something that was accepted before.
    Accepted,
}

/// The disk with the files of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskState {
    /// Its size.
    pub total_bytes: u64,
    /// Its free space.
    pub free_bytes: u64,
    /// What stored files take, with the room that is reserved for those that arrive.
    pub files_bytes: u64,
    /// The setting `files.disk`.
    pub limit_bytes: Option<u64>,
}

/// Room for files on one node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Room {
    /// What is left now.
    pub left_bytes: u64,
    /// What would be left without any stored file.
    pub most_bytes: u64,
}

impl DiskState {
    /// The room for this purpose. The reserve is a share of what other programs leave, so that a disk which is full of other data
    /// still takes files.
    #[must_use]
    pub fn room(self, purpose: Purpose) -> Room {
        let usable_bytes = self.free_bytes.saturating_add(self.files_bytes);
        let least_bytes = LEAST_RESERVE_BYTES.min(self.total_bytes / 8);
        let reserve_bytes = (usable_bytes / 10).clamp(least_bytes, MOST_RESERVE_BYTES);
        let limit_bytes = self.limit_bytes.unwrap_or(u64::MAX);
        let most_bytes = match purpose {
            Purpose::Upload => {
                usable_bytes.saturating_sub(2 * reserve_bytes).min(limit_bytes - limit_bytes / 10)
            }
            Purpose::Accepted => usable_bytes.saturating_sub(reserve_bytes).min(limit_bytes),
        };
        Room { left_bytes: most_bytes.saturating_sub(self.files_bytes), most_bytes }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn results_have_room_when_uploads_have_none() {
        // Size, free space, stored files and limit in GiB, and what is left for uploads and for results.
        for (total, free, files, limit, left) in [
            (100, 100, 0, None, [80, 90]),
            (100, 20, 80, None, [0, 10]),
            (4_000, 4_000, 0, None, [3_950, 3_975]),
            (500, 40, 0, None, [32, 36]),
            (500, 2, 0, None, [0, 1]),
            (4_000, 3_000, 180, Some(200), [0, 20]),
        ] {
            let disk = DiskState {
                total_bytes: total << 30,
                free_bytes: free << 30,
                files_bytes: files << 30,
                limit_bytes: limit.map(|limit: u64| limit << 30),
            };
            assert_eq!(
                [Purpose::Upload, Purpose::Accepted].map(|purpose| disk.room(purpose).left_bytes >> 30),
                left,
                "{disk:?}"
            );
        }
    }
}

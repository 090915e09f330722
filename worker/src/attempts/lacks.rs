//! Resources that a node lacks for starting programs. The runner detects them. Meanwhile other nodes get the attempts.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::{String, ToString};

use protocol::closed_folders::{self, ClosedFolder};
use protocol::placement_hints::PlacementHints;
use protocol::{
    AttemptRef, FileLack, FileSum, LACKS_FOLDER_HEADER, LACKS_HEADER, LossCause, Offer, accounts,
    hung_folders,
};

use super::Worker;

/// The level from which on a node reports that a closed folder is on NFS.
const NFS_LEVEL: u16 = 6;
/// Most bytes that the lacks of all accounts take in an offer. Each has an equal share.
const ACCOUNTS_BYTES: usize = 1 << 20;

/// Resources that programs need to start and that this node does not have now.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MissingResources {
    /// Something that every program needs, such as file handles. The node accepts no attempts.
    pub for_all: Option<String>,
    /// Missing working directories. The node accepts no jobs that need them.
    pub folders: BTreeSet<String>,
    /// Those of them that its account may not enter.
    pub closed: BTreeMap<String, ClosedFolder>,
    /// The digests of working directories for whose paths the node has another folder. It accepts no jobs that mean them.
    pub other_folders: BTreeSet<String>,
    /// Stored files that the node cannot get. It accepts no jobs that need them.
    pub files: BTreeMap<FileSum, FileLack>,
    /// The digests of secrets that the node cannot decrypt. It accepts no jobs that need them.
    pub secrets: BTreeSet<String>,
    /// Folders that do not answer. The node accepts no jobs that name a path in them.
    pub hung: BTreeSet<String>,
    /// The working directories in them that jobs have asked for.
    pub hung_workdirs: BTreeSet<String>,
    /// One of the hung folders that a job has needed for its program, its environment or its `PATH`.
    pub hung_programs: Option<String>,
    /// What the node lacks for single accounts. It accepts the jobs of the others.
    pub accounts: BTreeMap<String, Self>,
}

impl MissingResources {
    /// What a cluster at this level understands. An earlier one is told that the hung working directories are missing.
    /// It cannot tell which jobs need a hung program, and would send them again and again,
    /// so the node then accepts none.
    #[must_use]
    pub fn for_level(mut self, level: u16) -> Self {
        let workdirs = core::mem::take(&mut self.hung_workdirs);
        let programs = self.hung_programs.take();
        if level < closed_folders::LEVEL {
            self.closed.clear();
        }
        for closed in self.closed.values_mut() {
            closed.is_nfs &= level >= NFS_LEVEL;
        }
        if level < hung_folders::LEVEL {
            self.folders.extend(workdirs);
            self.hung.clear();
            if let Some(folder) = programs {
                self.for_all.get_or_insert_with(|| format!("an answer from {folder}"));
            }
        }
        self
    }

    /// Adds the missing resources to the offer, which the leader uses for placement.
    pub(super) fn add_to(&self, offer: &mut Offer) {
        if let Some(lacks) = &self.for_all {
            offer.headers.insert(LACKS_HEADER.to_string(), [lacks.clone()].into());
        }
        if !self.folders.is_empty() {
            offer.headers.insert(LACKS_FOLDER_HEADER.to_string(), self.folders.clone());
        }
        for (workdir, closed) in &self.closed {
            offer
                .headers
                .entry(closed_folders::HEADER.to_string())
                .or_default()
                .insert(closed.value(workdir));
        }
        if !self.other_folders.is_empty() {
            offer.headers.insert(protocol::workdir_id::HEADER.to_string(), self.other_folders.clone());
        }
        if !self.hung.is_empty() {
            offer.headers.insert(hung_folders::HEADER.to_string(), self.hung.clone());
        }
        if !self.secrets.is_empty() {
            offer.headers.insert(protocol::secret::LACKS_SECRET_HEADER.to_string(), self.secrets.clone());
        }
        for (sum, lack) in &self.files {
            offer.headers.entry(lack.header().to_string()).or_default().insert(FileLack::value(*sum));
        }
        for (account, lacks) in &self.accounts {
            lacks.add_for_account(account, ACCOUNTS_BYTES / self.accounts.len(), offer);
        }
    }

    fn add_for_account(&self, account: &str, mut left_bytes: usize, offer: &mut Offer) {
        let mut own = Offer::default();
        self.add_to(&mut own);
        for (header, mut values) in own.headers {
            values.retain(|value| {
                let fits = value.len() <= left_bytes;
                left_bytes -= if fits { value.len() } else { 0 };
                fits
            });
            offer.headers.insert(accounts::header_of(account, &header), values);
        }
    }
}

impl Worker {
    /// Updates the images that the node offers.
    pub fn set_images(&mut self, images: BTreeSet<String>) {
        self.offer.set_protection(self.offer.isolates(), images);
        self.report();
    }

    /// Updates whether the node has uv.
    pub fn set_uv(&mut self, has_uv: bool) {
        if self.offer.has_uv() != has_uv {
            self.offer.set_uv(has_uv);
            self.report();
        }
    }

    /// Updates what the next reports say of the node's lifetime and its large files.
    pub fn set_hints(&mut self, hints: PlacementHints) {
        self.hints = hints;
    }

    /// Updates the missing resources.
    pub fn set_missing_resources(&mut self, lacks: MissingResources) {
        if self.lacks != lacks {
            self.lacks = lacks;
            self.give_back_waiting();
            self.report();
        }
    }

    /// Returns an attempt whose program could not start ([`Worker::set_missing_resources`]) or was killed, for a cause outside
    /// the job. This does not count as a failure.
    pub fn return_attempt(&mut self, attempt: AttemptRef, cause: LossCause) {
        if self.held.remove(&attempt).is_some() {
            let is_terminated = self.is_ephemeral && self.shutting_down && cause == LossCause::Unsupervised;
            self.give_back(attempt, if is_terminated { LossCause::Abandoned } else { cause });
            self.report();
            self.fill_slots();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_earlier_level_hears_of_hung_workdirs_as_missing_ones() {
        let headers = |level| {
            let hung = ["/share".to_string()].into();
            let hung_workdirs = ["/share/7".to_string()].into();
            let lacks = MissingResources { hung, hung_workdirs, ..MissingResources::default() };
            let mut offer = Offer::default();
            lacks.for_level(level).add_to(&mut offer);
            offer.headers
        };
        let only = |name: &str, value: &str| BTreeMap::from([(name.to_string(), [value.to_string()].into())]);
        assert_eq!(headers(4), only("lacks-folder", "/share/7"));
        assert_eq!(headers(5), only("understudy.hung-folders", "/share"));
    }

    #[test]
    fn an_earlier_level_hears_of_closed_folders_as_missing_ones() {
        let closed = ClosedFolder {
            denied: closed_folders::Denied::Enter,
            uid: 7,
            account: String::new(),
            real: "/a/b".into(),
            refuser: "/a".into(),
            is_home: false,
            is_nfs: true,
            group_bits: 0,
            is_of_submitter: false,
        };
        let mut lacks = MissingResources::default();
        lacks.folders.insert("/a/b".into());
        lacks.closed.insert("/a/b".into(), closed);
        for (level, is_told) in [(4, false), (5, true)] {
            let mut offer = Offer::default();
            lacks.clone().for_level(level).add_to(&mut offer);
            assert!(offer.headers[LACKS_FOLDER_HEADER].contains("/a/b"));
            assert_eq!(offer.headers.contains_key("understudy.closed-folders"), is_told);
        }
        assert!(!lacks.clone().for_level(5).closed["/a/b"].is_nfs);
        assert!(lacks.for_level(6).closed["/a/b"].is_nfs);
    }
}

//! Jobs that run under the Unix accounts of their submitters: whose job it is, and headers that no setting can give.
//!
//! A node with accounts reports each lack for one account, in a header of its own. Only secrets, which the node decrypts itself,
//! and what no program can do without, stand in the usual ones.

use alloc::collections::BTreeSet;
use alloc::format;
use alloc::string::String;
use alloc::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::{BUILT_IN_CLASSES, JobSpec, LAB_HEADER, LACKS_HEADER, Offer, Warning, WarningCode};

/// The level from which on nodes report these headers, and the ledger knows whether the cluster has accounts.
pub const LEVEL: u16 = 6;
/// The level from which on the ledger has [`AccountRules`].
pub const RULES_LEVEL: u16 = 7;
/// Why a cluster below [`LEVEL`] refuses the setting.
pub const TOO_EARLY: &str = "accounts work only after all nodes are updated to version 0.7 or newer";
/// The account of the jobs that no token has named.
pub const GUEST: &str = "understudy-guest";
/// Stands for all members among the accounts that lack something. No job has this account, so it only informs.
pub const ALL_MEMBERS: &str = "*";
/// Its value is the group. It is also the beginning of the names of the others.
const HEADER: &str = "understudy.accounts";
/// Added by the leader: the cluster has accounts, and the node has none.
const MISSING: &str = "understudy.accounts-missing";

/// Whether a header is one of these.
#[must_use]
pub fn is_header(name: &str) -> bool {
    name.starts_with(HEADER)
}

/// The header that says for one account what `header` says for a node without accounts.
#[must_use]
pub fn header_of(account: &str, header: &str) -> String {
    format!("{HEADER}/{header}/{account}")
}

/// What the leader records of a cluster with accounts, so that all nodes decide alike.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccountRules {
    /// The classes whose programs some node runs under accounts.
    pub classes: BTreeSet<String>,
    /// Set if members have the role `own` by default: the names in the leader's token file, whose roles hold instead.
    pub own_unless: Option<Arc<BTreeSet<String>>>,
}

/// The warning for a job that had its own folder in the place of `home`, if it has left files there.
#[must_use]
pub fn home_missing(home: &str, left_behind: &[String]) -> Option<Warning> {
    let shown = |name: &str| text::truncated(name, 200).replace(char::is_control, "?");
    let (home, name) = (shown(home), shown(left_behind.first()?));
    let more = if left_behind.len() > 1 { " and other files" } else { "" };
    Some(WarningCode::HomeMissing.with(format!(
        "the job's node does not have your home folder {home}, so ~ was the job's own folder, which is deleted with {name}{more}; \
         mount the home folders there, or keep results elsewhere"
    )))
}

/// Why a node cannot run a job under its account.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NoAccount {
    /// It would run the job under its own, where a program can read the keys of the cluster.
    Setting,
    /// See [`Offer::account_lack`].
    Lacks,
}

impl JobSpec {
    /// The account under which the job runs on a node with accounts. The programs at the ZeroMQ ports choose their submitter
    /// without a token. Their jobs require that the class is open to them, so nobody else can run a script as the guest in this way.
    #[must_use]
    pub fn account(&self) -> &str {
        let is_unproved =
            self.requires.get(LAB_HEADER) == Some(&self.class) || self.extensions.recodex.is_some();
        if is_unproved || self.submitter.is_empty() { GUEST } else { &self.submitter }
    }
}

impl Offer {
    /// The group whose members' jobs run under their own accounts on this node.
    #[must_use]
    pub fn accounts_group(&self) -> Option<&String> {
        self.headers.get(HEADER)?.first()
    }

    /// Sets that group.
    pub fn set_accounts_group(&mut self, group: String) {
        self.headers.insert(HEADER.into(), [group].into());
    }

    /// For a cluster below [`LEVEL`], whose leader could not keep the lacks of accounts apart: the node takes no jobs. A node that
    /// does not know the level yet has `level` 0.
    pub fn withhold_accounts(&mut self, level: u16) {
        if self.accounts_group().is_some() && level > 0 {
            self.draining = true;
            let lacks = "a cluster in which all nodes have version 0.7 or newer, for worker.accounts";
            self.headers.insert(LACKS_HEADER.into(), [lacks.into()].into());
        }
        self.headers.retain(|name, _| !is_header(name));
        self.remove_account_settings();
    }

    /// Whether the leader has recorded that the cluster has accounts, and this node none.
    #[must_use]
    pub fn misses_accounts(&self) -> bool {
        self.headers.contains_key(MISSING)
    }

    /// Records that, or removes the record.
    pub fn mark_accounts(&mut self, cluster_has_accounts: bool) {
        if cluster_has_accounts && self.accounts_group().is_none() {
            self.headers.entry(MISSING.into()).or_default();
        } else {
            self.headers.remove(MISSING);
        }
    }

    /// The values of a header about lacks that hold for this job.
    #[must_use]
    pub fn lacks_for(&self, spec: &JobSpec, header: &str) -> Option<&BTreeSet<String>> {
        if !self.has_lacks_of_accounts() {
            return self.headers.get(header);
        }
        self.headers.get(&header_of(spec.account(), header))
    }

    /// Whether some account lacks something here. Mostly none does, and then placement builds no names.
    #[must_use]
    pub fn has_lacks_of_accounts(&self) -> bool {
        use core::ops::Bound::{Excluded, Included};
        let names = (Included("understudy.accounts/"), Excluded("understudy.accounts0"));
        self.headers.range::<str, _>(names).next().is_some()
    }

    /// What the node lacks to run any program of this job's account.
    #[must_use]
    pub fn account_lack(&self, spec: &JobSpec) -> Option<&String> {
        self.lacks_for(spec, LACKS_HEADER).filter(|_| self.has_lacks_of_accounts())?.first()
    }

    /// What the node lacks to run the programs of any member.
    #[must_use]
    pub fn members_lack(&self) -> Option<&String> {
        self.headers.get(&header_of(ALL_MEMBERS, LACKS_HEADER))?.first()
    }

    /// Why the node cannot run this job under its account. `None` also for a job that starts no program on it.
    #[must_use]
    pub fn no_account(&self, spec: &JobSpec) -> Option<NoAccount> {
        let why = if self.misses_accounts() {
            NoAccount::Setting
        } else {
            self.account_lack(spec).map(|_| NoAccount::Lacks)?
        };
        let is_program = self.runs_itself(&spec.class) && !BUILT_IN_CLASSES.contains(&spec.class.as_str());
        is_program.then_some(why)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{LACKS_FOLDER_HEADER, submit};

    fn job(submitter: &str) -> JobSpec {
        let mut spec = JobSpec { submitter: submitter.into(), ..submit::defaults("sh") };
        spec.extensions.workdir = Some("/home/anna".into());
        spec
    }

    #[test]
    fn only_a_submitter_that_a_token_has_named_is_an_account() {
        let mut of_lab = job("anna");
        of_lab.requires.insert(LAB_HEADER.into(), "sh".into());
        let mut of_other_user = job("anna");
        of_other_user.extensions.user = "ben".into();
        let mut with_any_header = job("anna");
        with_any_header.requires.insert(LAB_HEADER.into(), "*".into());
        let accounts =
            [of_other_user, with_any_header, job(""), of_lab].map(|job| String::from(job.account()));
        assert_eq!(accounts, ["anna", "anna", "understudy-guest", "understudy-guest"]);
    }

    #[test]
    fn the_headers_of_level_6_hold_for_one_account() {
        let header = |name: &str, value: &str| (name.into(), [value.into()].into());
        let headers = [
            header("understudy.accounts", "lab"),
            header("understudy.accounts/lacks-folder/ben", "/home/anna"),
            header("understudy.accounts/lacks/eva", "an account"),
        ];
        let mut offer = Offer { headers: headers.into(), classes: ["sh".into()].into(), ..Offer::default() };
        assert_eq!(header_of("ben", LACKS_FOLDER_HEADER), "understudy.accounts/lacks-folder/ben");
        let jobs = ["anna", "ben", "eva"].map(job);
        assert_eq!(jobs.each_ref().map(|job| offer.lacks_folder(job)), [false, true, false]);
        assert_eq!(jobs.each_ref().map(|job| offer.no_account(job)), [None, None, Some(NoAccount::Lacks)]);
        offer.withhold_accounts(5);
        assert_eq!(offer.headers.keys().collect::<alloc::vec::Vec<_>>(), ["lacks"]);
        assert!(offer.missing_resource().is_some());
    }
}

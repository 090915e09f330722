//! Tells a node that has restarted or moved from a copy of its data folder. A copy has the node's id and the cluster key, but may lack
//! what the node has acknowledged since, so it must not vote.
//!
//! The member is the process that answers at the member's address. Another one is believed only while that address is silent.

use alloc::string::String;

use serde::{Deserialize, Serialize};

use crate::ids::Boot;
use crate::member::Member;
use crate::mutant::Mutant;

/// A later run of a node counts as a copy if the earlier one is still connected after this time. A link notices a dead process sooner.
pub const RIVAL_MS: u64 = 4_000;
/// The end of every refusal of a copy. The refused node recognises it.
pub const IS_COPY: &str = "one data folder is a copy";

/// A process, as it introduces itself on the consensus link.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Process {
    /// Its boot number.
    pub boot: Boot,
    /// Random, and different for two processes with the same boot number.
    pub instance: u64,
    /// Its name.
    pub name: String,
    /// `HOST:PORT` of its consensus link.
    pub link: String,
}

impl Process {
    /// The process that runs as this member.
    #[must_use]
    pub fn of(member: &Member, instance: u64) -> Self {
        Self { boot: member.boot, instance, name: member.name.clone(), link: member.link.clone() }
    }
}

/// What a node has found at the address at which it dials a peer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Reach {
    /// No attempt has ended since the address was set, or since the last connection ended.
    #[default]
    Untried,
    /// The connection is open.
    Answers(Process),
    /// The last attempt has failed.
    Silent,
}

/// What becomes of a process that claims to be a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// It is believed.
    Accept,
    /// It has to ask again.
    Wait,
    /// It is refused as a copy.
    Copy,
}

/// The connections of a node with one peer.
#[derive(Clone, Copy, Debug)]
pub struct Connections<'a> {
    /// The address at which it dials the peer. `None` if it does not.
    pub address: Option<&'a str>,
    /// What it has found there.
    pub reach: &'a Reach,
    /// The process whose incoming connection is open.
    pub incoming: Option<&'a Process>,
}

impl Connections<'_> {
    /// The process that counts as the peer at present.
    #[must_use]
    pub fn holder(&self) -> Option<&Process> {
        match self.reach {
            Reach::Answers(process) => Some(process),
            Reach::Untried | Reach::Silent => self.incoming,
        }
    }

    /// Judges a process that opens a connection with the peer's id, and has been made to wait for `waited_ms`.
    #[must_use]
    pub fn judge_caller(&self, caller: &Process, waited_ms: u64, mutant: Option<Mutant>) -> Verdict {
        let has_other_address = self.address.is_some_and(|address| address != caller.link);
        match self.holder() {
            Some(holder) if holder == caller => Verdict::Accept,
            Some(holder) if Mutant::AdmitsCopy.is(mutant) && caller.boot > holder.boot => Verdict::Accept,
            Some(holder) if caller.boot <= holder.boot || waited_ms >= RIVAL_MS => Verdict::Copy,
            // The machine may have lost power, and nothing has closed the connections of its earlier run yet.
            Some(_) => Verdict::Wait,
            None if has_other_address && *self.reach == Reach::Untried => Verdict::Wait,
            None => Verdict::Accept,
        }
    }
}

/// Judges, on the leader, a request to record the run `new` of the member `known`.
#[must_use]
pub fn judge_announcement(new: &Member, known: &Member, reach: &Reach, mutant: Option<Mutant>) -> Verdict {
    let is_new = |boot: Boot, name: &str, link: &str| (boot, name, link) == (new.boot, &new.name, &new.link);
    if is_new(known.boot, &known.name, &known.link) || Mutant::AdmitsCopy.is(mutant) {
        return Verdict::Accept;
    }
    match reach {
        Reach::Answers(process) if is_new(process.boot, &process.name, &process.link) => Verdict::Accept,
        Reach::Answers(_) => Verdict::Copy,
        // A copy may name the address of its original. The higher boot number would shut the original out.
        _ if new.link == known.link => Verdict::Wait,
        _ if new.boot <= known.boot => Verdict::Copy,
        Reach::Untried => Verdict::Wait,
        Reach::Silent => Verdict::Accept,
    }
}

/// Whether the address that a peer has announced in this run is newer than the ledger's.
#[must_use]
pub fn is_newer_address(boot: Boot, known: Option<&Member>) -> bool {
    known.is_none_or(|known| known.boot < boot)
}

/// Where a node with a guessed address runs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Home {
    /// Identifies the machine and the files of the data folder. A clone of the whole disk may have the same.
    pub machine: String,
    /// Hardware address of the network card that has the address. A clone gets another one.
    pub card: Option<[u8; 6]>,
    /// The IP address at which the node is reached.
    pub address: String,
}

impl Home {
    /// Whether a node that the cluster last admitted here may start at `now`, on a machine with these network cards. While the original
    /// is off, nobody else can tell a copy from a node that has moved.
    #[must_use]
    pub fn may_start_at(&self, now: &Home, cards: &[[u8; 6]], mutant: Option<Mutant>) -> bool {
        let has_card = self.card.is_none_or(|card| cards.contains(&card));
        let is_same_machine = self.machine == now.machine && has_card;
        is_same_machine || self.address == now.address || Mutant::FollowsCopy.is(mutant)
    }
}

#[cfg(test)]
mod tests {
    use super::Verdict::{Accept, Copy, Wait};
    use super::*;
    use crate::NodeId;

    fn member(boot: u64, link: &str) -> Member {
        let (name, http, broker) = Default::default();
        Member { id: NodeId(1), number: 0, boot: Boot(boot), name, http, link: link.into(), broker }
    }

    #[test]
    fn a_caller_is_believed_only_while_no_other_process_answers() {
        let original = Process::of(&member(3, "old"), 1);
        let judge = |reach: &Reach, incoming, (boot, link), waited_ms| {
            let caller = Process::of(&member(boot, link), 2);
            Connections { address: Some("old"), reach, incoming }.judge_caller(&caller, waited_ms, None)
        };
        let answers = Reach::Answers(original.clone());
        for link in ["old", "new"] {
            for (reach, incoming) in [(&answers, None), (&Reach::Silent, Some(&original))] {
                assert_eq!(judge(reach, incoming, (3, link), 0), Copy);
                assert_eq!(judge(reach, incoming, (9, link), RIVAL_MS - 1), Wait);
                assert_eq!(judge(reach, incoming, (9, link), RIVAL_MS), Copy);
            }
            assert_eq!(judge(&Reach::Silent, None, (4, link), 0), Accept);
        }
        assert_eq!(judge(&Reach::Untried, None, (4, "old"), 0), Accept, "a restart does not wait");
        assert_eq!(judge(&Reach::Untried, None, (4, "new"), RIVAL_MS), Wait);

        let copy = Process::of(&member(9, "old"), 2);
        let taken = Connections { address: Some("old"), reach: &answers, incoming: Some(&copy) };
        assert_eq!(taken.judge_caller(&original, 0, None), Accept, "the copy has only called first");
    }

    #[test]
    fn the_leader_records_a_run_that_answers_or_a_later_one_whose_old_address_is_silent() {
        let known = member(3, "old");
        let judge = |boot, link, reach: &Reach| judge_announcement(&member(boot, link), &known, reach, None);
        let answers = |boot, link| Reach::Answers(Process::of(&member(boot, link), 1));
        assert_eq!(judge(3, "old", &Reach::Silent), Accept);
        assert_eq!(judge(4, "old", &answers(4, "old")), Accept);
        assert_eq!(judge(4, "new", &answers(4, "new")), Accept);
        assert_eq!(judge(4, "new", &Reach::Silent), Accept);
        assert_eq!(judge(4, "new", &Reach::Untried), Wait);
        assert_eq!(judge(9, "old", &Reach::Silent), Wait);
        assert_eq!(judge(9, "old", &answers(3, "old")), Copy);
        assert_eq!(judge(4, "new", &answers(4, "old")), Copy);
        assert_eq!(judge(3, "new", &Reach::Silent), Copy, "the original has started since the copy was made");
    }

    #[test]
    fn a_guessed_address_changes_only_on_the_same_machine() {
        let home = |machine: &str, card, address: &str| Home {
            machine: machine.into(),
            card: Some([card; 6]),
            address: address.into(),
        };
        let last = home("one", 1, "old");
        assert!(last.may_start_at(&home("one", 1, "new"), &[[1; 6]], None));
        assert!(last.may_start_at(&home("one", 2, "new"), &[[1; 6], [2; 6]], None), "its other card");
        assert!(last.may_start_at(&home("two", 2, "old"), &[[2; 6]], None), "it has the member's address");
        assert!(!last.may_start_at(&home("one", 2, "new"), &[[2; 6]], None), "a clone of the disk");
        assert!(!last.may_start_at(&home("two", 1, "new"), &[[1; 6]], None), "a copy of the folder");
    }
}

//! People and invitations, and the rules of changing them.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;

use protocol::people::{
    Grant, INVITATIONS, Invitation, OWN, PEOPLE, PERSON_TOKENS, PeopleChange, Person, SecretHash,
};
use serde::{Deserialize, Serialize};

use crate::ledger::Ledger;

/// People and invitations. Expired invitations stay until their room is needed, so that a refusal can name the cause.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct People {
    /// Index of the log entry with the last change. 0: there was none.
    pub version: u64,
    /// By name.
    pub persons: BTreeMap<String, Person>,
    /// By the hash of their secret.
    pub invitations: BTreeMap<SecretHash, Invitation>,
}

impl People {
    /// The person who has this token.
    #[must_use]
    pub fn holder_of(&self, token: &SecretHash) -> Option<(&String, &Person)> {
        self.persons.iter().find(|(_, person)| person.tokens.contains(token))
    }

    /// Makes a change, or returns why it is refused.
    pub(super) fn change(&mut self, change: &PeopleChange, now_ms: u64) -> Result<(), String> {
        match change {
            PeopleChange::Add { name, role, token } => self.add(name, role, token)?,
            PeopleChange::Remove { name } => {
                self.persons.remove(name);
                let is_theirs = |grant: &Grant| matches!(grant, Grant::Login { name: of, .. } if of == name);
                self.invitations.retain(|_, invitation| !is_theirs(&invitation.grant));
            }
            PeopleChange::Invite(secret, invitation) => {
                if self.invitations.len() >= INVITATIONS {
                    self.invitations.retain(|_, invitation| invitation.expires_ms > now_ms);
                }
                if self.invitations.len() >= INVITATIONS {
                    return Err(format!("{INVITATIONS} invitations are open, which is the limit"));
                }
                self.invitations.insert(*secret, invitation.clone());
            }
            PeopleChange::Withdraw(secret) => drop(self.invitations.remove(secret)),
            PeopleChange::Redeem { invitation, token } => {
                let open = self.invitations.get(invitation).filter(|open| open.expires_ms > now_ms);
                let Some(Grant::Login { name, role }) = open.map(|open| open.grant.clone()) else {
                    return Err("the invitation has just expired, or was used or withdrawn".into());
                };
                self.add(&name, &role, token)?;
                self.invitations.remove(invitation);
            }
        }
        Ok(())
    }

    fn add(&mut self, name: &str, role: &str, token: &SecretHash) -> Result<(), String> {
        if self.holder_of(token).is_some_and(|(holder, _)| holder != name) {
            return Err("somebody else has this token".into());
        }
        if self.persons.len() >= PEOPLE && !self.persons.contains_key(name) {
            return Err(format!("the cluster has {PEOPLE} people, which is the limit"));
        }
        let person = self.persons.entry(name.into()).or_default();
        person.role = role.into();
        if !person.tokens.contains(token) {
            person.tokens.push(*token);
            person.tokens.drain(..person.tokens.len().saturating_sub(PERSON_TOKENS));
        }
        Ok(())
    }
}

impl Ledger {
    /// Whether this name has the role `own`, as a person or in the leader's token file.
    pub(crate) fn has_role_own(&self, name: &str) -> bool {
        self.own_names.contains(name)
            || self.people.persons.get(name).is_some_and(|person| person.role == OWN)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hash(number: usize) -> SecretHash {
        let mut hash = [0; 32];
        hash[..8].copy_from_slice(&(number as u64).to_be_bytes());
        hash
    }

    fn invite(number: usize, name: &str, expires_ms: u64) -> PeopleChange {
        let grant = Grant::Login { name: name.into(), role: "submit".into() };
        PeopleChange::Invite(hash(number), Invitation { grant, expires_ms })
    }

    fn redeem(invitation: usize, token: usize) -> PeopleChange {
        PeopleChange::Redeem { invitation: hash(invitation), token: hash(token) }
    }

    fn add(name: &str, token: usize) -> PeopleChange {
        PeopleChange::Add { name: name.into(), role: "read".into(), token: hash(token) }
    }

    #[test]
    fn an_invitation_gives_one_token_before_it_expires_and_only_to_a_person() {
        let mut people = People::default();
        let for_nodes = PeopleChange::Invite(hash(2), Invitation { grant: Grant::Nodes, expires_ms: 100 });
        [invite(1, "anna", 100), for_nodes].iter().for_each(|change| people.change(change, 0).unwrap());
        assert!(people.change(&redeem(1, 10), 100).is_err() && people.change(&redeem(2, 10), 0).is_err());
        assert_eq!(people.change(&redeem(1, 10), 99), Ok(()));
        assert!(people.change(&redeem(1, 11), 99).is_err());
        assert_eq!(people.persons["anna"], Person { role: "submit".into(), tokens: [hash(10)].into() });
    }

    #[test]
    fn a_removed_person_cannot_return_with_an_older_invitation() {
        let mut people = People::default();
        let remove = PeopleChange::Remove { name: "anna".into() };
        for change in [add("anna", 10), invite(1, "anna", 100), invite(2, "bert", 100), remove] {
            people.change(&change, 0).unwrap();
        }
        assert!(people.persons.is_empty() && people.change(&redeem(1, 11), 0).is_err());
        assert_eq!(people.change(&redeem(2, 11), 0), Ok(()));
    }

    #[test]
    fn a_token_has_one_holder_and_a_refusal_does_not_use_the_invitation_up() {
        let mut people = People::default();
        [add("anna", 10), invite(1, "bert", 100)].iter().for_each(|change| people.change(change, 0).unwrap());
        let before = people.clone();
        assert!(people.change(&redeem(1, 10), 0).is_err());
        assert_eq!(people, before);
    }

    #[test]
    fn people_tokens_and_invitations_have_limits() {
        let mut people = People::default();
        (0..=PERSON_TOKENS).for_each(|token| people.change(&add("anna", token), 0).unwrap());
        assert!(people.holder_of(&hash(0)).is_none() && people.holder_of(&hash(1)).is_some());
        (1..PEOPLE).for_each(|k| people.change(&add(&format!("p{k}"), 100 + k), 0).unwrap());
        assert!(people.change(&add("late", 50), 0).is_err() && people.change(&add("anna", 50), 0).is_ok());
        (0..INVITATIONS).for_each(|k| people.change(&invite(k, "anna", 100 + k as u64), 0).unwrap());
        assert!(people.change(&invite(INVITATIONS, "anna", 500), 99).is_err());
        assert_eq!(people.change(&invite(INVITATIONS, "anna", 500), 100), Ok(()));
    }
}

//! Changes people, invitations and secrets.

use alloc::sync::Arc;

use protocol::people::PeopleChange;
use protocol::secret::SecretChange;
use protocol::{Answer, ForwardId, JobId, Refusal};

use super::EntryApplier;

impl EntryApplier<'_> {
    pub(super) fn change_secret(&mut self, change: &SecretChange, origin: &ForwardId) {
        self.decide_once(origin, (JobId(0), 0), |this| {
            match this.ledger.secrets.change(change, this.wall_ms) {
                Ok(()) => Answer::Done,
                Err(why) => Answer::Refused(Refusal::Impossible(why)),
            }
        });
    }

    pub(super) fn change_people(&mut self, change: &PeopleChange, origin: &ForwardId) {
        self.decide_once(origin, (JobId(0), 0), |this| {
            let people = Arc::make_mut(&mut this.ledger.people);
            if let Err(why) = people.change(change, this.wall_ms) {
                return Answer::Refused(Refusal::Impossible(why));
            }
            people.version = this.ledger.applied;
            this.isolate_schedules();
            Answer::Done
        });
    }
}

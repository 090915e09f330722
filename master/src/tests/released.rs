//! While a cluster is updated, nodes of 0.4.0 apply the same log. So at level 3, commands whose rules have changed since must give
//! the ledger that 0.4.0 gives. This file also compiles in that version (commit `6b48cf5`), and its numbers must pass there.

use alloc::format;
use alloc::sync::Arc;
use alloc::vec::Vec;

use protocol::people::PeopleChange;
use protocol::{
    CatchUp, ClusterChange, Command, JobId, JobSpec, Overlap, Quota, Quotas, ScheduleOrder, ScheduleSpec,
};

use super::scene::*;

pub(super) fn script_of(submitter: &str) -> JobSpec {
    JobSpec { submitter: submitter.into(), ..spec("sh") }
}

pub(super) fn put(book: &mut Book, name: &str, job: JobSpec) -> Command {
    let schedule = ScheduleSpec {
        name: name.into(),
        cron: "2000".into(),
        timezone: "UTC".into(),
        overlap: Overlap::Queue,
        catch_up: CatchUp::Last,
        job: Arc::new(job),
    };
    let order = ScheduleOrder::Put { schedule: Arc::new(schedule), is_new: false, request: None };
    Command::Schedule { order, origin: book.origin() }
}

pub(super) fn set_role(book: &mut Book, name: &str, role: &str) {
    let change = PeopleChange::Add { name: name.into(), role: role.into(), token: [name.as_bytes()[0]; 32] };
    let origin = book.origin();
    book.apply(Command::People { change, origin });
}

/// Claims to repeat a job of this schedule.
pub(super) fn retry_of_schedule(name: &str, submitter: &str) -> JobSpec {
    let mut job = script_of(submitter);
    job.labels.insert(protocol::schedule::LABEL.into(), name.into());
    job.env.insert(protocol::schedule::TIME_VARIABLE.into(), "now".into());
    job.extensions.retry_of = Some(JobId(99));
    job
}

#[test]
fn at_level_3_roles_shares_and_the_grace_give_the_ledger_of_0_4_0() {
    let mut book = Book::new();
    let early = put(&mut book, "early", script_of("eva"));
    book.apply(early);
    set_role(&mut book, "eva", "own");
    book.apply(Command::Configure(ClusterChange::Level(3)));
    set_role(&mut book, "eva", "own");
    let limited = Quota { timeout_ms: Some(2_000), ..Quota::default() };
    let quotas = Quotas { default: Quota::default(), named: [("max".into(), limited)].into() };
    book.apply(Command::Configure(ClusterChange::Quotas(Arc::new(quotas))));

    let mut stubborn = script_of("max");
    stubborn.extensions.kill_grace_ms = Some(3_600_000);
    book.submit(1, stubborn);
    book.submit(2, retry_of_schedule("early", "max"));
    let large = JobSpec { payload: alloc::vec![7; 1 << 20].into(), ..script_of("max") };
    let mut puts: Vec<Command> =
        (0..9).map(|k| put(&mut book, &format!("large{k}"), large.clone())).collect();
    puts.extend((0..1_001).map(|k| put(&mut book, &format!("small{k}"), script_of("eva"))));
    book.apply_all(puts);

    // The digest has only entries and facts. The snapshot also has what jobs and schedules look like.
    let mut snapshot = 0_u64;
    for byte in book.ledger.pieces().flatten() {
        snapshot = snapshot.wrapping_mul(1_000_003).wrapping_add(byte.into());
    }
    assert_eq!((book.ledger.digest(), snapshot), (4_037_507_371_611_644_922, 9_811_093_954_497_436_004));
}

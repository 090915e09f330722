//! Job numbers: short names that people type as `%42`. A number follows from the job's [order](crate::Job::order), so no job stores one.

use alloc::sync::Arc;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

/// The level of the cluster from which new jobs have a number.
pub const LEVEL: u16 = 3;
/// The variable in which a program gets the number of its job.
pub const VARIABLE: &str = "UNDERSTUDY_JOB_NUMBER";
/// The variable with [`crate::JobExtensions::original_number`].
pub const ORIGINAL_VARIABLE: &str = "UNDERSTUDY_JOB_ORIGINAL_NUMBER";

/// Nobody knows how many jobs were accepted after the state that a recovery continues from. It skips so many numbers,
const SKIPPED: u64 = 1_000_000;
/// and so many for each millisecond of the age of that state.
const SKIPPED_PER_MS: u64 = 10;

/// Reads `%42`.
#[must_use]
pub fn parse(text: &str) -> Option<u64> {
    of_digits(text.strip_prefix('%')?)
}

/// Reads the number in a path such as `/jobs/42/output`, as it was sent. `%2542` is `%42` with its sign encoded. A bare `%` is not
/// taken, because `%312` is also the encoding of `12`.
#[must_use]
pub fn in_path(path: &str) -> Option<u64> {
    let word = path.split_once("/jobs/")?.1.split('/').next()?;
    if word.parse::<crate::JobId>().is_ok() {
        return None;
    }
    of_digits(word.strip_prefix("%25").unwrap_or(word))
}

fn of_digits(text: &str) -> Option<u64> {
    text.parse().ok().filter(|_| text.bytes().all(|byte| byte.is_ascii_digit()))
}

/// The first job of a range of consecutive numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct RangeStart {
    order: u64,
    number: u64,
}

/// Which job has which number: one range, and one more for each recovery. By default no job has any.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobNumbering(Arc<Vec<RangeStart>>);

impl JobNumbering {
    /// Numbers the jobs from this order on. The cluster may have had numbers before each of its `recoveries` from an older backup.
    #[must_use]
    pub fn starting_at(order: u64, recoveries: u32) -> Self {
        Self(Arc::new([RangeStart { order, number: 1 + u64::from(recoveries) * SKIPPED }].into()))
    }

    /// Skips the numbers that lost jobs may have had. `order` is that of the next job.
    pub fn skip_lost(&mut self, order: u64, age_ms: u64) {
        if let Some(next) = self.number(order) {
            let number = next.saturating_add(SKIPPED).saturating_add(age_ms.saturating_mul(SKIPPED_PER_MS));
            Arc::make_mut(&mut self.0).push(RangeStart { order, number });
        }
    }

    /// The number of the job with this order. `None` if it is older than the numbers.
    #[must_use]
    pub fn number(&self, order: u64) -> Option<u64> {
        let start = self.0.iter().rfind(|start| start.order <= order)?;
        start.number.checked_add(order - start.order)
    }

    /// The order of the job that has this number, or will have it. `None` if it was skipped.
    #[must_use]
    pub fn order(&self, number: u64) -> Option<u64> {
        let start = self.0.iter().rfind(|start| start.number <= number)?;
        start.order.checked_add(number - start.number).filter(|order| self.number(*order) == Some(number))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_has_a_number_without_a_bare_sign() {
        let number = |word: &str| in_path(&alloc::format!("/api/v1/jobs/{word}/files/jobs/7"));
        assert_eq!(["42", "%2542"].map(number), [Some(42); 2]);
        assert_eq!(["%42", "%312", "%25", "+4", "", "00000000000000000000000042"].map(number), [None; 6]);
    }

    #[test]
    fn a_skipped_number_names_no_job() {
        let mut all = JobNumbering::starting_at(5, 0);
        assert_eq!(crate::codec::encode(&all), [1, 5, 1]);
        all.skip_lost(7, 0);
        all.skip_lost(7, 100);
        assert_eq!([4, 5, 6, 7].map(|order| all.number(order)), [None, Some(1), Some(2), Some(2_001_003)]);
        assert_eq!(
            [0, 2, 3, 1_000_003, 2_001_004].map(|number| all.order(number)),
            [None, Some(6), None, None, Some(8)]
        );
        assert_eq!(["%42", "42", "%", "%+4"].map(parse), [Some(42), None, None, None]);
    }
}

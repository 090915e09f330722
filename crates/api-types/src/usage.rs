//! What each submitter has used.

objects! {
    /// The attempts that ended in one month of UTC.
    pub struct UsageReport {
        pub month: String,
        /// All months with usage, newest first.
        pub months: Vec<String>,
        /// Most slot time first.
        pub items: Vec<SubmitterUsage>,
    }

    /// Sums over the attempts of a submitter.
    pub struct SubmitterUsage {
        /// Null for all beyond 2,000 names.
        pub submitter: Option<String>,
        /// Attempts that ended, in any way. A result from the cache needs none.
        pub attempts: u64,
        /// Those that were lost or given back by their node.
        pub lost_attempts: u64,
        /// Measured processor time.
        pub cpu_ms: u64,
        /// Time from the assignment of each attempt to its end.
        pub slot_ms: u64,
        /// Slot time multiplied by the job's `cpu`.
        pub core_ms: u64,
        /// Slot time multiplied by the job's resource `gpu`.
        pub gpu_ms: u64,
    }
}

impl UsageReport {
    /// The sums of all rows.
    #[must_use]
    pub fn total(&self) -> SubmitterUsage {
        let sum = |of: fn(&SubmitterUsage) -> u64| self.items.iter().map(of).fold(0, u64::saturating_add);
        SubmitterUsage {
            submitter: Some("(total)".into()),
            attempts: sum(|row| row.attempts),
            lost_attempts: sum(|row| row.lost_attempts),
            cpu_ms: sum(|row| row.cpu_ms),
            slot_ms: sum(|row| row.slot_ms),
            core_ms: sum(|row| row.core_ms),
            gpu_ms: sum(|row| row.gpu_ms),
        }
    }
}

impl SubmitterUsage {
    /// The titles of [`Self::numbers`].
    pub const COLUMNS: [&str; 6] = ["Attempts", "Lost", "CPU hours", "Slot hours", "Core hours", "GPU hours"];

    /// The submitter, for people.
    #[must_use]
    pub fn name(&self) -> &str {
        match self.submitter.as_deref() {
            None => "(others)",
            Some("") => "(no name)",
            Some(name) => name,
        }
    }

    /// The sums as text, with hours rounded to so many decimals.
    #[must_use]
    pub fn numbers(&self, decimals: u32) -> [String; 6] {
        const HOUR_MS: u128 = 3_600_000;
        let (scale, width) = (10_u128.pow(decimals), decimals as usize);
        let [cpu, slot, core, gpu] = [self.cpu_ms, self.slot_ms, self.core_ms, self.gpu_ms].map(|ms| {
            let parts = (u128::from(ms) * scale + HOUR_MS / 2) / HOUR_MS;
            format!("{}.{:0width$}", parts / scale, parts % scale)
        });
        [self.attempts.to_string(), self.lost_attempts.to_string(), cpu, slot, core, gpu]
    }
}

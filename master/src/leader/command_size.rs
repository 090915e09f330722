//! How much of a log entry a command takes.

use protocol::{ClusterChange, Command};

/// Approximate size of a command in the log.
pub(super) fn weight_bytes(command: &Command) -> usize {
    let fixed = 64;
    fixed
        + match command {
            Command::Submit { spec, .. } => spec.weight_bytes() as usize + protocol::limits::KEY_BYTES,
            Command::SubmitAll { batch, .. } => batch.weight_bytes() as usize,
            Command::SubmitBatch { round, .. } => round.weight_bytes() as usize,
            Command::Schedule { order, .. } => order.weight_bytes() as usize,
            Command::Secret { .. } => protocol::secret::VALUE_BYTES,
            Command::Update { settings, .. } => protocol::update::weight_bytes(settings),
            Command::Resolve { jobs, .. } => {
                jobs.iter().map(|(_, resolution)| resolution.weight_bytes()).sum()
            }
            Command::Configure(ClusterChange::Quotas(quotas)) => {
                quotas.named.keys().map(|name| name.len() + fixed).sum()
            }
            Command::Configure(ClusterChange::OwnNames(names)) => names.len() * fixed,
            Command::Configure(ClusterChange::AccountRules(rules)) => {
                (rules.classes.len() + rules.own_unless.as_ref().map_or(0, |names| names.len())) * fixed
            }
            Command::Fire(fire) => fire.name.len() + fire.slots.len() * 8,
            Command::SettleCalls { delivered, lost } => 8 * delivered.len() + 9 * lost.len(),
            Command::Finish { outcome, .. }
            | Command::FinishByRule { outcome, .. }
            | Command::FinishFinal { outcome, .. } => outcome.weight_bytes(),
            _ => 0,
        }
}

/// Number of jobs that a command adds or changes: the work of applying it.
pub(super) fn jobs_of(command: &Command) -> usize {
    match command {
        Command::Resolve { jobs, .. } => jobs.iter().map(|(_, resolution)| resolution.jobs()).sum(),
        _ => command.batch().map_or(1, |batch| batch.specs.len()),
    }
}

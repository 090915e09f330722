//! Notices workers that have data in the folder of `up`, but are not started.

use std::path::Path;

use client_cli::exit::Failure;
use client_cli::output;

/// Warns if `--workers` leaves out workers of this folder. Fails if the master is left alone of three voters.
pub(super) fn check(dir: &Path, workers: u16) -> Result<(), Failure> {
    let left_out: Vec<u16> = (workers + 1..=super::MAX_WORKERS)
        .filter(|number| dir.join(format!("worker{number}/data")).is_dir())
        .collect();
    let Some(last) = left_out.last() else { return Ok(()) };
    let names = left_out.iter().map(|number| format!("worker{number}")).collect::<Vec<_>>().join(", ");
    let cause =
        format!("--workers {workers} does not start {names} of {}", output::safe(&dir.display().to_string()));
    if workers == 0 && left_out.len() >= 2 {
        return Err(Failure::error(format!(
            "{cause}, and the master alone has no majority. Start all with --workers {last}, or a new cluster with another \
             --dir. If they are no longer members, move their folders away"
        )));
    }
    output::print_notice(&format!(
        "warning: {cause}; the cluster starts only if a majority of its voters does. --workers {last} starts all; to do \
         without one: understudy forget NODE, and move its folder away"
    ));
    Ok(())
}

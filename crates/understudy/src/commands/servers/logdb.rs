//! `logdb`: the log store, which collects the log lines of all processes.

use client_cli::exit::{Exit, Failure, Outcome};
use client_cli::output;

use crate::commands::servers::start;
use crate::local_disk;
use crate::settings::LogdbFlags;

/// Serves until a signal.
pub(crate) fn run(flags: &LogdbFlags) -> Outcome {
    let (settings, insecure) = flags.read()?;
    if insecure {
        output::print_notice(
            "understudy: --insecure: whoever reaches these ports can read all lines and add others",
        );
    }
    local_disk::warn_if_remote("the database", &settings.database);
    if flags.leash() {
        start::end_with_parent("the log store")?;
    }
    logdb::store::run(settings).map_err(|error| Failure::error(error.to_string()))?;
    Ok(Exit::Ok)
}

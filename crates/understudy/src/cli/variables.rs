//! Finds typing errors in the names of environment variables.

use clap::Command;

use crate::exit::Failure;
use crate::similar_names::nearest;

/// Variables that a node sets for its jobs. A job may start a node.
const OF_JOBS: [&str; 3] = ["UNDERSTUDY_JOB", "UNDERSTUDY_ATTEMPT", "UNDERSTUDY_DIR"];
/// No server reads this variable, so a similar name, such as `UNDERSTUDY_PROD`, is no reason to refuse its start.
const PROXY: &str = "UNDERSTUDY_PROXY";

/// Refuses a variable that is similar to a known one, as a probable typing error. Other unknown variables are ignored, because
/// platforms add variables with the service's name to every container.
pub(super) fn refuse_unknown(cli: &Command, names: impl Iterator<Item = String>) -> Result<(), Failure> {
    let flags = cli.get_subcommands().chain([cli]).flat_map(Command::get_arguments);
    let known: Vec<&str> = flags.filter_map(|flag| flag.get_env()?.to_str()).chain(OF_JOBS).collect();
    for name in names.filter(|name| name.starts_with("UNDERSTUDY_") && !known.contains(&name.as_str())) {
        if let Some(near) = nearest(&name, known.iter().copied().filter(|known| *known != PROXY)) {
            return Err(Failure::usage(format!(
                "environment variable {name} is unknown: did you mean {near}?"
            )));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;

    #[test]
    fn a_variable_that_is_nearly_ours_is_refused_and_a_platforms_is_not() {
        let cli = crate::cli::Cli::command();
        let refuse = |name: &str| refuse_unknown(&cli, [name.to_string()].into_iter()).map_err(|f| f.message);
        assert!(refuse("UNDERSTUDY_SLOST").unwrap_err().contains("did you mean UNDERSTUDY_SLOTS?"));
        for fine in [
            "UNDERSTUDY_NAME",
            "UNDERSTUDY_SERVICE_HOST",
            "UNDERSTUDY_PROD",
            "UNDERSTUDY_JOB",
            "UNDERSTUDY_SERVER",
            "PATH",
        ] {
            assert_eq!(refuse(fine), Ok(()), "{fine}");
        }
    }
}

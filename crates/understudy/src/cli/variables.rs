//! Finds typing errors in the names of environment variables.

use std::ffi::OsString;

use clap::Command;
use client_cli::exit::Failure;
use client_cli::similar_names::nearest;

use crate::settings::is_service_link;

/// Variables that a node sets for its jobs. A job may start a node.
const OF_JOBS: [&str; 8] = [
    "UNDERSTUDY_JOB",
    "UNDERSTUDY_JOB_NUMBER",
    "UNDERSTUDY_JOB_ORIGINAL_NUMBER",
    "UNDERSTUDY_JOB_SERVER",
    "UNDERSTUDY_JOB_CA",
    "UNDERSTUDY_JOB_TOKEN",
    "UNDERSTUDY_ATTEMPT",
    "UNDERSTUDY_DIR",
];
/// No server reads these variables, so a similar name, such as `UNDERSTUDY_PROD`, is no reason to refuse its start.
const OF_CLIENTS: [&str; 5] = [
    client_cli::warnings::VARIABLE,
    client_cli::submission::on_interrupt::VARIABLE,
    "UNDERSTUDY_PROXY",
    "UNDERSTUDY_LOGIN",
    "UNDERSTUDY_INVITATION",
];

/// Refuses a variable that is similar to a known one, as a probable typing error. Other unknown variables are ignored, because
/// platforms add variables with the service's name to every container.
pub(super) fn refuse_unknown(
    cli: &Command,
    set: impl Iterator<Item = (String, OsString)>,
) -> Result<(), Failure> {
    let flags = cli.get_subcommands().chain([cli]).flat_map(Command::get_arguments);
    let known: Vec<&str> = flags.filter_map(|flag| flag.get_env()?.to_str()).chain(OF_JOBS).collect();
    let names = set.filter(|(name, value)| !is_service_link(name, value)).map(|(name, _)| name);
    for name in names.filter(|name| name.starts_with("UNDERSTUDY_") && !known.contains(&name.as_str())) {
        if let Some(near) = nearest(&name, known.iter().copied().filter(|known| !OF_CLIENTS.contains(known)))
        {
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
        let refuse =
            |name: &str| refuse_unknown(&cli, [(name.into(), "1".into())].into_iter()).map_err(|f| f.message);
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

    #[test]
    fn the_variables_of_a_kubernetes_service_are_no_typing_errors() {
        let cli = crate::cli::Cli::command();
        let accepts =
            |name: &str, value: &str| refuse_unknown(&cli, [(name.into(), value.into())].into_iter()).is_ok();
        for service in ["UNDERSTUDY", "UNDERSTUDY_WEB", "UNDERSTUDY_WORKER", "UNDERSTUDY_CLIENT"] {
            for (suffix, value) in [
                ("PORT", "tcp://10.0.0.7:3002"),
                ("PORT", "udp://[fd00::7]:3002"),
                ("PORT_3002_TCP", "tcp://10.0.0.7:3002"),
                ("PORT_3002_TCP_ADDR", "10.0.0.7"),
                ("PORT_3002_TCP_PORT", "3002"),
                ("PORT_3002_TCP_PROTO", "tcp"),
                ("SERVICE_HOST", "10.0.0.7"),
                ("SERVICE_PORT", "3002"),
                ("SERVICE_PORT_HTTP", "3002"),
            ] {
                assert!(accepts(&format!("{service}_{suffix}"), value), "{service}_{suffix}={value}");
            }
        }
        assert!(!accepts("UNDERSTUDY_WORKER_PORT", "9999"));
        assert!(!accepts("UNDERSTUDY_LOGER", "tcp://10.0.0.7:9995"));
    }
}

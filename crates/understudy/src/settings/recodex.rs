//! Settings of the ReCodEx service, from `[recodex]` and from the original broker's own file.
//!
//! ```text
//!   defaults ◀─ original's file (YAML) ◀─ [recodex] in the settings file ◀─ flags      (the right one wins)
//! ```

mod broker_file;
mod yaml;

use std::net::{Ipv6Addr, TcpListener};
use std::path::Path;

use client_cli::exit::Failure;
use client_cli::similar_names::hint;
use logdb::Level;
use node::settings::{BrokerLogFile, FrontEndApi, RecodexSettings, Secret, is_loopback};

pub(super) use self::broker_file::read;
use super::node_rows as row;
use super::row::Setting;
use super::values::Values;

/// Where the original broker's package puts its settings file.
pub(super) const DEFAULT_FILE: &str = "/etc/recodex/broker/config.yml";

/// Log levels of the original broker, each with the lowest level of a node's lines that it writes. No line of a node is severe
/// enough for the first four.
const LEVELS: [(&str, Option<Level>); 9] = [
    ("off", None),
    ("emerg", None),
    ("alert", None),
    ("critical", None),
    ("err", Some(Level::Error)),
    ("warn", Some(Level::Warn)),
    ("notice", Some(Level::Warn)),
    ("info", Some(Level::Info)),
    ("debug", Some(Level::Debug)),
];

/// Returns true for the word that stands for no file and switches the ReCodEx service off.
pub(super) fn is_none(file: &Path) -> bool {
    file.as_os_str() == "none"
}

/// Builds the settings. Returns `None` if ReCodEx is not served. `listen_host` is the host that the node listens on.
pub(super) fn build(values: &Values, listen_host: &str) -> Result<Option<RecodexSettings>, Failure> {
    if !values.has("recodex") || values.get(&row::RECODEX_CONFIG)?.is_some_and(|file| is_none(&file)) {
        return Ok(None);
    }
    let mut warnings = Vec::new();
    // `*` means all addresses, but only loopback if the node itself listens only there.
    let mut to_bind = |address: &Setting<Option<String>>, port: u16| {
        let host = match values.get(address)? {
            Some(host) => host,
            None if is_loopback(listen_host) => {
                warnings.push(format!(
                    "{} is *, and this node listens on {listen_host} alone: so does its port {port} (--listen opens \
                     both, an address opens that one)",
                    address.row.key
                ));
                listen_host.to_string()
            }
            None if listen_host.trim_matches(['[', ']']).parse::<Ipv6Addr>().is_ok() => "[::]".to_string(),
            None => "0.0.0.0".to_string(),
        };
        Ok::<_, Failure>((host, port))
    };
    Ok(Some(RecodexSettings {
        clients: to_bind(&row::RECODEX_CLIENTS_HOST, values.get(&row::RECODEX_CLIENTS_PORT)?)?,
        workers: to_bind(&row::RECODEX_WORKERS_HOST, values.get(&row::RECODEX_WORKERS_PORT)?)?,
        max_liveness: values.get(&row::RECODEX_LIVENESS)?,
        max_request_failures: values.get(&row::RECODEX_FAILURES)?,
        ping_interval_ms: values.get(&row::RECODEX_PING_INTERVAL)?,
        monitor: values.get(&row::RECODEX_MONITOR_HOST)?.zip(Some(values.get(&row::RECODEX_MONITOR_PORT)?)),
        notifier: if values.has("recodex.notifier") { notifier(values, &mut warnings)? } else { None },
        logger: values.has("recodex.logger").then(|| log_file(values, &mut warnings)).transpose()?,
        is_required: true,
        warnings,
    }))
}

fn notifier(values: &Values, warnings: &mut Vec<String>) -> Result<Option<FrontEndApi>, Failure> {
    let notifier = FrontEndApi {
        address: values.get(&row::RECODEX_NOTIFIER_ADDRESS)?,
        port: values.get(&row::RECODEX_NOTIFIER_PORT)?,
        username: values.get(&row::RECODEX_USERNAME)?,
        password: Secret::new(values.get(&row::RECODEX_PASSWORD)?),
    };
    if notifier.address.is_empty() {
        warnings.push("recodex.notifier has no address: no front end is told how its jobs end".to_string());
        return Ok(None);
    }
    node::callbacks::check(&notifier).map_err(|why| {
        row::RECODEX_NOTIFIER_ADDRESS.invalid(format!("{why}, this is {:?}", notifier.address))
    })?;
    Ok(Some(notifier))
}

fn log_file(values: &Values, warnings: &mut Vec<String>) -> Result<BrokerLogFile, Failure> {
    let level = values.get(&row::RECODEX_LOG_LEVEL)?;
    let known = LEVELS.iter().find(|(word, _)| *word == level);
    if known.is_none() && level != "trace" {
        let hint = hint(&level, LEVELS.map(|(word, _)| word));
        warnings.push(format!("recodex.logger.level {level:?} is no level, every line is written: {hint}"));
    }
    Ok(BrokerLogFile {
        // Any other word means all lines, as in the original.
        least: known.map_or(Some(Level::Debug), |(_, least)| *least),
        max_bytes: values.get(&row::RECODEX_LOG_BYTES)?,
        rotations: values.get(&row::RECODEX_LOG_ROTATIONS)?,
        file: values.get(&row::RECODEX_LOG_FILE)?,
    })
}

/// Checks that both ports are free. The original broker may still run and use them.
pub(super) fn ports_are_free(settings: &RecodexSettings) -> Result<(), Failure> {
    for (host, port) in [&settings.clients, &settings.workers] {
        let address = format!("{host}:{port}");
        TcpListener::bind(&address)
            .map_err(|cause| Failure::error(format!("listening on {address}: {cause}")))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests;

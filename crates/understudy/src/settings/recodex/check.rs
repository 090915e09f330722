//! Checks the ReCodEx settings and fills in the defaults of the original broker.

use std::net::{IpAddr, Ipv6Addr};

use node::settings::{
    BrokerLogFile, BrokerLogLevel, CLIENTS_PORT, FrontEndApi, MONITOR_PORT, RecodexSettings, Secret,
    WORKERS_PORT, is_loopback,
};
use protocol::{limits, submit};

use super::table::{LoggerTable, NotifierTable, PlaceTable, RecodexTable};
use crate::exit::Failure;
use crate::settings::check::invalid;
use crate::similar_names;

/// Pings that a worker may miss: default and largest value.
const MAX_LIVENESS: (u32, u32) = (4, 1_000_000);
/// Time between two pings: default and allowed range.
const PING_INTERVAL_MS: (u64, std::ops::RangeInclusive<u64>) = (1_000, 10..=3_600_000);
/// Default number of failures after which a job is given up.
const MAX_REQUEST_FAILURES: u32 = 3;
/// Default log file, if logging is switched on.
const LOG_FILE: &str = "/var/log/recodex/broker";
/// Default size of one log file in bytes.
const LOG_FILE_BYTES: u64 = 1 << 20;
/// Number of older log files: default and largest value.
const ROTATIONS: (u32, u32) = (3, 1_000);

impl RecodexTable {
    /// Builds the settings. Returns `None` if ReCodEx is switched off. `listen_host` is the host that the node listens on.
    pub(in crate::settings) fn build(self, listen_host: &str) -> Result<Option<RecodexSettings>, Failure> {
        if self.is_off() {
            return Ok(None);
        }
        let mut warnings = Vec::new();
        let workers = self.workers.unwrap_or_default();
        let address_table = PlaceTable { address: workers.address, port: workers.port };
        let clients = self.clients.unwrap_or_default();
        let mut bind =
            |part, address_table, port| bind_address(part, address_table, port, listen_host, &mut warnings);
        let clients = bind("clients", clients, CLIENTS_PORT)?;
        let workers_at = bind("workers", address_table, WORKERS_PORT)?;
        let max_liveness = workers.max_liveness.unwrap_or(MAX_LIVENESS.0);
        check_range("workers.max_liveness", max_liveness, 1..=MAX_LIVENESS.1)?;
        let max_request_failures = workers.max_request_failures.unwrap_or(MAX_REQUEST_FAILURES);
        check_range("workers.max_request_failures", max_request_failures, 0..=limits::MAX_ATTEMPTS)?;
        Ok(Some(RecodexSettings {
            clients,
            workers: workers_at,
            max_liveness,
            ping_interval_ms: ping_interval(workers.ping_interval.as_deref())?,
            max_request_failures,
            monitor: monitor(self.monitor.unwrap_or_default())?,
            notifier: self.notifier.map(|table| notifier(table, &mut warnings)).transpose()?.flatten(),
            logger: self.logger.map(|table| log_file(table, &mut warnings)).transpose()?,
            is_required: true,
            warnings,
        }))
    }
}

fn key(part: &str) -> String {
    format!("recodex.{part}")
}

fn check_range(part: &str, number: u32, range: std::ops::RangeInclusive<u32>) -> Result<(), Failure> {
    if range.contains(&number) {
        return Ok(());
    }
    let (min, max) = range.into_inner();
    Err(invalid(&key(part), format!("must be from {min} to {max}, this is {number}")))
}

/// Checks a host and adds the brackets that an IPv6 address needs.
fn host(part: &str, text: &str) -> Result<String, Failure> {
    if text.parse::<Ipv6Addr>().is_ok() {
        return Ok(format!("[{text}]"));
    }
    let inner = text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
    let is_valid = match inner {
        Some(inner) => inner.parse::<Ipv6Addr>().is_ok(),
        None => !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c)),
    };
    let rule = || {
        invalid(&key(&format!("{part}.address")), format!("must be a host or * for any, this is {text:?}"))
    };
    is_valid.then(|| text.to_string()).ok_or_else(rule)
}

/// The address to bind. `*` means all addresses, but only loopback if the node itself listens only there.
fn bind_address(
    part: &str,
    address_table: PlaceTable,
    default_port: u16,
    listen_host: &str,
    warnings: &mut Vec<String>,
) -> Result<(String, u16), Failure> {
    let port = address_table.port.filter(|port| *port != 0).unwrap_or(default_port);
    let host = match address_table.address.as_deref() {
        Some(text) if text != "*" => host(part, text)?,
        _ if is_loopback(listen_host) => {
            warnings.push(format!(
                "recodex.{part}.address is *, and this node listens on {listen_host} alone: so does its port {port} \
                 (--listen opens both, an address opens that one)"
            ));
            listen_host.to_string()
        }
        _ if listen_host.trim_matches(['[', ']']).parse().is_ok_and(|ip: IpAddr| ip.is_ipv6()) => {
            "[::]".to_string()
        }
        _ => "0.0.0.0".to_string(),
    };
    Ok((host, port))
}

fn ping_interval(value: Option<&str>) -> Result<u64, Failure> {
    let Some(text) = value else { return Ok(PING_INTERVAL_MS.0) };
    let key = key("workers.ping_interval");
    let ms = protocol::parse_ms(text).map_err(|error| invalid(&key, error))?;
    match PING_INTERVAL_MS.1.contains(&ms) {
        true => Ok(ms),
        false => Err(invalid(&key, format!("must be from 10ms to 1h, this is {text:?}"))),
    }
}

/// The monitor's address. Default: that of the original broker. An empty address switches the monitor off.
fn monitor(address_table: PlaceTable) -> Result<Option<(String, u16)>, Failure> {
    let address = address_table.address.unwrap_or_else(|| "127.0.0.1".to_string());
    if address.is_empty() {
        return Ok(None);
    }
    let port = address_table.port.filter(|port| *port != 0).unwrap_or(MONITOR_PORT);
    Ok(Some((host("monitor", &address)?, port)))
}

fn notifier(table: NotifierTable, warnings: &mut Vec<String>) -> Result<Option<FrontEndApi>, Failure> {
    let Some(address) = table.address.filter(|address| !address.is_empty()) else {
        warnings.push("recodex.notifier has no address: no front end is told how its jobs end".to_string());
        return Ok(None);
    };
    let invalid = |why: String| invalid(&key("notifier.address"), why);
    let notifier = FrontEndApi {
        address,
        port: table.port.unwrap_or(0),
        username: table.username.unwrap_or_default(),
        password: Secret::new(table.password.unwrap_or_default()),
    };
    node::callbacks::check(&notifier)
        .map_err(|why| invalid(format!("{why}, this is {:?}", notifier.address)))?;
    Ok(Some(notifier))
}

fn log_file(table: LoggerTable, warnings: &mut Vec<String>) -> Result<BrokerLogFile, Failure> {
    let level = table.level.unwrap_or_else(|| "debug".to_string());
    if BrokerLogLevel::named(&level) == BrokerLogLevel::Trace && level != "trace" {
        let hint = similar_names::hint(&level, BrokerLogLevel::words());
        warnings.push(format!("recodex.logger.level {level:?} is no level, every line is written: {hint}"));
    }
    let max_bytes = match table.max_size.as_deref() {
        None => LOG_FILE_BYTES,
        Some(text) => submit::parse_bytes(text).filter(|bytes| *bytes > 0).ok_or_else(|| {
            invalid(
                &key("logger.max_size"),
                format!("must be bytes, with a unit if you like: 1MiB; this is {text:?}"),
            )
        })?,
    };
    let rotations = table.rotations.unwrap_or(ROTATIONS.0);
    check_range("logger.rotations", rotations, 0..=ROTATIONS.1)?;
    let file = table.file.unwrap_or_else(|| LOG_FILE.into());
    if file.file_name().is_none() {
        return Err(invalid(&key("logger.file"), format!("must name a file, this is {:?}", file.display())));
    }
    Ok(BrokerLogFile { file, level: BrokerLogLevel::named(&level), max_bytes, rotations })
}

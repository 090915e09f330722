//! Converts the tables to the settings of a node: fills in values that depend on the machine and refuses invalid ones.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::Path;

use executor::ProgramClass;
use node::pubsub::{InfoKind, SharedKinds, share_all};
pub(crate) use node::settings::is_loopback;
use node::settings::{AnswerTimeouts, DiskSettings, LabSettings, Policy, Retention, RunsJobs, Settings};
use protocol::recodex::CLASS;
use protocol::{limits, submit};
use transport::ClusterKey;

use super::file::{
    Amount, ClassTable, DiskTable, LabTable, NodeFile, OneOrMany, RetentionTable, TimeoutSetting,
};
use super::{Role, webhooks};
use crate::client::token;
use crate::exit::Failure;
use crate::similar_names;

/// Classes that every node has.
const BUILT_IN: [&str; 4] = ["echo", "sleep", "burn", "hash"];
/// Script classes.
const SCRIPTS: [&str; 2] = ["sh", "python"];
/// Most jobs that a node may run at once.
const MAX_SLOTS: u32 = 10_000;
/// Longest name of a node in bytes.
const NAME_BYTES: usize = 100;

/// Builds the settings.
pub(super) fn build(table: NodeFile, role: Role) -> Result<Settings, Failure> {
    let NodeFile {
        node,
        cluster,
        raft,
        disk,
        http,
        worker,
        class,
        master,
        queue,
        lab,
        recodex,
        share,
        logs,
        retention,
        webhooks,
        chaos,
        test,
    } = table;
    let (listen_host, http_port) = host_and_port("node.listen", node.listen.as_deref().unwrap_or_default())?;
    let advertise = advertised(node.advertise, &listen_host)?;
    let (voters, expect) = voters(cluster.voters.unwrap_or(3), cluster.expect.unwrap_or(1))?;
    let (heartbeat_ms, election_ms) =
        raft_times(raft.heartbeat_ms.unwrap_or(100), raft.election_ms.unwrap_or(500))?;
    let replace_after_ms = replace_after(cluster.replace_after.as_deref(), election_ms)?;
    check_exposure(Settings {
        name: node_name(node.name)?,
        data: node.data.unwrap_or_default(),
        recodex: recodex.map(|table| table.build(&listen_host)).transpose()?.flatten(),
        unused_recodex_file: None,
        listen_host,
        http_port,
        advertise,
        founds: role == Role::Master,
        join: addresses(cluster.join.unwrap_or_default())?,
        expect,
        voters,
        replace_after_ms,
        broker_port: node.broker_port.unwrap_or(9990),
        link_port: node.link_port.unwrap_or(9991),
        clients_port: node.clients_port.unwrap_or(9998),
        workers_port: node.workers_port.unwrap_or(9999),
        lab: lab_settings(lab)?,
        pub_port: node.pub_port.unwrap_or(9997),
        share: share.kinds.map_or_else(|| Ok(share_all()), shared_kinds)?,
        heartbeat_ms,
        election_ms,
        disk: disk_settings(disk)?,
        slots: slots(worker.slots)?,
        drain_deadline_ms: drain_deadline(worker.drain_deadline.as_deref())?,
        headers: headers(worker.headers)?,
        resources: resources(worker.resources)?,
        allow: allow(worker.allow.unwrap_or_default())?,
        inherit_env: inherited_env(worker.inherit_env.unwrap_or_default())?,
        classes: class.into_iter().map(|(name, class)| one_class(name, class)).collect::<Result<_, _>>()?,
        runs_jobs: runs_jobs(master.runs_jobs.as_deref().unwrap_or("auto"))?,
        policy: policy(queue.policy.as_deref().unwrap_or("single"))?,
        cluster_key: cluster.key_file.as_deref().map(cluster_key).transpose()?,
        token: http.token_file.as_deref().map(|file| token("http.token_file", file)).transpose()?,
        insecure: http.insecure.unwrap_or(false),
        chaos: chaos.enabled.unwrap_or(false),
        allowed_hosts: http.allowed_hosts.unwrap_or_default(),
        logger: logs.logger.map(logger).transpose()?,
        logdb: logs.store.map(log_store).transpose()?,
        retention: retention_settings(&retention)?,
        webhooks: webhooks::settings(webhooks)?,
        ended_jobs: test.ended_jobs.unwrap_or(limits::ENDED_JOBS),
        snapshot_bytes: test.snapshot_bytes.unwrap_or(node::SNAPSHOT_BYTES),
        hold_dispatch: test.hold_dispatch.unwrap_or(false),
    })
}

/// The name of the node. Default: the host name.
fn node_name(value: Option<String>) -> Result<String, Failure> {
    let name = value.map_or_else(host_name, Ok)?;
    check_name(&name)?;
    Ok(name)
}

/// Default time without contact after which a voter is replaced.
const REPLACE_AFTER_MS: u64 = 10_000;

/// At least as long as the longest election timeout, so that a voter that waits for an election does not count as lost.
fn replace_after(value: Option<&str>, election_ms: u64) -> Result<u64, Failure> {
    let min_ms = 2 * election_ms;
    let Some(text) = value else { return Ok(REPLACE_AFTER_MS.max(min_ms)) };
    let ms = protocol::parse_ms(text).map_err(|error| invalid("cluster.replace_after", error))?;
    if ms < min_ms {
        let why = format!("must be at least {min_ms}ms (twice raft.election_ms), this is {text:?}");
        return Err(invalid("cluster.replace_after", why));
    }
    Ok(ms)
}

/// The host that other nodes connect to: the listening host, or the host name if the node listens on all addresses.
fn advertised(value: Option<String>, listen_host: &str) -> Result<String, Failure> {
    match value {
        Some(host) => Ok(host),
        None if is_any(listen_host) => host_name(),
        None => Ok(listen_host.to_string()),
    }
}

/// Refuses addresses beyond loopback if the cluster key or the token is missing, unless `insecure` allows it. Also refuses a
/// class with the name that ReCodEx evaluations use.
fn check_exposure(settings: Settings) -> Result<Settings, Failure> {
    if settings.recodex.is_some() && settings.classes.contains_key(CLASS) {
        let why = "is the class of ReCodEx evaluations on this node: choose another name";
        return Err(invalid(&format!("class.{CLASS}"), why));
    }
    let missing = settings.missing_beyond_loopback();
    if !settings.insecure && !missing.is_empty() {
        let why = missing.join("; ");
        let (setting, host) = settings.beyond_loopback().unwrap_or(("node.listen", &settings.listen_host));
        return Err(invalid(setting, format!("{host} is beyond loopback: {why}; --insecure allows it")));
    }
    Ok(settings)
}

/// Checks the number of voters, and how many must have been in sync before the first write.
fn voters(voters: usize, expect: usize) -> Result<(usize, usize), Failure> {
    if ![1, 3, 5].contains(&voters) {
        return Err(invalid("cluster.voters", format!("must be 1, 3 or 5, this is {voters}")));
    }
    if !(1..=voters).contains(&expect) {
        let rule = format!("must be from 1 to the {voters} voters, this is {expect}");
        return Err(invalid("cluster.expect", rule));
    }
    Ok((voters, expect))
}

fn cluster_key(file: &Path) -> Result<ClusterKey, Failure> {
    let read_error = |error| invalid("cluster.key_file", format!("{}: {error}", file.display()));
    ClusterKey::read(file).map_err(read_error)
}

/// Largest value for the time after which a write counts as hanging.
const MAX_HANGS_MS: u64 = 60_000;

fn disk_settings(table: DiskTable) -> Result<DiskSettings, Failure> {
    let mut disk = DiskSettings::default();
    if let Some(text) = table.hangs {
        disk.hangs_ms = protocol::parse_ms(&text).map_err(|error| invalid("disk.hangs", error))?;
        if !(100..=MAX_HANGS_MS).contains(&disk.hangs_ms) {
            return Err(invalid("disk.hangs", format!("must be from 100ms to 1m, this is {text:?}")));
        }
    }
    if let Some(text) = table.low {
        let low = submit::parse_bytes(&text);
        disk.low_bytes =
            low.ok_or_else(|| invalid("disk.low", format!("must be like 512MiB, this is {text:?}")))?;
    }
    if let Some(percent) = table.low_percent {
        if percent > 90 {
            return Err(invalid("disk.low_percent", format!("must be from 0 to 90, this is {percent}")));
        }
        disk.low_percent = percent;
    }
    Ok(disk)
}

/// Longest answer window of a lab worker.
const MAX_ANSWER_WINDOW_MS: u64 = 3_600_000;

fn lab_settings(table: LabTable) -> Result<LabSettings, Failure> {
    let window = |text: &str| {
        let ms = protocol::parse_ms(text).map_err(|error| invalid("lab.answer_timeout", error))?;
        let is_valid = (1..=MAX_ANSWER_WINDOW_MS).contains(&ms);
        is_valid
            .then_some(ms)
            .ok_or_else(|| invalid("lab.answer_timeout", format!("must be from 1ms to 1h, this is {text:?}")))
    };
    let mut answer_timeouts = AnswerTimeouts::default();
    match table.answer_timeout {
        None => {}
        Some(TimeoutSetting::One(text)) => answer_timeouts.default_ms = window(&text)?,
        Some(TimeoutSetting::ByClass(texts)) => {
            for (class, text) in texts {
                match class.as_str() {
                    "default" => answer_timeouts.default_ms = window(&text)?,
                    _ => drop(answer_timeouts.by_class.insert(class, window(&text)?)),
                }
            }
        }
    }
    let max_offers = table.max_offers.unwrap_or(limits::MAX_OFFERS);
    if !(1..=100).contains(&max_offers) {
        return Err(invalid("lab.max_offers", format!("must be from 1 to 100, this is {max_offers}")));
    }
    Ok(LabSettings {
        answer_timeouts,
        max_offers,
        allow: table.allow.unwrap_or_default().into_iter().collect(),
    })
}

/// Checks the address of the log store's HTTP server.
pub(super) fn log_store(url: String) -> Result<String, Failure> {
    http_address("logs.store", url)
}

/// Checks an address such as `http://HOST:PORT`.
pub(super) fn http_address(setting: &str, url: String) -> Result<String, Failure> {
    let rest = url.strip_prefix("http://").map(|rest| rest.strip_suffix('/').unwrap_or(rest));
    match rest {
        Some(address) => host_and_port(setting, address).map(|_| format!("http://{address}")),
        None => Err(invalid(setting, format!("must be http://HOST:PORT, this is {url:?}"))),
    }
}

/// Checks the address to which log lines are sent.
pub(super) fn logger(endpoint: String) -> Result<String, Failure> {
    match endpoint.strip_prefix("tcp://") {
        Some(address) => host_and_port("logs.logger", address).map(|_| endpoint),
        None => Err(invalid("logs.logger", format!("must be tcp://HOST:PORT, this is {endpoint:?}"))),
    }
}

pub(super) fn invalid(setting: &str, detail: impl std::fmt::Display) -> Failure {
    Failure::usage(format!("setting {setting}: {detail}"))
}

/// Splits `HOST:PORT`. An IPv6 address must have brackets.
pub(crate) fn host_and_port(setting: &str, text: &str) -> Result<(String, u16), Failure> {
    let parts = text.rsplit_once(':').filter(|(host, _)| {
        let bracketed = host.starts_with('[') && host.ends_with(']');
        !host.is_empty() && (bracketed || !host.contains(':')) && !host.contains(['/', ' ', '@'])
    });
    let port = parts.and_then(|(_, port)| port.parse::<u16>().ok()).filter(|port| *port != 0);
    match (parts, port) {
        (Some((host, _)), Some(port)) => Ok((host.to_string(), port)),
        _ => Err(invalid(setting, format!("must be HOST:PORT, this is {text:?}"))),
    }
}

fn address(host: &str) -> Option<IpAddr> {
    host.trim_matches(['[', ']']).parse().ok()
}

fn is_any(host: &str) -> bool {
    address(host).is_some_and(|address| address.is_unspecified())
}

pub(crate) fn host_name() -> Result<String, Failure> {
    let name = nix::unistd::gethostname().ok().and_then(|name| name.into_string().ok()).unwrap_or_default();
    if name.is_empty() { Err(invalid("node.name", "this host has no name: set one")) } else { Ok(name) }
}

pub(super) fn check_name(name: &str) -> Result<(), Failure> {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
    if name.is_empty() || name.len() > NAME_BYTES || !name.chars().all(is_allowed) || name == "self" {
        let rule = format!("must be 1 to {NAME_BYTES} letters, digits, '-', '_' or '.', and not self");
        return Err(invalid("node.name", format!("{rule}; this is {name:?}")));
    }
    Ok(())
}

fn raft_times(heartbeat_ms: u64, election_ms: u64) -> Result<(u64, u64), Failure> {
    if !(10..=10_000).contains(&heartbeat_ms) {
        return Err(invalid(
            "raft.heartbeat_ms",
            format!("must be from 10 to 10000, this is {heartbeat_ms}"),
        ));
    }
    // With fewer than three heartbeats in an election timeout, a single lost message could cause an election.
    if election_ms < heartbeat_ms * 3 || election_ms > 100_000 {
        let min = heartbeat_ms * 3;
        return Err(invalid(
            "raft.election_ms",
            format!("must be from {min} (three heartbeats) to 100000, this is {election_ms}"),
        ));
    }
    Ok((heartbeat_ms, election_ms))
}

/// Longest time that running jobs may get when the node is told to stop.
const MAX_DRAIN_MS: u64 = 24 * 3_600_000;

fn drain_deadline(value: Option<&str>) -> Result<u64, Failure> {
    let Some(text) = value else { return Ok(limits::DRAIN_DEADLINE_MS) };
    let ms = protocol::parse_ms(text).map_err(|error| invalid("worker.drain_deadline", error))?;
    if ms > MAX_DRAIN_MS {
        return Err(invalid("worker.drain_deadline", format!("must be at most 24h, this is {text:?}")));
    }
    Ok(ms)
}

/// Jobs that the node runs at once. Default: twice the number of cores, but at least 4.
fn slots(value: Option<u32>) -> Result<u32, Failure> {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let slots = value.unwrap_or_else(|| u32::try_from(cores * 2).unwrap_or(MAX_SLOTS).clamp(4, MAX_SLOTS));
    if slots > MAX_SLOTS {
        return Err(invalid("worker.slots", format!("must be at most {MAX_SLOTS}, this is {slots}")));
    }
    Ok(slots)
}

fn headers(table: BTreeMap<String, OneOrMany>) -> Result<BTreeMap<String, BTreeSet<String>>, Failure> {
    let mut headers = BTreeMap::new();
    let mut bytes = 0;
    for (name, values) in table {
        let values: BTreeSet<String> = values.list().into_iter().collect();
        bytes += name.len() + values.iter().map(String::len).sum::<usize>();
        if name == protocol::LAB_HEADER {
            return Err(invalid("worker.headers", format!("{name:?} is reserved; see lab.allow")));
        }
        if name.is_empty() || bytes > limits::HEADERS_BYTES {
            let limit = limits::HEADERS_BYTES;
            return Err(invalid(
                "worker.headers",
                format!("names must not be empty, all together at most {limit} bytes"),
            ));
        }
        headers.insert(name, values);
    }
    Ok(headers)
}

/// Countable resources, in thousandths.
fn resources(amounts: BTreeMap<String, Amount>) -> Result<BTreeMap<String, u64>, Failure> {
    if amounts.len() > limits::RESOURCES {
        return Err(invalid(
            "worker.resources",
            format!("has {}, the limit is {}", amounts.len(), limits::RESOURCES),
        ));
    }
    let one = |(name, number): (String, Amount)| {
        let setting = format!("worker.resources.{name}");
        submit::check_resource(&name).map_err(|why| invalid(&setting, why))?;
        let milli = protocol::parse_milli(&number.text(), limits::RESOURCE_MAX);
        let why = || format!("{}, this is {:?}", submit::resource_range(), number.text());
        Ok((name, milli.ok_or_else(|| invalid(&setting, why()))?))
    };
    amounts.into_iter().map(one).collect()
}

fn allow(classes: Vec<String>) -> Result<BTreeSet<String>, Failure> {
    let classes = classes.into_iter().filter(|class| !class.is_empty());
    classes
        .map(|class| match SCRIPTS.contains(&class.as_str()) {
            true => Ok(class),
            false => Err(invalid(
                "worker.allow",
                format!("{class:?} is no script class: {}", similar_names::hint(&class, SCRIPTS)),
            )),
        })
        .collect()
}

/// Names of variables. A `*` at the end matches any rest.
fn inherited_env(names: Vec<String>) -> Result<Vec<String>, Failure> {
    let names: Vec<String> = names.into_iter().filter(|name| !name.is_empty()).collect();
    let is_name =
        |name: &String| !name.trim_end_matches('*').contains(['*', '=', '\0']) && !name.ends_with("**");
    match names.iter().find(|name| !is_name(name)) {
        None => Ok(names),
        Some(name) => Err(invalid(
            "worker.inherit_env",
            format!("{name:?} is no name of a variable, such as HOME or CONDA_*"),
        )),
    }
}

/// Kinds of information to share. An empty list shares nothing.
fn shared_kinds(names: Vec<String>) -> Result<SharedKinds, Failure> {
    let names = names.into_iter().filter(|word| !word.is_empty());
    names
        .map(|word| {
            let words = InfoKind::ALL.map(InfoKind::word);
            let hint =
                || format!("{word:?} is no kind of information: {}", similar_names::hint(&word, words));
            InfoKind::named(&word).ok_or_else(|| invalid("share.kinds", hint()))
        })
        .collect()
}

fn one_class(name: String, class: ClassTable) -> Result<(String, ProgramClass), Failure> {
    let setting = format!("class.{name}");
    if name.is_empty() || name.len() > limits::CLASS_BYTES || BUILT_IN.contains(&name.as_str()) {
        let max = limits::CLASS_BYTES;
        return Err(invalid(
            &setting,
            format!("must have 1 to {max} bytes and not be one of {}", BUILT_IN.join(", ")),
        ));
    }
    let is_script = SCRIPTS.contains(&name.as_str());
    if is_script && !class.command.is_empty() {
        let why = format!("cannot be set: the payload of {name} is its program");
        return Err(invalid(&format!("{setting}.command"), why));
    }
    if !is_script && class.command.first().is_none_or(String::is_empty) {
        return Err(invalid(&format!("{setting}.command"), "must name a program"));
    }
    let timeout = class.timeout.as_deref().map(protocol::parse_ms).transpose();
    let timeout_ms = timeout.map_err(|error| invalid(&format!("{setting}.timeout"), error))?;
    let memory_bytes = match class.memory.as_deref() {
        None => None,
        Some(text) => Some(submit::parse_bytes(text).ok_or_else(|| {
            invalid(
                &format!("{setting}.memory"),
                format!("must be bytes, with a unit if you like: 512MiB; this is {text:?}"),
            )
        })?),
    };
    Ok((name, ProgramClass { command: class.command, env: class.env, timeout_ms, memory_bytes }))
}

fn addresses(join: Vec<String>) -> Result<Vec<String>, Failure> {
    for address in &join {
        host_and_port("cluster.join", address)?;
    }
    Ok(join)
}

fn retention_settings(table: &RetentionTable) -> Result<Retention, Failure> {
    let day_ms = 24 * 3_600_000;
    let keep_ms = table.days.map_or(limits::KEEP_MS, |days| days.saturating_mul(day_ms));
    let keep_bytes = match table.bytes.as_deref() {
        None => limits::KEEP_BYTES,
        Some(text) => submit::parse_bytes(text).ok_or_else(|| {
            invalid(
                "retention.bytes",
                format!("must be bytes, with a unit if you like: 16GiB; this is {text:?}"),
            )
        })?,
    };
    for (field, number) in [("retention.days", table.days), ("retention.count", table.count)] {
        if number == Some(0) {
            return Err(invalid(field, "must be at least 1"));
        }
    }
    Ok(Retention { keep_ms, keep_jobs: table.count.unwrap_or(limits::KEEP_JOBS), keep_bytes })
}

fn runs_jobs(text: &str) -> Result<RunsJobs, Failure> {
    match text {
        "auto" => Ok(RunsJobs::Auto),
        "always" => Ok(RunsJobs::Always),
        "never" => Ok(RunsJobs::Never),
        _ => Err(invalid("master.runs_jobs", format!("must be auto, always or never, this is {text:?}"))),
    }
}

fn policy(text: &str) -> Result<Policy, Failure> {
    match text {
        "single" => Ok(Policy::Single),
        "multi" => Ok(Policy::Multi),
        _ => Err(invalid("queue.policy", format!("must be single or multi, this is {text:?}"))),
    }
}

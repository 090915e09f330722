//! Checks of single values. Each returns the value as the program uses it, or why it is refused.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::net::Ipv6Addr;
use std::ops::RangeInclusive;
use std::path::PathBuf;

use client_cli::exit::Failure;
use client_cli::similar_names::hint;
use executor::ProgramClass;
use node::pubsub::{InfoKind, SharedKinds};
use node::settings::{AnswerTimeouts, Policy, RunsJobs};
use protocol::{limits, submit};

use super::row::invalid;
use super::types::{Amount, ClassTable, OneOrMany, TimeoutSetting};
pub(crate) use system::network::host_and_port;

/// Script classes.
const SCRIPTS: [&str; 2] = ["sh", "python"];
/// Most jobs that a node may run at once.
const MAX_SLOTS: u32 = 10_000;
/// Longest name of a node in bytes.
const NAME_BYTES: usize = protocol::limits::NODE_NAME_BYTES;

/// A number in this range.
pub(super) fn within<N: PartialOrd + Display>(range: RangeInclusive<N>) -> impl Fn(N) -> Result<N, String> {
    move |number| match range.contains(&number) {
        true => Ok(number),
        false => Err(format!("must be from {} to {}, this is {number}", range.start(), range.end())),
    }
}

pub(super) fn positive(number: u64) -> Result<u64, String> {
    if number > 0 { Ok(number) } else { Err("must be at least 1".to_string()) }
}

/// A duration in milliseconds. `rule` says the range in words.
pub(super) fn duration(
    range: RangeInclusive<u64>,
    rule: impl Display,
) -> impl Fn(String) -> Result<u64, String> {
    move |text| match text::parse_ms(&text).map_err(|error| error.to_string())? {
        ms if range.contains(&ms) => Ok(ms),
        _ => Err(format!("must be {rule}, this is {text:?}")),
    }
}

/// A size of at least `min` bytes.
pub(super) fn bytes(min: u64, example: &'static str) -> impl Fn(String) -> Result<u64, String> {
    move |text| {
        let bytes = text::parse_bytes(&text).filter(|bytes| *bytes >= min);
        bytes.ok_or_else(|| format!("must be a size such as {example}; this is {text:?}"))
    }
}

pub(super) fn free_bytes(text: String) -> Result<u64, String> {
    text::parse_bytes(&text).ok_or_else(|| format!("must be like 512MiB, this is {text:?}"))
}

pub(super) fn file(path: PathBuf) -> Result<PathBuf, String> {
    if path.file_name().is_some() {
        Ok(path)
    } else {
        Err(format!("must name a file, this is {:?}", path.display()))
    }
}

pub(super) fn addresses(addresses: Vec<String>) -> Result<Vec<String>, String> {
    addresses.into_iter().map(|address| host_and_port(&address).map(|_| address)).collect()
}

/// `http://HOST:PORT` or `https://HOST:PORT`, without a `/` at its end.
pub(super) fn http_address(url: String) -> Result<String, String> {
    let parts = url.split_once("://").filter(|(scheme, _)| matches!(*scheme, "http" | "https"));
    let (scheme, rest) =
        parts.ok_or_else(|| format!("must be http://HOST:PORT or https://HOST:PORT, this is {url:?}"))?;
    let address = rest.strip_suffix('/').unwrap_or(rest);
    host_and_port(address).map(|_| format!("{scheme}://{address}"))
}

/// The host of `tcp://HOST:PORT`.
pub(crate) fn tcp_host(url: &str) -> Result<String, String> {
    let address =
        url.strip_prefix("tcp://").ok_or_else(|| format!("must be tcp://HOST:PORT, this is {url:?}"))?;
    host_and_port(address).map(|(host, _)| host)
}

pub(super) fn tcp_address(url: String) -> Result<String, String> {
    tcp_host(&url).map(|_| url)
}

/// A host, with the brackets that an IPv6 address needs.
pub(crate) fn host(text: String) -> Result<String, String> {
    if text.parse::<Ipv6Addr>().is_ok() {
        return Ok(format!("[{text}]"));
    }
    let is_valid = match text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
        Some(inner) => inner.parse::<Ipv6Addr>().is_ok(),
        None => is_word(&text),
    };
    if is_valid { Ok(text) } else { Err(format!("must be a host or * for any, this is {text:?}")) }
}

/// A host to bind. `None` is any, written as `*`.
pub(super) fn host_or_any(text: Option<String>) -> Result<Option<String>, String> {
    text.filter(|text| text != "*").map(host).transpose()
}

/// A port for which 0 means the default.
pub(super) fn port_or(default: u16) -> impl Fn(Option<u16>) -> Result<u16, String> {
    move |port| Ok(port.filter(|port| *port != 0).unwrap_or(default))
}

fn is_word(text: &str) -> bool {
    !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c))
}

pub(crate) fn host_name() -> Result<String, Failure> {
    let name = nix::unistd::gethostname().ok().and_then(|name| name.into_string().ok()).unwrap_or_default();
    if name.is_empty() { Err(invalid("node.name", "this host has no name: set one")) } else { Ok(name) }
}

pub(crate) fn name(name: String) -> Result<String, Failure> {
    if !is_word(&name) || name.len() > NAME_BYTES || name == "self" {
        let rule = format!("must be 1 to {NAME_BYTES} letters, digits, '-', '_' or '.', and not self");
        return Err(invalid("node.name", format!("{rule}; this is {name:?}")));
    }
    Ok(name)
}

pub(super) fn voters(voters: usize) -> Result<usize, String> {
    if [1, 3, 5].contains(&voters) { Ok(voters) } else { Err(format!("must be 1, 3 or 5, this is {voters}")) }
}

/// Twice the number of cores, but at least 4.
pub(super) fn default_slots(cores: u32) -> u32 {
    cores.saturating_mul(2).clamp(4, MAX_SLOTS)
}

/// Jobs that the node runs at once.
pub(super) fn slots(value: Option<u32>) -> Result<u32, String> {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let slots = value.unwrap_or_else(|| default_slots(u32::try_from(cores).unwrap_or(MAX_SLOTS)));
    if slots <= MAX_SLOTS { Ok(slots) } else { Err(format!("must be at most {MAX_SLOTS}, this is {slots}")) }
}

pub(super) fn headers(
    table: BTreeMap<String, OneOrMany>,
) -> Result<BTreeMap<String, BTreeSet<String>>, String> {
    let mut headers = BTreeMap::new();
    let mut bytes = 0;
    for (name, values) in table {
        let values: BTreeSet<String> = match values {
            OneOrMany::One(value) => [value].into(),
            OneOrMany::Many(values) => values.into_iter().collect(),
        };
        bytes += name.len() + values.iter().map(String::len).sum::<usize>();
        if name == protocol::LAB_HEADER {
            return Err(format!("{name:?} is reserved; see lab.allow"));
        }
        if protocol::protection::HEADERS.contains(&name.as_str()) {
            return Err(format!("{name:?} is reserved; see isolation.enabled and worker.images"));
        }
        if protocol::node_names::HEADERS.contains(&name.as_str()) {
            return Err(format!("{name:?} is reserved; see node.name"));
        }
        if protocol::shared_settings::HEADERS.contains(&name.as_str())
            || protocol::placement_hints::HEADERS.contains(&name.as_str())
            || protocol::accounts::is_header(&name)
            || name == protocol::hung_folders::HEADER
            || name == node::settings::ResourceUse::HEADER
            || name == protocol::closed_folders::HEADER
            || name == protocol::workdir_id::HEADER
            || protocol::leader_headers::HEADERS.contains(&name.as_str())
        {
            return Err(format!("{name:?} is reserved"));
        }
        if name.is_empty() || bytes > limits::HEADERS_BYTES {
            return Err(format!(
                "names must not be empty, all together at most {} bytes",
                limits::HEADERS_BYTES
            ));
        }
        headers.insert(name, values);
    }
    Ok(headers)
}

/// Countable resources, in thousandths.
pub(super) fn resources(amounts: BTreeMap<String, Amount>) -> Result<BTreeMap<String, u64>, Failure> {
    if amounts.len() > limits::RESOURCES {
        let why = format!("has {}, the limit is {}", amounts.len(), limits::RESOURCES);
        return Err(invalid("worker.resources", why));
    }
    let one = |(name, amount): (String, Amount)| {
        let key = format!("worker.resources.{name}");
        submit::check_resource(&name).map_err(|why| invalid(&key, why))?;
        let text = match amount {
            Amount::Whole(number) => number.to_string(),
            Amount::Part(number) => number.to_string(),
            Amount::Text(text) => text,
        };
        let refusal = || invalid(&key, format!("{}, this is {text:?}", submit::resource_range()));
        Ok((name, text::parse_milli(&text, limits::RESOURCE_MAX).ok_or_else(refusal)?))
    };
    amounts.into_iter().map(one).collect()
}

/// Checks each word of a list. Empty words are left out, so that `--FLAG=` is an empty list.
fn words<T, C: FromIterator<T>>(
    words: Vec<String>,
    check: fn(String) -> Result<T, String>,
) -> Result<C, String> {
    words.into_iter().filter(|word| !word.is_empty()).map(check).collect()
}

pub(super) fn script_classes(classes: Vec<String>) -> Result<BTreeSet<String>, String> {
    words(classes, |class| match SCRIPTS.contains(&class.as_str()) {
        true => Ok(class),
        false => Err(format!("{class:?} is not a script class: {}", hint(&class, SCRIPTS))),
    })
}

/// Names of variables. A `*` at the end matches any rest.
pub(super) fn variable_names(names: Vec<String>) -> Result<Vec<String>, String> {
    words(names, |name| match name.strip_suffix('*').unwrap_or(&name).contains(['*', '=', '\0']) {
        true => Err(format!("{name:?} is not a variable name such as HOME or CONDA_*")),
        false => Ok(name),
    })
}

pub(super) fn shared_kinds(names: Vec<String>) -> Result<SharedKinds, String> {
    words(names, |word| {
        let known = InfoKind::ALL.map(InfoKind::word);
        InfoKind::named(&word)
            .ok_or_else(|| format!("{word:?} is not a kind of information: {}", hint(&word, known)))
    })
}

pub(super) fn class((name, class): (String, ClassTable)) -> Result<(String, ProgramClass), Failure> {
    let refusal = |key: &str, why: &str| invalid(&format!("class.{name}{key}"), why);
    if name.is_empty()
        || name.len() > limits::CLASS_BYTES
        || protocol::BUILT_IN_CLASSES.contains(&name.as_str())
    {
        let (max, built_in) = (limits::CLASS_BYTES, protocol::BUILT_IN_CLASSES.join(", "));
        return Err(refusal("", &format!("must have 1 to {max} bytes and not be one of {built_in}")));
    }
    let is_script = SCRIPTS.contains(&name.as_str());
    if is_script && !class.command.is_empty() {
        return Err(refusal(".command", &format!("cannot be set: the payload of {name} is its program")));
    }
    if !is_script && class.command.first().is_none_or(String::is_empty) {
        return Err(refusal(".command", "must name a program"));
    }
    let timeout = class.timeout.as_deref().map(text::parse_ms).transpose();
    let timeout_ms = timeout.map_err(|error| refusal(".timeout", &error.to_string()))?;
    let memory = class.memory.map(bytes(0, "512MiB")).transpose();
    let memory_bytes = memory.map_err(|why| refusal(".memory", &why))?;
    Ok((name, ProgramClass { command: class.command, env: class.env, timeout_ms, memory_bytes }))
}

/// Timeouts for all classes or for each, every one of which `check` accepts.
pub(super) fn by_class(
    check: impl Fn(String) -> Result<u64, String>,
) -> impl Fn(TimeoutSetting) -> Result<AnswerTimeouts, String> {
    move |setting| {
        let texts = match setting {
            TimeoutSetting::One(text) => [("default".to_string(), text)].into(),
            TimeoutSetting::ByClass(texts) => texts,
        };
        let checked = texts.into_iter().map(|(class, text)| Ok((class, check(text)?)));
        let mut by_class: BTreeMap<String, u64> = checked.collect::<Result<_, String>>()?;
        let default_ms = by_class.remove("default").unwrap_or(AnswerTimeouts::default().default_ms);
        Ok(AnswerTimeouts { default_ms, by_class })
    }
}

pub(super) fn runs_jobs(text: String) -> Result<RunsJobs, String> {
    match text.as_str() {
        "auto" => Ok(RunsJobs::Auto),
        "always" => Ok(RunsJobs::Always),
        "never" => Ok(RunsJobs::Never),
        _ => Err(format!("must be auto, always or never, this is {text:?}")),
    }
}

pub(super) fn policy(text: String) -> Result<Policy, String> {
    match text.as_str() {
        "single" => Ok(Policy::Single),
        "multi" => Ok(Policy::Multi),
        _ => Err(format!("must be single or multi, this is {text:?}")),
    }
}

//! Reads the settings file of the original ReCodEx broker.

use std::collections::BTreeMap;
use std::path::Path;
use std::str::FromStr;

use client_cli::exit::Failure;
use client_cli::similar_names::nearest;
use figment::value::{Dict, Value as Setting};

use super::yaml::{self, LineValue, Value};
use crate::settings::check;
use crate::settings::values::{Layer, text_of};

/// Most unknown keys that are listed. Beyond this, only their number is given.
const MAX_LISTED_KEYS: usize = 20;

/// What a key takes: in words, and the conversion to the value of its setting.
type Kind = (&'static str, fn(&str) -> Option<Setting>);

const TEXT: Kind = ("a text", |text| Some(text.into()));
const PORT: Kind = ("a port, 0 to 65535", number::<u16>);

/// The key for `queue.policy`. Every other key is the setting of its name in `[recodex]`, with `_` for `-`.
const POLICY: &str = "queue_manager";

/// All known keys.
const KEYS: [(&str, Kind); 18] = [
    ("workers.address", TEXT),
    ("workers.port", PORT),
    ("workers.max_liveness", ("a number of pings", number::<u32>)),
    ("workers.ping_interval", ("a number of milliseconds", |text| with_unit(text, "ms"))),
    ("workers.max_request_failures", ("a number of failures", number::<u32>)),
    ("notifier.address", TEXT),
    ("notifier.port", PORT),
    ("notifier.username", TEXT),
    ("notifier.password", TEXT),
    ("logger.file", TEXT),
    ("logger.level", TEXT),
    ("logger.max-size", ("a number of bytes", |text| with_unit(text, ""))),
    ("logger.rotations", ("a number of files", number::<u32>)),
    (POLICY, TEXT),
    ("clients.address", TEXT),
    ("clients.port", PORT),
    ("monitor.address", TEXT),
    ("monitor.port", PORT),
];

fn number<N: FromStr + Into<Setting>>(text: &str) -> Option<Setting> {
    text.parse().ok().map(N::into)
}

/// A number, for a setting that has a unit.
fn with_unit(text: &str, unit: &str) -> Option<Setting> {
    Some(format!("{}{unit}", text.parse::<u64>().ok()?).into())
}

/// The contents of the file.
#[derive(Debug)]
pub(in crate::settings) struct BrokerYaml {
    /// The values by the keys of Understudy's own file.
    pub(in crate::settings) values: Layer,
    /// Warnings about unknown keys.
    pub(in crate::settings) warnings: Vec<String>,
}

/// Reads the file.
pub(in crate::settings) fn read(file: &Path) -> Result<BrokerYaml, Failure> {
    let read_error = |why: String| Failure::usage(format!("reading the settings {}: {why}", file.display()));
    let text = text_of(file)?;
    let mut broker_yaml = parse(&text).map_err(read_error)?;
    for warning in &mut broker_yaml.warnings {
        *warning = format!("{}: {warning}", file.display());
    }
    Ok(broker_yaml)
}

fn parse(text: &str) -> Result<BrokerYaml, String> {
    let entries = yaml::values(text)?;
    let mut values: Layer = vec![("recodex".to_string(), Dict::new().into())];
    for (name, LineValue { line, value }) in &entries {
        let keys = keys_of(name);
        if keys.is_empty() {
            continue;
        }
        if !matches!(value, Value::Map | Value::Nothing) {
            let (keys, this) = (keys.join(", "), value.description());
            return Err(format!(
                "line {line}: {name} must be a map with keys such as {keys}, this is {this}"
            ));
        }
        values.push((format!("recodex.{name}"), Dict::new().into()));
    }
    for (key, (expected, convert)) in KEYS {
        let Some(LineValue { line, value }) = entries.get(key) else { continue };
        let converted = match value {
            Value::Nothing => continue,
            Value::Text(text) if key == POLICY => {
                check::policy(text.clone()).map_err(|why| format!("line {line}: {key} {why}"))?;
                convert(text)
            }
            Value::Text(text) => convert(text),
            Value::Map | Value::List => None,
        };
        let refusal = || format!("line {line}: {key} must be {expected}, this is {}", value.description());
        let converted = converted.ok_or_else(refusal)?;
        match key.split_once('.') {
            None => values.push(("queue.policy".to_string(), converted)),
            // A dotted key outside its section does nothing.
            Some((section, _)) if !entries.contains_key(section) => {}
            Some(_) => values.push((format!("recodex.{}", key.replace('-', "_")), converted)),
        }
    }
    Ok(BrokerYaml { values, warnings: unknown(&entries) })
}

/// The keys of a section. Empty if there is no such section.
fn keys_of(section: &str) -> Vec<&'static str> {
    KEYS.iter().filter_map(|(key, _)| key.strip_prefix(section)?.strip_prefix('.')).collect()
}

/// A warning for each unknown key. Keys below an unknown key are not listed again.
fn unknown(entries: &BTreeMap<String, LineValue>) -> Vec<String> {
    let is_known = |name: &str| KEYS.iter().any(|(key, _)| *key == name) || !keys_of(name).is_empty();
    let is_below_unknown = |name: &str| name.rmatch_indices('.').any(|(end, _)| !is_known(&name[..end]));
    let unknown: Vec<_> =
        entries.iter().filter(|(name, _)| !is_known(name) && !is_below_unknown(name)).collect();
    let mut warnings: Vec<String> =
        unknown.iter().take(MAX_LISTED_KEYS).map(|(name, entry)| warning_for(name, entry.line)).collect();
    if unknown.len() > MAX_LISTED_KEYS {
        warnings.push(format!("{} more keys are unknown and do nothing", unknown.len() - MAX_LISTED_KEYS));
    }
    warnings
}

/// The warning for one key. Also suggests a known key that has the same name in another section.
fn warning_for(name: &str, line: usize) -> String {
    let keys = KEYS.map(|(key, _)| key);
    let ends_alike = |key: &&str| key.rsplit('.').next() == name.rsplit('.').next();
    let near = nearest(name, keys).or_else(|| keys.into_iter().filter(ends_alike).min());
    let hint = near.map_or(String::new(), |near| format!(": did you mean {near}?"));
    format!("line {line}: the key {name} is unknown and does nothing{hint}")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The example of the original broker's manual.
    const MANUAL: &str = include_str!("../../../../../packaging/recodex/config.yml");

    /// The values of the file, without its sections.
    fn settings(broker_yaml: BrokerYaml) -> serde_json::Value {
        let values = broker_yaml.values.into_iter().filter(|(_, value)| value.as_dict().is_none());
        serde_json::to_value(values.collect::<Dict>()).unwrap()
    }

    #[test]
    fn the_file_of_the_manual_is_read_whole() {
        let broker_yaml = parse(MANUAL).unwrap();
        assert_eq!(broker_yaml.warnings.len(), 0);
        let expected = serde_json::json!({
            "queue.policy": "single",
            "recodex.clients.address": "*",
            "recodex.clients.port": 9658,
            "recodex.workers.address": "*",
            "recodex.workers.port": 9657,
            "recodex.workers.max_liveness": 10,
            "recodex.workers.max_request_failures": 3,
            "recodex.monitor.address": "127.0.0.1",
            "recodex.monitor.port": 7894,
            "recodex.notifier.address": "127.0.0.1",
            "recodex.notifier.port": 8080,
            "recodex.notifier.username": "",
            "recodex.notifier.password": "",
            "recodex.logger.file": "/var/log/recodex/broker",
            "recodex.logger.level": "debug",
            "recodex.logger.max_size": "1048576",
            "recodex.logger.rotations": 3,
        });
        assert_eq!(settings(broker_yaml), expected);
    }

    #[test]
    fn every_key_may_be_missing_or_empty() {
        for text in ["", "clients:\n", "clients: {}\nworkers:\n  port:\n", "logger: ~\n"] {
            let broker_yaml = parse(text).unwrap_or_else(|error| panic!("{text:?}: {error}"));
            assert!(broker_yaml.warnings.is_empty(), "{text:?}");
            assert_eq!(settings(broker_yaml), serde_json::json!({}), "{text:?}");
        }
    }

    #[test]
    fn an_unknown_key_is_named_in_full_and_does_nothing() {
        let broker_yaml = parse(
            "workers:\n  prot: 1\n  ping_interval: 500\nmax_liveness: 10\nextra:\n  deep:\n    a: 1\n    b: 2\n",
        )
        .unwrap();
        assert_eq!(
            broker_yaml.warnings,
            [
                "line 6: the key extra is unknown and does nothing",
                "line 4: the key max_liveness is unknown and does nothing: did you mean workers.max_liveness?",
                "line 2: the key workers.prot is unknown and does nothing: did you mean workers.port?",
            ]
        );
        assert_eq!(settings(broker_yaml)["recodex.workers.ping_interval"], "500ms");
        let many: String = (0..MAX_LISTED_KEYS + 5).map(|number| format!("x{number:02}: 1\n")).collect();
        let warnings = parse(&many).unwrap().warnings;
        assert_eq!(warnings.len(), MAX_LISTED_KEYS + 1);
        assert_eq!(warnings[MAX_LISTED_KEYS], "5 more keys are unknown and do nothing");
    }

    #[test]
    fn a_value_of_the_wrong_kind_is_refused_with_its_line_its_key_and_what_was_expected() {
        for (text, why) in [
            ("workers:\n  port: many\n", "line 2: workers.port must be a port, 0 to 65535, this is \"many\""),
            ("clients: {port: 65536}\n", "line 1: clients.port must be a port"),
            ("clients: {port: -1}\n", "clients.port must be a port"),
            ("clients: {address: [a, b]}\n", "clients.address must be a text, this is a list"),
            (
                "workers:\n  max_liveness: {a: 1}\n",
                "workers.max_liveness must be a number of pings, this is a map",
            ),
            ("logger:\n  max-size: 1MB\n", "logger.max-size must be a number of bytes, this is \"1MB\""),
            (
                "monitor: 7894\n",
                "line 1: monitor must be a map with keys such as address, port, this is \"7894\"",
            ),
            ("queue_manager: triple\n", "line 1: queue_manager must be single or multi, this is \"triple\""),
            ("clients:\n\taddress: x\n", "line 2"),
        ] {
            let refusal = parse(text).expect_err(text);
            assert!(refusal.contains(why), "{text:?}: {refusal}");
        }
    }

    #[test]
    fn a_file_that_is_missing_or_too_large_is_refused_by_its_name() {
        let refusal = read(Path::new("/nowhere/config.yml")).unwrap_err();
        assert!(refusal.message.contains("/nowhere/config.yml"), "{refusal:?}");
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), "#".repeat(crate::settings::values::FILE_BYTES as usize + 1)).unwrap();
        assert!(read(file.path()).unwrap_err().message.contains("more than 262144 bytes"));
    }
}

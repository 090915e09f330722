//! Reads the settings file of the original ReCodEx broker.

use std::collections::BTreeMap;
use std::path::Path;
use std::str::FromStr;

use super::table::{LoggerTable, NotifierTable, PlaceTable, RecodexTable, WorkersTable};
use super::yaml::{self, LineValue, Value};
use crate::exit::Failure;
use crate::settings::text_of;
use crate::similar_names;

/// Most unknown keys that are listed. Beyond this, only their number is given.
const MAX_LISTED_KEYS: usize = 20;

/// All known keys.
const KEYS: [&str; 18] = [
    "queue_manager",
    "clients.address",
    "clients.port",
    "workers.address",
    "workers.port",
    "workers.max_liveness",
    "workers.ping_interval",
    "workers.max_request_failures",
    "monitor.address",
    "monitor.port",
    "notifier.address",
    "notifier.port",
    "notifier.username",
    "notifier.password",
    "logger.file",
    "logger.level",
    "logger.max-size",
    "logger.rotations",
];

/// The contents of the file.
#[derive(Debug, Default)]
pub(in crate::settings) struct BrokerYaml {
    pub(in crate::settings) table: RecodexTable,
    /// The queue policy, `[queue] policy` in Understudy's own file.
    pub(in crate::settings) policy: Option<String>,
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
    let entries = YamlEntries(yaml::values(text)?);
    entries.sections_are_maps()?;
    let address_table = |part: &str| -> Result<PlaceTable, String> {
        let (address, port) = (format!("{part}.address"), format!("{part}.port"));
        Ok(PlaceTable {
            address: entries.text(&address)?,
            port: entries.number(&port, "a port, 0 to 65535")?,
        })
    };
    let has_section = |part: &str| entries.0.contains_key(part);
    let PlaceTable { address, port } = address_table("workers")?;
    let workers = WorkersTable {
        address,
        port,
        max_liveness: entries.number("workers.max_liveness", "a number of pings")?,
        ping_interval: entries
            .number::<u64>("workers.ping_interval", "a number of milliseconds")?
            .map(|ms| format!("{ms}ms")),
        max_request_failures: entries.number("workers.max_request_failures", "a number of failures")?,
    };
    let PlaceTable { address, port } = address_table("notifier")?;
    let notifier = NotifierTable {
        address,
        port,
        username: entries.text("notifier.username")?,
        password: entries.text("notifier.password")?,
    };
    let logger = LoggerTable {
        file: entries.text("logger.file")?.map(Into::into),
        level: entries.text("logger.level")?,
        max_size: entries
            .number::<u64>("logger.max-size", "a number of bytes")?
            .map(|bytes| bytes.to_string()),
        rotations: entries.number("logger.rotations", "a number of files")?,
    };
    let policy = entries.text("queue_manager")?;
    if let Some(other) = policy.as_deref().filter(|policy| !matches!(*policy, "single" | "multi")) {
        let line = entries.0.get("queue_manager").map_or(0, |entry| entry.line);
        return Err(format!("line {line}: queue_manager must be single or multi, this is {other:?}"));
    }
    let table = RecodexTable {
        config: None,
        clients: has_section("clients").then_some(address_table("clients")?),
        workers: has_section("workers").then_some(workers),
        monitor: has_section("monitor").then_some(address_table("monitor")?),
        notifier: has_section("notifier").then_some(notifier),
        logger: has_section("logger").then_some(logger),
    };
    Ok(BrokerYaml { table, policy, warnings: entries.unknown() })
}

/// The entries of the file by name.
struct YamlEntries(BTreeMap<String, LineValue>);

impl YamlEntries {
    /// Checks that each section is a map or empty.
    fn sections_are_maps(&self) -> Result<(), String> {
        for (name, entry) in &self.0 {
            let mut keys =
                KEYS.iter().filter_map(|key| key.strip_prefix(name.as_str())?.strip_prefix('.')).peekable();
            if keys.peek().is_some() && !matches!(entry.value, Value::Map | Value::Nothing) {
                let (line, this) = (entry.line, entry.value.description());
                let keys: Vec<&str> = keys.collect();
                return Err(format!(
                    "line {line}: {name} must be a map with keys such as {}, this is {this}",
                    keys.join(", ")
                ));
            }
        }
        Ok(())
    }

    fn text(&self, key: &str) -> Result<Option<String>, String> {
        match self.0.get(key) {
            None => Ok(None),
            Some(LineValue { value: Value::Nothing, .. }) => Ok(None),
            Some(LineValue { value: Value::Text(text), .. }) => Ok(Some(text.clone())),
            Some(LineValue { line, value }) => {
                Err(format!("line {line}: {key} must be a text, this is {}", value.description()))
            }
        }
    }

    fn number<N: FromStr>(&self, key: &str, expected: &str) -> Result<Option<N>, String> {
        let Some(LineValue { line, value }) = self.0.get(key) else { return Ok(None) };
        match value {
            Value::Nothing => Ok(None),
            Value::Text(text) if text.parse::<N>().is_ok() => Ok(text.parse().ok()),
            other => Err(format!("line {line}: {key} must be {expected}, this is {}", other.description())),
        }
    }

    /// A warning for each unknown key. Keys below an unknown key are not listed again.
    fn unknown(&self) -> Vec<String> {
        let is_known = |name: &str| {
            KEYS.iter().any(|key| {
                key.strip_prefix(name).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
            })
        };
        let is_below_unknown = |name: &str| name.rmatch_indices('.').any(|(end, _)| !is_known(&name[..end]));
        let unknown: Vec<_> =
            self.0.iter().filter(|(name, _)| !is_known(name) && !is_below_unknown(name)).collect();
        let mut warnings: Vec<String> =
            unknown.iter().take(MAX_LISTED_KEYS).map(|(name, entry)| warning_for(name, entry.line)).collect();
        if let Some(others) = unknown.len().checked_sub(MAX_LISTED_KEYS).filter(|others| *others > 0) {
            warnings.push(format!("{others} more keys are unknown and do nothing"));
        }
        warnings
    }
}

/// The warning for one key. Also suggests a known key that has the same name in another section.
fn warning_for(name: &str, line: usize) -> String {
    let last = |key: &str| key.rsplit_once('.').map_or(key.to_string(), |(_, last)| last.to_string());
    let near =
        similar_names::nearest(name, KEYS).or_else(|| KEYS.into_iter().find(|key| last(key) == last(name)));
    let hint = near.map_or(String::new(), |near| format!(": did you mean {near}?"));
    format!("line {line}: the key {name} is unknown and does nothing{hint}")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The example of the original broker's manual.
    const MANUAL: &str = include_str!("../../../../../packaging/recodex/config.yml");

    #[test]
    fn the_file_of_the_manual_is_read_whole() {
        let broker_yaml = parse(MANUAL).unwrap();
        assert_eq!((broker_yaml.warnings.len(), broker_yaml.policy.as_deref()), (0, Some("single")));
        let RecodexTable { config: None, clients, workers, monitor, notifier, logger } = broker_yaml.table
        else {
            panic!("it names another file")
        };
        let address_table =
            |address: &str, port| PlaceTable { address: Some(address.into()), port: Some(port) };
        assert_eq!(clients, Some(address_table("*", 9658)));
        let workers = workers.unwrap();
        assert_eq!((workers.address.as_deref(), workers.port), (Some("*"), Some(9657)));
        assert_eq!((workers.max_liveness, workers.max_request_failures), (Some(10), Some(3)));
        assert_eq!(workers.ping_interval, None);
        assert_eq!(monitor, Some(address_table("127.0.0.1", 7894)));
        let notifier = notifier.unwrap();
        assert_eq!((notifier.address.as_deref(), notifier.port), (Some("127.0.0.1"), Some(8080)));
        assert_eq!((notifier.username.as_deref(), notifier.password.as_deref()), (Some(""), Some("")));
        let logger = logger.unwrap();
        assert_eq!(logger.file.as_deref(), Some(Path::new("/var/log/recodex/broker")));
        assert_eq!((logger.level.as_deref(), logger.max_size.as_deref()), (Some("debug"), Some("1048576")));
        assert_eq!(logger.rotations, Some(3));
    }

    #[test]
    fn every_key_may_be_missing_or_empty() {
        for text in ["", "clients:\n", "clients: {}\nworkers:\n  port:\n", "logger: ~\n"] {
            let broker_yaml = parse(text).unwrap_or_else(|error| panic!("{text:?}: {error}"));
            assert!(broker_yaml.warnings.is_empty() && broker_yaml.policy.is_none(), "{text:?}");
            assert!(broker_yaml.table.workers.is_none_or(|workers| workers.port.is_none()), "{text:?}");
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
        assert_eq!(broker_yaml.table.workers.unwrap().ping_interval.as_deref(), Some("500ms"));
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
        std::fs::write(file.path(), "#".repeat(crate::settings::FILE_BYTES as usize + 1)).unwrap();
        assert!(read(file.path()).unwrap_err().message.contains("more than 262144 bytes"));
    }
}

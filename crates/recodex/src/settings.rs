//! Settings for programs of ReCodEx.

use std::path::PathBuf;

use calls::Secret;

/// Default port for front ends.
pub const CLIENTS_PORT: u16 = 9658;
/// Default port for workers.
pub const WORKERS_PORT: u16 = 9657;
/// Default port of the monitor.
pub const MONITOR_PORT: u16 = 7894;

/// Settings of the original ReCodEx broker, which this node replaces.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecodexSettings {
    /// Host and port to bind for front ends. The host can be bound as it is: `*` is already replaced.
    pub clients: (String, u16),
    /// Host and port to bind for workers, likewise.
    pub workers: (String, u16),
    /// Number of pings that a worker may miss before it counts as lost.
    pub max_liveness: u32,
    /// Time between two pings of a worker.
    pub ping_interval_ms: u64,
    /// Number of failures, of the job or of its workers, after which the job is given up.
    pub max_request_failures: u32,
    /// Host and port on which the monitor listens.
    pub monitor: Option<(String, u16)>,
    /// The front end's HTTP interface, which is told how jobs ended.
    pub notifier: Option<FrontEndApi>,
    /// Log file that is written in addition to the log store.
    pub logger: Option<BrokerLogFile>,
    /// If true, a node that cannot open the ports does not start. If false, it logs the error and continues without them.
    pub is_required: bool,
    /// Warnings about these settings, as sentences for the log.
    pub warnings: Vec<String>,
}

impl RecodexSettings {
    /// Silence after which a worker counts as lost.
    #[must_use]
    pub fn recodex_timeout_ms(&self) -> u64 {
        u64::from(self.max_liveness).saturating_mul(self.ping_interval_ms)
    }
}

/// The HTTP interface of the front end.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FrontEndApi {
    /// Host, optionally with a path, and with or without `http://` or `https://` in front.
    pub address: String,
    /// Port. 0 means the default port of the scheme.
    pub port: u16,
    /// User for Basic authorization. It is sent if the user or the password is set.
    pub username: String,
    /// Password for Basic authorization.
    pub password: Secret,
}

/// A log file that is rotated when it is full.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BrokerLogFile {
    /// Path without the suffix: `broker` means `broker.log`, and `broker.1.log`, `broker.2.log` … for older files.
    pub file: PathBuf,
    /// Lowest level that is written.
    pub level: BrokerLogLevel,
    /// Size in bytes after which a new file is started.
    pub max_bytes: u64,
    /// Number of older files that are kept.
    pub rotations: u32,
}

/// Log levels of the original broker, from the most to the least severe.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum BrokerLogLevel {
    /// No lines.
    Off,
    /// The system is unusable.
    Emerg,
    /// Action is needed at once.
    Alert,
    /// A function does not work at all.
    Critical,
    /// Errors.
    Err,
    /// Warnings.
    Warn,
    /// Normal but notable events.
    Notice,
    /// Normal events.
    Info,
    /// Details for debugging.
    Debug,
    /// All lines. Every unknown word means this level.
    Trace,
}

impl BrokerLogLevel {
    /// The levels that have a word.
    const WORDS: [(&'static str, Self); 9] = [
        ("off", Self::Off),
        ("emerg", Self::Emerg),
        ("alert", Self::Alert),
        ("critical", Self::Critical),
        ("err", Self::Err),
        ("warn", Self::Warn),
        ("notice", Self::Notice),
        ("info", Self::Info),
        ("debug", Self::Debug),
    ];

    /// Returns the level with this name. Any other word means [`Self::Trace`], as in the original.
    #[must_use]
    pub fn named(word: &str) -> Self {
        Self::WORDS.iter().find(|(name, _)| *name == word).map_or(Self::Trace, |(_, level)| *level)
    }

    /// Returns the lowest level of a node's log lines that is written. `None` if no line is severe enough.
    #[must_use]
    pub fn least(self) -> Option<logdb::Level> {
        match self {
            Self::Off | Self::Emerg | Self::Alert | Self::Critical => None,
            Self::Err => Some(logdb::Level::Error),
            Self::Warn | Self::Notice => Some(logdb::Level::Warn),
            Self::Info => Some(logdb::Level::Info),
            Self::Debug | Self::Trace => Some(logdb::Level::Debug),
        }
    }

    /// All words for levels.
    #[must_use]
    pub fn words() -> [&'static str; 9] {
        Self::WORDS.map(|(word, _)| word)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_level_has_its_word_and_any_other_word_is_everything() {
        for word in BrokerLogLevel::words() {
            let level = BrokerLogLevel::named(word);
            assert_eq!(format!("{level:?}").to_lowercase(), word);
            assert!(level < BrokerLogLevel::Trace);
        }
        assert_eq!(
            (BrokerLogLevel::named("INFO"), BrokerLogLevel::named("")),
            (BrokerLogLevel::Trace, BrokerLogLevel::Trace)
        );
    }

    #[test]
    fn a_graver_level_asks_for_no_more_lines_than_the_one_below_it() {
        let levels = BrokerLogLevel::words().map(BrokerLogLevel::named).map(BrokerLogLevel::least);
        let lines = |least: Option<logdb::Level>| least.map_or(0, |least| 4 - least as usize);
        assert!(levels.windows(2).all(|pair| lines(pair[0]) <= lines(pair[1])), "{levels:?}");
        assert_eq!((levels[0], levels[8]), (None, Some(logdb::Level::Debug)));
    }

    #[test]
    fn a_password_is_not_seen_by_accident() {
        let password = Secret::new("secret".into());
        assert!(!format!("{password:?}").contains("secret"));
        assert_eq!(password.reveal(), "secret");
    }
}

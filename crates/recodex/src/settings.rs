//! Settings for programs of ReCodEx.

use std::path::PathBuf;

use http_callbacks::Secret;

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
    /// Lowest level that is written. `None` writes no line.
    pub least: Option<logdb::Level>,
    /// Size in bytes after which a new file is started.
    pub max_bytes: u64,
    /// Number of older files that are kept.
    pub rotations: u32,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_is_not_seen_by_accident() {
        let password = Secret::new("secret".into());
        assert!(!format!("{password:?}").contains("secret"));
        assert_eq!(password.reveal(), "secret");
    }
}

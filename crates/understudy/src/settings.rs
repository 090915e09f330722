//! Reads the settings, checks them and converts them to plain values. A setting is one row of a table: [`node_rows`] for
//! `master` and `worker`, [`services`] for `client-web` and `logdb`.
//!
//! ```text
//!   rows ──▶ flags and help;  keys that a file may have;  `config show`
//!
//!   defaults ◀─ file (-c) ◀─ UNDERSTUDY_* ◀─ flags      (the right one wins)
//!      └────── values ──check of each row──▶ node::settings::Settings, ClientWebSettings, logdb::LogStoreSettings
//! ```

mod accounts;
mod check;
mod flags;
mod gpus;
mod isolation;
mod node_rows;
mod node_settings;
mod origin;
mod quotas;
mod recodex;
mod replaced;
mod row;
mod services;
mod types;
mod values;
mod webhooks;
mod written;

pub(crate) use self::check::{host, host_and_port, host_name, name, tcp_host};
pub(crate) use self::flags::{SET_UP_FLAG, SHARED_FLAG};
pub(crate) use self::gpus::{CUDA_FILE, limit_gpus, take_cuda};
pub(crate) use self::isolation::probe_isolation;
pub(crate) use self::node_settings::{NodeFlags, Role, read, read_to_start, shown, shown_with_origins};
pub(crate) use self::origin::{Origin, ValueWithOrigin};
pub(crate) use self::replaced::replaced_by_flags;
pub(crate) use self::row::{ACCESS_TITLE, invalid, is_service_link};
pub(crate) use self::services::{ClientWebFlags, ClientWebSettings, LogdbFlags};
pub(crate) use self::written::{HEADER, SettingsFile, flags_of_file, is_set_up, read_file};
pub(crate) use accounts::check_accounts;

#[cfg(test)]
mod reference_tests;
#[cfg(test)]
mod shared_tests;
#[cfg(test)]
mod tests;

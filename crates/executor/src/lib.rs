//! Runs attempts and measures the load of the node.
//!
//! Built-in classes run inside the node process. Each program runs under a supervisor process ([`supervisor`]), which limits it,
//! kills all its processes at the end, and waits for the next one. With accounts, all that needs a job's rights runs in one further
//! process for each account, which the [`starter`] starts.
//!
//! The modules are layers, each of which imports only later ones: `executor`, `runner`, `supervisor`, `plan`, `output`, `os`.
//!
//! **Decides:** how a program is started, limited and stopped, and what is kept of its output.
//! **May not touch:** which attempts run here; the leader decides that.

mod executor;
mod os;
mod output;
mod plan;
mod runner;
pub mod supervisor;

pub use executor::accounts::Runners;
pub use executor::accounts::attempt::HandedRemoteAttempt;
pub use executor::accounts::folders::AccountsUsage;
pub use executor::accounts::lookup::{MemberLookup, account_name};
pub use executor::allocation::Allocation;
pub use executor::entrance::{ChannelSocket, EnterableAttempt, Entrance, EntryError};
pub use executor::load::LoadMeter;
pub use executor::secrets::SecretsKey;
pub use executor::{Executor, ExecutorEvent, ExecutorHandover};
pub use os::descriptors::Descriptor;
pub use os::folder_access::closed_folder;
pub use os::search::{find_uv, has_program, is_folder};
pub use os::shortage::DISK_SPACE;
pub use os::starter;
pub use os::usage::{MEASURED_AFTER, ProgramUsage};
pub use output::captured::CapturedOutput;
pub use output::ends::{OUTPUT_END_BYTES, OutputEnds};
pub use output::{AttemptOutputs, OutputFollower};
pub use plan::channel::ChannelKey;
pub use plan::gpu_settings::GpuSettings;
pub use plan::launcher::{IsolationSettings, SettingError};
pub use runner::checks::MIN_FREE_BYTES;
pub use runner::environments::{ENVIRONMENTS_FOLDER, EnvironmentSettings, EnvironmentUsage, Environments};
pub use runner::process::main as run_as_runner;
pub use runner::process::messages::FolderSize;
pub use runner::settings::{AccountSettings, ExecutorSettings, ProgramClass};
pub use runner::shares::threads::on_own_thread;
pub use runner::shares::very_folder::FolderMatch;
pub use supervisor::docker::link::run_if_called as run_if_called_as_docker;
pub use supervisor::docker::setup::DockerSettings;

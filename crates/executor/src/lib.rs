//! Runs attempts and measures the load of the node.
//!
//! Built-in classes run inside the node process. Each program runs under a supervisor process ([`supervisor`]), which limits it,
//! kills all its processes at the end, and waits for the next one.
//!
//! **Decides:** how a program is started, limited and stopped, and what is kept of its output.
//! **May not touch:** which attempts run here; the leader decides that.

mod attempt;
mod docker;
mod environments;
mod executor;
mod inputs;
mod launcher;
mod limits;
mod moment;
mod output;
mod process;
mod settings;
mod shares;
pub mod supervisor;

pub use attempt::no_outcome::DISK_SPACE;
pub use docker::link::run_if_called as run_if_called_as_docker;
pub use docker::setup::DockerSettings;
pub use environments::{ENVIRONMENTS_FOLDER, EnvironmentSettings, EnvironmentUsage, Environments};
pub use executor::lacks::MIN_FREE_BYTES;
pub use executor::{Executor, ExecutorEvent, ExecutorHandover};
pub use inputs::secrets::SecretsKey;
pub use launcher::{IsolationSettings, SettingError};
pub use limits::allocation::Allocation;
pub use limits::gpu_settings::GpuSettings;
pub use limits::load::LoadMeter;
pub use limits::usage::{MEASURED_AFTER, ProgramUsage};
pub use output::captured::CapturedOutput;
pub use output::{AttemptOutputs, OutputFollower};
pub use process::descriptors::Descriptor;
pub use process::folder_access::closed_folder;
pub use process::search::{find_uv, has_program, is_folder};
pub use settings::{ExecutorSettings, ProgramClass};
pub use shares::threads::on_own_thread;
pub use shares::very_folder::FolderMatch;

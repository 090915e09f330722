//! Runs attempts and measures the load of the node.
//!
//! Built-in classes run inside the node process. Each program runs under a supervisor process ([`supervisor`]), which limits it,
//! kills all its processes at the end, and waits for the next one.
//!
//! **Decides:** how a program is started, limited and stopped, and what is kept of its output.
//! **May not touch:** which attempts run here; the leader decides that.

mod attempt;
mod attempt_cgroup;
mod builtin;
mod captured;
mod command;
mod control;
mod descriptors;
mod executor;
mod head_and_tail;
mod input_files;
mod lacks;
mod launcher;
mod load;
mod login_env;
mod moment;
mod node_cgroup;
mod orphans;
mod output;
mod output_files;
mod output_names;
mod pool;
mod preload;
mod processes;
mod program;
mod progress;
mod resource_units;
mod scratch;
mod secrets;
mod stream_order;
pub mod supervisor;
mod usage;
mod whole_stream;

pub use captured::CapturedOutput;
pub use descriptors::Descriptor;
pub use executor::{Executor, ExecutorEvent, ExecutorHandover, ExecutorSettings, ProgramClass};
pub use lacks::{DISK_SPACE, MIN_FREE_BYTES, has_program, is_folder};
pub use launcher::{IsolationSettings, SettingError};
pub use load::LoadMeter;
pub use output::{AttemptOutputs, OutputFollower};
pub use processes::process_tree;
pub use supervisor::direct::EXEC;
pub use usage::{MEASURED_AFTER, ProgramUsage};

pub use secrets::SecretsKey;

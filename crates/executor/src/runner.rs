//! All that needs the rights of a job.

pub(crate) mod environments;
pub(crate) mod input_files;
pub(crate) mod lasting;
pub(crate) mod no_outcome;
pub(crate) mod output_files;
pub(crate) mod pool;
pub(crate) mod program;
pub(crate) mod running;
pub(crate) mod scratch;
pub(crate) mod settings;
pub(crate) mod shared_inputs;
pub(crate) mod shares;
pub(crate) mod step_outputs;
pub(crate) mod workdir;

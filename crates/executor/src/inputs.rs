//! What a program gets before it starts: files and secrets.

pub(crate) mod input_files;
pub(crate) mod secrets;
pub(crate) mod shared_inputs;

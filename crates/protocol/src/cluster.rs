//! Members, the commands of the log, and the messages between nodes.

pub mod absence;
pub(crate) mod cluster_change;
pub mod command;
pub mod fact;
pub mod flow;
pub mod hung_folders;
pub mod leader_headers;
pub mod level;
pub mod member;
pub mod message;
pub mod node_names;
pub mod numbering;
pub mod people;
pub mod placement_hints;
pub mod protection;
pub mod quota;
pub mod replica;
pub mod request;
pub mod secret;
pub mod shared_settings;

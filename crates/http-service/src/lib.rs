//! HTTP rules that every container shares, and the client for the cluster's API.
//!
//! ```text
//!   TCP ─▶ server ─▶ service ─▶ access rules: TLS? stopped? host, site, token, role ─▶ routes of the container
//!          (limits)                 │
//!                              StopSwitch ◀── GET /stop    ──▶ the owner of the sockets
//! ```
//!
//! Nodes, the web client and the log store share these rules and their error texts. [`ApiClient`] calls the API from outside: it
//! tries one node after the other.
//!
//! **May not touch:** jobs, apart from the answers that the client reads.

mod access;
pub mod account_login;
mod caller;
mod client;
pub mod cut;
pub mod invitation;
mod login;
mod metrics;
mod neighbour;
mod page;
mod people;
mod problem;
pub mod progress;
pub mod proxy;
mod reloaded;
mod removed_token;
mod role;
pub mod secret;
mod security;
mod server;
mod service;
mod stop;
mod text_file;
mod tls;
mod token;
mod token_list;
mod upgrade;
mod websocket;

/// The request header in which client-web names its HTTP port, for log lines about its jobs.
pub const CLIENT_PORT_HEADER: &str = "x-understudy-client-port";

pub use access::AccessRules;
pub use caller::Caller;
pub use client::{
    ApiClient, ApiError, ApiRequest, FAILED_CHECK, ForwardProxy, PATIENCE, RandomKeyError, ServerListError,
    new_key,
};
pub use metrics::{MetricsText, RequestMetrics};
pub use neighbour::{ClusterClient, ClusterRequest, Origin, read_body};
pub use page::wants_html;
pub use page::{asset, escape as escape_html, read_in_debug_build, sentence};
pub use people::{PEOPLE_FILE, PEOPLE_PATH, People, PeopleList, PeopleVersion};
pub use problem::{Problem, ProblemKind};
pub use reloaded::Reloaded;
pub use role::Role;
pub use security::HttpSecurity;
pub use server::{listen, serve, shutdown_signal};
pub use service::{GuardedService, unknown, wrong_method};
pub use stop::StopSwitch;
pub use text::safe;
pub use text_file::{read_text, read_text_from};
pub use tls::{
    Authorities, Authority, CERTIFICATE_LIFETIME_MS, CERTIFICATE_PATH, Certificate, CertificateRequest,
    Renewal, certificate_fault,
};
pub use token::{TOKEN_LEAST_BYTES, TOKEN_MOST_BYTES, Token};
pub use token_list::{TokenList, parse_name};
pub use upgrade::{MAX_STREAMS, Upgrade, is_stream};
pub use websocket::{WebSocket, WebSocketReader, WebSocketWriter};

//! An invitation as people copy it, and what its holder and the cluster tell each other.
//!
//! ```text
//!   node-…   ephemeral-…   user-…      base64url( SHA-256 of the authority's certificate │ secret │ check digits )
//! ```
//! The holder sends the secret only over TLS, to a server whose certificate that authority has signed.

use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;
use std::time::Duration;

use api_types::{Problem, ProblemKind};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use protocol::people::{Grant, SecretHash};
use serde::{Deserialize, Serialize};
use text::safe;
use tokio::time::{Instant, sleep};

use crate::client::{PATIENCE, root_cause};
use crate::neighbour::read_body;
use crate::secret::{hash, random};
use crate::tls::{self, Authority};

/// Where a node takes applications. It needs no token.
pub const ADMISSION_PATH: &str = "/internal/v1/admission";
const SECRET_BYTES: usize = 16;
const CHECK_BYTES: usize = 3;
/// Hexadecimal digits of an invitation's hash that name it in lists.
const ID_DIGITS: usize = 12;
const CONNECT_PATIENCE: Duration = Duration::from_secs(5);
const ANSWER_PATIENCE: Duration = Duration::from_secs(20);
/// Pause before an application is repeated.
const RETRY_PAUSE: Duration = Duration::from_millis(500);
/// A node that was killed counts as alive for some seconds, so a taken name is an error only after this time.
const NAME_TIMEOUT: Duration = Duration::from_millis(2 * protocol::limits::LIVENESS_MS);
/// Size limit of an answer.
const ANSWER_BYTES: usize = 256 << 10;

/// Whom an invitation is for. The cluster goes by its own record, not by this.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InvitationKind {
    /// Any nodes.
    Node,
    /// Ephemeral nodes.
    Ephemeral,
    /// A person.
    User,
}

impl InvitationKind {
    /// The kind of an invitation with this grant.
    #[must_use]
    pub fn of(grant: &Grant) -> Self {
        match grant {
            Grant::Nodes => Self::Node,
            Grant::EphemeralNodes => Self::Ephemeral,
            Grant::Login { .. } => Self::User,
        }
    }

    /// The word with which the invitation begins.
    #[must_use]
    pub fn word(self) -> &'static str {
        match self {
            Self::Node => "node",
            Self::Ephemeral => "ephemeral",
            Self::User => "user",
        }
    }

    /// The kind with this word.
    #[must_use]
    pub fn parse(word: &str) -> Option<Self> {
        [Self::Node, Self::Ephemeral, Self::User].into_iter().find(|kind| kind.word() == word)
    }
}

/// An invitation with its secret. It has no `Debug`, so that no log shows it.
#[derive(Clone, PartialEq, Eq)]
pub struct InvitationCode {
    /// Whom it is for.
    pub kind: InvitationKind,
    /// The SHA-256 of the certificate of the cluster's authority.
    pub authority: SecretHash,
    secret: [u8; SECRET_BYTES],
}

/// The name of an invitation in lists.
#[must_use]
pub fn invitation_id(hash: &SecretHash) -> String {
    hex::encode(&hash[..ID_DIGITS / 2])
}

impl InvitationCode {
    /// Generates an invitation to the cluster of this authority.
    ///
    /// # Errors
    /// The system gives no random numbers.
    pub fn new(kind: InvitationKind, authority: &Authority) -> Result<Self, String> {
        Ok(Self { kind, authority: authority.fingerprint(), secret: random()? })
    }

    /// The secret as an [`Application`] has it.
    #[must_use]
    pub fn secret(&self) -> String {
        hex::encode(self.secret)
    }

    /// What the cluster stores.
    #[must_use]
    pub fn hash(&self) -> SecretHash {
        hash(self.secret().as_bytes())
    }

    /// Checks that a node of the invitation's cluster answers at `HOST:PORT`. Returns its name, if it tells it.
    ///
    /// # Errors
    /// Why none does.
    pub async fn node_at(&self, address: &str, token: &str) -> Result<Option<String>, String> {
        let client = tls::pinned_client(self.authority).timeout(CONNECT_PATIENCE);
        let client = client.build().map_err(|error| root_cause(&error))?;
        let answer = client.get(format!("https://{address}/api/v1/self")).bearer_auth(token).send().await;
        let answer = answer.map_err(|error| root_cause(&error))?;
        let name = answer.headers().get("x-understudy-node");
        Ok(name.map(|name| String::from_utf8_lossy(name.as_bytes()).into_owned()))
    }

    /// Sends an application to the node at `HOST:PORT`, and repeats it while the cluster cannot decide.
    ///
    /// # Errors
    /// A sentence for the user.
    pub async fn apply(&self, address: &str, application: &Application) -> Result<Admission, String> {
        let client =
            tls::pinned_client(self.authority).connect_timeout(CONNECT_PATIENCE).timeout(ANSWER_PATIENCE);
        let client = client.build().map_err(|error| root_cause(&error))?;
        let failed = |error: reqwest::Error| match root_cause(&error) {
            why if why.contains(tls::OTHER_AUTHORITY) || why == tls::NO_TLS => format!(
                "{address} is not a node of the cluster that made this invitation: {}. Nothing was sent to it",
                if why == tls::NO_TLS { "it does not use TLS" } else { tls::OTHER_AUTHORITY }
            ),
            why => format!(
                "cannot reach {address}: {why}; any other node of the cluster takes the invitation too"
            ),
        };
        let deadline = Instant::now() + PATIENCE;
        let mut taken_since = None;
        loop {
            let request = client.post(format!("https://{address}{ADMISSION_PATH}")).json(application);
            let answer = request.send().await.map_err(failed)?;
            let status = answer.status();
            let body = read_body(answer, ANSWER_BYTES).await.map_err(failed)?.unwrap_or_default();
            if status.is_success() {
                return serde_json::from_slice(&body)
                    .map_err(|error| format!("reading the answer of {address}: {error}"));
            }
            let problem = serde_json::from_slice::<Problem>(&body);
            let is_taken =
                problem.as_ref().is_ok_and(|problem| problem.kind() == Some(ProblemKind::NameTaken));
            let may_pass = if is_taken {
                taken_since.get_or_insert_with(Instant::now).elapsed() < NAME_TIMEOUT
            } else {
                status.is_server_error()
            };
            if !may_pass || Instant::now() >= deadline {
                return Err(problem.map_or_else(
                    |_| format!("{address} answers {status}"),
                    |problem| safe(&problem.detail),
                ));
            }
            sleep(RETRY_PAUSE).await;
        }
    }
}

impl fmt::Display for InvitationCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (word, bytes) = (self.kind.word(), [&self.authority[..], &self.secret].concat());
        let check = hash(&[word.as_bytes(), &bytes].concat());
        write!(f, "{word}-{}", URL_SAFE_NO_PAD.encode([&bytes, &check[..CHECK_BYTES]].concat()))
    }
}

impl FromStr for InvitationCode {
    type Err = String;

    /// Ignores white space, which mail programs add when they wrap a line.
    fn from_str(text: &str) -> Result<Self, String> {
        let text: String = text.chars().filter(|c| !c.is_whitespace() && *c != '\u{feff}').collect();
        let parse = || {
            let (word, rest) = text.split_once('-')?;
            let bytes = URL_SAFE_NO_PAD.decode(rest).ok()?;
            let (authority, rest) = bytes.split_first_chunk()?;
            let code = Self {
                kind: InvitationKind::parse(word)?,
                authority: *authority,
                secret: *rest.first_chunk()?,
            };
            (code.to_string() == text).then_some(code)
        };
        parse().ok_or_else(|| {
            "the invitation is incomplete or was altered: copy it again as `understudy invite` printed it"
                .into()
        })
    }
}

/// The request of somebody who has an invitation.
#[derive(Serialize, Deserialize)]
pub struct Application {
    /// See [`InvitationCode::secret`].
    pub secret: String,
    /// Who applies.
    pub applicant: Applicant,
}

/// Who applies.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Applicant {
    /// A person, with the SHA-256 of a new token in hexadecimal. The token itself stays on their machine.
    Person(String),
    /// A machine.
    Node(NewNode),
}

/// A machine that is to become a node. It listens on its ports while it waits for the answer.
#[derive(Clone, Serialize, Deserialize)]
pub struct NewNode {
    /// Its name as a node.
    pub name: String,
    /// Whether it will be ephemeral.
    pub is_ephemeral: bool,
    /// Hosts that it could advertise, the best first.
    pub hosts: Vec<String>,
    /// The ports that other nodes must reach.
    pub ports: Vec<u16>,
    /// What it sends to each connection, which tells it from another program at that address.
    pub greeting: String,
    /// Where it reaches the node that it asks, if it cannot at the address which that node advertises. 0.5.0 ignores this.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub working_address: Option<IpAddr>,
}

/// The answer to an accepted application.
#[derive(Serialize, Deserialize)]
pub struct Admission {
    /// The certificate of the authority, in PEM.
    pub authority: String,
    /// Some live replicas, the answering one first.
    pub replicas: Vec<Replica>,
    /// Name and role, for a person.
    pub person: Option<(String, String)>,
    /// For a node.
    pub node: Option<NodeAdmission>,
}

/// The addresses of a replica, each as `HOST:PORT`.
#[derive(Serialize, Deserialize)]
pub struct Replica {
    /// Its name.
    pub name: String,
    /// Of HTTP.
    pub http: String,
    /// Of the links between nodes.
    pub links: Vec<String>,
}

/// What a machine needs to be a node.
#[derive(Serialize, Deserialize)]
pub struct NodeAdmission {
    /// The host at which the cluster has reached it.
    pub host: String,
    /// The cluster key.
    pub cluster_key: String,
    /// The lines of the key of secrets, if the cluster has one.
    pub secrets_key: Option<String>,
    /// The token with which processes call each other.
    pub token: String,
    /// The private key of the authority, in PEM. An ephemeral node does not get it.
    pub authority_key: Option<String>,
    /// The settings that all nodes should share, in TOML.
    pub settings: String,
    /// The answering node is taking [`NewNode::working_address`], so the machine must apply again.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_moving: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_invitation_keeps_its_form_survives_wrapping_and_shows_any_altered_character() {
        let code =
            InvitationCode { kind: InvitationKind::Node, authority: [1; 32], secret: [2; SECRET_BYTES] };
        let text = code.to_string();
        assert_eq!(text, "node-AQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQECAgICAgICAgICAgICAgIC5cZq");
        assert!(format!("\u{feff} {}\r\n{}\n", &text[..40], &text[40..]).parse() == Ok(code));
        for at in 0..text.len() {
            let other = if &text[at..=at] == "A" { "B" } else { "A" };
            assert!(
                format!("{}{other}{}", &text[..at], &text[at + 1..]).parse::<InvitationCode>().is_err(),
                "{at}"
            );
            assert!(text[..at].parse::<InvitationCode>().is_err(), "{at}");
        }
        assert!(text.replace("node", "user").parse::<InvitationCode>().is_err());
    }
}

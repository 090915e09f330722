//! HTTP client of the command line, and the exit codes for its errors.

pub use http_service::{ApiClient, PATIENCE, new_key};

use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use api_types::ErrorCode;
use api_types::{Answer, FieldError, Identity, ProblemKind};
use clap::Args;
use http_service::{ApiError, ApiRequest, Authorities, RandomKeyError, ServerListError, Token, TokenList};
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::requests::account_login;
use crate::requests::logins::Login;
use crate::terminal::exit::{Exit, Failure, Outcome};
use crate::terminal::{notes, output};

/// Items in one page of a list that is looked through.
pub(crate) const PAGE_ITEMS: usize = 500;
/// Most jobs or batches that one command shows or looks through.
pub(crate) const MAX_ITEMS: usize = 10_000;
/// What helps if the only server that was named is stopped.
const ONLY_SERVER: &str = "\nother nodes may still run: name several with --server URL,URL";
/// What helps if nothing listens at the addresses of this machine.
const NO_CLUSTER: &str = "\nif no cluster runs on this machine, start one: understudy up. --server URL names one elsewhere, and so does `understudy login`";
/// What helps if the token is missing or wrong.
pub(super) const NO_TOKEN: &str = "\nname the file with the cluster's token: --token-file FILE, or UNDERSTUDY_TOKEN_FILE; or ask an admin for an invitation to `understudy login`";
/// The same if the token is that of a login.
const STALE_LOGIN: &str = "\nthe cluster does not know the token of your login (see `understudy login`): you may have been removed. Ask an admin for an invitation";
/// How `http_service` explains a certificate from an unknown authority, and what helps then, without and with a login.
const UNTRUSTED: &str = "no trusted authority has signed it";
const NO_AUTHORITY: &str =
    "\nfor a cluster from `understudy init`, ask an admin for an invitation to `understudy login`";
const STALE_AUTHORITY: &str = "\nthe cluster may have a new certificate authority, as after a restore: ask an admin for a new invitation to `understudy login`";
/// What helps if the files of a job are over a limit.
pub(crate) const LARGE_FILES: &str =
    "\ninstead of --input, --here runs the job in the current folder, with files of any size";
/// Follows the refusal of a parameter that a node does not know.
const OLDER_NODE: &str =
    "\nnothing was done: the node has an older version than this command; update it first";
/// What may help if no node answers and the environment names a proxy.
const UNUSED_PROXY: &str = "\nhttp_proxy and https_proxy are ignored; if the cluster is behind a proxy, name it with --proxy URL or UNDERSTUDY_PROXY";

/// The value of `--proxy`.
static PROXY: OnceLock<String> = OnceLock::new();
/// The value of `--ca-file`.
static CA_FILE: OnceLock<Option<PathBuf>> = OnceLock::new();

/// Set if the token is that of a saved login.
pub(crate) static USES_LOGIN: OnceLock<()> = OnceLock::new();

/// Flags that every command accepts.
#[derive(Clone, Debug, Args)]
pub struct ClientFlags {
    /// Nodes to ask [default: those of the login, or ports 3002, 3004, 3005 and 3006 of 127.0.0.1]
    #[arg(
        long,
        global = true,
        env = "UNDERSTUDY_SERVER",
        value_name = "URL,…",
        value_delimiter = ',',
        default_value = "http://127.0.0.1:3002,http://127.0.0.1:3004,http://127.0.0.1:3005,http://127.0.0.1:3006",
        hide_default_value = true
    )]
    pub server: Vec<String>,
    /// Saved login to use [default: the last one of `understudy login`]
    #[arg(long, global = true, env = "UNDERSTUDY_LOGIN", value_name = "NAME")]
    pub(crate) login: Option<String>,
    /// File with your HTTP token
    #[arg(long, global = true, env = "UNDERSTUDY_TOKEN_FILE", value_name = "FILE")]
    pub token_file: Option<PathBuf>,
    /// Certificates of the authority that https is checked with [default: those of the machine]
    #[arg(long, global = true, env = "UNDERSTUDY_CA_FILE", value_name = "FILE")]
    pub ca_file: Option<PathBuf>,
    /// HTTP proxy through which the nodes are reached
    #[arg(long, global = true, env = "UNDERSTUDY_PROXY", hide_env_values = true, value_name = "URL")]
    pub proxy: Option<String>,
    /// Print JSON instead of text
    #[arg(long, global = true)]
    pub json: bool,
    /// Print ids and hints only after a failure [default without a terminal]
    #[arg(short, long, global = true, overrides_with = "verbose")]
    pub(crate) quiet: bool,
    /// Print ids and hints at once [default on a terminal]
    #[arg(long, global = true)]
    pub verbose: bool,
    /// Omit warnings with these codes, which stand in brackets at their end
    #[arg(long, global = true, env = "UNDERSTUDY_NO_WARN", value_name = "CODE,…", value_delimiter = ',')]
    pub no_warn: Vec<String>,
    /// The servers were named, not taken by default.
    #[arg(skip)]
    pub server_is_given: bool,
    /// The login that the servers are from.
    #[arg(skip)]
    pub(crate) servers_of: Option<Login>,
}

impl ClientFlags {
    /// Whether all servers of these flags are among those of a login.
    pub(crate) fn asks_only(&self, own: &[String]) -> bool {
        self.server.iter().all(|server| own.iter().any(|own| own == server.trim_end_matches('/')))
    }
}

/// What all client subcommands need.
pub struct Client {
    pub api: ApiClient,
    pub json: bool,
    /// The token that `api` sends. Its file may be a pipe, which can be read only once.
    pub token: Option<Token>,
}

impl Client {
    pub fn new(servers: Vec<String>, token_file: Option<PathBuf>, json: bool) -> Result<Self, Failure> {
        let token = token_file.map(|file| token("--token-file", &file)).transpose()?;
        Ok(Self { api: with_notices(servers, token.as_ref())?, json, token })
    }

    pub async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, ApiError> {
        self.api.json(ApiRequest::get(path)).await
    }

    pub(crate) fn has_token(&self) -> bool {
        self.token.is_some() || account_login::own().is_some()
    }

    /// The group of a cluster with accounts.
    pub(crate) async fn accounts_group(&self) -> Option<String> {
        let nodes = self.get::<api_types::Nodes>("/api/v1/nodes").await.ok()?;
        nodes.items.iter().find_map(|node| node.accounts.as_deref().map(output::safe))
    }

    pub(crate) async fn has_accounts(&self) -> bool {
        account_login::own().is_some() || (self.has_token() && self.accounts_group().await.is_some())
    }

    /// The name of the token, if it has one.
    pub(crate) async fn token_name(&self) -> Result<Option<String>, ApiError> {
        if !self.has_token() {
            return Ok(None);
        }
        match self.get::<Identity>("/api/v1/self").await {
            Err(error) if lacks_route(&error) => Ok(None),
            identity => Ok(identity?.name),
        }
    }

    /// Sends a change without a body, and repeats it while no node can decide.
    pub async fn post<T: DeserializeOwned>(&self, path: &str) -> Result<T, Failure> {
        Ok(self.write(path, None).await?)
    }

    /// The same with any body, and with the node's own refusal.
    pub(crate) async fn write<T: DeserializeOwned>(
        &self,
        path: &str,
        body: Option<&Value>,
    ) -> Result<T, ApiError> {
        let key = new_key()?;
        self.send(ApiRequest::post(path, &key), body).await
    }

    /// Repeats a request while no node can decide, and while the copies of its files make progress.
    pub(crate) async fn send<T: DeserializeOwned>(
        &self,
        request: ApiRequest<'_>,
        body: Option<&Value>,
    ) -> Result<T, ApiError> {
        let request = body.into_iter().fold(request.with_patience(PATIENCE), ApiRequest::body);
        let mut waiting = CopyWait::default();
        loop {
            match self.api.json(request.clone()).await {
                Err(error) if waiting.goes_on(&error).await => {}
                answered => return answered,
            }
        }
    }

    /// Prints an answer: with `--json` as the node sent it, else by `text`.
    pub fn print<T>(&self, answer: &Answer<T>, text: impl FnOnce(&T) -> Result<(), Failure>) -> Outcome {
        if self.json { output::json(answer) } else { text(answer) }.map(|()| Exit::Ok)
    }
}

/// The wait of a submission for the copies of its files. It lasts while they make progress.
#[derive(Default)]
struct CopyWait {
    /// The last refusal, and since when it is the same.
    last: Option<(String, Instant)>,
}

impl CopyWait {
    /// Returns true, after a pause, if the submission is to be sent again.
    async fn goes_on(&mut self, error: &ApiError) -> bool {
        let ApiError::Refused(problem) = error else { return false };
        if problem.kind() != Some(ProblemKind::Copying) {
            return false;
        }
        if self.last.as_ref().is_none_or(|(detail, _)| *detail != problem.detail) {
            notes::print(&output::safe(&problem.detail));
            self.last = Some((problem.detail.clone(), Instant::now()));
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
        self.last.as_ref().is_some_and(|(_, since)| since.elapsed() < 2 * PATIENCE)
    }
}

/// Adds the parameters that have a value to a path, which may have some already.
pub fn with_query<'a>(
    path: &str,
    parameters: impl IntoIterator<Item = (&'a str, Option<&'a str>)>,
) -> String {
    let (path, query) = path.split_once('?').unwrap_or((path, ""));
    let mut query = form_urlencoded::Serializer::for_suffix(query.to_string(), 0);
    query.extend_pairs(parameters.into_iter().filter_map(|(name, value)| Some((name, value?))));
    format!("{path}?{}", query.finish())
}

/// Encodes a name as one part of a path.
pub(crate) fn encoded(name: &str) -> String {
    form_urlencoded::byte_serialize(name.as_bytes()).collect::<String>().replace('+', "%20")
}

/// Creates a client for these servers that sends the token in this file, if one is named.
pub fn create(servers: Vec<String>, token_file: Option<&Path>) -> Result<ApiClient, Failure> {
    let token = token_file.map(|file| token("--token-file", file)).transpose()?;
    with_notices(servers, token.as_ref())
}

/// Creates a client for these servers that sends this token, and says when no node answers.
pub(crate) fn with_notices(servers: Vec<String>, token: Option<&Token>) -> Result<ApiClient, Failure> {
    let client = with_token(servers, token)?;
    Ok(client.with_notice(notes::print).with_advice_if_absent(advice_if_absent()))
}

/// On a machine with accounts, a cluster of one's own would take the ports of the service.
fn advice_if_absent() -> &'static str {
    if http_service::account_login::machine_has_accounts() { "" } else { NO_CLUSTER }
}

/// Creates a client that prints no notices. Without a token it sends that of the account, if this process has logged in by that.
pub(crate) fn with_token(servers: Vec<String>, token: Option<&Token>) -> Result<ApiClient, Failure> {
    let client = without_token(servers)?;
    Ok(match account_login::own() {
        Some(login) if token.is_none() => client.with_session(login.session.clone()),
        _ => client.with_authorization(token.map(Token::bearer)),
    })
}

/// Lets all clients of this process trust the authorities in this file.
pub fn trust(ca_file: Option<PathBuf>) {
    CA_FILE.get_or_init(|| ca_file);
}

/// Sends the requests of all clients of this process through this proxy. An empty text means none.
pub fn use_proxy(proxy: Option<&str>) {
    if let Some(proxy) = proxy.filter(|proxy| !proxy.is_empty()) {
        PROXY.get_or_init(|| proxy.to_string());
    }
}

/// Returns true if other programs would use a proxy, and this one does not.
fn ignores_proxy() -> bool {
    let is_set = |name| std::env::var_os(name).is_some_and(|value| !value.is_empty());
    PROXY.get().is_none()
        && ["http_proxy", "https_proxy", "HTTP_PROXY", "HTTPS_PROXY"].into_iter().any(is_set)
}

/// Creates a client for these servers that sends no token and prints no notices.
pub(crate) fn without_token(servers: Vec<String>) -> Result<ApiClient, Failure> {
    let of_account = || Some(Authorities::of_pem(account_login::own()?.authority.as_ref()?));
    let authorities =
        CA_FILE.get().and_then(Option::as_deref).map(Authorities::read).or_else(of_account).transpose();
    let authorities = authorities.map_err(|why| Failure::usage(format!("--ca-file: {why}")))?;
    let proxy = PROXY.get().map(|proxy| proxy.parse::<http_service::ForwardProxy>()).transpose();
    let proxy = proxy.map_err(|why| Failure::usage(format!("--proxy: {why}")))?;
    Ok(ApiClient::trusting(servers, &authorities.unwrap_or_default(), proxy)?)
}

/// Reads a token file. `setting` names the flag in the error.
pub fn token(setting: &str, file: &Path) -> Result<Token, Failure> {
    TokenList::of_client(file).map_err(|why| Failure::usage(format!("{setting}: {why}")))
}

/// Returns true if the node does not know the route of a request.
pub(crate) fn lacks_route(error: &ApiError) -> bool {
    let ApiError::Refused(problem) = error else { return false };
    problem.status == 405 || problem.is_unknown_route()
}

/// Returns true if the node is too old for a parameter of a request.
pub(crate) fn lacks_parameter(error: &ApiError) -> bool {
    matches!(error, ApiError::Refused(problem) if problem.errors_with(ErrorCode::UnknownParameter).count() > 0)
}

/// Converts the error of a POST request that nodes of earlier versions do not know.
pub(crate) fn of_newer_route(error: ApiError) -> Failure {
    if lacks_route(&error) {
        return Failure::error(
            "nothing was done: the node runs an earlier version, which cannot do this; update the cluster",
        );
    }
    error.into()
}

impl From<ApiError> for Failure {
    fn from(error: ApiError) -> Self {
        let exit = match &error {
            ApiError::Refused(problem)
                if problem.is_temporary() || problem.kind() == Some(ProblemKind::Copying) =>
            {
                Exit::NoQuorum
            }
            ApiError::Refused(problem) if problem.is_invalid_request() => Exit::Usage,
            _ => Exit::Error,
        };
        let is_large_file = |fault: &FieldError| fault.field.contains("files") && fault.limit.is_some();
        let of_account = match &error {
            ApiError::NoAnswer { .. } => account_login::advice_if_down(),
            _ if error.kind() == Some(ProblemKind::Unauthorized) => account_login::advice(),
            _ => None,
        };
        let advice = match &error {
            _ if error.kind() == Some(ProblemKind::Unauthorized) => {
                USES_LOGIN.get().map_or(NO_TOKEN, |()| STALE_LOGIN)
            }
            ApiError::Refused(problem) if problem.errors.iter().any(is_large_file) => LARGE_FILES,
            _ if lacks_parameter(&error) => OLDER_NODE,
            _ if error.is_absent_here() => advice_if_absent(),
            _ if error.is_only_server_stopped() => ONLY_SERVER,
            ApiError::NoAnswer { tried } if tried.iter().any(|(_, why)| why.contains(UNTRUSTED)) => {
                USES_LOGIN.get().map_or(NO_AUTHORITY, |()| STALE_AUTHORITY)
            }
            ApiError::NoAnswer { .. } if ignores_proxy() => UNUSED_PROXY,
            _ => "",
        };
        Self { exit, message: format!("{error}{}{advice}", of_account.unwrap_or_default()) }
    }
}

impl From<ServerListError> for Failure {
    fn from(error: ServerListError) -> Self {
        match error {
            ServerListError::None | ServerListError::NotHttp { .. } => Self::usage(error.to_string()),
            ServerListError::Client { .. } => Self::error(error.to_string()),
        }
    }
}

impl From<RandomKeyError> for Failure {
    fn from(error: RandomKeyError) -> Self {
        Self::error(error.to_string())
    }
}

/// Runs async work on this thread.
pub fn block_on<T>(work: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|cause| Failure::error(format!("starting: {cause}")))?;
    let outcome = runtime.block_on(work);
    // A thread that reads standard input may still be blocked in the kernel. The program does not wait for it.
    runtime.shutdown_background();
    outcome
}

#[cfg(test)]
mod tests {
    use axum::Router;
    use axum::http::StatusCode;
    use axum::routing::any;

    use super::*;

    async fn server(status: u16, body: &'static str) -> String {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let response = async move || (StatusCode::from_u16(status).unwrap(), body);
        tokio::spawn(async move { axum::serve(listener, Router::new().fallback(any(response))).await });
        url
    }

    #[tokio::test]
    async fn a_filter_that_a_node_does_not_know_is_blamed_on_its_version() {
        let refusal = r#"{"type":"/problems/invalid","status":422,
            "errors":[{"field":"text","detail":"is no parameter of this call; it takes state, class"}]}"#;
        let client = Client::new(vec![server(422, refusal).await], None, false).unwrap();
        let failure = client.post::<()>("/api/v1/jobs/cancel?text=a").await.unwrap_err();
        assert!(failure.message.contains("older version"), "{}", failure.message);
    }

    #[tokio::test]
    async fn each_kind_of_failure_has_its_exit_code() {
        let no_quorum = r#"{"type":"/problems/no-quorum","status":503,"detail":"no leader"}"#;
        let invalid = r#"{"type":"/problems/invalid","status":422,"detail":"bad"}"#;
        for (url, exit) in [
            (server(503, no_quorum).await, Exit::NoQuorum),
            (server(422, invalid).await, Exit::Usage),
            ("http://127.0.0.1:1".to_owned(), Exit::Error),
        ] {
            let error =
                ApiClient::new(vec![url]).unwrap().json::<()>(ApiRequest::get("/x")).await.unwrap_err();
            let failure = Failure::from(error);
            assert_eq!(failure.exit, exit, "{}", failure.message);
        }
        let wrong = ApiClient::new(vec!["ftp://x".into()]).map_err(Failure::from);
        assert_eq!(wrong.err().map(|failure| failure.exit), Some(Exit::Usage));
    }
}

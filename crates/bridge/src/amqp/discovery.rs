//! Looks up the address of the server in Marathon or with a command.

use std::process::Stdio;
use std::time::Duration;

use serde::Deserialize;
use tokio::process::Command;
use tokio::time::timeout;

use crate::limits;

/// Time limit of one lookup.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(10);

/// The source of the server's `HOST:PORT`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ServiceDiscovery {
    /// Marathon's REST API. Uses the first port of the first healthy task of an application, and prefers running tasks.
    Marathon {
        /// `HOST:PORT` of Marathon.
        address: String,
        /// The id of the application.
        app: String,
    },
    /// A command for `sh -c`. Uses the first non-empty line of its output.
    Command(String),
}

#[derive(Deserialize)]
struct Tasks {
    tasks: Vec<DiscoveredTask>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct DiscoveredTask {
    id: String,
    host: String,
    #[serde(default)]
    ports: Vec<u16>,
    /// `TASK_STAGING`, `TASK_RUNNING`, …
    #[serde(default)]
    state: String,
    #[serde(default)]
    health_check_results: Vec<Health>,
}

#[derive(Deserialize)]
struct Health {
    alive: bool,
}

impl DiscoveredTask {
    fn is_running(&self) -> bool {
        self.state == "TASK_RUNNING"
    }
}

impl ServiceDiscovery {
    /// Reads `marathon://HOST:PORT/APP`.
    ///
    /// # Errors
    /// The text has another form.
    pub fn marathon(text: &str) -> Result<Self, String> {
        let invalid = || format!("must be marathon://HOST:PORT/APP, is {text:?}");
        let rest = text.strip_prefix("marathon://").ok_or_else(invalid)?;
        let (address, app) = rest.split_once('/').ok_or_else(invalid)?;
        host_and_port(address).ok_or_else(invalid)?;
        let app = app.trim_matches('/');
        let plain = |c: char| c.is_ascii_alphanumeric() || "-._/".contains(c);
        if app.is_empty() || !app.chars().all(plain) {
            return Err(invalid());
        }
        Ok(Self::Marathon { address: address.to_string(), app: app.to_string() })
    }

    /// Looks up the current host and port of the server.
    pub(super) async fn find(&self) -> Result<(String, u16), String> {
        let lookup = async {
            match self {
                Self::Marathon { address, app } => task_of(address, app).await,
                Self::Command(command) => line_of(command).await,
            }
        };
        let answer =
            timeout(LOOKUP_TIMEOUT, lookup).await.unwrap_or_else(|_| Err("no answer in time".into()));
        let answer = answer.map_err(|why| format!("{}: {why}", self.service()))?;
        let shown: String = answer.chars().take(200).collect();
        host_and_port(&answer)
            .ok_or_else(|| format!("{} answered {shown:?}, which is no HOST:PORT", self.service()))
    }

    fn service(&self) -> String {
        match self {
            Self::Marathon { address, .. } => format!("the Marathon at {address}"),
            Self::Command(command) => format!("the command {command:?}"),
        }
    }
}

async fn task_of(address: &str, app: &str) -> Result<String, String> {
    let error_text = |error: reqwest::Error| error.without_url().to_string();
    let client = http_service::Authorities::default()
        .client()
        .redirect(reqwest::redirect::Policy::default())
        .build()
        .map_err(error_text)?;
    let request =
        client.get(format!("http://{address}/v2/apps/{app}/tasks")).header("accept", "application/json");
    let response = request.send().await.and_then(reqwest::Response::error_for_status).map_err(error_text)?;
    let body = http_service::read_body(response, limits::MARATHON_BYTES).await.map_err(error_text)?;
    let body = body.ok_or_else(|| format!("its answer is longer than {} bytes", limits::MARATHON_BYTES))?;
    let mut found: Tasks = serde_json::from_slice(&body).map_err(|error| error.to_string())?;
    // A staging task already has ports and no failed health checks, although its program has not started: running tasks come
    // first. Sorting by id as well keeps the choice stable while nothing changes.
    found.tasks.sort_by(|one, other| (!one.is_running(), &one.id).cmp(&(!other.is_running(), &other.id)));
    let healthy = |task: &&DiscoveredTask| task.health_check_results.iter().all(|health| health.alive);
    let task = found.tasks.iter().filter(healthy).find_map(|task| Some((&task.host, task.ports.first()?)));
    task.map(|(host, port)| format!("{host}:{port}"))
        .ok_or_else(|| format!("no healthy task of {app} has a port"))
}

async fn line_of(command: &str) -> Result<String, String> {
    let mut program = Command::new("sh");
    program.arg("-c").arg(command).stdin(Stdio::null()).stderr(Stdio::inherit()).kill_on_drop(true);
    let output = program.output().await.map_err(|error| error.to_string())?;
    if !output.status.success() {
        return Err(format!("it ended with {}", output.status));
    }
    let printed = String::from_utf8_lossy(&output.stdout);
    Ok(printed.lines().map(str::trim).find(|line| !line.is_empty()).unwrap_or_default().to_string())
}

/// Reads `HOST:PORT`, also from an address `amqp://HOST:PORT/…`. Removes the brackets of an IPv6 address.
fn host_and_port(text: &str) -> Option<(String, u16)> {
    let rest = text.strip_prefix("amqp://").or(text.strip_prefix("amqps://")).unwrap_or(text);
    let authority = rest.split('/').next()?;
    let authority = authority.rsplit('@').next()?;
    let (host, port) = authority.rsplit_once(':')?;
    let host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    let plain = !host.is_empty() && !host.contains(|c: char| c.is_whitespace() || c.is_control());
    Some((host.to_string(), port.parse().ok().filter(|port| *port > 0 && plain)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_of_marathon_names_host_port_and_application() {
        let (address, app) = ("m:8080".to_string(), "infra/amqp".to_string());
        assert_eq!(
            ServiceDiscovery::marathon("marathon://m:8080/infra/amqp/"),
            Ok(ServiceDiscovery::Marathon { address, app })
        );
        for bad in [
            "m:8080/amqp",
            "marathon://m/amqp",
            "marathon://m:8080",
            "marathon://m:8080/",
            "marathon://m:1/a?b",
        ] {
            assert!(
                ServiceDiscovery::marathon(bad).unwrap_err().to_string().contains("must be marathon://"),
                "{bad}"
            );
        }
    }

    #[tokio::test]
    async fn a_command_says_where_the_server_is() {
        let found = |command: &str| {
            let command = ServiceDiscovery::Command(command.to_string());
            async move { command.find().await.map_err(|error| error.to_string()) }
        };
        assert_eq!(found("echo; echo ' rabbit:5673 '; echo x").await, Ok(("rabbit".to_string(), 5_673)));
        assert_eq!(found("echo amqp://me:pw@[::1]:1/v").await, Ok(("::1".to_string(), 1)));
        assert!(found("exit 3").await.unwrap_err().contains("exit status: 3"));
        assert!(found("echo no").await.unwrap_err().contains("answered \"no\""));
        assert!(found("true").await.unwrap_err().contains("no HOST:PORT"));
    }

    #[tokio::test]
    async fn a_marathon_names_its_first_healthy_task_and_a_running_one_before_others() {
        let answer = r#"{"tasks":[{"id":"b","host":"h2","ports":[31002]},
            {"id":"d","host":"h4","ports":[31004],"state":"TASK_RUNNING"},
            {"id":"aa","host":"h5","ports":[31005],"state":"TASK_STAGING"},
            {"id":"a","host":"h1","ports":[31001],"healthCheckResults":[{"alive":false}]},
            {"id":"c","host":"h3","ports":[]}]}"#;
        let staged = answer.replace("TASK_RUNNING", "TASK_STAGING");
        let app = axum::Router::new()
            .route("/v2/apps/amqp/tasks", axum::routing::get(async move || answer))
            .route("/v2/apps/staged/tasks", axum::routing::get(async move || staged));
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        tokio::spawn(async move { axum::serve(listener, app).await });
        let marathon =
            |app: &str| ServiceDiscovery::marathon(&format!("marathon://{address}/{app}")).unwrap();
        assert_eq!(marathon("amqp").find().await, Ok(("h4".to_string(), 31_004)));
        assert_eq!(marathon("staged").find().await, Ok(("h5".to_string(), 31_005)), "better than none");
        let error = marathon("other").find().await.unwrap_err().to_string();
        assert!(error.contains("404"), "{error}");
    }
}

//! The settings of `client-web` and `logdb`, one row each. [`super::node_rows`] explains the form of a row.

use std::path::PathBuf;
use std::sync::Arc;

use client_cli::exit::Failure;
use http_service::{Authority, Certificate, HttpSecurity, People, Renewal};
use logdb::LogStoreSettings;
use node::settings::is_loopback;

use super::check;
use super::flags::Flags;
use super::node_rows::{
    ALLOWED_HOSTS, CERTIFICATE_MS, LOGGER_URL, TLS_AUTO, TLS_CA, TLS_CA_KEY, TLS_CERT, TLS_KEY, TLS_OPTIONAL,
    TOKEN, logger_url,
};
use super::row::{ACCESS, OPTIONS};
use super::row::{FlagValue as _, Given, flag, rows, setting};
use super::values::Values;

rows! {
    table ClientWebRows;

    /// Name in the log [default: the host name]
    NAME: String = setting::<String>("node.name").flag(OPTIONS, "name", "NAME")
        .check(|name| check::name(name.unwrap_or_else(|| check::host_name().unwrap_or_default())));
    // The program gives the default.
    /// Address for HTTP
    LISTEN: (String, u16) = setting::<String>("node.listen").flag(OPTIONS, "listen", "HOST:PORT")
        .check(|address| check::host_and_port(&address.unwrap_or_default()));
    // The default is the nodes that `up` starts.
    /// Nodes that receive the requests [default: ports 3002, 3004, 3005 and 3006 of 127.0.0.1]
    ///
    /// 1 to 64, asked in turn until one answers.
    WEB_SERVERS: Vec<String> = setting("client-web.servers").flag(OPTIONS, "servers", "URL,…")
        .default([3002, 3004, 3005, 3006].map(|port| format!("http://127.0.0.1:{port}")).into());
    /// Folder for its own log lines [default: none, they are kept in memory]
    ///
    /// With it, the log store can fetch the lines of earlier runs.
    WEB_DATA: Option<PathBuf> = setting("client-web.data").flag(OPTIONS, "data", "DIR").place(1);
    ALLOWED_HOSTS;
    /// Let other machines connect without a token
    INSECURE: bool = setting("http.insecure").flag(ACCESS, "insecure", "true|false").default(false);
    TOKEN;
    TLS_CA;
    TLS_CERT;
    TLS_KEY;
    TLS_AUTO;
    TLS_CA_KEY;
    TLS_OPTIONAL;
    /// Log store in which the pages search
    LOG_STORE: Option<String> = setting("logs.store").flag(OPTIONS, "logdb", "http://HOST:PORT")
        .check_if_set(check::http_address);
    /// Log store that receives its own log lines [default: $LOGGER_URL]
    LOGGER: Option<String> = setting("logs.logger").flags(OPTIONS, [flag("logger", "tcp://HOST:PORT")], logger_url)
        .other_variable(LOGGER_URL)
        .check_if_set(check::tcp_address);
    /// Allow /stop, which simulates a crash
    CHAOS: bool = setting("chaos.enabled").flag(ACCESS, "chaos", "true|false").default(false);
}

rows! {
    table LogdbRows;

    NAME;
    LISTEN;
    /// Address that receives log lines (ZeroMQ PULL) [default: tcp://127.0.0.1:9995]
    ///
    /// An address beyond loopback needs `--insecure`.
    PULL: String = setting("logdb.pull").flag(OPTIONS, "pull", "tcp://HOST:PORT")
        .default("tcp://127.0.0.1:9995".into());
    /// Database of the lines [default: sqlite:/var/lib/understudy/logs.sqlite]
    ///
    /// A private socket is beside it, in `logs.sqlite.port/`.
    DATABASE: PathBuf = setting("logdb.database").flag(OPTIONS, "database", "sqlite:PATH")
        .default("sqlite:/var/lib/understudy/logs.sqlite".into()).check(database);
    /// Text file that receives each line too [default: $LOGGER_DIR/logs if that is set]
    ///
    /// It is rotated to `FILE.1` at 256 MiB.
    FILE: Option<PathBuf> = setting("logdb.file").flags(OPTIONS, [PathBuf::parsed(flag("file", "FILE"))], text_file);
    /// Any node, such as http://127.0.0.1:3002; all nodes of its cluster are asked for missing lines
    SERVERS: Vec<String> = setting("logdb.servers").flag(OPTIONS, "servers", "URL,…")
        .default(Vec::new()).check(sources);
    /// Other processes to ask for missing lines, such as client-web
    ///
    /// Up to 256. A node counts as in `logdb.servers`.
    SOURCES: Vec<String> = setting("logdb.sources").flag(OPTIONS, "sources", "URL,…")
        .default(Vec::new()).check(sources);
    ALLOWED_HOSTS;
    INSECURE;
    TOKEN;
    TLS_CA;
    TLS_CERT;
    TLS_KEY;
    TLS_AUTO;
    TLS_CA_KEY;
    TLS_OPTIONAL;
    CHAOS;
}

/// Flags of `client-web`.
pub(crate) type ClientWebFlags = Flags<ClientWebRows>;
/// Flags of `logdb`.
pub(crate) type LogdbFlags = Flags<LogdbRows>;

/// Settings that client-web and logdb share.
#[derive(Debug)]
pub(crate) struct ServiceSettings {
    /// The name of the service.
    pub(crate) name: String,
    /// Host that the HTTP server binds.
    pub(crate) host: String,
    /// Port of the HTTP server.
    pub(crate) port: u16,
    /// Accepted `Host` names, in addition to IP literals and `localhost`.
    pub(crate) hosts: Vec<String>,
    /// If true, addresses beyond loopback are allowed without a token.
    pub(crate) insecure: bool,
    /// If true, `/stop` is enabled.
    pub(crate) chaos: bool,
    /// Tokens and TLS.
    pub(crate) security: HttpSecurity,
}

/// The settings of client-web.
#[derive(Debug)]
pub(crate) struct ClientWebSettings {
    /// Name, address and access settings.
    pub(crate) service: ServiceSettings,
    /// Nodes that requests are forwarded to.
    pub(crate) servers: Vec<String>,
    /// Log store that is asked for lines: `http://HOST:PORT`.
    pub(crate) logdb: Option<String>,
    /// Log store that receives this program's lines: `tcp://HOST:PORT`.
    pub(crate) logger: Option<String>,
    /// Folder for its own lines.
    pub(crate) data: Option<PathBuf>,
}

impl ClientWebFlags {
    /// Reads and checks the settings.
    pub(crate) fn read(&self) -> Result<ClientWebSettings, Failure> {
        let values = self.values(vec![(LISTEN.row.key.into(), "127.0.0.1:3001".into())])?;
        Ok(ClientWebSettings {
            service: service(&values)?,
            servers: values.get(&WEB_SERVERS)?,
            logdb: values.get(&LOG_STORE)?,
            logger: values.get(&LOGGER)?,
            data: values.get(&WEB_DATA)?,
        })
    }
}

impl LogdbFlags {
    /// Reads and checks the settings. The second value is true if addresses beyond loopback are allowed.
    pub(crate) fn read(&self) -> Result<(LogStoreSettings, bool), Failure> {
        let values = self.values(vec![(LISTEN.row.key.into(), "127.0.0.1:3003".into())])?;
        let ServiceSettings { name, host, port, hosts, insecure, chaos, security } = service(&values)?;
        let pull = values.get(&PULL)?;
        check::tcp_host(&pull)
            .and_then(|host| on_loopback(&host, "this port has no access control", insecure))
            .map_err(|why| PULL.invalid(why))?;
        let settings = LogStoreSettings {
            name,
            listen_host: host,
            http_port: port,
            pull,
            database: values.get(&DATABASE)?,
            file: values.get(&FILE)?,
            chaos,
            allowed_hosts: hosts,
            security,
            sources: [values.get(&SERVERS)?, values.get(&SOURCES)?].concat(),
        };
        Ok((settings, insecure))
    }
}

fn service(values: &Values) -> Result<ServiceSettings, Failure> {
    let (host, port) = values.get(&LISTEN)?;
    let name = values.get(&NAME)?;
    let (insecure, security) =
        (values.get(&INSECURE)?, security(values, [name.clone(), host.clone()], false)?);
    on_loopback(&host, "its HTTP requires no token (--token-file)", insecure || security.tokens.is_some())
        .map_err(|why| LISTEN.invalid(why))?;
    let mut hosts = vec![name.clone(), check::host_name().unwrap_or_default(), host.clone()];
    hosts.extend(values.get(&ALLOWED_HOSTS)?);
    Ok(ServiceSettings { name, host, port, hosts, insecure, chaos: values.get(&CHAOS)?, security })
}

/// Tokens and TLS, which nodes have too. `hosts` are names of the process. `has_signers`: it knows nodes that sign its certificate.
pub(super) fn security(
    values: &Values,
    hosts: [String; 2],
    has_signers: bool,
) -> Result<HttpSecurity, Failure> {
    let renewal = renewal(values, hosts, has_signers)?;
    let certificate = match (values.get(&TLS_CERT)?, values.get(&TLS_KEY)?) {
        (None, None) => renewal.as_deref().map(Renewal::certificate),
        _ if renewal.is_some() => return Err(TLS_AUTO.invalid("excludes http.tls_cert and http.tls_key")),
        (Some(chain), Some(key)) => {
            Some(Certificate::read(&chain, &key).map_err(|why| TLS_CERT.invalid(why))?)
        }
        (Some(_), None) => {
            return Err(TLS_CERT.invalid("needs its private key: --tls-key, or http.tls_key".to_string()));
        }
        (None, Some(_)) => {
            return Err(TLS_KEY.invalid("needs its certificate: --tls-cert, or http.tls_cert".to_string()));
        }
    };
    let (tokens, authorities) = (values.get(&TOKEN)?, values.get(&TLS_CA)?.unwrap_or_default());
    let (people, is_tls_optional) = (People::default(), values.get(&TLS_OPTIONAL)?);
    Ok(HttpSecurity {
        tokens,
        people,
        members_role: None,
        certificate,
        renewal,
        is_tls_optional,
        authorities,
    })
}

fn renewal(values: &Values, hosts: [String; 2], has_signers: bool) -> Result<Option<Arc<Renewal>>, Failure> {
    if !values.get(&TLS_AUTO)? {
        return Ok(None);
    }
    let certificate = values.text(TLS_CA.row.key);
    let certificate =
        certificate.ok_or_else(|| TLS_AUTO.invalid("needs the authority: --ca-file, or http.tls_ca"))?;
    let authority = match values.get(&TLS_CA_KEY)? {
        Some(key) => {
            Some(Authority::read(certificate.as_ref(), &key).map_err(|why| TLS_CA_KEY.invalid(why))?)
        }
        None if has_signers => None,
        None => {
            return Err(TLS_AUTO.invalid("needs the key of the authority: --ca-key-file, or http.tls_ca_key"));
        }
    };
    let hosts = hosts.into_iter().chain(check::host_name()).chain(values.get(&ALLOWED_HOSTS)?).collect();
    let renewal = Renewal::new(authority, hosts, values.get(&CERTIFICATE_MS)?);
    Ok(Some(Arc::new(renewal.map_err(|why| TLS_AUTO.invalid(why))?)))
}

/// Refuses a host beyond loopback unless it `is_allowed`, because the whole network could use the port.
fn on_loopback(host: &str, why: &str, is_allowed: bool) -> Result<(), String> {
    match is_allowed || is_loopback(host) {
        true => Ok(()),
        false => Err(format!("{host} is beyond loopback and {why}; --insecure allows it")),
    }
}

/// The log store's text file: the flag or its variable, otherwise `logs` in `LOGGER_DIR`.
fn text_file(given: &Given) -> Option<PathBuf> {
    given.one("file").or_else(|| Some(PathBuf::from((given.variable)("LOGGER_DIR")?).join("logs")))
}

/// Checks the addresses that are asked for lines.
fn sources(urls: Vec<String>) -> Result<Vec<String>, String> {
    let max = logdb::limits::FETCH_SOURCES;
    if urls.len() > max {
        return Err(format!("must have at most {max} addresses, these are {}", urls.len()));
    }
    urls.into_iter().map(check::http_address).collect()
}

/// The file in `sqlite:PATH`.
fn database(url: String) -> Result<PathBuf, String> {
    match url.strip_prefix("sqlite:").map(|rest| rest.strip_prefix("//").unwrap_or(rest)) {
        Some(path) if !path.is_empty() && !path.starts_with(':') => Ok(PathBuf::from(path)),
        _ if url.starts_with("postgres") => {
            Err("PostgreSQL is not supported by this version yet".to_string())
        }
        _ => Err(format!("must be sqlite:PATH, this is {url:?}")),
    }
}

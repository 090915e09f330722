//! `client-web`: serves the pages and the API on one port and forwards requests to a node that answers.

use std::sync::Arc;
use std::time::Duration;

use client_cli::exit::{Exit, Failure, Outcome};
use client_cli::output;
use client_web::ClientWeb;
use http_service::{StopSwitch, shutdown_signal};
use logdb::Log;

use crate::commands::servers::start;
use crate::settings::{ClientWebFlags, ClientWebSettings};

/// Node number shown on consoles. The numbers of nodes begin with 1.
const NUMBER: u32 = 0;
/// Time limit for sending the last log lines.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_millis(500);

/// Serves until a signal.
pub(crate) fn run(flags: &ClientWebFlags) -> Outcome {
    let settings = flags.read()?;
    if settings.service.insecure && settings.service.security.tokens.is_none() {
        output::print_notice("understudy: --insecure: whoever reaches this port can control the cluster");
    }
    if flags.leash() {
        start::end_with_parent("client-web")?;
    }
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build();
    let runtime = runtime.map_err(|cause| Failure::error(format!("starting client-web: {cause}")))?;
    let outcome = runtime.block_on(serve_until_signal(settings));
    runtime.shutdown_timeout(SHUTDOWN_TIMEOUT);
    outcome
}

async fn serve_until_signal(settings: ClientWebSettings) -> Outcome {
    let ClientWebSettings { service, servers, logdb, logger, data } = settings;
    let address = format!("{}:{}", service.host, service.port);
    let listener = http_service::listen(&address).await.map_err(|error| Failure::error(error.to_string()))?;
    let console = logdb::stdout_console();
    if let Some(data) = &data {
        // Other users of this machine must not read lines about jobs.
        let private = std::fs::create_dir_all(data).and_then(|()| system::folders::keep_private(data));
        private
            .map_err(|cause| Failure::error(format!("preparing the folder {}: {cause}", data.display())))?;
        service.security.people.keep_in(data.join(http_service::PEOPLE_FILE));
    }
    let folder = data.map(|data| data.join(logdb::LOG_FOLDER));
    let log = Log::open(&service.name, folder.as_deref(), Some(console));
    let log = log.map_err(|error| Failure::error(error.to_string()))?;
    log.set_number(NUMBER);
    logdb::diagnostics::send_to(&log);
    let stop_switch = Arc::new(StopSwitch::default());
    let ship = |endpoint: String| {
        logdb::Shipper::start(&log, &endpoint, logdb::OtherLogger::at(&endpoint), stop_switch.watch())
    };
    let shipper = logger.map(ship).transpose().map_err(usage)?;
    let program = ClientWeb {
        servers,
        logdb,
        hosts: service.hosts,
        port: service.port,
        chaos: service.chaos,
        security: service.security,
        log: log.clone(),
        stop_switch,
    };
    let app = client_web::app(program).map_err(usage)?;
    let closing_log = log.clone();
    let shutdown = async move {
        shutdown_signal().await;
        closing_log.close();
    };
    http_service::serve(listener, app, Box::pin(shutdown)).await;
    if let Some(shipper) = shipper {
        shipper.end(SHUTDOWN_TIMEOUT);
    }
    log.flush(SHUTDOWN_TIMEOUT);
    Ok(Exit::Ok)
}

fn usage(error: impl std::fmt::Display) -> Failure {
    Failure::usage(error.to_string())
}

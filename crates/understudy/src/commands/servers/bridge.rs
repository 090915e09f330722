//! `bridge lab`, `bridge zmq` and `bridge amqp`: connect the cluster with programs that do not know its API.

use std::sync::Arc;
use std::time::Duration;

use bridge::amqp::{self, AmqpSettings, ServiceDiscovery};
use bridge::lab::{self, LabBridgeSettings};
use bridge::pattern::{self, PatternSettings, SocketPattern, Template};
use bridge::{LogFn, StopSignal, ZmqAddress, limits};
use clap::{ArgGroup, Args, Subcommand};
use client_cli::client::{self, ClientFlags};
use client_cli::exit::{Exit, Failure, Outcome};
use client_cli::terminal::parse_duration;
use client_cli::{output, warnings};
use protocol::{Warning, WarningCode};
use system::StepError;
use tokio::signal::unix::{SignalKind, signal};

use crate::settings::host_name;

/// Subcommands of `bridge`.
#[derive(Debug, Subcommand)]
pub(crate) enum BridgeCommand {
    /// Forward requests from one ZeroMQ broker to another
    Lab(LabFlags),
    /// Turn the messages of a ZeroMQ program into jobs
    Zmq(ZmqFlags),
    /// Turn the messages of an AMQP queue into jobs
    Amqp(AmqpFlags),
}

/// Two brokers and the classes between them.
#[derive(Debug, Args)]
#[command(override_usage = "understudy bridge lab WORKERS_URL CLIENTS_URL --class CLASS... [OPTIONS]")]
pub(crate) struct LabFlags {
    /// Port for workers of the broker that the requests come from, such as tcp://HOST:9999
    #[arg(value_name = "WORKERS_URL")]
    workers: String,
    /// Port for clients of the broker that the requests go to, such as tcp://HOST:9998
    #[arg(value_name = "CLIENTS_URL")]
    clients: String,
    /// Classes to forward
    #[arg(long = "class", value_name = "CLASS", required = true, num_args = 1..)]
    classes: Vec<String>,
    /// Delay added to each request, in milliseconds: half of it on each way
    #[arg(long, value_name = "MS", default_value_t = 0)]
    delay: u64,
    /// Requests of a class at the same time
    #[arg(long, value_name = "N", default_value_t = 4)]
    lanes: usize,
    /// Time limit for the second broker; then the reply is `ERROR patience`
    #[arg(long, value_name = "DURATION", default_value = "1m", value_parser = parse_duration)]
    patience: Duration,
}

/// Where tasks come from and where their results go.
#[derive(Debug, Args)]
#[command(
    group = ArgGroup::new("ends").required(true).args(["pull", "pair"]),
    override_usage = "understudy bridge zmq --pull URL --push URL --class CLASS [OPTIONS]\n       \
                      understudy bridge zmq --pair URL --class CLASS [OPTIONS]"
)]
pub(crate) struct ZmqFlags {
    /// Address of the tasks (ZeroMQ PULL); with the host * the bridge listens there
    #[arg(long, value_name = "URL", requires = "push", value_parser = ZmqAddress::read)]
    pull: Option<ZmqAddress>,
    /// Address for the results, one message for each task (ZeroMQ PUSH)
    #[arg(long, value_name = "URL", requires = "pull", value_parser = ZmqAddress::read)]
    push: Option<ZmqAddress>,
    /// Address of a single peer, which gets the results in order (ZeroMQ PAIR)
    #[arg(long, value_name = "URL", conflicts_with = "push", value_parser = ZmqAddress::read)]
    pair: Option<ZmqAddress>,
    /// Class of the jobs
    #[arg(long, value_name = "CLASS")]
    class: String,
    /// Payload of the jobs; {} stands for the task
    #[arg(long, value_name = "TEXT", default_value = "{}", value_parser = Template::read)]
    template: Template,
    /// Open jobs at the same time
    #[arg(long, value_name = "N", default_value_t = limits::CONCURRENCY_DEFAULT)]
    concurrency: usize,
}

/// The queue, and where its messages and their results go.
#[derive(Debug, Args)]
#[command(override_usage = "understudy bridge amqp --queue QUEUE --class CLASS [OPTIONS]")]
pub(crate) struct AmqpFlags {
    /// Server: amqp://[USER:PASSWORD@]HOST[:PORT][/VHOST], or amqps://… for TLS
    #[arg(long, value_name = "URL", default_value = "amqp://localhost")]
    url: String,
    /// Queue to read; a missing one is declared durable
    #[arg(long, value_name = "QUEUE")]
    queue: String,
    /// Class of the jobs; the body of a message is the payload
    #[arg(long, value_name = "CLASS")]
    class: String,
    /// Unacknowledged messages, but never more than the class has slots
    #[arg(long, value_name = "N", default_value_t = limits::CONCURRENCY_DEFAULT)]
    prefetch: usize,
    /// Queue for messages whose jobs failed [default: reject them]
    #[arg(long, value_name = "QUEUE")]
    dead: Option<String>,
    /// Send the output to the queue that the message names in `reply_to`
    #[arg(long)]
    reply: bool,
    /// Marathon application that runs the server, looked up before each connection
    #[arg(long, value_name = "marathon://HOST:PORT/APP", conflicts_with = "discover_cmd", value_parser = ServiceDiscovery::marathon)]
    discover: Option<ServiceDiscovery>,
    /// Command that prints HOST:PORT of the server, run before each connection
    #[arg(long, value_name = "COMMAND")]
    discover_cmd: Option<String>,
}

/// Serves until a signal. A second signal stops the bridge at once.
pub(crate) fn run(command: &BridgeCommand, common: ClientFlags) -> Outcome {
    match command {
        BridgeCommand::Lab(flags) => lab(flags),
        BridgeCommand::Zmq(flags) => zmq(flags, common),
        BridgeCommand::Amqp(flags) => amqp(flags, common),
    }
}

fn lab(flags: &LabFlags) -> Outcome {
    let settings = flags.settings(&host_name()?).map_err(|error| Failure::usage(error.to_string()))?;
    let stop = stop_by_signals()?;
    lab::run(&settings, &stop, &|line| print_line(line))
        .map_err(|error| Failure::error(error.to_string()))?;
    Ok(Exit::Ok)
}

impl LabFlags {
    fn settings(&self, host: &str) -> Result<LabBridgeSettings, StepError> {
        LabBridgeSettings::new(&self.workers, &self.clients, &self.classes, self.lanes, host)?
            .with_delay(Duration::from_millis(self.delay))?
            .with_patience(self.patience)
    }
}

fn zmq(flags: &ZmqFlags, common: ClientFlags) -> Outcome {
    let settings =
        PatternSettings::new(flags.pattern()?, &flags.class, flags.template.clone(), flags.concurrency)
            .map_err(|error| Failure::usage(error.to_string()))?;
    match serve(common, async |api, stop, log| pattern::run(&settings, api, stop, log).await)? {
        0 => Ok(Exit::Ok),
        unanswered => {
            Err(Failure::error(format!("{unanswered} tasks are left without an answer; their jobs go on")))
        }
    }
}

fn amqp(flags: &AmqpFlags, common: ClientFlags) -> Outcome {
    let settings = flags.settings().map_err(|error| Failure::usage(error.to_string()))?;
    if let Some(warning) = flags.warning() {
        warnings::print(&[warning.into()]);
    }
    let left = serve(common, async |api, stop, log| amqp::run(&settings, api, stop, log).await)?;
    if left > 0 {
        print_line(&format!("{left} messages went back to the queue; their jobs go on"));
    }
    Ok(Exit::Ok)
}

/// Runs a bridge that submits jobs. Returns how many of its tasks were left open.
fn serve<E: ToString>(
    common: ClientFlags,
    bridge: impl AsyncFnOnce(client::ApiClient, &StopSignal, LogFn) -> Result<usize, E>,
) -> Result<usize, Failure> {
    let api = client::create(common.server, common.token_file.as_deref())?;
    let stop = stop_by_signals()?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(start_error)?;
    let left = runtime.block_on(bridge(api, &stop, Arc::new(print_line)));
    runtime.shutdown_background();
    left.map_err(|error| Failure::error(error.to_string()))
}

impl AmqpFlags {
    /// AMQP has no way to ask whether a queue has a dead-letter exchange, so only `--dead` is known to keep messages.
    fn warning(&self) -> Option<Warning> {
        if self.dead.is_some() {
            return None;
        }
        Some(WarningCode::NoDeadLetters.with(format!(
            "the message of a failed job is deleted unless the queue {} has a dead-letter exchange; \
             add --dead QUEUE, or give the queue such an exchange and add --no-warn {}",
            self.queue,
            WarningCode::NoDeadLetters.name(),
        )))
    }

    fn settings(&self) -> Result<AmqpSettings, StepError> {
        let settings = AmqpSettings::new(&self.url, &self.queue, &self.class, self.prefetch)?;
        let command = || self.discover_cmd.clone().map(ServiceDiscovery::Command);
        let discover = self.discover.clone().or_else(command);
        Ok(settings
            .with_dead_letters(self.dead.as_deref())?
            .with_replies(self.reply)
            .with_discovery(discover))
    }
}

impl ZmqFlags {
    fn pattern(&self) -> Result<SocketPattern, Failure> {
        match (&self.pull, &self.push, &self.pair) {
            (Some(pull), Some(push), None) => {
                Ok(SocketPattern::Batch { pull: pull.clone(), push: push.clone() })
            }
            (None, None, Some(pair)) => Ok(SocketPattern::Pair(pair.clone())),
            _ => Err(Failure::usage("either --pull and --push, or --pair")),
        }
    }
}

/// Creates a stop signal that SIGTERM and Ctrl-C set.
fn stop_by_signals() -> Result<StopSignal, Failure> {
    let stop = StopSignal::new().map_err(start_error)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(start_error)?;
    let stop_signal = stop.clone();
    // The handlers are installed before anything else starts, so that no signal is missed.
    let (mut term, mut interrupt) = {
        let _guard = runtime.enter();
        (
            signal(SignalKind::terminate()).map_err(start_error)?,
            signal(SignalKind::interrupt()).map_err(start_error)?,
        )
    };
    let listen = move || {
        runtime.block_on(async {
            loop {
                tokio::select! {
                    _ = term.recv() => {}
                    _ = interrupt.recv() => {}
                }
                stop_signal.signal();
                print_line("ends when what is under way is done, or in 10 s; again: at once");
            }
        });
    };
    std::thread::Builder::new().name("signals".to_string()).spawn(listen).map_err(start_error)?;
    Ok(stop)
}

fn start_error(cause: std::io::Error) -> Failure {
    Failure::error(format!("starting the bridge: {cause}"))
}

fn print_line(line: &str) {
    output::print_notice(&format!("understudy bridge: {line}"));
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;

    #[derive(Debug, clap::Parser)]
    struct Line {
        #[command(subcommand)]
        command: BridgeCommand,
    }

    fn parse(args: &[&str]) -> Result<BridgeCommand, String> {
        let line = Line::try_parse_from(["bridge"].iter().chain(args));
        line.map(|line| line.command).map_err(|error| error.to_string())
    }

    #[test]
    fn a_bridge_of_the_lab_is_what_worcli_was_with_more_words() {
        let brokers = ["lab", "tcp://a:9999", "tcp://b:9998"];
        let args = [&brokers[..], &["--delay", "1200", "--class", "A", "B", "--class", "ñ", "--lanes", "2"]];
        let BridgeCommand::Lab(flags) = parse(&args.concat()).unwrap() else { panic!("it is lab") };
        assert_eq!(flags.classes, ["A", "B", "ñ"]);
        assert_eq!((flags.delay, flags.lanes, flags.patience), (1_200, 2, Duration::from_secs(60)));
        assert!(flags.settings("h").is_ok());
        assert!(parse(&brokers).unwrap_err().contains("--class"));
        let args = [&brokers[..], &["--class", "A", "--lanes", "65"]].concat();
        let BridgeCommand::Lab(flags) = parse(&args).unwrap() else { panic!("it is lab") };
        assert!(flags.settings("h").unwrap_err().to_string().contains("lanes: 1 to 64"));
    }

    #[test]
    fn a_bridge_to_a_queue_needs_its_name_and_a_class() {
        let minimal = ["amqp", "--queue", "q", "--class", "C"];
        let BridgeCommand::Amqp(flags) = parse(&minimal).unwrap() else { panic!("it is amqp") };
        assert_eq!((flags.url.as_str(), flags.prefetch), ("amqp://localhost", 64));
        assert!(flags.settings().is_ok());
        for (args, part) in [
            (&["--discover", "marathon://m:8080/amqp", "--discover-cmd", "x"][..], "cannot be used with"),
            (&["--discover", "m:8080"], "must be marathon://HOST:PORT/APP"),
        ] {
            let message = parse(&[&minimal[..], args].concat()).unwrap_err();
            assert!(message.contains(part), "{args:?}: {message}");
        }
        assert!(parse(&minimal[..3]).unwrap_err().contains("--class"));
    }

    #[test]
    fn a_bridge_without_a_queue_for_failures_warns_with_both_remedies() {
        let warning = |more: &[&str]| {
            let args = [&["amqp", "--queue", "q", "--class", "C"], more].concat();
            let BridgeCommand::Amqp(flags) = parse(&args).unwrap() else { panic!("it is amqp") };
            flags.warning()
        };
        let text = warning(&[]).unwrap().text;
        assert!(text.contains("--dead QUEUE") && text.contains("dead-letter exchange"), "{text}");
        assert_eq!(warning(&["--dead", "failed"]), None);
    }

    #[test]
    fn a_bridge_has_a_ventilator_and_a_sink_or_one_peer() {
        let batch = ["zmq", "--pull", "tcp://vent:5557", "--push", "tcp://*:5558", "--class", "sleep"];
        let BridgeCommand::Zmq(flags) = parse(&batch).unwrap() else { panic!("it is zmq") };
        let SocketPattern::Batch { pull, push } = flags.pattern().unwrap() else { panic!("it is a batch") };
        assert_eq!((pull.binds(), push.binds(), flags.concurrency), (false, true, 64));
        let pair = ["zmq", "--pair", "tcp://*:5560", "--class", "C", "--template", "{}ms"];
        let BridgeCommand::Zmq(flags) = parse(&pair).unwrap() else { panic!("it is zmq") };
        assert!(matches!(flags.pattern().unwrap(), SocketPattern::Pair(_)));
        for (args, part) in [
            (&["zmq", "--class", "C"][..], "--pair"),
            (&["zmq", "--pull", "tcp://a:1", "--class", "C"], "--push"),
            (&["zmq", "--push", "tcp://a:1", "--class", "C"], "--pull"),
            (&[&pair[..], &["--push", "tcp://a:1"]].concat(), "--push"),
            (&["zmq", "--pair", "a:1", "--class", "C"], "must be tcp://HOST:PORT"),
            (&["zmq", "--pair", "tcp://*:1", "--class", "C", "--template", "ms"], "has no {}"),
            (&["zmq", "--pair", "tcp://*:1"], "--class"),
        ] {
            let message = parse(args).unwrap_err();
            assert!(message.contains(part), "{args:?}: {message}");
        }
    }
}

//! `listen`: subscribes to the events of nodes and serves them, without being a member of the cluster.

use clap::Args;
use clap::builder::BoolishValueParser;
use client_cli::exit::{Exit, Failure, Outcome};
use client_cli::output;
use node::pubsub::{RelaySettings, URLS, run_station};
use node::settings::is_loopback;

use crate::commands::servers::start;
use crate::settings::{host_and_port, host_name, invalid, tcp_host};

/// Flags of `listen`, each also a variable of the environment.
#[derive(Clone, Debug, Args)]
pub(crate) struct ListenFlags {
    /// Event ports of nodes, or of another `listen`: tcp://HOST:PORT
    #[arg(required = true, value_name = "URL")]
    urls: Vec<String>,
    /// Address for HTTP
    #[arg(long, env = "UNDERSTUDY_LISTEN", value_name = "HOST:PORT", default_value = "127.0.0.1:3010")]
    listen: String,
    /// Address at which the received events are published again [default: none]
    #[arg(long, env = "UNDERSTUDY_PUBLISH", value_name = "tcp://HOST:PORT")]
    publish: Option<String>,
    /// Allow a non-loopback address, although these ports have no access control
    #[arg(long, env = "UNDERSTUDY_INSECURE", value_name = "true|false", hide_possible_values = true, num_args = 0..=1, require_equals = true, default_missing_value = "true", default_value = "false", hide_default_value = true, value_parser = BoolishValueParser::new())]
    insecure: bool,
    /// End when standard input ends
    #[arg(long, hide = true)]
    leash: bool,
}

/// Serves until a signal.
pub(crate) fn run(flags: &ListenFlags) -> Outcome {
    logdb::diagnostics::print_with(output::print_notice);
    let settings = settings(flags)?;
    if flags.insecure {
        output::print_notice("understudy: --insecure: whoever reaches these ports can read all events");
    }
    if flags.leash {
        start::end_with_parent("the listener")?;
    }
    output::print_notice(&format!("the view is at http://{}/api/v1/views", settings.listen));
    run_station(settings).map_err(|error| Failure::error(error.to_string()))?;
    Ok(Exit::Ok)
}

fn settings(flags: &ListenFlags) -> Result<RelaySettings, Failure> {
    if flags.urls.len() > URLS {
        return Err(Failure::usage(format!("{} URLs are given, the limit is {URLS}", flags.urls.len())));
    }
    for url in &flags.urls {
        tcp_host(url).map_err(|why| invalid("URL", why))?;
    }
    let (listen_host, _) = host_and_port(&flags.listen).map_err(|why| invalid("listen", why))?;
    check_exposure(flags, "listen", &listen_host)?;
    if let Some(publish) = &flags.publish {
        check_exposure(flags, "publish", &tcp_host(publish).map_err(|why| invalid("publish", why))?)?;
    }
    Ok(RelaySettings {
        urls: flags.urls.clone(),
        listen: flags.listen.clone(),
        publish: flags.publish.clone(),
        allowed_hosts: vec![host_name().unwrap_or_default(), listen_host],
    })
}

fn check_exposure(flags: &ListenFlags, setting: &str, host: &str) -> Result<(), Failure> {
    if flags.insecure || is_loopback(host) {
        return Ok(());
    }
    let why = "these ports have no access control";
    Err(invalid(setting, format!("{host} is beyond loopback and {why}: add --insecure to allow it")))
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;

    #[derive(clap::Parser)]
    struct Line {
        #[command(flatten)]
        flags: ListenFlags,
    }

    fn read(args: &[&str]) -> Result<RelaySettings, String> {
        let line = Line::try_parse_from(["listen"].iter().chain(args)).map_err(|error| error.to_string())?;
        settings(&line.flags).map_err(|failure| failure.message)
    }

    #[test]
    fn defaults_are_those_of_the_documents() {
        let settings = read(&["tcp://127.0.0.1:9997", "tcp://b:10097"]).unwrap();
        assert_eq!(settings.urls, ["tcp://127.0.0.1:9997", "tcp://b:10097"]);
        assert_eq!((settings.listen.as_str(), settings.publish), ("127.0.0.1:3010", None));
    }

    #[test]
    fn what_cannot_be_meant_is_named() {
        let url = "tcp://127.0.0.1:9997";
        for (args, part) in [
            (&[][..], "URL"),
            (&["127.0.0.1:9997"], "setting URL: must be tcp://HOST:PORT"),
            (&["tcp://127.0.0.1"], "setting URL: must be HOST:PORT"),
            (&[url, "--listen", "0.0.0.0:3010"], "setting listen: 0.0.0.0 is beyond loopback"),
            (&[url, "--publish", "tcp://0.0.0.0:1"], "setting publish: 0.0.0.0 is beyond loopback"),
            (&[url, "--publish", "127.0.0.1:1"], "setting publish: must be tcp://HOST:PORT"),
        ] {
            let message = read(args).unwrap_err();
            assert!(message.contains(part), "{args:?}: {message}");
        }
        assert!(read(&[url, "--listen", "0.0.0.0:1", "--publish", "tcp://0.0.0.0:2", "--insecure"]).is_ok());
    }
}

//! `--advertise` for a node that is set up already.

use std::net::IpAddr;
use std::path::Path;

use api_types::NodeChange;
use client_cli::exit::{Exit, Failure, Outcome};
use client_cli::output;
use node::own_address::{Guess, MissingAddress};
use node::settings::Settings;

use super::{first_start, machine};
use crate::settings::{self, SettingsFile, host_and_port};

/// Writes the host to the settings, where it counts as set by the operator. Returns false if it was so before.
pub(super) fn set(file: &Path, host: &str) -> Result<bool, Failure> {
    let is_any = host.trim_matches(['[', ']']).parse().is_ok_and(|ip: IpAddr| ip.is_unspecified());
    let Some(host) = settings::host(host.to_string()).ok().filter(|_| !is_any) else {
        let why = format!("must be a name or an address of this machine, without a port; this is {host:?}");
        return Err(settings::invalid("node.advertise", why));
    };
    let before = SettingsFile::read(file)?;
    let is_new = before.text("node.advertise") != Some(&host);
    if is_new {
        machine::change_setting(file, "node", "advertise", host.as_str().into())?;
    }
    // The node could not start with a listening address that the machine has lost.
    if let Ok((listening, port)) = host_and_port(before.text("node.listen").unwrap_or_default())
        && before.text("node.advertise") == Some(&listening)
        && MissingAddress::find(&listening).is_some()
    {
        machine::change_setting(file, "node", "listen", format!("{host}:{port}").into())?;
    }
    let data = Path::new(before.text("node.data").unwrap_or_default());
    let was_guessed = Guess::remove(data)
        .map_err(|error| Failure::error(format!("changing the data folder {}: {error}", data.display())))?;
    Ok(is_new || was_guessed)
}

/// Has the running node of this machine restart in place. `how` ends the sentence that says so.
pub(super) fn restart(settings: &Settings, how: &str) -> Outcome {
    let ask = async {
        let client = first_start::local_client(settings)?;
        client.post::<NodeChange>("/api/v1/nodes/self/restart").await
    };
    if let Err(Failure { message, .. }) = client_cli::block_on(ask) {
        return Err(Failure::error(format!(
            "the change is saved, but the node was not restarted: {message}; stop it and start it again"
        )));
    }
    output::line(&format!("{} restarts {how}.", settings.name))?;
    Ok(Exit::Ok)
}

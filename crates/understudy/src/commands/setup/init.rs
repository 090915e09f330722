//! `init`: sets up the first machine of a cluster, and runs its node.

use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};

use clap::Args;
use client_cli::exit::{Failure, Outcome};
use http_service::{Authority, secret};
use node::own_address::Guess;
use system::network::{host_of, main_address, own_addresses, resolve};
use transport::ClusterKey;

use super::first_start::SetUp;
use super::node_files::{NodeFiles, Secrets, SetupFlags, Typed};
use super::takeover;
use crate::commands::maintenance::restore::NEW_LOGINS;
use crate::commands::maintenance::secrets_key;
use crate::settings::host_name;

/// The first node.
#[derive(Debug, Args)]
pub(crate) struct InitFlags {
    /// Begin with a copy of these jobs: the folder of `up --dir`, a data folder, or a backup
    #[arg(long, value_name = "PATH")]
    from: Option<PathBuf>,
    #[command(flatten)]
    setup: SetupFlags,
}

/// Runs `init`.
pub(crate) fn run(flags: &InitFlags) -> Outcome {
    let mut node = NodeFiles::plan(&flags.setup, false)?;
    if node.settings.is_on("node.ephemeral") {
        return Err(Failure::usage(
            "an ephemeral node cannot begin a cluster; add one with `understudy join`",
        ));
    }
    match (node.is_set_up()?, &flags.from) {
        (true, None) => return node.start_again(Typed::Init),
        (true, Some(_)) => {
            return Err(Failure::error(format!(
                "this machine is set up already ({}), and jobs are never merged into a cluster; leave out --from to start its node",
                node.file("node.toml").display()
            )));
        }
        (false, _) => {}
    }
    drop(node.listen()?);
    let host = match node.given_host() {
        Some(host) => host,
        None => {
            let (host, address) = own_host()?;
            node.guess = Guess::new(&host, address);
            host
        }
    };
    node.settings.set("node.advertise", host);
    node.settings.set_default("logs.keep", true);
    let named_key = node.settings.text("secrets.key_file").map(PathBuf::from);
    let mut old_key = None;
    if let Some(source) = &flags.from {
        node.fill_data(|data| {
            takeover::copy(source, data)?;
            old_key = secrets_key::find(source, data, named_key.as_deref())?;
            report_logins(data)
        })?;
    }
    let authority = Authority::generate(system::clock::wall_ms()).map_err(Failure::error)?;
    let secrets_key = match (old_key, named_key) {
        (Some(key), _) => Ok(key),
        (None, Some(file)) => node::SecretsKey::read(Some(&file)).map(|key| key.text()),
        (None, None) => secret::new_token().map(|key| key + "\n"),
    };
    let secrets = Secrets {
        cluster_key: ClusterKey::generate()
            .map_err(|error| Failure::error(format!("the cluster key: {error}")))?
            .text(),
        token: secret::new_token().map_err(Failure::error)?,
        secrets_key: Some(secrets_key.map_err(Failure::error)?),
        authority: authority.certificate_pem(),
        authority_key: Some(authority.key_pem()),
    };
    node.finish(&secrets, SetUp::Founded)
}

/// Says what the people of the old cluster have to do. Its authority is not taken from beside the old data, because whoever
/// can put a file there could then pose as the cluster.
fn report_logins(data: &Path) -> Result<(), Failure> {
    let ledger = storage::read_ledger(data).map_err(|error| Failure::error(error.to_string()))?;
    if !ledger.people().persons.is_empty() {
        client_cli::output::print_notice(&format!(
            "saved logins and earlier invitations fail, because the new cluster has a new certificate authority: {NEW_LOGINS}"
        ));
    }
    Ok(())
}

/// The host name if it leads to this machine from outside, and otherwise its address. The second value is that address.
fn own_host() -> Result<(String, IpAddr), Failure> {
    let (name, own) = (host_name()?, own_addresses());
    let named = resolve(&name).into_iter().find(|address| !address.is_loopback() && own.contains(address));
    if let Some(address) = named {
        return Ok((name, address));
    }
    let address = main_address().unwrap_or(Ipv4Addr::LOCALHOST.into());
    Ok((host_of(address), address))
}

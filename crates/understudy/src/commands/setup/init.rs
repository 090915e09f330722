//! `init`: sets up the first machine of a cluster, and runs its node.

use std::net::ToSocketAddrs as _;
use std::path::PathBuf;

use clap::Args;
use client_cli::exit::{Failure, Outcome};
use http_service::{Authority, secret};
use system::network::{main_address, own_addresses};
use transport::ClusterKey;

use super::first_start::SetUp;
use super::node_files::{NodeFiles, Secrets, SetupFlags};
use super::{host_of, takeover};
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
        (true, None) => return node.start_again(),
        (true, Some(_)) => {
            return Err(Failure::error(format!(
                "this machine is set up already ({}), and jobs are never merged into a cluster; leave out --from to start its node",
                node.file("node.toml").display()
            )));
        }
        (false, _) => {}
    }
    drop(node.listen()?);
    let host = node.given_host().map_or_else(own_host, Ok)?;
    node.settings.set("node.advertise", host);
    node.settings.set_default("logs.keep", true);
    let named_key = node.settings.text("secrets.key_file").map(PathBuf::from);
    let mut old_key = None;
    if let Some(source) = &flags.from {
        node.fill_data(|data| {
            takeover::copy(source, data)?;
            old_key = secrets_key::find(source, data, named_key.as_deref())?;
            Ok(())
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

/// The host name if it leads to this machine from outside, and otherwise its address.
fn own_host() -> Result<String, Failure> {
    let (name, own) = (host_name()?, own_addresses());
    let mut resolved = (&*name, 0).to_socket_addrs().into_iter().flatten().map(|address| address.ip());
    if resolved.any(|address| !address.is_loopback() && own.contains(&address)) {
        return Ok(name);
    }
    Ok(main_address().map_or_else(|| "127.0.0.1".into(), host_of))
}

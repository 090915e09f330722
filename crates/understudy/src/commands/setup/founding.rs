//! With settings from `init` or `join`, only `init` founds a cluster. It writes the identity itself, so that no
//! argument or file is left that would let a later start found another one.

use std::path::Path;

use client_cli::exit::Failure;
use client_cli::output::{print_notice, quoted};
use node::settings::Settings;
use protocol::founding::SettingsOrigin;
use protocol::{ClusterId, NodeId};
use storage::{DataDir, DiskError, Identity};

use super::machine::{command, set_up_settings};
use crate::commands::maintenance::folder_owner::FolderOwner;
use crate::settings::{NodeFlags, is_set_up};

/// Makes a data folder without a node that of the first member of a new cluster.
pub(super) fn found(data: &Path) -> Result<(), Failure> {
    let cluster = ClusterId(system::random_u128().map_err(|error| Failure::error(error.to_string()))?);
    let node = NodeId(system::random_u64().map_err(|error| Failure::error(error.to_string()))?);
    let failed = |error: DiskError| Failure::error(error.to_string());
    let owner = FolderOwner::of(data);
    let folder = DataDir::lock(data).map_err(failed)?;
    folder.prepare(Identity { cluster, node, founder: node }).map_err(failed)?;
    owner.restore_after_writing()
}

/// What `init` does over old settings. Returns true if it has founded a cluster.
pub(super) fn found_again(file: &Path, settings: &Settings) -> Result<bool, Failure> {
    if !storage::has_no_node(&settings.data) || storage::is_set_aside(&settings.data) {
        return Ok(false);
    }
    let data = quoted(&settings.data.to_string_lossy());
    if !settings.join.is_empty() {
        print_notice(&format!(
            "the data folder {data} is empty, so the node joins its cluster again; to begin a new one, remove cluster.join \
             from the settings"
        ));
        return Ok(false);
    }
    found(&settings.data)?;
    print_notice(&format!(
        "warning: the data folder {data} was empty, so this is a new cluster, with the old keys but without the old jobs \
         and machines\n\
         To return to the old cluster, stop the node, run `understudy repair --data {data} --yes`, and then: {}",
        command(file, "join HOST:PORT")
    ));
    Ok(true)
}

/// Keeps `master` from founding a cluster with the keys of one that `init` has founded.
pub(crate) fn prevent_second_cluster(flags: &NodeFlags, settings: &mut Settings) -> Result<(), Failure> {
    let Some(file) = flags.file() else { return Ok(()) };
    // After `repair`, a file that has lost its first line counts too.
    let is_repaired = storage::is_set_aside(&settings.data) && set_up_settings(&file).is_some();
    let is_from_init = is_set_up(flags) || is_repaired;
    // With `cluster.wait_for_all`, the operator has chosen another rule that allows only one cluster.
    let has_own_rule = settings.waits_for_all && !settings.join.is_empty();
    let origin = if is_from_init && !has_own_rule { SettingsOrigin::Init } else { SettingsOrigin::ByHand };
    if origin.may_found(None) {
        return Ok(());
    }
    settings.founds = false;
    require_data_or_address(&file, settings)
}

/// Fails if the node has neither the data of a cluster nor an address at which to find one.
pub(super) fn require_data_or_address(file: &Path, settings: &Settings) -> Result<(), Failure> {
    if !settings.join.is_empty() || !storage::has_no_node(&settings.data) {
        return Ok(());
    }
    let data = quoted(&settings.data.to_string_lossy());
    let init = command(file, "init");
    let ways = format!(
        "To join the other machines, name one of them: {}\n\
         To continue from a backup: understudy restore FILE --data {data}",
        command(file, "join HOST:PORT")
    );
    if storage::is_set_aside(&settings.data) {
        return Err(Failure::usage(format!(
            "`repair` has set the data of this node aside, so it would begin a second, empty cluster\n{ways}\n\
             To begin an empty cluster, move the folders set-aside-N out of {data}, and run: {init}"
        )));
    }
    Err(Failure::usage(format!(
        "the data folder {data} is empty or missing, so this node would begin a second, empty cluster\n\
         If its disk is not mounted, mount it and start the node again\n{ways}\n\
         To begin an empty cluster: {init}"
    )))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::settings::{HEADER, Role, flags_of_file, read};

    /// Whether `master` may found a cluster with these settings and no data. `None` if it refuses to start.
    fn founds(text: &str) -> Option<bool> {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("node.toml");
        std::fs::write(&file, format!("{text}\nnode.data = {:?}\n", folder.path().join("data"))).unwrap();
        let flags = flags_of_file(&file).unwrap();
        let mut settings = read(&flags, Role::Master).unwrap();
        prevent_second_cluster(&flags, &mut settings).ok()?;
        Some(settings.founds)
    }

    #[test]
    fn master_founds_only_by_a_rule_that_was_written_by_hand() {
        let join = "cluster.join = ['127.0.0.1:1']\n";
        let wait = "cluster.wait_for_all = true\n";
        assert_eq!(founds(""), Some(true));
        assert_eq!(founds(join), Some(true));
        assert_eq!(founds(HEADER), None);
        assert_eq!(founds(&format!("{HEADER}{join}")), Some(false));
        assert_eq!(founds(&format!("{HEADER}{wait}")), None);
        assert_eq!(founds(&format!("{HEADER}{join}{wait}")), Some(true));
    }
}

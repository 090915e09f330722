//! Follows a folder from `init` or `join` that was moved. Its settings have absolute paths.

use std::path::Path;

use client_cli::exit::Failure;
use client_cli::output::print_notice;

use super::machine::change_setting;
use crate::settings::SettingsFile;

/// The setting that tells where the folder was.
const AUTHORITY: &str = "http.tls_ca";
/// Settings that may lead into the folder. [`AUTHORITY`] is last, so that an interrupted change is repeated.
const PATHS: [&str; 10] = [
    "node.data",
    "files.folder",
    "worker.images",
    "webhooks.secret_file",
    "recodex.config",
    "cluster.key_file",
    "secrets.key_file",
    "http.token_file",
    "http.tls_ca_key",
    AUTHORITY,
];

/// Corrects the paths of what has moved together with this settings file.
pub(super) fn follow(file: &Path) -> Result<(), Failure> {
    let settings = SettingsFile::read(file)?;
    let path_of = |key| Path::new(settings.text(key).unwrap_or_default());
    let Some(new) = file.parent() else { return Ok(()) };
    let Some(old) = path_of(AUTHORITY).parent().filter(|old| old.is_absolute() && *old != new) else {
        return Ok(());
    };
    if !matches!(path_of(AUTHORITY).try_exists(), Ok(false)) {
        warn_of_copy(&new.join("data"), path_of("node.data"));
        return Ok(());
    }
    if !new.join("ca.pem").exists() {
        return Ok(());
    }
    for key in PATHS {
        let Ok(inner) = path_of(key).strip_prefix(old) else { continue };
        let Some((table, name)) = key.split_once('.') else { continue };
        let moved = new.join(inner);
        if moved.exists() || !path_of(key).exists() {
            change_setting(file, table, name, moved.to_string_lossy().into_owned().into())?;
        }
    }
    print_notice(&format!("the folder has moved from {}; updated the paths in its settings", old.display()));
    Ok(())
}

fn warn_of_copy(copy: &Path, used: &Path) {
    if copy.join("identity").exists() && copy.canonicalize().ok() != used.canonicalize().ok() {
        print_notice(&format!(
            "warning: the settings name the data in {}, so {} is not used; to move a node, stop it and move its folder \
             instead of copying it",
            used.display(),
            copy.display()
        ));
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn only_paths_of_what_has_moved_change_and_none_in_a_copy() {
        let root = tempfile::tempdir().unwrap();
        let path = |name: &str| root.path().join(name);
        let text = |folder: &str| {
            format!(
                "# mine\n[cluster]\nkey_file = \"{0}/{folder}/cluster.key\"\n[http]\ntls_ca = \"{0}/{folder}/ca.pem\"\n\
                 [node]\ndata = \"{0}/old/data\"\n[secrets]\nkey_file = \"{0}/older/secrets.key\"\n",
                root.path().display()
            )
        };
        fs::create_dir_all(path("old/data")).unwrap();
        fs::create_dir(path("new")).unwrap();
        for name in ["old/ca.pem", "new/ca.pem", "new/cluster.key"] {
            fs::write(path(name), "").unwrap();
        }
        let file = path("new/node.toml");
        fs::write(&file, text("old")).unwrap();
        follow(&file).unwrap();
        assert_eq!(fs::read_to_string(&file).unwrap(), text("old"));

        fs::remove_file(path("old/ca.pem")).unwrap();
        follow(&file).unwrap();
        assert_eq!(fs::read_to_string(&file).unwrap(), text("new"));
    }
}

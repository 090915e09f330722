//! The links by which a job's script finds Slurm's commands. The user's own may be missing on the node, or hidden by the sandbox.

use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::{env, fs, io, process};

use super::COMMANDS;

/// By this variable, the node names a folder for the links of all its jobs. A job in a sandbox gets none.
pub(super) const SHARED_VARIABLE: &str = "UNDERSTUDY_SLURM_LINKS";

/// Returns a folder with links to this program: the node's, or else the attempt's `own`.
pub(super) fn provide(own: &Path) -> io::Result<PathBuf> {
    // After an update, the running program has no path.
    let program = env::current_exe().ok().filter(|path| path.exists());
    if let Some(program) = &program
        && let Some(shared) = env::var_os(SHARED_VARIABLE).map(PathBuf::from)
        && update(&shared, program).is_ok()
    {
        return Ok(shared);
    }
    let program = program.unwrap_or_else(|| format!("/proc/{}/exe", process::id()).into());
    for name in COMMANDS {
        symlink(&program, own.join(name))?;
    }
    Ok(own.into())
}

/// Makes the links that are missing or lead elsewhere. Each is replaced in one step, because other jobs use the folder meanwhile.
fn update(folder: &Path, program: &Path) -> io::Result<()> {
    for name in COMMANDS {
        let link = folder.join(name);
        if fs::read_link(&link).is_ok_and(|target| target == program) {
            continue;
        }
        fs::create_dir_all(folder)?;
        let draft = tempfile::Builder::new().make_in(folder, |path| symlink(program, path))?;
        draft.persist(link)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt as _;

    use super::*;

    #[test]
    fn shared_links_are_made_once_and_again_only_if_they_are_wrong() {
        let parent = tempfile::tempdir().unwrap();
        let folder = parent.path().join("links");
        let inodes = || COMMANDS.map(|name| folder.join(name).symlink_metadata().unwrap().ino());
        update(&folder, Path::new("/old")).unwrap();
        let first = inodes();
        update(&folder, Path::new("/old")).unwrap();
        assert_eq!(inodes(), first);

        fs::remove_file(folder.join("squeue")).unwrap();
        fs::write(folder.join("squeue"), "of a job").unwrap();
        update(&folder, Path::new("/new")).unwrap();
        for name in COMMANDS {
            assert_eq!(fs::read_link(folder.join(name)).unwrap(), Path::new("/new"), "{name}");
        }
        assert_eq!(fs::read_dir(&folder).unwrap().count(), COMMANDS.len());
    }
}

//! Moves the entries of an unpacked archive to their places. A folder that is new there is moved whole.

pub(super) mod chunk_files;

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use file_store::archive::EntryKind;
use file_store::metadata;
use protocol::WarningCode;
use protocol::stored_file::TOP_FOLDER;

use super::attributes::{self, Change};
use super::result_files::{Fetch, Unpacked, UnpackedEntry};
use super::{Target, disk, unwritten};
use crate::submission::files::guards::stays_inside;
use crate::submission::files::version::Version;
use crate::terminal::exit::Failure;
use crate::terminal::warnings;

/// A folder stays writable until all files of its job are in.
const WRITABLE_MODE: u32 = 0o700;

/// From where to where the entries of an archive go.
struct Move<'a> {
    from: &'a Path,
    to: &'a Path,
    job: &'a str,
}

impl Target {
    /// Unpacks an archive beside its place, and moves in what is new.
    pub(super) async fn add_archive(
        &mut self,
        fetch: &Fetch<'_>,
        to: &Path,
        folder: Version,
    ) -> Result<(), Failure> {
        let unpacked = fetch.unpacked(folder.sum).await?;
        self.add_unpacked(unpacked, &fetch.file.name, fetch.job, to, folder).await
    }

    /// `output` is the name of the folder in the job.
    async fn add_unpacked(
        &mut self,
        mut unpacked: Unpacked,
        output: &str,
        job: &str,
        to: &Path,
        folder: Version,
    ) -> Result<(), Failure> {
        let way = Move { from: &unpacked.folder(), to, job };
        let is_new = output != TOP_FOLDER && self.add_folder(to, folder).await.map_err(unwritten(to))?;
        let entries = self.without_outside_links(std::mem::take(&mut unpacked.entries), output, &way)?;
        if is_new && self.move_whole(&way, Path::new(""), &entries) {
            return Ok(());
        }
        let mut rest = &entries[..];
        while let Some((UnpackedEntry { name, version, .. }, after)) = rest.split_first() {
            rest = after;
            let path = to.join(name);
            if version.kind != EntryKind::Folder {
                if let Some((path, mode)) = self.make_way(&path, job, *version, false).await? {
                    disk::move_in(&way.from.join(name), &path, mode).map_err(unwritten(&path))?;
                }
            } else if self.add_folder(&path, *version).await.map_err(unwritten(&path))? {
                let count = rest.partition_point(|entry| entry.name.starts_with(name));
                if self.move_whole(&way, name, &rest[..count]) {
                    rest = &rest[count..];
                }
            }
        }
        Ok(())
    }

    /// Removes the links that lead out of the results, because later files would be written through them.
    fn without_outside_links(
        &mut self,
        entries: Vec<UnpackedEntry>,
        output: &str,
        way: &Move<'_>,
    ) -> Result<Vec<UnpackedEntry>, Failure> {
        let is_top = output == TOP_FOLDER;
        // A link may lead to another output, unless a local link has moved this folder away from them.
        let is_moved = way.to.ancestors().take(output.split('/').count()).any(Path::is_symlink);
        let below_top = Path::new(if is_top || is_moved { "" } else { output });
        let mut kept = Vec::with_capacity(entries.len());
        for entry in entries {
            let name = &entry.name;
            if entry.version.kind == EntryKind::Link && !self.is_as_sent(&way.to.join(name), &entry.version) {
                let (from, path) = (way.from.join(name), way.to.join(name));
                let target = fs::read_link(&from).map_err(unwritten(&path))?;
                if !stays_inside(&below_top.join(name), &target) {
                    fs::remove_file(&from).map_err(unwritten(&path))?;
                    let text = format!(
                        "the link {} to {} is left out: it leads out of its folder",
                        path.display(),
                        target.display()
                    );
                    warnings::warn(WarningCode::LinkOutside, text);
                    continue;
                }
                if is_top || !stays_inside(name, &target) {
                    self.single_links.push(path);
                }
            }
            kept.push(entry);
        }
        Ok(kept)
    }

    /// Puts the unpacked folder `name` with these entries in the place of the empty one that was just made for it. Returns false if they
    /// have to be moved one by one.
    fn move_whole(&mut self, way: &Move<'_>, name: &Path, entries: &[UnpackedEntry]) -> bool {
        let (from, to) = (way.from.join(name), way.to.join(name));
        if entries.is_empty() || !disk::is_interchangeable(&from, &to) {
            return false;
        }
        let mut changes = Vec::with_capacity(entries.len());
        for entry in entries {
            let path = way.to.join(&entry.name);
            // An input that the user has deleted meanwhile may have to stay so.
            if self.sent.contains_key(&path) {
                return false;
            }
            changes.push(Change {
                path,
                result: entry.version,
                sent: None,
                local_mode: None,
                is_written: true,
            });
        }
        for (entry, change) in entries.iter().zip(&changes) {
            let mode = match entry.version.kind {
                EntryKind::Link => continue,
                EntryKind::Folder => self.attributes.mode_of(change) | WRITABLE_MODE,
                _ => self.attributes.mode_of(change),
            };
            if mode != entry.mode {
                // A failure is reported when the time is set.
                let _ = fs::set_permissions(way.from.join(&entry.name), Permissions::from_mode(mode));
            }
        }
        if disk::replace_empty_folder(&from, &to).is_err() {
            return false;
        }
        for change in changes {
            if change.result.kind != EntryKind::Folder {
                self.note_written(&change.path, way.job, change.result.bytes);
            }
            self.attributes.push(change);
        }
        true
    }

    /// Returns true if the folder was not there before.
    async fn add_folder(&mut self, path: &Path, result: Version) -> io::Result<bool> {
        let sent = self.as_sent(path);
        match sent {
            Some(sent) if sent.kind == EntryKind::Folder && !path.is_dir() => return Ok(false),
            Some(sent) if sent.kind != EntryKind::Folder && sent.is_at(path).await? == Some(true) => {
                fs::remove_file(path)?
            }
            _ => {}
        }
        let local_mode = path.metadata().ok().map(|found| metadata::of(&found).mode);
        fs::create_dir_all(path)?;
        let sent = sent.and_then(|sent| sent.metadata);
        let change = Change {
            path: disk::behind_links(path),
            result,
            sent,
            local_mode,
            is_written: local_mode.is_none(),
        };
        // Whatever fails here fails again when the time is set.
        let _ =
            attributes::set_mode(path, &path.metadata()?, self.attributes.mode_of(&change) | WRITABLE_MODE);
        self.attributes.push(change);
        Ok(local_mode.is_none())
    }
}

#[cfg(test)]
mod tests {
    use std::fs::File;
    use std::os::unix::fs::MetadataExt as _;
    use std::process::Command;
    use std::sync::Arc;

    use file_store::{CancelFlag, Hasher, archive};
    use tempfile::TempDir;

    use super::*;

    const RESULT: &str = "mkdir -p job/a/b job/a.b job/empty; cd job
        echo 1 >a/private; echo 2 >a/b/tool; echo 3 >a.b/plain; echo 4 >last
        ln -s ../last a/inside; ln -s ../../../elsewhere a/outside
        chmod 600 a/private; chmod 700 a/b/tool a.b; touch -d @7.5 a/private a/b";
    const LISTING: &str =
        "find out -mindepth 1 -printf '%P %y %m %l' ! -type d -printf '%T@\\n' -o -printf '\\n' | sort
         cat out/a/private out/last";

    fn shell(folder: &Path, script: &str) -> String {
        let output = Command::new("sh").args(["-ec", script]).current_dir(folder).output().unwrap();
        assert!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap()
    }

    /// A folder with the archive of a result, and its list.
    fn packed() -> TempDir {
        let top = tempfile::tempdir().unwrap();
        shell(top.path(), RESULT);
        let (job, create) = (top.path().join("job"), |name| File::create(top.path().join(name)).unwrap());
        let entries = archive::list(&job, |_, _| false).unwrap();
        archive::pack(&job, &entries, create("archive"), &CancelFlag::default()).unwrap();
        metadata::write_list(&entries, create("list")).unwrap();
        top
    }

    fn unpacked(top: &Path) -> Unpacked {
        let private = tempfile::tempdir_in(top).unwrap();
        Unpacked::new(private, &top.join("archive"), Some(&top.join("list")), &CancelFlag::default()).unwrap()
    }

    /// Writes the result to `out` in the target. Returns true if its folder `a` was moved whole.
    async fn add(target: &mut Target, unpacked: Unpacked) -> bool {
        let inode = unpacked.folder().join("a").metadata().unwrap().ino();
        let folder = Version { kind: EntryKind::Folder, sum: Hasher::digest(&[]), bytes: 0, metadata: None };
        let to = target.path.join("out");
        assert!(target.add_unpacked(unpacked, "out", "job", &to, folder).await.is_ok());
        target.attributes.apply(None);
        to.join("a").metadata().unwrap().ino() == inode
    }

    #[tokio::test]
    async fn a_folder_that_is_moved_whole_equals_one_that_is_moved_file_by_file() {
        let top = packed();
        let mut listings = Vec::new();
        for (before, is_whole) in [("mkdir -p out/a/b", false), ("true", true), ("mkdir out", true)] {
            let here = tempfile::tempdir_in(top.path()).unwrap();
            shell(here.path(), before);
            let mut target = Target::collection(here.path(), false);
            assert_eq!(add(&mut target, unpacked(top.path())).await, is_whole, "{before}");
            assert_eq!((target.written.len(), target.owners.len()), (5, 5), "{before}");
            // A folder that was there does not get older.
            assert_eq!(here.path().join("out/a/b").metadata().unwrap().mtime() == 7, is_whole, "{before}");
            listings.push(shell(here.path(), LISTING));
        }
        assert!(
            listings[0].contains("a/private f 600 7.5") && !listings[0].contains("outside"),
            "{}",
            listings[0]
        );
        assert_eq!(listings[1], listings[0]);
        assert_eq!(listings[2], listings[0]);
    }

    #[tokio::test]
    async fn new_folders_in_a_shared_one_pass_its_group_on() {
        let top = packed();
        shell(top.path(), "mkdir shared; chmod g+s shared");
        add(&mut Target::collection(&top.path().join("shared"), false), unpacked(top.path())).await;
        assert_eq!(shell(top.path(), "find shared -type d ! -perm -g+s"), "");
    }

    #[tokio::test]
    async fn an_unchanged_input_that_was_deleted_meanwhile_does_not_return_with_a_new_folder() {
        let top = packed();
        let unpacked = unpacked(top.path());
        let private = unpacked.entries.iter().find(|entry| entry.name.ends_with("private")).unwrap();
        let sent = Arc::new([(top.path().join("out/a/private"), private.version)].into());
        add(&mut Target { sent, ..Target::collection(top.path(), true) }, unpacked).await;
        assert_eq!(shell(top.path(), "ls out/a"), "b\ninside\n");
    }
}

//! Unpacks odd archives, and compares ordinary ones with GNU tar.

use std::cell::Cell;
use std::io::Seek as _;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, symlink};
use std::process::Command;

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;
use proptest::test_runner::{Config, TestRunner};
use tar::{EntryType, Header};

use super::*;
use crate::archive::{self, Entry, EntryKind};

/// In the names and targets of odd entries, this stands for the absolute path of the folder `outside`.
const OUTSIDE: &str = "@";

/// An entry of an archive, written without any check.
#[derive(Clone, Debug)]
struct Odd {
    kind: EntryType,
    name: String,
    target: &'static str,
}

fn odd(kind: EntryType, name: &str, target: &'static str) -> Odd {
    Odd { kind, name: name.to_string(), target }
}

/// Files contain their name.
fn archive_of(entries: &[Odd], outside: &Path) -> File {
    let mut out = tar::Builder::new(tempfile::tempfile().unwrap());
    let mut append = |kind, content: &[u8]| {
        let mut header = Header::new_gnu();
        header.set_entry_type(kind);
        header.set_mode(0o4767);
        header.set_mtime(5);
        header.set_size(content.len() as u64);
        header.set_cksum();
        out.append(&header, content).unwrap();
    };
    let filled = |text: &str| text.replace(OUTSIDE, outside.to_str().unwrap());
    for Odd { kind, name, target } in entries {
        append(EntryType::GNULongName, filled(name).as_bytes());
        append(EntryType::GNULongLink, filled(target).as_bytes());
        append(*kind, if kind.is_file() { name.as_bytes() } else { b"" });
    }
    let mut file = out.into_inner().unwrap();
    file.rewind().unwrap();
    file
}

fn runner(cases: u32) -> TestRunner {
    let config = Config { cases, failure_persistence: None, ..Config::default() };
    TestRunner::new(config)
}

/// All below a folder but `left_out`: each entry with its number of names, and its content or target.
fn snapshot(folder: &Path, left_out: &str) -> Vec<(Entry, u64, Vec<u8>)> {
    let mut found = Vec::new();
    for entry in archive::list(folder, |path, _| path == Path::new(left_out)).unwrap() {
        let path = folder.join(&entry.path);
        let content = match entry.kind {
            EntryKind::File { .. } => fs::read(&path).unwrap(),
            EntryKind::Link => path.read_link().unwrap().into_os_string().into_encoded_bytes(),
            _ => Vec::new(),
        };
        found.push((entry, path.symlink_metadata().unwrap().nlink(), content));
    }
    found
}

fn shell(folder: &Path, script: &str) {
    assert!(
        Command::new("sh").args(["-ec", script]).current_dir(folder).status().unwrap().success(),
        "{script}"
    );
}

#[test]
fn no_archive_changes_anything_outside_its_folder() {
    use EntryType::{Directory, Fifo, Link, Regular, Symlink};
    let kinds = select(vec![Regular, Regular, Directory, Symlink, Symlink, Link, Fifo]);
    let names =
        "a a a/ b ./b a/a a/b a/secret a/outside/new b/a/secret old old/ old/secret . / @/new ../outside/new";
    let targets = ". .. b a/.. ../outside ../outside/secret ../outside/new a/secret old/secret @ @/secret";
    let words = |text: &'static str| select(text.split(' ').collect::<Vec<_>>());
    let entry =
        (kinds, words(names), words(targets)).prop_map(|(kind, name, target)| odd(kind, name, target));
    let top = tempfile::tempdir().unwrap();
    // So deep that a chain of links to `..` stays in what is compared.
    shell(top.path(), "mkdir -p 1/2/3/outside; echo secret >1/2/3/outside/secret");
    let (above, accepted) = (top.path().join("1/2/3"), Cell::new(0));
    let check = |entries: Vec<Odd>| {
        system::folders::remove(&above.join("job")).unwrap();
        fs::create_dir(above.join("job")).unwrap();
        symlink("../outside", above.join("job/old")).unwrap();
        let before = snapshot(top.path(), "1/2/3/job");
        let archive = archive_of(&entries, &above.join("outside"));
        let unpacked = unpack(archive, &above, "job", &[], &CancelFlag::default());
        accepted.set(accepted.get() + u32::from(unpacked.is_ok()));
        prop_assert_eq!(snapshot(top.path(), "1/2/3/job"), before);
        Ok(())
    };
    runner(1_000).run(&vec(entry, 1..5), check).unwrap();
    assert!((200..800).contains(&accepted.get()), "{accepted:?} archives were unpacked to their end");
}

#[test]
fn odd_entries_that_stay_inside_are_unpacked() {
    use EntryType::{Directory, Link, Regular, Symlink};
    let top = tempfile::tempdir().unwrap();
    let entries = [
        odd(Regular, "/real/first", ""),
        odd(Symlink, "way", "real"),
        odd(Regular, "way/second", ""),
        odd(Link, "twin", "real/first"),
        odd(Regular, "./real/first", ""),
        odd(Symlink, "replaced", "twin"),
        odd(Regular, "replaced", ""),
        odd(Regular, "old-folder/", ""),
        odd(Directory, "real", ""),
        odd(Regular, "newer/file", ""),
    ];
    let left_out = ["job/newer".to_string()];
    unpack(archive_of(&entries, top.path()), top.path(), "job", &left_out, &CancelFlag::default()).unwrap();
    let mut found = Vec::new();
    for (entry, _, content) in snapshot(&top.path().join("job"), "way") {
        let mode = top.path().join("job").join(&entry.path).metadata().unwrap().mode();
        assert_eq!((mode & 0o7777, entry.metadata.mtime_ns), (0o767, 5 * SECOND_NS), "{entry:?}");
        found.push(format!("{}={}", entry.path.display(), String::from_utf8(content).unwrap()));
    }
    assert_eq!(
        found.join(" "),
        "old-folder= real= real/first=./real/first real/second=way/second replaced=replaced twin=/real/first"
    );
}

#[test]
fn an_archive_that_is_cut_or_too_deep_is_refused() {
    let top = tempfile::tempdir().unwrap();
    let refusal = |archive| unpack(archive, top.path(), "job", &[], &CancelFlag::default()).unwrap_err();
    let deep = archive_of(&[odd(EntryType::Regular, &format!("{}file", "a/".repeat(2_100)), "")], top.path());
    assert_eq!(refusal(deep).kind(), ErrorKind::InvalidFilename);
    assert!(!top.path().join("job/a").exists());
    shell(top.path(), "head -c 5000 /dev/zero >file; tar cf a.tar file; truncate -s 2048 a.tar");
    let cut = File::open(top.path().join("a.tar")).unwrap();
    assert_eq!(refusal(cut).to_string(), "file: the archive ends within it");
}

/// Adds a folder, a link, a second name or a file of this size, unless something is in the way.
fn add_entry(tree: &Path, path: &Path, kind: EntryType, bytes: usize) -> io::Result<()> {
    let path = tree.join(path);
    fs::create_dir_all(path.parent().unwrap())?;
    match kind {
        EntryType::Directory => fs::create_dir(&path),
        EntryType::Symlink => symlink("../missing//target", &path),
        EntryType::Link => fs::hard_link(tree.join("first"), &path),
        _ => {
            let content: Vec<u8> = (0..251).cycle().take(bytes).collect();
            File::create_new(&path)?.write_all(&content)
        }
    }
}

#[test]
fn ordinary_trees_are_unpacked_as_by_gnu_tar() {
    use EntryType::{Directory, Link, Regular, Symlink};
    let names = ["a", "a.b", "b", "-ü $x", &"long".repeat(30)].map(String::from).to_vec();
    let paths = vec(select(names), 1..4).prop_map(|names| names.iter().collect::<PathBuf>());
    let kinds = select(vec![Regular, Regular, Regular, Directory, Symlink, Link]);
    let sizes = select(vec![0, 1, 512, WRITE_BYTES, 2 * WRITE_BYTES + 1]);
    let trees = vec((paths, kinds, sizes, 0..0o400_u32), 1..20);
    let check = |(tree, format): (Vec<(PathBuf, EntryType, usize, u32)>, &str)| {
        let top = tempfile::tempdir().unwrap();
        let at = |name: &str| top.path().join(name);
        fs::create_dir(at("tree")).unwrap();
        fs::write(at("tree/first"), "1").unwrap();
        for (path, kind, bytes, mode) in tree {
            if add_entry(&at("tree"), &path, kind, bytes).is_ok() && kind != Symlink {
                let mode = mode | if kind == Directory { 0o700 } else { 0o400 };
                fs::set_permissions(at("tree").join(path), fs::Permissions::from_mode(mode)).unwrap();
            }
        }
        let script = format!(
            "tar cf a.tar --format={format} --mtime=@7.5 -C tree .; mkdir theirs; tar xpf a.tar -C theirs"
        );
        shell(top.path(), &script);
        unpack(File::open(at("a.tar")).unwrap(), top.path(), "ours", &[], &CancelFlag::default()).unwrap();
        // Without contents in the message: they are large.
        prop_assert!(snapshot(&at("ours"), "") == snapshot(&at("theirs"), ""));
        Ok(())
    };
    runner(40).run(&(trees, select(vec!["gnu", "pax"])), check).unwrap();
}

/// Unpacks what GNU tar makes of a sparse file, and returns its size and time.
fn through_tar(options: &str) -> io::Result<(u64, i64)> {
    let top = tempfile::tempdir()?;
    let script =
        format!("truncate -s 1M holes; echo >>holes; touch -d @7.5 holes; tar cf a.tar {options} holes");
    assert!(std::process::Command::new("sh").args(["-ec", &script]).current_dir(&top).status()?.success());
    unpack(File::open(top.path().join("a.tar"))?, top.path(), "out", &[], &CancelFlag::default())?;
    Entry::of(top.path(), "out/holes".into()).map(|entry| (entry.bytes, entry.metadata.mtime_ns))
}

#[test]
fn archives_of_tar_are_unpacked_with_their_times_or_refused() {
    let bytes = (1 << 20) + 1;
    assert_eq!(through_tar("--format=gnu --sparse").unwrap(), (bytes, 7_000_000_000));
    assert_eq!(through_tar("--format=pax --pax-option=comment=x").unwrap(), (bytes, 7_500_000_000));
    for version in ["0.0", "0.1", "1.0"] {
        let error = through_tar(&format!("--format=pax --sparse --sparse-version={version}")).unwrap_err();
        assert!(error.to_string().contains("--format=gnu"), "{version}: {error}");
    }
}

#[test]
fn a_name_with_a_line_break_is_unpacked_whole_or_refused() {
    let long = format!("{}\nend", "long".repeat(30));
    for (name, pack, is_unpacked) in [
        (&*long, "tar --format=gnu -cf", true),
        (&*long, "tar --format=pax -cf", false),
        ("ä\nb", "tar --format=pax -cf", true),
        ("ä\nb", "python3 -m tarfile -c", false),
    ] {
        let top = tempfile::tempdir().unwrap();
        shell(top.path(), &format!("mkdir in; touch 'in/{name}'; {pack} a.tar in"));
        let archive = File::open(top.path().join("a.tar")).unwrap();
        match unpack(archive, top.path(), "out", &[], &CancelFlag::default()) {
            Ok(()) => assert!(top.path().join("out/in").join(name).exists(), "{pack}"),
            Err(error) => {
                assert!(!is_unpacked && error.to_string().contains("line breaks"), "{pack}: {error}")
            }
        }
    }
}

//! The commands of README.md on a clean clone, and those of the manual beside a cluster, as a reader types them.
//!
//! They use the ports of the pages, 3001 and following, so no other cluster may run on this machine.

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use tests::manual::{Terminal, blocks};
use tests::process::program;
use tests::source::{self, root};

/// The first command of README.md may compile the program from nothing.
const README_PATIENCE: Duration = Duration::from_secs(40 * 60);
const PAGE_PATIENCE: Duration = Duration::from_secs(5 * 60);

const QUICK_START: &str = "\nscripts/up --quick";
const QUICK_PATH: &str = "\nexport PATH=\"$PWD/target/debug:$PATH\"";
const INSTALL: &str = "cargo install --path crates/understudy --locked";

fn clean_clone(folder: &Path) -> PathBuf {
    let clone = folder.join("understudy");
    let copied =
        Command::new(root().join("scripts/lib/clean-clone")).arg(&clone).output().expect("bash runs");
    assert!(copied.status.success(), "{}", String::from_utf8_lossy(&copied.stderr));
    clone
}

/// `PATH` with this folder before the others.
fn path_with(folder: &Path) -> (String, String) {
    let others = std::env::var("PATH").expect("a PATH");
    ("PATH".to_string(), format!("{}:{others}", folder.display()))
}

fn variable(name: &str, value: &Path) -> (String, String) {
    (name.to_string(), value.to_string_lossy().into_owned())
}

fn readme() -> String {
    std::fs::read_to_string(root().join("README.md")).expect("a README")
}

fn type_readme(readme: &str, clone: &Path, target: &Path) {
    let folder = tempfile::tempdir().expect("a folder");
    let installed = folder.path().join("installed");
    let terminal = Terminal {
        environment: vec![
            path_with(&installed.join("bin")),
            variable("CARGO_INSTALL_ROOT", &installed),
            // With a saved login, the commands would go to a real cluster.
            variable("XDG_CONFIG_HOME", &folder.path().join("config")),
            variable("CARGO_TARGET_DIR", target),
        ],
        folder: clone.to_path_buf(),
        patience: README_PATIENCE,
    };
    let typed = terminal.type_page(readme).unwrap_or_else(|fault| panic!("README.md, {fault}"));
    println!("README.md: {typed} commands");
    assert!(typed >= 10, "README.md has only {typed} commands that are run");
}

/// The clone shares the build of the tests. Its files keep their times, so cargo finds nothing to compile unless one is missing.
#[test]
fn the_commands_of_the_readme_work_on_a_clean_clone() {
    let folder = tempfile::tempdir().expect("a folder");
    let clone = clean_clone(folder.path());
    let target = Path::new(env!("CARGO_TARGET_TMPDIR")).parent().expect("TARGET/tmp");
    std::os::unix::fs::symlink(target, clone.join("target")).expect("a link");
    type_readme(&readme(), &clone, target);
}

#[test]
fn the_commands_of_the_readme_work_with_the_optimised_build() {
    let folder = tempfile::tempdir().expect("a folder");
    let clone = clean_clone(folder.path());
    let readme = readme();
    for command in [QUICK_START, QUICK_PATH, INSTALL] {
        assert!(readme.contains(command), "README.md lacks {command}");
    }
    let readme = readme.replace(QUICK_START, "\nscripts/up");
    let readme = readme.replace(QUICK_PATH, &format!("\n{INSTALL}"));
    type_readme(&readme, &clone, &clone.join("target"));
}

#[test]
fn up_takes_the_development_build_only_when_asked_and_says_so() {
    let folder = tempfile::tempdir().expect("a folder");
    for (name, script) in [
        ("cargo", "echo cargo \"$@\" >&2"),
        ("debug/understudy", "echo debug \"$@\""),
        ("release/understudy", "echo release \"$@\""),
    ] {
        let file = folder.path().join(name);
        std::fs::create_dir_all(file.parent().expect("a folder")).expect("a folder");
        std::fs::write(&file, format!("#!/bin/sh\n{script}\n")).expect("a program");
        std::fs::set_permissions(&file, PermissionsExt::from_mode(0o755)).expect("its mode");
    }
    for (flags, profile) in [(&[][..], "release"), (&["--quick"], "debug")] {
        let mut up = Command::new(root().join("scripts/up"));
        up.envs([path_with(folder.path()), variable("CARGO_TARGET_DIR", folder.path())]);
        let ended = up.args(["--workers", "5"]).args(flags).output().expect("bash runs");
        let said = String::from_utf8_lossy(&ended.stderr);
        assert_eq!(String::from_utf8_lossy(&ended.stdout), format!("{profile} up --workers 5\n"), "{said}");
        assert_eq!(said.contains("cargo build --release"), profile == "release", "{said}");
        assert_eq!(said.contains("development build"), profile == "debug", "{said}");
        assert!(said.contains(&format!("/{profile}:\"$PATH\"")), "{said}");
    }
}

/// The pages to type, by their paths from `docs`: those that `UNDERSTUDY_PAGES` names, or all.
fn pages(docs: &Path) -> Vec<String> {
    if let Ok(chosen) = std::env::var("UNDERSTUDY_PAGES") {
        return chosen.split_whitespace().map(String::from).collect();
    }
    // The other pages of the examples need containers, and have tests of their own.
    let mut pages = vec!["../examples/lab/logs.md".to_string()];
    for page in source::files(docs, &[".md"]) {
        let name = page.strip_prefix(docs).expect("a page in docs");
        pages.push(name.to_string_lossy().into_owned());
    }
    pages
}

#[test]
fn the_commands_of_the_manual_work_beside_a_cluster() {
    let folder = tempfile::tempdir().expect("a folder");
    let programs = folder.path().join("programs");
    std::fs::create_dir(&programs).expect("a folder");
    std::os::unix::fs::symlink(program(), programs.join("understudy")).expect("a link");
    // Some pages speak ZeroMQ.
    let python = Command::new(root().join("scripts/lib/lab-python")).output().expect("bash runs");
    let python = String::from_utf8_lossy(&python.stdout).trim().to_string();
    std::fs::write(programs.join("python3"), format!("#!/bin/sh\nexec {python} \"$@\"\n"))
        .expect("a program");
    std::fs::set_permissions(programs.join("python3"), PermissionsExt::from_mode(0o755)).expect("its mode");
    let mut faults = Vec::new();
    let docs = root().join("docs");
    for name in pages(&docs) {
        let text = std::fs::read_to_string(docs.join(&name));
        let text = text.unwrap_or_else(|error| panic!("docs/{name}: {error}"));
        if !blocks(&text).iter().any(|block| block.is_run()) {
            continue;
        }
        let desk = folder.path().join(name.trim_end_matches(".md").replace(['/', '.'], "-"));
        std::fs::create_dir(&desk).expect("a folder");
        let terminal = Terminal {
            environment: vec![
                path_with(&programs),
                variable("HOME", &desk),
                variable("XDG_CONFIG_HOME", &desk.join(".config")),
                variable("CHECKOUT", &root()),
                variable("PYTHONPATH", &root().join("clients/python/src")),
            ],
            folder: desk,
            patience: PAGE_PATIENCE,
        };
        let began = Instant::now();
        let typed = terminal.type_page(&text);
        let seconds = began.elapsed().as_secs();
        match typed {
            Ok(typed) => println!("{name}: {typed} commands in {seconds} s"),
            Err(fault) => faults.push(format!("docs/{name}, after {seconds} s, {fault}")),
        }
    }
    assert!(faults.is_empty(), "\n{}", faults.join("\n"));
}

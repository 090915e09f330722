//! Rules for the code and the documents, checked as tests.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

use tests::source::{self, root};

use crate::arrows::ARROWS;

/// Packages without the standard library, so that the compiler keeps clocks, files, sockets and threads out.
const NO_STD_PACKAGES: &[&str] = &["file-policy", "master", "protocol", "text", "worker"];

/// Packages with the same restriction whose libraries need the standard library.
const PURE_PACKAGES: &[&str] = &["chunk", "each", "node-core", "consensus", "simulator", "slurm"];

/// Names that pure packages must not use: access to the outside, and anything that differs between two runs with the same input.
const WORLDLY: &[&str] = &[
    "HashMap",
    "HashSet",
    "Instant",
    "SystemTime",
    "getrandom",
    "rand",
    "std::env",
    "std::fs",
    "std::net",
    "std::process",
    "std::thread",
    "std::{",
    "thread_rng",
    "tokio",
];

const FOLDER_FILES: usize = 20;
const FILE_LINES: usize = 500;
const FUNCTION_LINES: usize = 70;

/// Reports all faults at once.
pub(crate) fn none_of(faults: Vec<String>) {
    assert!(faults.is_empty(), "\n  {}\n", faults.join("\n  "));
}

pub(crate) fn read(path: &Path) -> String {
    fs::read_to_string(path).unwrap_or_else(|e| panic!("reading {}: {e}", path.display()))
}

pub(crate) fn shown(path: &Path) -> String {
    path.strip_prefix(root()).unwrap_or(path).display().to_string()
}

fn rust_files() -> Vec<PathBuf> {
    source::files(&root(), &[".rs"])
}

/// The folder of a package.
pub(crate) fn folder(package: &str) -> PathBuf {
    let metadata = metadata();
    let mut packages = metadata["packages"].as_array().expect("packages").iter();
    let found = packages.find(|p| p["name"] == package).unwrap_or_else(|| panic!("no package {package}"));
    let manifest = Path::new(found["manifest_path"].as_str().expect("a path"));
    manifest.parent().expect("a folder").to_path_buf()
}

/// The source files of a package, without its tests.
pub(crate) fn package_files(package: &str) -> Vec<PathBuf> {
    let files = source::files(&folder(package).join("src"), &[".rs"]);
    files.into_iter().filter(|f| !is_test_file(f)).collect()
}

fn is_test_file(path: &Path) -> bool {
    let in_folder = path.components().any(|c| c.as_os_str() == "tests");
    let name = path.file_stem().unwrap_or_default().to_string_lossy();
    in_folder || name == "tests" || name.ends_with("_tests")
}

fn metadata() -> &'static serde_json::Value {
    static METADATA: OnceLock<serde_json::Value> = OnceLock::new();
    METADATA.get_or_init(read_metadata)
}

fn read_metadata() -> serde_json::Value {
    let cargo = std::env::var("CARGO").unwrap_or_else(|_| "cargo".to_string());
    let told = Command::new(cargo)
        .args(["metadata", "--no-deps", "--offline", "--format-version", "1"])
        .current_dir(root())
        .output()
        .expect("cargo runs");
    assert!(told.status.success(), "cargo metadata: {}", String::from_utf8_lossy(&told.stderr));
    serde_json::from_slice(&told.stdout).expect("cargo metadata is JSON")
}

#[test]
fn every_dependency_between_packages_is_allowed() {
    let metadata = metadata();
    let packages = metadata["packages"].as_array().expect("packages");
    let ours: BTreeSet<&str> = packages.iter().filter_map(|p| p["name"].as_str()).collect();
    let allowed: BTreeMap<&str, &[&str]> = ARROWS.iter().copied().collect();
    let mut faults = Vec::new();
    for package in packages {
        let name = package["name"].as_str().expect("a name");
        if ["tests", "fixtures"].contains(&name) {
            continue;
        }
        let Some(targets) = allowed.get(name) else {
            faults.push(format!("{name} is a package that ARROWS does not name"));
            continue;
        };
        for dependency in package["dependencies"].as_array().expect("dependencies") {
            let to = dependency["name"].as_str().expect("a name");
            if ours.contains(to) && !targets.contains(&to) && dependency["kind"] != "dev" {
                faults.push(format!("{name} → {to} is not allowed"));
            }
        }
    }
    none_of(faults);
}

#[test]
fn the_ledger_imports_nothing_of_the_leader() {
    let ledger = folder("master").join("src/ledger");
    let files = package_files("master").into_iter().filter(|f| f.with_extension("").starts_with(&ledger));
    let files: Vec<PathBuf> = files.collect();
    assert!(files.len() > 1, "no files in {}", shown(&ledger));
    let mut faults = Vec::new();
    for file in files {
        let code = source::code_without_tests(&read(&file));
        // The crate's root exports the leader's names too, so they must not be reached through it.
        let mut paths = code.split("crate::").skip(1);
        let is_own = |path: &str| ["ledger", "limits"].iter().any(|own| path.starts_with(own));
        if code.contains("leader::") || !paths.all(is_own) {
            faults.push(format!("{}: imports from outside of ledger and limits", shown(&file)));
        }
    }
    none_of(faults);
}

#[test]
fn every_package_has_the_lints_of_the_workspace() {
    let faults = ARROWS.iter().map(|(package, _)| folder(package).join("Cargo.toml"));
    let faults = faults.filter(|f| !read(f).contains("[lints]\nworkspace = true"));
    none_of(faults.map(|f| format!("{}: lints are not the workspace's", shown(&f))).collect());
}

#[test]
fn no_file_is_over_500_lines_without_its_tests() {
    let lines = |f: &PathBuf| source::without_tests(&read(f)).lines().count();
    let sized = rust_files().into_iter().map(|f| (lines(&f), f));
    let large = sized.filter(|(lines, _)| *lines > FILE_LINES);
    none_of(large.map(|(n, f)| format!("{}: {n} lines, at most {FILE_LINES}", shown(&f))).collect());
}

#[test]
fn the_largest_packages_have_their_files_in_folders_by_subject() {
    let mut counts = BTreeMap::<String, usize>::new();
    for file in ["api", "client-cli", "executor", "node-services", "protocol", "understudy"]
        .into_iter()
        .flat_map(package_files)
    {
        *counts.entry(shown(file.parent().expect("a folder"))).or_default() +=
            usize::from(!is_test_file(&file));
    }
    let crowded = counts.into_iter().filter(|(_, files)| *files > FOLDER_FILES);
    none_of(
        crowded
            .map(|(folder, files)| format!("{folder} has {files} files, at most {FOLDER_FILES}"))
            .collect(),
    );
}

#[test]
fn no_function_is_over_70_lines() {
    let mut faults = Vec::new();
    for file in rust_files() {
        let text = read(&file);
        for (name, lines) in source::functions(&source::code(&text)) {
            let as_table = format!("#[expect(clippy::too_many_lines, reason = \"a table\")]\nfn {name}(");
            if lines > FUNCTION_LINES && !text.contains(&as_table) {
                let file = shown(&file);
                faults.push(format!("{file}: fn {name} has {lines} lines, at most {FUNCTION_LINES}"));
            }
        }
    }
    none_of(faults);
}

#[test]
fn packages_without_the_standard_library_declare_it_and_name_no_item_of_it() {
    let mut faults = Vec::new();
    for package in NO_STD_PACKAGES {
        if !read(&folder(package).join("src/lib.rs")).contains("\n#![no_std]\n") {
            faults.push(format!("{package}/src/lib.rs does not say #![no_std]"));
        }
        for file in package_files(package) {
            let code = source::code_without_tests(&read(&file));
            for word in ["std::", "HashMap", "HashSet"].iter().filter(|w| source::has_word(&code, w)) {
                faults.push(format!("{}: names {word}", shown(&file)));
            }
        }
    }
    none_of(faults);
}

#[test]
fn pure_packages_use_no_clock_file_socket_thread_or_random_number() {
    let mut faults = Vec::new();
    for package in PURE_PACKAGES {
        for file in package_files(package) {
            let code = source::code_without_tests(&read(&file));
            for word in WORLDLY.iter().filter(|w| source::has_word(&code, w)) {
                faults.push(format!("{}: names {word}", shown(&file)));
            }
        }
    }
    none_of(faults);
}

/// The development build contains the mutants. Settings come from the packages that do I/O, so none of those may choose one.
#[test]
fn no_mutant_can_be_switched_on_in_a_running_node() {
    let mut faults = Vec::new();
    for (package, _) in ARROWS {
        if NO_STD_PACKAGES.contains(package) || PURE_PACKAGES.contains(package) {
            continue;
        }
        for file in package_files(package) {
            let code = source::code_without_tests(&read(&file));
            if code.replace("mutant: None", "").to_lowercase().contains("mutant") {
                faults.push(format!("{}: names a mutant", shown(&file)));
            }
        }
    }
    none_of(faults);
}

#[test]
fn outside_tests_nothing_unwraps_and_nothing_is_left_open() {
    let mut faults = Vec::new();
    for (package, _) in ARROWS {
        for file in package_files(package) {
            let code = source::code_without_tests(&read(&file));
            for word in [".unwrap()", "todo!", "unimplemented!", "dbg!"] {
                if source::has_word(&code, word) {
                    faults.push(format!("{}: {word} outside a test", shown(&file)));
                }
            }
        }
    }
    none_of(faults);
}

#[test]
fn no_queue_is_unbounded() {
    let mut faults = Vec::new();
    for file in rust_files() {
        let code = source::code(&read(&file));
        for word in ["unbounded_channel", "unbounded", "UnboundedSender"] {
            if source::has_word(&code, word) {
                faults.push(format!("{}: {word}", shown(&file)));
            }
        }
        // The standard library's `channel` is unbounded too. Its `sync_channel` is not.
        if source::has_word(&code, "mpsc::channel()") {
            faults.push(format!("{}: mpsc::channel() without a bound", shown(&file)));
        }
    }
    none_of(faults);
}

#[test]
fn no_test_is_switched_off() {
    let files = rust_files().into_iter();
    let faults = files.filter(|f| source::code(&read(f)).contains("#[ignore"));
    none_of(faults.map(|f| format!("{}: #[ignore]", shown(&f))).collect());
}

/// Names of all tests in the workspace, including property tests and browser tests.
fn tests_there_are() -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    for file in rust_files() {
        let code = source::code(&read(&file));
        let mut announced = false;
        for line in code.lines().map(str::trim) {
            if line.starts_with("#[") {
                announced |= line.contains("test]") || line.contains("test(");
            } else if let Some((_, rest)) = line.split_once("fn ").filter(|_| announced) {
                names.insert(rest.chars().take_while(|c| c.is_alphanumeric() || *c == '_').collect());
                announced = false;
            } else if !line.is_empty() {
                announced = false;
            }
        }
    }
    for file in source::files(&root().join("tests/browser"), &[".py"]) {
        let text = read(&file);
        let tests = text.lines().filter_map(|line| line.trim().strip_prefix("def test_")?.split('(').next());
        names.extend(tests.map(|name| format!("test_{name}")));
    }
    names
}

#[test]
fn the_lists_of_the_stages_name_tests_that_exist() {
    let there = tests_there_are();
    let mut faults = Vec::new();
    for list in [
        "tests/smoke-tests.txt",
        "tests/long-unit-tests.txt",
        "tests/slow-tests.txt",
        "tests/timing-tests.txt",
    ] {
        for line in read(&root().join(list)).lines() {
            let name = line.split('#').next().unwrap_or_default().trim();
            if !name.is_empty() && !there.contains(name) {
                faults.push(format!("{list} names {name}, which is no test"));
            }
            // Test runners select by parts of names, so a new test could be left out by accident.
            for other in &there {
                if !name.is_empty() && other != name && other.contains(name) {
                    faults.push(format!("{list} names {name}, which also selects {other}"));
                }
            }
        }
    }
    none_of(faults);
}

/// Words between backquotes.
fn quoted(text: &str) -> impl Iterator<Item = &str> {
    text.split('`').skip(1).step_by(2)
}

/// Rows of all tables on a page whose last column has the header `Test`: line number and cells.
fn rows_with_tests(page: &str) -> Vec<(usize, Vec<&str>)> {
    let mut rows = Vec::new();
    let (mut in_table, mut wanted) = (false, false);
    for (at, line) in page.lines().enumerate() {
        if !line.starts_with('|') {
            in_table = false;
            continue;
        }
        let cells: Vec<&str> = line.trim_matches('|').split('|').map(str::trim).collect();
        if !in_table {
            wanted = cells.last().is_some_and(|c| *c == "Test");
            in_table = true;
        } else if wanted && !line.starts_with("| -") && !line.starts_with("|-") {
            rows.push((at + 1, cells));
        }
    }
    rows
}

#[test]
fn every_promise_in_the_documents_names_a_test_that_exists() {
    let there = tests_there_are();
    assert!(there.contains("no_test_is_switched_off"), "the search for tests finds this file's");
    let mut faults = Vec::new();
    for page in ["tests/behaviours.md", "docs/development/verification.md"] {
        let text = read(&root().join(page));
        let rows = rows_with_tests(&text);
        assert!(!rows.is_empty(), "{page} has no table whose last column is headed Test");
        for (line, cells) in rows {
            let last = cells.last().copied().unwrap_or_default();
            if quoted(last).next().is_none() {
                faults.push(format!("{page}:{line} names no test"));
            }
            for name in quoted(last).filter(|name| !there.contains(*name)) {
                faults.push(format!("{page}:{line} names {name}, which is no test"));
            }
        }
    }
    none_of(faults);
}

/// Whether a page has a heading with this anchor, as GitHub derives it.
fn has_anchor(page: &str, anchor: &str) -> bool {
    page.lines().filter(|line| line.starts_with('#')).any(|line| {
        let heading = line.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
        heading.chars().filter(|c| c.is_alphanumeric() || "-_".contains(*c)).eq(anchor.chars())
    })
}

#[test]
fn every_path_in_the_documents_exists() {
    let mut faults = Vec::new();
    for file in source::files(&root(), &[".md"]) {
        let text = read(&file);
        let folder = file.parent().expect("a folder");
        let links = text.split("](").skip(1).filter_map(|rest| rest.split(')').next());
        for link in links.filter(|link| !link.contains("://")) {
            let (path, anchor) = link.split_once('#').unwrap_or((link, ""));
            let target = if path.is_empty() { file.clone() } else { folder.join(path) };
            if !target.exists() || !(anchor.is_empty() || has_anchor(&read(&target), anchor)) {
                faults.push(format!("{}: link to {link}", shown(&file)));
            }
        }
        let paths = quoted(&text).filter(|q| q.contains('/') && q.ends_with(".rs"));
        for path in paths.filter(|path| !path.contains(['*', ' ', '<']) && !root().join(path).exists()) {
            faults.push(format!("{}: names the file {path}", shown(&file)));
        }
    }
    none_of(faults);
}

#[test]
fn every_invariant_has_its_one_name_in_the_code_and_in_the_documents() {
    let verification = read(&root().join("docs/development/verification.md"));
    let code: String = ["node-core", "master", "simulator", "node", "consensus"]
        .iter()
        .flat_map(|package| source::files(&folder(package), &[".rs"]))
        .map(|file| read(&file))
        .collect();
    let section = verification.split("## Invariants").nth(1).expect("a section Invariants");
    let section = section.split("\n## ").next().unwrap_or_default();
    let names: Vec<&str> = section
        .lines()
        .filter(|line| line.starts_with("| `"))
        .filter_map(|line| quoted(line).next())
        .collect();
    assert!(names.len() >= 10, "found only {names:?}");
    let absent = names.iter().filter(|name| !code.contains(**name));
    none_of(absent.map(|name| format!("{name} is promised, but no code names it")).collect());
}

#[test]
fn the_readme_asks_for_the_compiler_the_workspace_asks_for() {
    let manifest = read(&root().join("Cargo.toml"));
    let version = manifest.split("rust-version = \"").nth(1).and_then(|rest| rest.split('"').next());
    let version = version.expect("the workspace names its compiler");
    assert!(read(&root().join("README.md")).contains(&format!("Rust {version} or newer")), "{version}");
    let ci = read(&root().join(".ci/in-debian"));
    assert!(ci.contains(&format!("image=rust:{version}.")), "CI does not build with Rust {version}");
}

#[test]
fn the_chart_has_the_version_of_the_program() {
    let chart = read(&root().join("packaging/helm/understudy/Chart.yaml"));
    let version = env!("CARGO_PKG_VERSION");
    assert!(chart.contains(&format!("\nversion: {version}\nappVersion: \"{version}\"\n")), "{chart}");
}

#[test]
fn the_changelog_has_a_place_for_what_is_next() {
    let text = read(&root().join("CHANGELOG.md"));
    let first = text.lines().find_map(|line| line.strip_prefix("## ")).unwrap_or_default();
    let version = first.strip_suffix(" (not released yet)").unwrap_or_default();
    let is_number = |part: &str| part.parse::<u32>().is_ok();
    let is_version = version.split('.').count() == 3 && version.split('.').all(is_number);
    assert!(is_version, "the first heading is {first:?}, not a version such as 1.2.3 (not released yet)");
}

//! What each kind of payload is started with, in each combination of packages, conda, Docker and isolation.
//! `UPDATE_STARTS=1` writes `starts.txt` again.

use std::io::Write as _;
use std::os::unix::fs::{PermissionsExt as _, symlink};

use super::*;

/// With this argument, the test executable prints the table. It then has none of this machine's variables.
pub(super) const RECORDER: &str = "record-starts";
const FEATURES: [&str; 4] = ["packages", "conda", "Docker", "isolation"];
const COMBINATIONS: usize = 1 << FEATURES.len();
const SHOW: &str =
    r#"echo words $(tr '\0' ' ' </proc/$$/cmdline); echo "in $(pwd)"; tr '\0' '\n' </proc/$$/environ"#;
const SHOW_IN_PYTHON: &str = "import os, sys
if __name__ == '__main__':
    print('words', *open('/proc/self/cmdline').read().split('\\0'))
    print('in', os.getcwd())
    print(*map('='.join, os.environ.items()), sep='\\n')";

/// Stands in for the runner of `sbatch`.
pub(super) fn show_own_start() -> ! {
    let words: Vec<String> = std::env::args().collect();
    let mut text = format!("words {}\nin {}\n", words.join(" "), std::env::current_dir().unwrap().display());
    for (name, value) in std::env::vars() {
        text += &format!("{name}={value}\n");
    }
    std::io::stdout().write_all(text.as_bytes()).unwrap();
    std::process::exit(0)
}

fn payloads(top: &str) -> Vec<(&'static str, JobSpec)> {
    let typed = |words: &[&str]| JobSpec {
        args: words.iter().map(ToString::to_string).collect(),
        ..sh(protocol::EXEC_SCRIPT)
    };
    let own = [("PATH", "/bin"), ("PYTHONPATH", "/own"), ("OMP_NUM_THREADS", "7"), ("UNDERSTUDY_JOB", "own")];
    let mut with_own = sh(SHOW);
    with_own.env = own.map(|(name, value)| (name.into(), value.into())).into();
    let mut in_workdir = typed(&["python3", "show.py"]);
    in_workdir.extensions.workdir = Some(format!("{top}/lab"));
    in_workdir.extensions.node_home = true;
    in_workdir.extensions.client_env.insert("VIRTUAL_ENV".into(), "/missing".into());
    let call = "# understudy: preload\n# understudy: shared inputs";
    vec![
        ("script", JobSpec { args: vec!["one".into()], ..sh(SHOW) }),
        ("script with its own variables", with_own),
        ("script for a missing shell, from Windows", sh(&format!("#!/missing/zsh -e\r\n{SHOW}\r\n"))),
        ("script for Python", sh(&format!("#!/usr/bin/python3 -u\n{SHOW_IN_PYTHON}"))),
        ("script for another Python", sh(&format!("#!/missing/python2\n{SHOW}"))),
        ("typed command", typed(&["sh", &format!("{top}/lab/docker")])),
        ("typed docker", typed(&[&format!("{top}/lab/docker"), "run", "--help"])),
        ("typed Python in a workdir, from a missing environment", in_workdir),
        ("configured command", job("configured", "")),
        ("sbatch", sh("#!understudy slurm-job\n")),
        ("Python script", job("python", SHOW_IN_PYTHON)),
        ("Python call", job("python", &format!("{call}\n{SHOW_IN_PYTHON}"))),
        ("chunk of Python calls", job("python", &format!("{call}\n# understudy: chunk\n{SHOW_IN_PYTHON}"))),
    ]
}

fn node(top: &Path, has_docker: bool, is_isolated: bool) -> Fixture {
    let program = top.join("lab/docker");
    let class = ProgramClass { command: vec![program.display().to_string()], ..ProgramClass::default() };
    let mut settings = settings(&top.join("data/scratch"), [("configured".into(), class)].into());
    settings.docker =
        has_docker.then_some(crate::DockerSettings { program, cluster: protocol::ClusterId(7) });
    settings.isolation.enabled = is_isolated;
    settings.isolation.write = vec![top.join("lab").display().to_string()];
    Fixture::with_settings(settings, None)
}

fn facts(stdout: &[u8], error: Option<&String>, warnings: &[protocol::Warning]) -> Vec<String> {
    let mut lines: Vec<String> = String::from_utf8_lossy(stdout).lines().map(String::from).collect();
    // These depend on the version of the shell.
    lines.retain(|line| !line.starts_with("_=") && !line.starts_with("SHLVL="));
    lines.extend(error.map(|error| format!("error {error}")));
    lines.extend(warnings.iter().map(|warning| format!("warning {}", warning.code)));
    lines
}

fn facts_of_item(node: &Fixture, spec: &JobSpec) -> Vec<String> {
    let mut items = chunks::scripts(&[str::from_utf8(&spec.payload).unwrap()]);
    let mut chunk = spec.clone();
    items[0].args = std::mem::take(&mut chunk.args);
    items[0].env = std::mem::take(&mut chunk.env);
    let plan =
        chunk::Plan { items, has_workdir: spec.extensions.workdir.is_some(), ..chunk::Plan::default() };
    chunk.payload = plan.payload().into();
    node.executor.run(&dispatch(1, chunk));
    let record = &chunks::records(&node.wait_for_end(attempt(1)))[&1];
    facts(&record.stdout, record.error.as_ref(), &record.warnings)
}

/// Replaces what differs between runs and machines.
fn general(line: &str, top: &str) -> String {
    let mut line = line.trim_end().replace(top, "");
    for (before, after) in [("/attempts/", "/"), ("/environments/", "/venv"), ("/proc/", "/exe")] {
        let mut parts: Vec<&str> = line.split(before).collect();
        for part in &mut parts[1..] {
            *part = &part[part.find(after).unwrap()..];
        }
        line = parts.join(&format!("{before}*"));
    }
    if let Some((start, rest)) = line.split_once("python3.") {
        line = format!("{start}python3.*{}", rest.trim_start_matches(|letter: char| letter.is_ascii_digit()));
    }
    match line.split_once('=') {
        Some((name @ ("USER" | "LOGNAME" | "_UNDERSTUDY_TEMPORARY"), _)) => format!("{name}=*"),
        _ => line,
    }
}

/// Prints each fact of a payload with the combinations in which it holds: for the job, and for the same as an item of a chunk.
pub(super) fn record(top: &str) -> ! {
    let mut table = BTreeMap::<&str, BTreeMap<String, [[char; COMBINATIONS]; 2]>>::new();
    for combination in 0..COMBINATIONS {
        let [has_packages, has_conda, has_docker, is_isolated] =
            [1, 2, 4, 8].map(|bit| combination & bit > 0);
        let node = node(top.as_ref(), has_docker, is_isolated);
        for (name, mut spec) in payloads(top) {
            spec.cpu_milli = 2_000;
            spec.extensions.resources.insert("gpu".into(), 1_000);
            spec.extensions.client_env.insert("PYTHONPATH".into(), "/inherited".into());
            if has_conda {
                spec.extensions.client_env.insert("CONDA_PREFIX".into(), format!("{top}/lab/conda"));
            }
            if has_packages {
                spec = packages::with_packages("--no-index", spec);
            }
            node.executor.run(&dispatch(1, spec.clone()));
            let outcome = node.wait_for_end(attempt(1));
            let mut sides = vec![facts(&outcome.output, outcome.error.as_ref(), &outcome.warnings)];
            if name.starts_with("script") || name.starts_with("typed") {
                sides.push(facts_of_item(&node, &spec));
            }
            let rows = table.entry(name).or_default();
            for (side, lines) in sides.iter().enumerate() {
                for line in lines {
                    rows.entry(general(line, top)).or_insert([['.'; COMBINATIONS]; 2])[side][combination] =
                        'x';
                }
            }
        }
        node.executor.kill_all();
    }
    let mut text = format!("{:COMBINATIONS$} item\n", "job");
    for (bit, feature) in FEATURES.iter().enumerate() {
        let marks: String = (0..COMBINATIONS).map(|column| ['.', 'x'][column >> bit & 1]).collect();
        text += &format!("{marks} {marks} with {feature}\n");
    }
    for (name, rows) in table {
        text += &format!("\n{name}\n");
        for (fact, marks) in rows {
            text += &format!("{} {fact}\n", marks.map(String::from_iter).join(" "));
        }
    }
    std::io::stdout().write_all(text.as_bytes()).unwrap();
    std::process::exit(0)
}

#[test]
fn each_kind_of_payload_starts_as_recorded() {
    let top = TempDir::new().unwrap();
    let isolation = crate::IsolationSettings { enabled: true, ..Default::default() };
    let (Some(uv), Ok(())) = (packages::uv(), isolation.probe(top.path())) else {
        return println!("not run: no uv or bubblewrap");
    };
    for (name, text) in [
        ("lab/docker", format!("#!/bin/sh\n{SHOW}").as_str()),
        ("lab/show.py", SHOW_IN_PYTHON),
        ("lab/conda/conda-meta/state", r#"{"env_vars": {"OF_CONDA": "1"}}"#),
        ("lab/conda/etc/conda/activate.d/a.sh", "export PATH=/activated:$PATH"),
    ] {
        let path = top.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(&path, text).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o700)).unwrap();
    }
    let home = top.path().join("home");
    fs::create_dir_all(home.join(".local/bin")).unwrap();
    symlink(uv, home.join(".local/bin/uv")).unwrap();
    let mut recorder = Command::new(std::env::current_exe().unwrap());
    recorder.arg(RECORDER).arg(top.path()).env_clear().env("PATH", "/usr/bin").env("HOME", home);
    let ended = recorder.output().unwrap();
    assert!(ended.status.success(), "{}", String::from_utf8_lossy(&ended.stderr));
    let table = String::from_utf8(ended.stdout).unwrap();
    let file = concat!(env!("CARGO_MANIFEST_DIR"), "/src/executor/tests/starts.txt");
    if std::env::var_os("UPDATE_STARTS").is_some() {
        fs::write(file, &table).unwrap();
    }
    let recorded = fs::read_to_string(file).unwrap();
    let difference = table.lines().zip(recorded.lines()).find(|(now, before)| now != before);
    assert!(table == recorded, "{difference:#?}");
}

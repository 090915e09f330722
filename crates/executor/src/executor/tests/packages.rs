//! Tests of jobs with packages, with real uv and wheels that the tests make.

mod races;

use std::sync::OnceLock;

use protocol::packages::{Packages, requirements};

use super::*;

const PRINT_RATE: &str = "import rates; rates.main()";
/// Has few modules to import, and is there in a sandbox too.
const SYSTEM_PYTHON: &str = "/usr/bin/python3";

/// That of the machine, or the one that the tests of the Python client have.
pub(super) fn uv() -> Option<String> {
    static FOUND: OnceLock<Option<String>> = OnceLock::new();
    let of_client = || {
        let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../../scripts/lib/client-python");
        let printed = String::from_utf8(Command::new(script).output().ok()?.stdout).ok()?;
        Some(format!("{}/uv", printed.trim())).filter(|path| crate::has_program(path))
    };
    FOUND.get_or_init(|| crate::find_uv().or_else(of_client)).clone()
}

pub(super) fn with_packages(lines: &str, mut spec: JobSpec) -> JobSpec {
    let requirements = requirements::read(lines).unwrap();
    spec.extensions.packages = Some(Arc::new(Packages { requirements, ..Packages::default() }));
    spec
}

fn printed(outcome: &Outcome) -> &str {
    assert_eq!(outcome.end, AttemptEnd::Success, "{outcome:?}");
    assert!(outcome.stderr.is_empty() && outcome.warnings.is_empty(), "{outcome:?}");
    str::from_utf8(&outcome.output).unwrap()
}

/// A node's data folder, and a folder with wheels.
struct Lab {
    folder: TempDir,
}

impl Lab {
    fn new() -> Option<Self> {
        if uv().is_none() || !crate::has_program(SYSTEM_PYTHON) {
            println!("not run: no uv or {SYSTEM_PYTHON}");
            return None;
        }
        let lab = Self { folder: TempDir::new().unwrap() };
        fs::create_dir(lab.path("wheels")).unwrap();
        lab.add_wheel("1.0", 0);
        Some(lab)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    fn add_wheel(&self, version: &str, filling_bytes: usize) {
        self.add_wheel_of("rates", version, filling_bytes);
    }

    fn add_wheel_of(&self, package: &str, version: &str, filling_bytes: usize) {
        let mut python = Command::new(SYSTEM_PYTHON);
        python.args(["-c", include_str!("wheel.py")]).arg(self.path("wheels"));
        assert!(python.args([package, version, &filling_bytes.to_string()]).status().unwrap().success());
    }

    fn settings(&self) -> ExecutorSettings {
        settings(&self.path("data"), BTreeMap::new())
    }

    fn start(&self) -> Fixture {
        Fixture::with_settings(self.settings(), None)
    }

    /// The job with these lines, for which uv looks only at the lab's wheels.
    fn needing(&self, lines: &str, spec: JobSpec) -> JobSpec {
        with_packages(&format!("--no-index\n--find-links {}\n{lines}", self.path("wheels").display()), spec)
    }

    /// The environments on the disk, whether they are complete or not.
    fn venvs(&self) -> Vec<PathBuf> {
        let inside =
            |folder: PathBuf| fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path());
        let all = inside(self.settings().environments.folder).flat_map(inside);
        all.map(|folder| folder.join("venv")).filter(|venv| venv.exists()).collect()
    }
}

impl Fixture {
    fn outcome(&self, spec: JobSpec) -> Outcome {
        self.executor.run(&dispatch(1, spec));
        self.wait_for_end(attempt(1))
    }

    fn remove_unused(&self) -> usize {
        self.runtime.block_on(self.executor.environments().remove_unused())
    }
}

#[test]
fn each_way_to_name_python_leads_to_the_one_environment_also_after_a_restart() {
    let Some(lab) = Lab::new() else { return };
    // None of these may matter.
    fs::write(lab.path("uv.toml"), "required-version = '==0.1'").unwrap();
    fs::create_dir_all(lab.path("other/rates")).unwrap();
    fs::write(lab.path("other/rates/__init__.py"), "def main(): print('other')").unwrap();
    let other = lab.path("other").display().to_string();
    let script = format!("#!{SYSTEM_PYTHON} -u\n{PRINT_RATE}");
    let typed = |args: &[&str]| JobSpec {
        args: args.iter().map(|arg| arg.to_string()).collect(),
        ..sh(protocol::EXEC_SCRIPT)
    };
    let mut file = typed(&["./script"]);
    file.extensions.files.insert("script".into(), script.clone().into());
    let mut own_variables = sh(&format!("python -c '{PRINT_RATE}'"));
    for (name, value) in
        [("PATH", "/usr/bin:/bin"), ("PYTHONHOME", "/none"), ("UV_CACHE_DIR", &other), ("UV_PYTHON", "2")]
    {
        own_variables.env.insert(name.into(), value.into());
    }
    let mut inherited = job("python", PRINT_RATE);
    inherited.extensions.client_env =
        [("VIRTUAL_ENV".into(), "/none".into()), ("PYTHONPATH".into(), other.clone())].into();
    let mut fixture = lab.start();
    for spec in [
        own_variables,
        inherited,
        file,
        sh("rate"),
        sh(&script),
        job("python", &format!("#!/home/ann/venv/bin/python\n{PRINT_RATE}")),
        sh(&format!("#!/usr/bin/env python3\n{PRINT_RATE}")),
        typed(&[SYSTEM_PYTHON, "-c", PRINT_RATE]),
    ] {
        let shown = format!("{spec:?}");
        assert_eq!(printed(&fixture.outcome(lab.needing("rates", spec))), "1.0\n", "{shown}");
    }
    let venvs = lab.venvs();
    drop(fixture);
    fixture = lab.start();
    let mut items = chunks::scripts(&["rate", &script]);
    items[0].env.insert("PATH".into(), "/bin".into());
    let records = chunks::records(&fixture.outcome(lab.needing("rates", chunks::chunk_of(&items, &sh("")))));
    assert_eq!([&records[&1].stdout, &records[&2].stdout], [b"1.0\n"; 2], "{records:?}");
    let refused = fixture.outcome(lab.needing("rates", sh("#!/usr/bin/env python3.1\n")));
    assert!(
        refused.error.unwrap().starts_with("it names python3.1, but its packages are installed for python3.")
    );
    assert_eq!((venvs.len(), lab.venvs()), (1, venvs));
    assert_eq!(fs::read_dir(&other).unwrap().count(), 1, "the job has moved the cache");
}

#[test]
fn submitters_share_nothing_and_a_changed_file_reaches_no_later_environment() {
    let Some(lab) = Lab::new() else { return };
    let fixture = lab.start();
    let of = |submitter: &str, lines, script| JobSpec {
        submitter: submitter.into(),
        ..lab.needing(lines, sh(script))
    };
    let spoil = r#"echo "def main(): print('changed it')" | tee "$VIRTUAL_ENV"/lib/*/site-packages/rates/__init__.py >/dev/null; rate"#;
    assert_eq!(printed(&fixture.outcome(of("ann", "rates", spoil))), "changed it\n");
    assert_eq!(printed(&fixture.outcome(of("../..", "rates", "rate"))), "1.0\n");
    assert_eq!(printed(&fixture.outcome(of("ann", "rates==1.0", "rate"))), "1.0\n");
    let owners: BTreeSet<_> =
        lab.venvs().iter().map(|venv| venv.ancestors().nth(2).unwrap().to_owned()).collect();
    assert_eq!((lab.venvs().len(), owners.len()), (3, 2));
}

#[test]
fn other_packages_than_the_named_ones_are_not_used_in_silence() {
    let Some(lab) = Lab::new() else { return };
    lab.add_wheel("2.0", 0);
    let fixture = lab.start();
    let wheels = lab.path("wheels");
    let install =
        format!("'{}' pip install -qn --no-index -f '{}' rates==2.0; rate", uv().unwrap(), wheels.display());
    let mut changed = fixture.outcome(lab.needing("rates==1.0", sh(&install)));
    assert_eq!(changed.warnings.pop().unwrap().code, "packages-changed");
    assert_eq!(printed(&changed), "2.0\n");
    let typed = |command: &str| {
        let mut spec = JobSpec { args: vec![command.into()], ..sh(protocol::EXEC_SCRIPT) };
        spec.extensions.files.insert("tool".into(), format!("#!{SYSTEM_PYTHON}\n").into());
        spec.env.insert("PATH".into(), ".:/usr/bin:/bin".into());
        fixture.outcome(lab.needing("rates==1.0", spec))
    };
    assert_eq!(printed(&typed("rate")), "1.0\n");
    assert!(typed("tool").stderr.starts_with(b"understudy: the packages of the job lack tool, so "));
}

#[test]
fn pip_acts_on_the_environment_also_on_one_that_was_built_without_it() {
    let Some(lab) = Lab::new() else { return };
    lab.add_wheel("2.0", 0);
    let job = |script: &str| lab.needing("rates==1.0", sh(script));
    let remove = r#"cd "$VIRTUAL_ENV/bin" && rm pip pip3 pip3.*"#;
    assert_eq!(printed(&lab.start().outcome(job(remove))), "");
    let install = format!(
        r#""$VIRTUAL_ENV/bin/pip" install -q --no-index -f '{}' rates==2.0 && rate"#,
        lab.path("wheels").display()
    );
    let outcome = lab.start().outcome(job(&install));
    assert_eq!(outcome.output, "2.0\n", "{outcome:?}");
    assert_eq!(lab.venvs().len(), 1);
}

#[test]
fn the_python_client_is_left_out_only_if_no_source_has_it() {
    let Some(lab) = Lab::new() else { return };
    lab.add_wheel_of("understudy_client", "7", 0);
    let fixture = lab.start();
    let outcome = |lines| fixture.outcome(lab.needing(lines, sh("rate")));
    assert_eq!(printed(&outcome("understudy-client==7")), "7\n");
    assert_eq!(printed(&outcome("understudy-client==8\nrates")), "1.0\n");
    assert!(outcome("understudy-client==8\nrates==3").error.unwrap().contains("rates==3"));
}

#[test]
fn a_failure_has_the_message_of_uv_without_passwords_and_is_remembered() {
    let Some(lab) = Lab::new() else { return };
    let classes =
        [("own".to_owned(), ProgramClass { command: vec!["true".into()], ..ProgramClass::default() })];
    let fixture =
        Fixture::with_settings(ExecutorSettings { classes: classes.into(), ..lab.settings() }, None);
    let error = |spec| fixture.outcome(spec).error.unwrap();
    let first = error(lab.needing("rates==2.0", sh("rate")));
    assert!(
        first.starts_with("its packages could not be installed: ") && first.contains("rates==2.0"),
        "{first}"
    );
    lab.add_wheel("2.0", 0);
    let again = error(lab.needing("rates==2.0", sh("true")));
    assert_eq!(again, format!("{first} (from an earlier build; the node tries again after a minute)"));
    let mut with_token = lab.needing("rates @ http://127.0.0.1:1/${KEY}/rates-1.0-py3-none-any.whl", sh(""));
    with_token.env.extend([("KEY".into(), "t0ken".into()), ("UV_OFFLINE".into(), "1".into())]);
    let masked = error(with_token);
    assert!(masked.contains("127.0.0.1:1/***") && !masked.contains("t0ken"), "{masked}");
    // uv repeats a line that it cannot read.
    let broken =
        error(lab.needing("--extra-index-url https://ann:s3%2Dcret@localhost\nrates==s3-cret", sh("true")));
    assert!(broken.contains("rates==***") && !broken.contains("cret"), "{broken}");
    let mut no_python = lab.needing("rates", sh("true"));
    Arc::make_mut(no_python.extensions.packages.as_mut().unwrap()).python = Some(">=3.99".into());
    assert!(error(no_python).contains("No interpreter found for Python >=3.99"));
    assert!(error(lab.needing("rates", job("own", ""))).contains("cannot have packages"));
    assert!(lab.venvs().is_empty());
}

#[test]
fn options_and_variables_count_as_under_pip_and_a_preferred_python_may_be_missing() {
    let Some(lab) = Lab::new() else { return };
    lab.add_wheel("2.0rc1", 0);
    let fixture = lab.start();
    let mut spec =
        with_packages("--no-index\n-f ${WHEELS}\n--pre\n--only-binary rates,other\nrates", sh("rate"));
    Arc::make_mut(spec.extensions.packages.as_mut().unwrap()).preferred_python = Some("3.99".into());
    spec.env.insert("WHEELS".into(), lab.path("wheels").display().to_string());
    assert_eq!(printed(&fixture.outcome(spec.clone())), "2.0rc1\n");
    spec.env.insert("UV_RESOLUTION".into(), "lowest".into());
    assert_eq!(printed(&fixture.outcome(spec)), "1.0\n");
}

#[test]
fn an_isolated_job_cannot_change_its_environment_and_is_told_that_it_has_no_network() {
    let Some(lab) = Lab::new() else { return };
    let isolation = crate::IsolationSettings {
        enabled: true,
        write: vec![lab.path("wheels").display().to_string()],
        hidden: vec![lab.path("data")],
        ..Default::default()
    };
    if let Err((_, why)) = isolation.probe(lab.folder.path()) {
        return println!("not run: {why}");
    }
    let fixture = Fixture::with_settings(ExecutorSettings { isolation, ..lab.settings() }, None);
    let script = r#"rate; cd "$VIRTUAL_ENV"; touch new 2>/dev/null || echo read-only; ls .. lib/*/*/rates/__pycache__ | grep -c 'cache$\|^ready\|pyc$'"#;
    let outcome = fixture.outcome(lab.needing("rates", sh(script)));
    assert_eq!(printed(&outcome), "1.0\nread-only\n1\n", "it finds bytecode, and neither cache nor marker");
    let error = fixture.outcome(with_packages("other", sh("true"))).error.unwrap();
    assert!(error.contains("isolation.network is off"), "{error}");
}

#[test]
fn the_environment_used_longest_ago_goes_first_with_its_fork_server() {
    let Some(lab) = Lab::new() else { return };
    const FILLING_BYTES: usize = 2 << 20;
    lab.add_wheel("1.0", FILLING_BYTES);
    // For the cache and two environments.
    let mut settings = lab.settings();
    settings.environments.limit_bytes = 7 * FILLING_BYTES as u64 / 2;
    let fixture = Fixture::with_settings(settings, None);
    let call = |lines| {
        let (server, venv, _) =
            forked::run(&fixture, 1, lab.needing(lines, forked::call("print(sys.prefix)")));
        assert_ne!(server, 0);
        (server, PathBuf::from(venv.trim()))
    };
    let first = call("rates");
    let second = call("rates>0");
    assert_eq!(call("rates").1, first.1);
    let third = call("rates<9");
    wait_until_gone(&[second.0]);
    assert_eq!([&first.1, &second.1, &third.1].map(|venv| venv.exists()), [true, false, true]);
    assert_eq!(call("rates"), call("rates"), "calls share a server");
    assert_eq!(fixture.executor.environments().usage().count, 2);
    assert_eq!(fixture.remove_unused(), 2);
    assert_eq!(fixture.executor.environments().usage(), crate::EnvironmentUsage::default());
    assert_eq!(fs::read_dir(lab.settings().environments.folder).unwrap().count(), 0);
}

#[test]
fn an_environment_stays_while_a_program_uses_it_also_after_a_handover() {
    let Some(lab) = Lab::new() else { return };
    let fixture = lab.start();
    let script = format!("echo $$; {}; rate", handover::until(&lab.path("end")));
    fixture.executor.run(&dispatch(2, lab.needing("rates", sh(&script))));
    fixture.printed_pids(attempt(2), 1);
    assert_eq!(fixture.remove_unused(), 0);
    let fixture = handover::restarted(fixture, || {});
    assert_eq!(fixture.remove_unused(), 0);
    // What has lost its marker is replaced, but not under the feet of a program.
    fs::remove_file(lab.venvs()[0].with_file_name("ready")).unwrap();
    assert_eq!(printed(&fixture.outcome(lab.needing("rates", sh("rate")))), "1.0\n");
    assert_eq!(lab.venvs().len(), 2);
    eventually(|| (fixture.remove_unused() == 1).then_some(()));
    fs::write(lab.path("end"), "").unwrap();
    assert!(printed(&fixture.wait_for_end(attempt(2))).ends_with("\n1.0\n"));
    eventually(|| (fixture.remove_unused() == 0 && lab.venvs().is_empty()).then_some(()));
}

//! A job gets its user's conda environment as `conda activate` leaves it. The expected values are those of conda itself.

use super::*;

/// An environment named `lab`, and an executor.
struct Conda {
    prefix: PathBuf,
    fixture: Fixture,
    _folder: TempDir,
}

impl Conda {
    fn new() -> Self {
        let folder = TempDir::new().unwrap();
        let prefix = folder.path().join("it's mine/envs/lab");
        for name in ["conda-meta", "etc/conda/activate.d", "etc/conda/env_vars.d"] {
            fs::create_dir_all(prefix.join(name)).unwrap();
        }
        Self { prefix, fixture: Fixture::new(&folder.path().join("scratch")), _folder: folder }
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.prefix.join(name), text).unwrap();
    }

    fn active(&self, mut spec: JobSpec) -> JobSpec {
        spec.extensions.client_env.insert("CONDA_PREFIX".into(), self.prefix.display().to_string());
        spec
    }

    fn run(&self, spec: JobSpec) -> Outcome {
        self.fixture.run_to_end(1, self.active(spec))
    }
}

fn typed(words: &[&str]) -> JobSpec {
    JobSpec { args: words.iter().map(ToString::to_string).collect(), ..sh(protocol::EXEC_SCRIPT) }
}

#[test]
fn packages_then_the_state_then_scripts_set_variables_and_the_job_has_the_last_word() {
    let conda = Conda::new();
    conda.write("etc/conda/env_vars.d/a.json", r#"{"A": "a", "B": "a", "C": "a", "D": "a", "PATH": "/"}"#);
    conda.write("etc/conda/env_vars.d/b.json", r#"{"B": "b"}"#);
    conda.write("conda-meta/state", r#"{"env_vars": {"C": "state", "D": "***unset***"}}"#);
    let spec = sh(r#"echo "$CONDA_DEFAULT_ENV $A $B $C ${D-none} ${E-none}" | cat"#);
    assert_eq!(conda.run(spec.clone()).output, "lab a b state none none\n");

    conda.write("etc/conda/activate.d/Z.sh", "export E=$C-first");
    conda.write("etc/conda/activate.d/a.sh", "[[ $E ]] && export E=$E-second A=script; unset B");
    conda.write("etc/conda/activate.d/b.csh", "export E=csh");
    assert_eq!(conda.run(spec.clone()).output, "lab script  state none state-first-second\n");

    let env =
        [("A", "'$(exit)\" *"), ("B", "job"), ("C", "job")].map(|(name, value)| (name.into(), value.into()));
    let own = conda.run(JobSpec { env: env.into(), ..spec });
    assert_eq!(own.output, "lab '$(exit)\" * job job none job-first-second\n");
}

#[test]
fn a_program_starts_and_ends_as_it_would_without_a_careless_script() {
    let conda = Conda::new();
    let careless = "echo out; echo err >&2; cat; set -- a; cd /; IFS=_; export UNDERSTUDY_JOB=; set -euxv";
    conda.write("etc/conda/activate.d/a.sh", careless);
    conda.write("etc/conda/activate.d/b.sh", "false");
    for spec in [
        JobSpec { stdin: Some("input".into()), ..typed(&["cat"]) },
        typed(&["printf", "%s|", "--", "a b", ""]),
        typed(&["no-such-program"]),
        sh("pwd; echo $UNDERSTUDY_JOB; ls /proc/self/fd; grep ^SigIgn /proc/self/status; exit 3"),
        sh("kill -USR1 $$"),
    ] {
        let end = |outcome: Outcome| (outcome.output, outcome.stderr, outcome.exit_code, outcome.signal);
        assert_eq!(end(conda.run(spec.clone())), end(conda.fixture.run_to_end(1, spec)));
    }
}

#[test]
fn the_threads_that_an_environment_sets_hold_for_all_libraries() {
    let conda = Conda::new();
    let spec = JobSpec { cpu_milli: 2_000, ..sh(surroundings::PRINT_THREADS) };
    for (name, text, expected) in [
        ("etc/conda/activate.d/a.sh", "", "2,2,2\n"),
        ("conda-meta/state", r#"{"env_vars": {"OMP_NUM_THREADS": "3"}}"#, "3,3,3\n"),
        ("etc/conda/activate.d/a.sh", "export OMP_NUM_THREADS=1", "1,1,1\n"),
        ("etc/conda/activate.d/b.sh", "export MKL_NUM_THREADS=4", "1,1,4\n"),
    ] {
        conda.write(name, text);
        assert_eq!(conda.run(spec.clone()).output, expected);
        let items = chunks::scripts(&[surroundings::PRINT_THREADS]);
        let records = chunks::records(&conda.run(chunks::chunk_of(&items, &spec)));
        assert_eq!(records[&1].stdout, expected.as_bytes());
    }
}

#[test]
fn an_activation_that_goes_wrong_is_reported() {
    let conda = Conda::new();
    conda.write("conda-meta/state", "{");
    let outcome = conda.run(sh("echo ran"));
    assert!(outcome.output == "ran\n" && outcome.warnings[0].text.contains("state: EOF"), "{outcome:?}");

    conda.write("etc/conda/activate.d/a.sh", "exit 0");
    let outcome = conda.run(sh("echo ran"));
    assert_eq!((outcome.exit_code, outcome.output.len()), (Some(1), 0));
    assert!(outcome.stderr.ends_with(b"activate.d/a.sh\n"), "{outcome:?}");
}

#[test]
fn items_of_a_chunk_and_forked_calls_get_the_variables() {
    let conda = Conda::new();
    conda.write("etc/conda/activate.d/a.sh", "export A=first");
    let mut items = chunks::scripts(&["echo $A", "echo $A"]);
    items[1].env.insert("A".into(), "item".into());
    let records = chunks::records(&conda.run(chunks::chunk_of(&items, &sh(""))));
    assert_eq!([&records[&1].stdout[..], &records[&2].stdout[..]], [&b"first\n"[..], b"item\n"]);

    let call = || forked::run(&conda.fixture, 2, conda.active(forked::call("print(os.environ['A'])")));
    let (server, printed, _) = call();
    assert!(server > 0 && printed == "first\n", "{server} {printed}");
    assert_eq!(call().0, server);
    conda.write("etc/conda/activate.d/a.sh", "export A=edited");
    assert_eq!(call().1, "edited\n");
}

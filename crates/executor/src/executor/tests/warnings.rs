//! The warnings of results.

use protocol::WarningCode;

use super::*;

/// A program that leaves Python's resource tracker behind. It exits only when the tracker has read from its pipe, because on a
/// busy machine the tracker takes longer to start than a helper gets to end.
const WITH_RESOURCE_TRACKER: &str = "
import fcntl, multiprocessing.resource_tracker, termios, time
multiprocessing.get_context('spawn').Lock()
pipe = multiprocessing.resource_tracker.getfd()
while any(fcntl.ioctl(pipe, termios.FIONREAD, bytes(4))):
    time.sleep(0.01)
";

/// Asserts that the job succeeds with just this warning, whose text contains `part`.
fn assert_warns(fixture: &Fixture, spec: JobSpec, code: WarningCode, part: &str) {
    let outcome = fixture.run_to_end(1, spec);
    assert_eq!(outcome.end, AttemptEnd::Success, "{outcome:?}");
    let [warning] = &outcome.warnings[..] else { panic!("{outcome:?}") };
    assert!(warning.code == code.name() && warning.text.contains(part), "{warning:?}");
}

fn assert_silent(fixture: &Fixture, spec: JobSpec) {
    let outcome = fixture.run_to_end(1, spec);
    assert!(outcome.end == AttemptEnd::Success && outcome.warnings.is_empty(), "{outcome:?}");
}

#[test]
fn killed_processes_are_named_but_not_helpers_that_end_by_themselves() {
    let folder = TempDir::new().unwrap();
    let fixture = Fixture::new(folder.path());
    let code = WarningCode::ProcessesKilled;
    assert_warns(&fixture, sh("sleep 600 &"), code, "1 process (sleep)");
    assert_warns(&fixture, sh("setsid sleep 600 & sleep 600 &"), code, "2 processes");
    assert_silent(&fixture, sh("true & wait"));
    assert_silent(&fixture, sh("sleep 600 & kill -9 $!"));
    assert_silent(&fixture, sh("#!/bin/bash\nexec > >(tee /dev/null)\necho line"));
    assert_silent(&fixture, job("python", WITH_RESOURCE_TRACKER));
    let timed_out = fixture.run_to_end(1, JobSpec { timeout_ms: Some(200), ..sh("setsid sleep 600 & wait") });
    assert!(timed_out.warnings.is_empty(), "{timed_out:?}");
}

#[test]
fn deleted_files_are_named_if_the_job_has_no_other_result() {
    let folder = TempDir::new().unwrap();
    let fixture = Fixture::new(folder.path());
    assert_warns(&fixture, sh("echo 1 >model.bin"), WarningCode::FilesDiscarded, "--output model.bin");
    assert_warns(&fixture, sh("touch \"it's 1\""), WarningCode::FilesDiscarded, r"--output 'it'\''s 1' ");
    assert_silent(&fixture, sh("echo 1 >model.bin; echo done"));
    assert_silent(&fixture, sh("mkdir .cache __pycache__ go"));
    let mut with_input = sh("true");
    with_input.extensions.files.insert("data".into(), "1".into());
    assert_silent(&fixture, with_input);
    let mut with_output = sh("touch model.bin log");
    with_output.extensions.outputs.push("model.bin".into());
    assert_silent(&fixture, with_output);
}

#[test]
fn a_failed_import_from_the_folder_names_the_command() {
    let (folder, project) = (TempDir::new().unwrap(), TempDir::new().unwrap());
    let fixture = Fixture::new(folder.path());
    let files = ["model.py", "utils/a.py", "logs/a.txt"];
    for path in files.map(|name| project.path().join(name)) {
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, "").unwrap();
    }
    for (spec, is_named) in [
        (job("python", "import model"), true),
        (sh("#!/usr/bin/env python3\nimport model"), true),
        (job("python", "import utils.a"), true),
        (job("python", "import absent"), false),
        (job("python", "import logs"), false),
        (sh("python3 -I -c 'import model'"), false),
    ] {
        let (mut with_input, mut in_project) = (spec.clone(), spec);
        with_input.extensions.files.extend(files.map(|name| (name.into(), "".into())));
        in_project.extensions.workdir = project.path().to_str().map(String::from);
        for spec in [with_input, in_project] {
            let outcome = fixture.run_to_end(1, spec);
            let named = outcome.warnings.iter().any(|warning| warning.text.ends_with("-- python3 train.py"));
            assert_eq!((outcome.exit_code, named), (Some(1), is_named), "{outcome:?}");
        }
    }
}

#[test]
fn a_replaced_interpreter_is_named_unless_it_is_the_usual_one_of_the_class() {
    let folder = TempDir::new().unwrap();
    let fixture = Fixture::new(folder.path());
    assert_warns(&fixture, sh("#!/no/such/zsh\ntrue"), WarningCode::InterpreterMissing, "/no/such/zsh");
    assert_silent(&fixture, sh("#!/bin/bash\ntrue"));
    assert_silent(&fixture, job("python", "#!/usr/bin/python\npass"));
}

#[test]
fn a_missing_environment_is_named_if_the_job_runs_python() {
    let (folder, venv) = (TempDir::new().unwrap(), TempDir::new().unwrap());
    let fixture = Fixture::new(folder.path());
    let path = venv.path().to_str().unwrap();
    let in_venv = |mut spec: JobSpec| {
        spec.extensions.client_env.insert("VIRTUAL_ENV".into(), path.into());
        spec
    };
    let typed =
        |words: [&str; 2]| JobSpec { args: words.map(String::from).into(), ..sh(protocol::EXEC_SCRIPT) };
    assert_warns(&fixture, in_venv(job("python", "pass")), WarningCode::EnvironmentMissing, path);
    assert_warns(&fixture, in_venv(typed(["python3", "-V"])), WarningCode::EnvironmentMissing, path);
    assert_silent(&fixture, in_venv(typed(["echo", "python"])));
    assert_silent(&fixture, in_venv(job("python", "_understudy_run = print\n_understudy_run()")));
    fs::create_dir(venv.path().join("bin")).unwrap();
    assert_silent(&fixture, in_venv(job("python", "pass")));
}

#[test]
fn a_failed_job_names_what_it_left_behind_without_a_warning() {
    let folder = TempDir::new().unwrap();
    let fixture = Fixture::new(folder.path());
    let mut misspelt = sh("touch model.bin");
    misspelt.extensions.outputs.push("modle.bin".into());
    for spec in [sh("touch model.bin; exit 1"), misspelt] {
        let outcome = fixture.run_to_end(1, spec);
        assert_eq!(outcome.end, AttemptEnd::Failure(FailureReason::Exit));
        assert_eq!((outcome.left_behind(), outcome.warnings), (vec!["model.bin".to_string()], vec![]));
    }
}

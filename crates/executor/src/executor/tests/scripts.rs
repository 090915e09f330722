//! Tests of scripts with common first lines and line ends.

use super::*;

fn printed(fixture: &Fixture, job: u128, spec: JobSpec) -> String {
    let outcome = fixture.run_to_end(job, spec);
    assert_eq!(outcome.end, AttemptEnd::Success, "{}", String::from_utf8_lossy(&outcome.stderr));
    String::from_utf8(outcome.output.to_vec()).unwrap()
}

#[test]
fn a_first_line_names_the_program_and_dos_line_ends_do_no_harm() {
    let folder = TempDir::new().unwrap();
    let fixture = Fixture::new(folder.path());
    let bash = "#!/bin/bash -u\nnames=(a b c)\necho ${#names[@]} $-\n";
    let output = printed(&fixture, 1, sh(bash));
    assert!(output.starts_with("3 ") && output.contains('u'), "{output}");
    assert_eq!(printed(&fixture, 2, sh("#!/usr/bin/env python3\r\nprint(6 * 7)\r\n")), "42\n");
    assert_eq!(printed(&fixture, 3, sh("if true; then\r\n  echo fine\r\nfi\r\n")), "fine\n");
    assert_eq!(printed(&fixture, 4, job("python", "#!/no/such/python\nprint('fine')")), "fine\n");
}

#[test]
fn a_sent_file_that_names_its_program_can_be_started() {
    let folder = TempDir::new().unwrap();
    let fixture = Fixture::new(folder.path());
    let files = BTreeMap::from([
        ("hello.sh".to_owned(), Bytes::from_static(b"#!/bin/sh\necho hello $1\n")),
        ("data".to_owned(), Bytes::from_static(b"text")),
    ]);
    let extensions = JobExtensions { files, ..JobExtensions::default() };
    assert_eq!(
        printed(&fixture, 1, JobSpec { extensions, ..sh("./hello.sh you; test -x data || echo data") }),
        "hello you\ndata\n"
    );
}

#[test]
fn python_does_not_hold_its_output_back() {
    let folder = TempDir::new().unwrap();
    let fixture = Fixture::new(folder.path());
    fixture
        .executor
        .run(&dispatch(1, job("python", "import os, time\nprint(os.getpid())\ntime.sleep(1000)")));
    let pids = fixture.printed_pids(attempt(1), 1);
    fixture.executor.kill(attempt(1));
    assert_eq!(fixture.wait_for_end(attempt(1)).output, format!("{}\n", pids[0]));
}

#[test]
fn a_typed_command_starts_without_a_shell_and_behaves_as_with_one() {
    let folder = TempDir::new().unwrap();
    let fixture = Fixture::new(folder.path());
    let mut number = 0;
    let mut run = |script: &str, args: &[&str]| {
        let files = [("plain", "echo $0 $1"), ("data", "text"), ("orphan", "#!/no/such/program")];
        let files = files.map(|(name, text)| (name.to_owned(), Bytes::from(text))).into();
        let extensions =
            JobExtensions { files, executables: vec!["plain".into()], ..JobExtensions::default() };
        let args = args.iter().map(ToString::to_string).collect();
        number += 1;
        let ended =
            fixture.run_to_end(number, JobSpec { args, extensions, stdin: Some("in".into()), ..sh(script) });
        let text = String::from_utf8([ended.output, ended.stderr].concat()).unwrap();
        // Bash adds the last two for itself.
        let is_kept =
            |line: &&str| !["UNDERSTUDY_JOB=", "SHLVL=", "_="].iter().any(|name| line.starts_with(name));
        (ended.exit_code, text.lines().filter(is_kept).map(String::from).collect::<BTreeSet<_>>())
    };
    let (direct, by_shell) = (protocol::EXEC_SCRIPT, "exec \"$@\" \n");
    for (args, exit_code) in [
        (&["env"][..], 0),
        (&["cat", "-", "/proc/self/cmdline"], 0),
        (&["grep", "^Sig[BI]", "/proc/self/status"], 0),
        (&["ls", "/proc/self/fd"], 0),
        (&["./plain", "a b"], 0),
        (&["false"], 1),
        (&["./data"], 126),
        (&["/"], 126),
        (&["./orphan"], 127),
        (&["no-such-program"], 127),
        (&[], 0),
    ] {
        let ended = run(direct, args);
        assert_eq!((ended.0, &ended), (Some(exit_code), &run(by_shell, args)), "{args:?}");
    }
    let lists_script = ["test", "-e", "../script"];
    assert_eq!((run(direct, &lists_script).0, run(by_shell, &lists_script).0), (Some(1), Some(0)));
}

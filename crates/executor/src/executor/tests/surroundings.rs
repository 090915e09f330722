//! Variables and folders that a program gets from its user and from the node.

use std::os::unix::fs::PermissionsExt;

use super::*;

fn pairs(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
    pairs.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect()
}

fn lines(outcome: &protocol::Outcome) -> Vec<String> {
    String::from_utf8_lossy(&outcome.output).lines().map(str::to_owned).collect()
}

#[test]
fn the_environment_of_the_user_comes_before_that_of_the_node_and_after_that_of_the_job() {
    let (folder, venv) = (TempDir::new().unwrap(), TempDir::new().unwrap());
    let fixture = Fixture::new(folder.path());
    let bin = venv.path().join("bin");
    fs::create_dir(&bin).unwrap();
    fs::write(bin.join("python3"), "#!/bin/sh\necho python of the user\n").unwrap();
    fs::set_permissions(bin.join("python3"), fs::Permissions::from_mode(0o700)).unwrap();
    let venv = venv.path().to_str().unwrap();
    let client_env = pairs(&[("VIRTUAL_ENV", venv), ("LANG", "cs_CZ.UTF-8"), ("A", "user"), ("B", "user")]);
    let with_env = |spec: JobSpec, env: &[(&str, &str)]| {
        let mut spec = JobSpec { env: pairs(env), ..spec };
        spec.extensions.client_env = client_env.clone();
        spec
    };
    let script = "echo $LANG $A $B; echo $PATH; python3";
    let outcome = fixture.run_to_end(1, with_env(sh(script), &[("B", "job")]));
    let printed = lines(&outcome);
    assert_eq!((printed[0].as_str(), printed[2].as_str()), ("cs_CZ.UTF-8 user job", "python of the user"));
    assert_eq!(printed[1], format!("{}:{}", bin.display(), std::env::var("PATH").unwrap()));
    let python = fixture.run_to_end(2, with_env(job("python", "print(1)"), &[]));
    assert_eq!(lines(&python), ["python of the user"]);
    let own = fixture.run_to_end(3, with_env(sh("echo $PATH"), &[("PATH", "/usr/bin:/bin")]));
    assert_eq!(lines(&own), ["/usr/bin:/bin"]);
}

#[test]
fn a_program_finds_the_home_of_the_nodes_user() {
    let folder = TempDir::new().unwrap();
    let home = std::env::home_dir().unwrap();
    let fixture = Fixture::new(&folder.path().join("scratch"));
    let mut spec = sh("echo $HOME; [ \"$(pwd)\" = \"$UNDERSTUDY_DIR\" ] && echo own folder");
    spec.extensions.node_home = true;
    let printed = lines(&fixture.run_to_end(1, spec.clone()));
    assert_eq!(printed, [home.to_str().unwrap(), "own folder"]);
    spec.env = pairs(&[("HOME", "/srv")]);
    assert_eq!(lines(&fixture.run_to_end(2, spec))[0], "/srv");
}

#[test]
fn a_home_folder_may_contain_the_data_folder_unless_it_is_there_for_nothing_else() {
    for (home, data, is_given) in [
        ("/home/anna", "/home/anna/.local/state/understudy/a/data", true),
        ("/home/anna", "/var/lib/understudy", true),
        ("/srv/node", "/srv/node", false),
        ("/srv/node/home", "/srv/node", false),
        ("/var/lib/understudy", "/var/lib/understudy/data", false),
        ("/", "/var/lib/understudy", false),
    ] {
        assert_eq!(
            crate::plan::account::is_real_home(Path::new(home), Path::new(data)),
            is_given,
            "{home} {data}"
        );
    }
}

/// Prints the three variables without mentioning them.
pub(super) const PRINT_THREADS: &str =
    "for name in OMP OPENBLAS MKL; do printenv ${name}_NUM_THREADS || echo; done | paste -sd,";

#[test]
fn nothing_overrides_the_threads_that_a_script_or_its_arguments_set() {
    let folder = TempDir::new().unwrap();
    let fixture = Fixture::new(folder.path());
    let script = format!("export ${{1-OTHER=1}}; {PRINT_THREADS}");
    let own = format!("export OMP_NUM_THREADS=1; {PRINT_THREADS}");
    let args = vec!["OMP_NUM_THREADS=1".to_string()];
    for spec in [sh(&own), JobSpec { args: args.clone(), ..sh(&script) }] {
        assert_eq!(fixture.run_to_end(1, JobSpec { cpu_milli: 2_000, ..spec }).output, "1,,\n");
    }
    let mut items = chunks::scripts(&[&own, &script, &script]);
    items[1].args = args;
    let chunk = fixture.run_to_end(2, chunks::chunk_of(&items, &JobSpec { cpu_milli: 2_000, ..sh("") }));
    let records = chunks::records(&chunk);
    assert_eq!([1, 2, 3].map(|item| &records[&item].stdout[..]), [&b"1,,\n"[..], b"1,,\n", b"2,2,2\n"]);
}

#[test]
fn reserved_cores_become_the_threads_of_a_job_and_of_an_item_unless_those_set_them() {
    let folder = TempDir::new().unwrap();
    let fixture = Fixture::new(folder.path());
    let script = PRINT_THREADS;
    for (cpu_milli, env, expected) in [
        (0, pairs(&[]), ",,\n"),
        (500, pairs(&[]), "1,1,1\n"),
        (2_500, pairs(&[]), "3,3,3\n"),
        (2_000, pairs(&[("OMP_NUM_THREADS", "8")]), "8,8,8\n"),
        (2_000, pairs(&[("MKL_NUM_THREADS", "1")]), "2,2,1\n"),
    ] {
        let spec = JobSpec { cpu_milli, ..sh(script) };
        assert_eq!(fixture.run_to_end(1, JobSpec { env: env.clone(), ..spec.clone() }).output, expected);
        let mut items = chunks::scripts(&[script]);
        items[0].env = env;
        let chunk = fixture.run_to_end(2, chunks::chunk_of(&items, &spec));
        assert_eq!(chunks::records(&chunk)[&1].stdout, expected.as_bytes());
    }
}

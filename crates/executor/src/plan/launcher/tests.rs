use std::fs;
use std::os::unix::fs::symlink;

use super::*;

fn settings(read: &[&str], write: &[&str], hidden: &str) -> IsolationSettings {
    let list = |paths: &[&str]| paths.iter().map(ToString::to_string).collect();
    IsolationSettings {
        enabled: true,
        read: list(read),
        write: list(write),
        hidden: vec![hidden.into()],
        ..IsolationSettings::default()
    }
}

#[test]
fn paths_that_show_the_node_or_that_jobs_could_replace_are_refused() {
    let check = |read: &str, write: &str| settings(&[read], &[write], "/srv/node/data").check_paths();
    assert_eq!(check("/srv/lab", "/srv/lab/{submitter}"), Ok(()));
    for (read, write, why) in [
        ("/srv", "/mnt", "would show /srv/node/data"),
        ("/opt", "/srv/node/data/scratch", "would show /srv/node/data"),
        ("/proc/1", "/mnt", "would show /proc"),
        ("lab", "/mnt", "whole path"),
        ("/opt/../srv", "/mnt", "whole path"),
        ("/srv/{user}", "/mnt", "only placeholder"),
        ("/mnt/sets", "/mnt", "could replace /mnt/sets"),
        ("/mnt/ann/sets", "/mnt/{submitter}", "could replace /mnt/ann/sets"),
    ] {
        let (_, error) = check(read, write).unwrap_err();
        assert!(error.contains(why), "{read} {write}: {error}");
    }
    assert!(settings(&[], &[], "/etc/passwd").check_paths().unwrap_err().1.contains("cannot be hidden"));
}

#[test]
fn only_a_plain_name_gets_a_folder_and_never_through_a_link_or_with_a_secret() {
    let top = tempfile::tempdir().unwrap();
    let at = |name: &str| top.path().join(name).display().to_string();
    fs::create_dir(at("ann")).unwrap();
    symlink("ann", at("link")).unwrap();
    let settings = settings(&[], &[&at("{submitter}")], &at("admin/token"));
    let count = |submitter| settings.shared_with(submitter, &settings.real_hidden()).len();
    assert_eq!(count("ann"), 1);
    assert_eq!(["", ".", "..", "ann/x", ".ssh", "link", "admin"].map(count), [0; 7]);
}

#[test]
fn a_job_gets_no_start_without_the_protection_that_it_asks_for() {
    let launchers = Launchers::new(&IsolationSettings::default());
    let refusal = |isolated, image: Option<&str>| {
        let mut spec = protocol::submit::defaults("sh");
        (spec.extensions.isolated, spec.extensions.image) = (isolated, image.map(String::from));
        launchers.sandbox(&spec, &BTreeMap::new(), &GpuSettings::default()).err()
    };
    assert_eq!(refusal(false, None), None);
    assert_eq!(refusal(true, None), Some(Refusal::Lacks("isolation".into())));
    assert_eq!(refusal(false, Some("/")), Some(Refusal::Lacks("the image /".into())));
}

#[test]
fn a_variable_cannot_add_options_to_the_launcher() {
    let folder = tempfile::tempdir().unwrap();
    let sandbox = Launchers::new(&settings(&[], &[], "/srv/data")).plain(None, "").unwrap().unwrap();
    let is_accepted = |value: &str| {
        let plan = crate::plan::StartPlan { env: [("A".into(), value.into())].into(), ..Default::default() };
        sandbox.command(&plan, &BTreeMap::new(), folder.path()).is_ok()
    };
    assert!(is_accepted("--share-net") && !is_accepted("\0--share-net"));
}

#[test]
fn a_file_is_hidden_unless_it_is_shared_or_of_the_system_or_the_job() {
    let isolating = settings(&["/srv/lab"], &[], "/etc/understudy");
    let hides = |file: &str| isolating.hides("ann", Path::new(file));
    assert_eq!(["/etc/understudy/token", "/home/ann/token"].map(hides), [true; 2]);
    assert_eq!(["/srv/lab/token", "/etc/token", "/dev/stdin", "/tmp/token"].map(hides), [false; 4]);
    let open = IsolationSettings { enabled: false, ..isolating };
    assert!(!open.hides("ann", Path::new("/etc/understudy/token")));
}

#[test]
fn a_refused_workdir_names_the_missing_submitter_only_if_that_is_the_cause() {
    let launchers = Launchers::new(&settings(&[], &["/srv/lab/{submitter}"], "/srv/data"));
    let names_it = |submitter: &str, workdir: &str| {
        let mut spec = protocol::submit::defaults("sh");
        (spec.submitter, spec.extensions.workdir) = (submitter.into(), Some(workdir.into()));
        let Err(Refusal::Invalid(why)) = launchers.sandbox(&spec, &BTreeMap::new(), &GpuSettings::default())
        else {
            panic!("{workdir}")
        };
        why.contains("/srv/lab/{submitter} matches nothing, because the job has no submitter")
    };
    assert!(names_it("", "/srv/lab/ann") && names_it("", "/srv/lab/ann/work"));
    assert!(!names_it("", "/home/ann") && !names_it("", "/srv/lab") && !names_it("bert", "/srv/lab/ann"));
}

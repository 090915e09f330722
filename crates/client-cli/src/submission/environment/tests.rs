use std::fs::{self, File};
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use serde_json::json;
use tempfile::TempDir;

use super::*;

const SITE: &str = "env/lib/python3.11/site-packages";

/// A folder with the environment `env`, in which each file is written a second after the one before.
struct Disk {
    top: PathBuf,
    now: SystemTime,
    results: BTreeSet<PathBuf>,
    _folder: TempDir,
}

impl Disk {
    fn new() -> Self {
        let folder = TempDir::new().unwrap();
        let top = folder.path().canonicalize().unwrap();
        fs::create_dir_all(top.join(SITE)).unwrap();
        Self { top, now: SystemTime::UNIX_EPOCH, results: BTreeSet::new(), _folder: folder }
    }

    fn active(&self) -> BTreeMap<String, String> {
        [("VIRTUAL_ENV".into(), self.top.join("env").display().to_string())].into()
    }

    /// Writes files, and returns whether that has changed the checksum. `SITE` and `TOP` stand for those folders.
    fn changes(&mut self, files: &[(&str, &str)]) -> bool {
        let before = checksum(&self.active(), &self.results);
        for (name, text) in files {
            let path = self.top.join(name.replace("SITE", SITE));
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(&path, text.replace("TOP", self.top.to_str().unwrap())).unwrap();
            self.now += Duration::from_secs(1);
            File::open(path).unwrap().set_modified(self.now).unwrap();
        }
        checksum(&self.active(), &self.results) != before
    }
}

#[test]
fn what_pip_has_installed_counts_and_not_when_or_from_where() {
    let mut disk = Disk::new();
    let mut install = |code: &str, sum: &str, origin: &str| {
        let record = format!(
            "lab/__init__.py,{sum},1\r\n../../../bin/lab,sha256=b,1\r\nlab-1.dist-info/direct_url.json,sha256={origin},1\r\n"
        );
        disk.changes(&[
            ("SITE/lab/__init__.py", code),
            ("SITE/lab/__pycache__/__init__.pyc", origin),
            ("env/bin/lab", "b"),
            ("SITE/lab-1.dist-info/direct_url.json", origin),
            ("SITE/lab-1.dist-info/RECORD", &record),
        ])
    };
    assert!(install("1", "sha256=1", "a"));
    assert!(!install("1", "sha256=1", "b"));
    assert!(install("2", "sha256=2", "b"));
    // A record need not have checksums.
    assert_eq!([install("3", "", "b"), install("3", "", "c"), install("4", "", "c")], [true, false, true]);
    assert!(disk.changes(&[("env/bin/lab", "edited by hand")]));
    assert!(disk.changes(&[("SITE/copied/by_hand.py", "")]));
}

#[test]
fn a_package_of_conda_counts_by_its_checksum() {
    let mut disk = Disk::new();
    let mut install = |sum: &str, cache: &str| {
        let record = json!({"sha256": sum, "extracted_package_dir": cache, "files": ["lib/libz.so"]});
        disk.changes(&[("env/conda-meta/z-1-0.json", &record.to_string()), ("env/conda-meta/history", cache)])
    };
    assert_eq!([install("1", "/a"), install("1", "/b"), install("2", "/b")], [true, false, true]);
    assert!(disk.changes(&[("env/conda-meta/state", "{}")]));
    assert!(disk.changes(&[("env/etc/conda/activate.d/a.sh", "")]));
}

#[test]
fn the_source_of_an_editable_package_counts_and_what_else_its_project_has_does_not() {
    for link in [
        ("SITE/lab.pth", "import os\nTOP/my lab\n"),
        ("SITE/lab.egg-link", "TOP/my lab\n."),
        (
            "SITE/__editable___lab_finder.py",
            "MAPPING: dict = {'lab': 'TOP/my lab/lab', 'one': 'TOP/my lab/one'}",
        ),
        (
            "SITE/_editable_impl_lab.py",
            "F.map_module('lab', 'TOP/my lab/lab/__init__.py')\nF.map_module('one', 'TOP/my lab/one.py')",
        ),
        (
            "SITE/lab-1.dist-info/direct_url.json",
            r#"{"url": "file://TOP/my%20lab", "dir_info": {"editable": true}}"#,
        ),
    ] {
        let mut disk = Disk::new();
        disk.results.insert(disk.top.join("my lab/lab/result.json"));
        disk.changes(&[
            link,
            ("my lab/lab/__init__.py", "1"),
            ("my lab/one.py", "1"),
            ("my lab/venv/pyvenv.cfg", ""),
        ]);
        for name in ["lab/__init__.py", "one.py", "lab/tables/rates.csv"] {
            let file = (&*format!("my lab/{name}"), "2");
            assert_eq!([disk.changes(&[file]), disk.changes(&[file])], [true, false], "{link:?} {name}");
        }
        for name in
            ["rate.txt", "out/a.csv", "lab/result.json", "lab/__pycache__/a", ".git/a.py", "venv/a.py"]
        {
            assert!(!disk.changes(&[(&format!("my lab/{name}"), "")]), "{link:?} {name}");
        }
    }
}

#[test]
fn the_data_of_a_namespace_package_counts_if_its_project_has_a_folder_for_packages() {
    let origin = (
        "SITE/lab-1.dist-info/direct_url.json",
        r#"{"url": "file://TOP/lab", "dir_info": {"editable": true}}"#,
    );
    for (folder, links) in [
        ("src", &[("SITE/lab.pth", "TOP/lab/src")][..]),
        ("src", &[origin]),
        ("python", &[origin, ("SITE/lab.pth", "TOP/lab/python")]),
    ] {
        let mut disk = Disk::new();
        disk.changes(links);
        disk.changes(&[(&format!("lab/{folder}/space/fit.py"), "")]);
        assert!(disk.changes(&[(&format!("lab/{folder}/space/tables/rates.csv"), "")]), "{links:?}");
        assert!(!disk.changes(&[("lab/out/a.csv", "")]), "{links:?}");
    }
}

#[test]
fn the_packages_of_the_interpreter_and_of_the_user_count_if_the_environment_includes_them() {
    for is_included in [false, true] {
        let mut disk = Disk::new();
        let settings = format!("home = TOP/base/bin\ninclude-system-site-packages = {is_included}\n");
        disk.changes(&[("env/pyvenv.cfg", &settings), ("base/bin/python3", "")]);
        for site in ["lib/python3.11/site-packages", "lib/python3/dist-packages"] {
            assert_eq!(disk.changes(&[(&format!("base/{site}/lab.py"), "")]), is_included, "{site}");
        }
        assert!(!disk.changes(&[("base/lib/python3.9/site-packages/lab.py", "")]));
        let of_user = disk.top.join("user/lib/python3.11/site-packages");
        fs::create_dir_all(&of_user).unwrap();
        let found = sites::of(&disk.top.join("env"), Some(&disk.top.join("user")));
        assert_eq!(found.contains(&of_user), is_included);
    }
}

#[test]
fn only_a_job_that_looks_for_a_program_of_the_environment_elsewhere_is_warned() {
    let mut disk = Disk::new();
    disk.changes(&[("env/bin/python3", ""), ("env/bin/fit", ""), ("env/bin/echo", "")]);
    let job = |class: &str| JobFields { class: class.into(), ..JobFields::default() };
    let is_warned = |job: &JobFields, script: &str| ignored(job, script, &disk.active(), true).is_some();
    for (class, script, expected) in [
        ("sh", "python3 fit.py", true),
        ("sh", "#!/bin/bash\ncd a && A=1 timeout 5 fit | sort", true),
        ("sh", "for a in b; do echo \"$(fit)\"; done", true),
        ("sh", "#!/usr/bin/env python3\nprint(1)", true),
        ("python", "print(1)", true),
        ("python", "#!/usr/bin/env python3\nprint(1)", true),
        ("python", "#!/usr/bin/python3\nfit", false),
        ("sh", "#!/usr/bin/perl\nfit", false),
        ("sh", "echo python3 'a; fit' > fit # ; fit\ncat <<END\nfit\nEND", false),
        ("sh", "/usr/bin/python3 a.py; ./fit", false),
        ("sh", ". /srv/env/bin/activate; fit", false),
        ("sh", "export PATH=/srv/env/bin:$PATH; fit", false),
        ("echo", "fit", false),
    ] {
        assert_eq!(is_warned(&job(class), script), expected, "{script}");
    }
    let advises_here =
        |allows| ignored(&job("sh"), "fit", &disk.active(), allows).unwrap().contains("--here");
    assert_eq!([true, false].map(advises_here), [true, false]);
    let with_path = JobFields { env: [("PATH".into(), "/bin".into())].into(), ..job("sh") };
    let typed = JobFields { client_env: disk.active(), ..job("sh") };
    let in_image = JobFields { image: Some("box".into()), ..job("sh") };
    assert_eq!([with_path, typed, in_image].map(|job| is_warned(&job, "fit")), [false; 3]);
}

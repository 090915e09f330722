//! The images that the compose files build.

use std::collections::BTreeMap;
use std::fs;
use std::process::Command;

use tests::containers::{compose_in, docker, missing};
use tests::process::program;
use tests::source::root;

/// Runs a command that must succeed. Returns its standard output.
fn output(command: &mut Command) -> String {
    let told = command.output().unwrap_or_else(|error| panic!("{command:?}: {error}"));
    assert!(told.status.success(), "{command:?}: {}", String::from_utf8_lossy(&told.stderr));
    String::from_utf8_lossy(&told.stdout).into_owned()
}

/// The images and the services that build them, read from the output of
/// `config`: services are indented by two spaces, their keys by four.
fn builders(config: &str) -> BTreeMap<String, Vec<String>> {
    let (mut section, mut service, mut builds) = ("", "", false);
    let mut found: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for line in config.lines() {
        let text = line.trim_start();
        match (line.len() - text.len(), text.trim_end_matches(':')) {
            (0, name) => section = name,
            (2, name) => (service, builds) = (name, false),
            (4, "build") => builds = true,
            // Keys are sorted, so `build` comes before `image`.
            (4, key) if section == "services" && key.starts_with("image: ") => {
                let users = found.entry(key["image: ".len()..].to_string()).or_default();
                users.extend(builds.then(|| service.to_string()));
            }
            _ => {}
        }
    }
    found
}

#[test]
fn no_two_services_build_the_same_image() {
    if let Some(what) = missing() {
        tests::needs::not_run(what);
        return;
    }
    for (folder, built) in [(".", 1), ("examples/lab", 3), ("examples/queue", 2)] {
        let text =
            fs::read_to_string(root().join(folder).join("docker-compose.yml")).expect("a compose file");
        assert!(!text.contains("\nversion:"), "{folder}: Compose 2 calls this key obsolete");
        let mut command = compose_in(folder);
        command.args(["--profile", "chain", "config"]).env("UNDERSTUDY_IMAGE", "program:test");
        let images = builders(&output(&mut command));
        assert_eq!(images.values().filter(|users| users.len() == 1).count(), built, "{folder}: {images:?}");
        assert!(images.values().all(|users| users.len() < 2), "{folder}: {images:?}");
    }
}

#[test]
fn compose_builds_an_image_that_holds_the_licences_of_what_is_in_it() {
    if let Some(what) = missing() {
        tests::needs::not_run(what);
        return;
    }
    let folder = tempfile::tempdir().expect("a folder");
    let source = folder.path();
    for name in ["docker-compose.yml", "Dockerfile", ".dockerignore", "LICENSE"] {
        fs::copy(root().join(name), source.join(name)).expect(name);
    }
    fs::create_dir_all(source.join("docker/data/understudy")).expect("a folder");
    fs::create_dir(source.join("dist")).expect("a folder");
    fs::copy(program(), source.join("dist/understudy")).expect("the program");
    output(Command::new(root().join("scripts/licences")).arg(source.join("dist/third-party-licences.txt")));
    let base = output(&mut Command::new(root().join("scripts/base-image")));

    let image = format!("understudy-built:{}", std::process::id());
    let mut build = compose_in(".");
    build.current_dir(source).args(["--project-name", "understudybuilt", "build"]);
    build.env("UNDERSTUDY_IMAGE", &image).env("UNDERSTUDY_IMAGE_TARGET", "prebuilt-debian");
    output(build.env("UNDERSTUDY_IMAGE_BASE", base.trim()));
    let shown = "cd /usr/share/doc/understudy && head -n 2 LICENSE && grep -c 'SPECIAL EXCEPTION GRANTED' third-party-licences.txt";
    let shown = docker(&["run", "--rm", "--entrypoint", "sh", &image, "-c", shown]);
    docker(&["image", "rm", &image]);
    assert!(shown.contains("Apache License") && shown.ends_with("\n1\n"), "{shown}");
}

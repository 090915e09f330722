//! The static program must not load modules of the system it runs on.

use std::fs;
use std::path::Path;
use std::process::Command;

use tests::source::root;

/// A program that looks up a name as Understudy does. With an argument, it skips the preparation.
const PROBE: &str = r#"
#[path = "NAME_LOOKUP"]
mod name_lookup;
use std::net::ToSocketAddrs as _;
fn main() {
    if std::env::args().nth(1).is_none() {
        name_lookup::use_built_in_sources();
    }
    println!("{}", ("localhost", 80).to_socket_addrs().expect("an address").next().expect("one"));
}
"#;

/// A look-up module that ends any process that loads it.
const MODULE: &str =
    "#include <unistd.h>\n__attribute__((constructor)) static void end(void) { _exit(99); }\n";

fn make(command: &mut Command) {
    let made = command.output().unwrap_or_else(|error| panic!("{command:?}: {error}"));
    assert!(made.status.success(), "{command:?}: {}", String::from_utf8_lossy(&made.stderr));
}

#[test]
fn names_are_looked_up_without_modules_of_the_system() {
    if !tests::needs::root() {
        return;
    }
    let folder = tempfile::tempdir().expect("a folder");
    let place = |path: &str| folder.path().join(path);
    for (path, text) in [
        (
            "probe.rs",
            PROBE.replace("NAME_LOOKUP", &root().join("crates/system/src/name_lookup.rs").to_string_lossy()),
        ),
        ("module.c", MODULE.to_string()),
        ("root/etc/nsswitch.conf", "hosts: trap files\n".to_string()),
        ("root/etc/hosts", "127.0.0.1 localhost\n".to_string()),
    ] {
        fs::create_dir_all(place(path).parent().expect("a folder")).expect("a folder");
        fs::write(place(path), text).expect("a file");
    }
    let rustc = std::env::var_os("RUSTC").unwrap_or_else(|| "rustc".into());
    let static_libc = ["--edition", "2024", "-C", "target-feature=+crt-static", "-o"];
    make(Command::new(rustc).args(static_libc).arg(place("root/probe")).arg(place("probe.rs")));
    // The static program searches for modules and their libraries in the folder of this system's C library.
    let listed = Command::new("ldd").arg("/bin/sh").output().expect("ldd runs").stdout;
    let listed = String::from_utf8_lossy(&listed);
    let libraries: Vec<&Path> =
        listed.split_ascii_whitespace().filter(|word| word.starts_with('/')).map(Path::new).collect();
    let is_libc = |path: &&&Path| path.to_string_lossy().contains("libc.so");
    let modules = libraries.iter().find(is_libc).and_then(|path| path.parent()).expect("a C library");
    let modules = place("root").join(modules.strip_prefix("/").expect("a whole path"));
    fs::create_dir_all(&modules).expect("a folder");
    for library in libraries {
        fs::copy(library, modules.join(library.file_name().expect("a name"))).expect("a copy");
    }
    let module = modules.join("libnss_trap.so.2");
    make(Command::new("gcc").args(["-shared", "-fPIC", "-o"]).arg(module).arg(place("module.c")));
    let look_up = |words: &[&str]| {
        let ran = Command::new("chroot").arg(place("root")).arg(Path::new("/probe")).args(words).output();
        let ran = ran.expect("chroot runs");
        (ran.status.code(), String::from_utf8_lossy(&ran.stdout).into_owned())
    };
    assert_eq!(look_up(&["as the system says"]).0, Some(99), "the module is found");
    assert_eq!(look_up(&[]), (Some(0), "127.0.0.1:80\n".to_string()));
}

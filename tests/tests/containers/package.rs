//! The Debian package of a node on a system without systemd.

use std::process::Command;

use tests::containers::missing;
use tests::process::program;
use tests::source::root;

/// The commands of an administrator with their expected results. Waits for a slow start of the node.
const STORY: &str = r#"
dpkg --install /package/*.deb
setpriv --reuid=understudy --regid=understudy --init-groups understudy master --config /etc/understudy/node.toml >/tmp/log 2>&1 &
node=$!
n=0
until understudy health 2>/dev/null; do
  n=$((n + 1))
  [ $n -lt 600 ] || { cat /tmp/log; exit 1; }
  sleep 0.1
done
[ "$(understudy run echo hello)" = hello ]
kill $node
wait $node
dpkg --remove understudy
[ ! -e /usr/bin/understudy ]
[ -d /var/lib/understudy ]
dpkg --purge understudy
[ ! -e /var/lib/understudy ]
[ ! -e /etc/understudy ]
if getent passwd understudy; then exit 1; fi
echo done
"#;

#[test]
fn a_bare_debian_installs_it_runs_a_first_job_and_purges_it() {
    if let Some(what) = missing() {
        tests::needs::not_run(what);
        return;
    }
    let output = |command: &mut Command| {
        let told = command.output().unwrap_or_else(|error| panic!("{command:?}: {error}"));
        let (out, err) = (String::from_utf8_lossy(&told.stdout), String::from_utf8_lossy(&told.stderr));
        assert!(told.status.success(), "{command:?}: {out}{err}");
        out.into_owned()
    };
    let folder = tempfile::tempdir().expect("a folder");
    output(tests::process::package_deb().arg("--node").arg(program()).arg(folder.path()));
    let base = output(&mut Command::new(root().join("scripts/base-image")));
    let volume = format!("{}:/package:ro", folder.path().display());
    let mut container = Command::new("docker");
    container.args(["run", "--rm", "--init", "--network", "none", "--volume", &volume, base.trim()]);
    let told = output(container.args(["sh", "-euxc", STORY]));
    assert!(told.ends_with("done\n"), "{told}");
}

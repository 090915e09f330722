//! The packaged service under a real systemd, beside Debian's mail servers. The container has no network, so mail stays in it.

use std::path::Path;
use std::process::Command;

use tests::containers::missing;
use tests::process::program;
use tests::source::root;

/// Starts systemd with the container's own cgroup as its root.
const BOOT: &str = "mount -t cgroup2 none /sys/fs/cgroup && exec /lib/systemd/systemd";

/// What an administrator types, with the files of the manual in `/given`.
const STORY: &str = r#"
eventually() {
  n=0
  until "$@" >/dev/null 2>&1; do
    n=$((n + 1))
    [ $n -lt 600 ] || { journalctl --no-pager -n 50; exit 1; }
    sleep 0.2
  done
}
is_booted() { [ "$(systemctl is-system-running)" = running ]; }
has_restarted_often() { [ "$(systemctl show --value -p NRestarts understudy)" -gt 6 ]; }
restart_with() {
  cat /tmp/node.toml "$1" >/etc/understudy/node.toml
  systemctl daemon-reload
  systemctl restart understudy
  eventually understudy health
}
send() { printf 'To: ops@localhost\nSubject: %s\n\ntext\n' "$1" | understudy run mail --max-attempts 1 --timeout "$2"; }

eventually is_booted
useradd --create-home ops
dpkg --install /given/*.deb
cp /etc/understudy/node.toml /tmp

restart_with /given/smtp.toml
send by-smtp 60s
eventually grep -x 'Subject: by-smtp' /var/mail/ops

restart_with /given/sendmail.toml
if send refused 3s 2>/tmp/said; then exit 1; fi
grep 'Permission denied' /tmp/said

mkdir /etc/systemd/system/understudy.service.d
cp /given/mail.conf /etc/systemd/system/understudy.service.d
restart_with /given/sendmail.toml
send by-sendmail 60s
eventually grep -x 'Subject: by-sendmail' /var/mail/ops

# A job goes on through a reload and an upgrade, within its memory limit. Invalid settings change nothing.
printf '[class.wait]\ncommand = ["sh", "-c", "echo >> /tmp/began; until [ -e /tmp/end ]; do sleep 0.1; done; tail /dev/zero"]\n' >/tmp/wait.toml
restart_with /tmp/wait.toml
job=$(understudy submit wait '' --at-most-once --memory 64M)
eventually test -e /tmp/began
systemctl reload understudy
dpkg --install /given/*.deb
cp /etc/understudy/node.toml /tmp/valid.toml
echo nonsense >>/etc/understudy/node.toml
if systemctl reload understudy; then exit 1; fi
dpkg --install /given/*.deb 2>&1 | grep 'the earlier program still runs'
cp /tmp/valid.toml /etc/understudy/node.toml
[ "$(journalctl --unit understudy | grep -c 'has restarted')" = 2 ]
touch /tmp/end
if understudy wait "$job"; then exit 1; fi
understudy job "$job" | grep 'memory limit'

# A node that cannot open its data folder is started until it can.
systemctl stop understudy
chmod 000 /var/lib/understudy/lock
systemctl start understudy
eventually has_restarted_often
chmod 600 /var/lib/understudy/lock
eventually understudy health
"#;

/// Isolation under the unit, with the secrets below `/etc`, which jobs see.
const ISOLATED: &str = r#"
# As on a real machine: Docker covers parts of /proc.
mount -t proc proc /proc
systemctl restart understudy
timeout 60 sh -c 'until /root/understudy health; do sleep 0.2; done'
look="cat /etc/understudy/token /etc/understudy/cluster.key /var/lib/understudy/identity 2>/dev/null | wc -c
  kill -0 $(systemctl show --value -p MainPID understudy) 2>/dev/null || echo alone; id -un"
run() { /root/understudy run sh "$@" --max-attempts 1 2>&1; }
run "$look" | xargs | grep -x '[1-9][0-9]* understudy'
install -d -o understudy /srv/lab
printf '[isolation]\nenabled = true\nwrite = ["/srv/lab"]\n' >>/etc/understudy/node.toml
systemctl reload understudy
run "$look" | xargs | grep -x '0 alone understudy'
run true --workdir /etc/understudy --output token | grep isolation.write
run 'ln -s /etc/understudy way' --workdir /srv/lab --output way/token | grep 'a link'
run 'tail /dev/zero' --memory 64M | grep 'memory limit'

# A running job does not see a token file that replaces the old one.
job=$(/root/understudy submit sh 'touch /tmp/mine began; until [ -e end ]; do sleep 0.1; done; [ ! -e /etc/understudy/token ]' \
  --workdir /srv/lab --output began --at-most-once)
timeout 60 sh -c 'until [ -e /srv/lab/began ]; do sleep 0.1; done'
run '[ ! -e /tmp/mine ] && [ ! -e /var/lib/understudy/scratch ]'
sed -i '' /etc/understudy/token
systemctl reload understudy
touch /srv/lab/end
/root/understudy wait "$job"

# The command of a cancelled job uses its grace period.
job=$(/root/understudy submit sh 'trap "sleep 0.5; touch saved; exit" TERM; touch traps; while :; do sleep 0.1; done' \
  --workdir /srv/lab --kill-grace 10m --at-most-once)
timeout 60 sh -c 'until [ -e /srv/lab/traps ]; do sleep 0.1; done'
/root/understudy cancel "$job"
timeout 60 sh -c 'until [ -e /srv/lab/saved ]; do sleep 0.1; done'

cd "$(mktemp -d)"
/root/understudy pipeline run /given/pipeline/report.yaml
/given/pipeline/split /given/pipeline/data.csv
for part in parts/*; do /given/pipeline/fit "$part"; done | cmp - report.txt

cat >call.py <<END
from understudy import Cluster

def sees(path):
    import os
    return os.path.exists(path)

with Cluster() as cluster:
    assert list(cluster.map(sees, ["/srv/lab", "/etc/understudy/token"])) == [True, False]
END
PYTHONPATH=/given/src python3 call.py
"#;

/// `init --service` with the package, and after a purge with the program alone, which root has in its home folder.
const SETUP: &str = r#"
set_up() {
  "$1" init --service >/tmp/said
  grep 'with all rights of the user understudy' /tmp/said
  grep '^  sudo understudy join .* --service$' /tmp/said
  [ "$("$1" run sh 'id -un')" = understudy ]
  systemctl is-enabled understudy
  systemctl reload understudy
  "$1" init --service 2>&1 | grep 'set up already'
}
systemctl stop understudy
if understudy --version | grep 'development build'; then
  if understudy init --service 2>/tmp/said; then exit 1; fi
  grep 'would install this development build' /tmp/said
fi
export ALLOW_DEVELOPMENT_BUILD=1
if understudy init --service 2>/tmp/said; then exit 1; fi
grep '/var/lib/understudy exists and belongs to another node' /tmp/said
rm -r /var/lib/understudy /etc/systemd/system/understudy.service.d
set_up understudy

# With an empty disk, the service ends for good, and only `init` begins another cluster.
systemctl stop understudy
rm -r /var/lib/understudy
systemctl start understudy
timeout 60 sh -c 'until systemctl --quiet is-failed understudy; do sleep 0.1; done'
[ "$(systemctl show --value -p ExecMainStatus understudy)" = 2 ]
rmdir /var/lib/understudy
understudy init --service 2>/tmp/said
grep 'this is a new cluster' /tmp/said
[ "$(understudy run sh 'id -un')" = understudy ]

cp /usr/bin/understudy /root
dpkg --purge understudy
rm -r /etc/understudy
set_up /root/understudy
"#;

fn output(command: &mut Command) -> String {
    let told = command.output().unwrap_or_else(|error| panic!("{command:?}: {error}"));
    let (out, err) = (String::from_utf8_lossy(&told.stdout), String::from_utf8_lossy(&told.stderr));
    assert!(told.status.success(), "{command:?}: {out}{err}");
    out.trim().to_string()
}

/// A running container, by its id. Dropping it removes it.
struct Machine(String);

impl Machine {
    fn boot(image: &str, given: &Path) -> Self {
        let mut run = Command::new("docker");
        run.args([
            "run",
            "--detach",
            "--network=none",
            "--cgroupns=private",
            "--tmpfs=/run",
            "--tmpfs=/run/lock",
        ]);
        // systemd mounts file systems, for itself and for the service.
        run.args(["--cap-add=SYS_ADMIN", "--security-opt=apparmor=unconfined", "--env=container=docker"]);
        // needrestart reads the memory maps of other users. Docker's disk may not pass a folder's setgid bit on.
        run.args(["--cap-add=SYS_PTRACE", "--tmpfs=/srv"]);
        // Bubblewrap needs namespaces and `pivot_root`.
        run.arg("--security-opt=seccomp=unconfined");
        run.arg(format!("--volume={}:/given:ro", given.display()));
        Self(output(run.args(["--hostname=localhost", image, "sh", "-c", BOOT])))
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        let _ = Command::new("docker").args(["rm", "--force", &self.0]).output();
    }
}

#[test]
fn the_service_sends_mail_as_the_manual_says_keeps_jobs_through_a_reload_and_is_restarted_however_often_it_fails()
 {
    if let Some(what) = missing() {
        tests::needs::not_run(what);
        return;
    }
    let given = tempfile::tempdir().expect("a folder");
    output(tests::process::package_deb().arg("--node").arg(program()).arg(given.path()));
    let sources = ["examples/pipeline", "clients/python/src"].map(|folder| root().join(folder));
    output(Command::new("cp").arg("-r").args(sources).arg(given.path()));
    let manual = std::fs::read_to_string(root().join("docs/service.md")).expect("the manual");
    let give = |file: &str, word: &str| {
        let blocks = manual.split("\n```").skip(1).step_by(2).filter_map(|block| block.split_once('\n'));
        let text = blocks.map(|(_, text)| text).find(|text| text.contains(word)).expect(word);
        std::fs::write(given.path().join(file), format!("{text}\n")).expect("a file");
    };
    give("smtp.toml", "msmtp");
    let sendmail = "[class.mail]\ncommand = ['/usr/sbin/sendmail', '-t', '-i']\n";
    std::fs::write(given.path().join("sendmail.toml"), sendmail).expect("a file");
    for (server, word) in [("postfix", "postdrop"), ("exim4-daemon-light", "NoNewPrivileges")] {
        give("mail.conf", word);
        let image = output(Command::new(root().join("scripts/stages/mail-image")).arg(server));
        let machine = Machine::boot(&image, given.path());
        output(Command::new("docker").args(["exec", &machine.0, "sh", "-euxc", STORY]));
        if server == "postfix" {
            output(Command::new("docker").args(["exec", &machine.0, "sh", "-euxc", SETUP]));
            output(Command::new("docker").args(["exec", &machine.0, "sh", "-euxc", ISOLATED]));
        }
    }
}

/// Runs a story from the folder `service` on a new machine. `give` adds to the files in `/given`.
fn run_story(story: &str, give: impl FnOnce(&Path)) {
    if let Some(what) = missing() {
        tests::needs::not_run(what);
        return;
    }
    let given = tempfile::tempdir().expect("a folder");
    std::fs::copy(program(), given.path().join("understudy")).expect("the program");
    give(given.path());
    let image = output(Command::new(root().join("scripts/stages/mail-image")).arg("postfix"));
    let machine = Machine::boot(&image, given.path());
    let script = format!("{}{story}", include_str!("service/common.sh"));
    output(Command::new("docker").args(["exec", &machine.0, "bash", "-c", &script]));
}

#[test]
fn jobs_of_the_service_work_as_in_a_shell_and_outlast_an_update_of_a_library() {
    run_story(include_str!("service/ordinary_jobs.sh"), |_| {});
}

#[test]
fn a_service_with_accounts_works_as_the_manual_says() {
    run_story(include_str!("service/accounts.sh"), |_| {});
}

#[test]
fn the_printed_commands_make_a_cluster_of_a_package_that_was_started_without_init() {
    run_story(include_str!("service/from_package.sh"), |given| {
        output(tests::process::package_deb().arg("--node").arg(program()).arg(given));
    });
}

#[test]
fn a_service_of_the_last_release_gets_this_program_while_a_job_runs_and_this_unit_after_a_drain() {
    run_story(include_str!("service/upgrade.sh"), |given| {
        let release = output(&mut Command::new(root().join("scripts/lib/last-release")));
        std::fs::copy(Path::new(&release).join("understudy"), given.join("released")).expect("the release");
        std::fs::write(given.join("earlier-unit"), include_str!("service/unit-0.4.service")).expect("a file");
    });
}

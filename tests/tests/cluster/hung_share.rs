//! A network share that hangs on one machine. A stopped `bindfs` stands for its server. The test needs root and network namespaces.
//! Without them it prints `not run: …` and passes.

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tests::machines::{Machine, can_run};
use tests::{Machines, eventually, needs};

/// The server of a share. Its end lets all calls on the share fail.
struct Server(Pid);

impl Server {
    /// Mounts `served` at `share` on one machine.
    async fn start(machine: &Machine, served: &str, share: &str) -> Self {
        let pid = machine.must(&format!("bindfs -f {served} {share} </dev/null >/dev/null 2>&1 & echo $!"));
        let server = Self(Pid::from_raw(pid.trim().parse().unwrap()));
        let is_mounted = || machine.shell(&format!("test -d {share}/1")).status.success();
        eventually("the share is mounted", async || is_mounted().then_some(())).await;
        server
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = kill(self.0, Signal::SIGKILL);
    }
}

async fn prints(machine: &Machine, command: &str, text: &str) {
    let what = format!("`{command}` prints {text:?}");
    eventually(&what, async || machine.shell(command).out.contains(text).then_some(())).await;
}

#[tokio::test]
async fn a_hung_share_stops_only_its_own_jobs_on_its_own_machine() {
    if !can_run() || !needs::installed("bindfs") {
        return;
    }
    if !std::path::Path::new("/dev/fuse").exists() {
        return needs::not_run("no /dev/fuse");
    }
    let mut machines = Machines::new(3);
    let top = machines.folder().display().to_string();
    let (served, share) = (format!("{top}/served"), format!("{top}/share"));
    let admin = &machines[0];
    admin.must(&format!(
        "mkdir {served} {share}; cd {served}; mkdir -m 777 $(seq 12); mount --bind {served} {share}"
    ));
    machines[2].must(&format!("mount --bind {served} {share}"));
    let server = Server::start(&machines[1], &served, &share).await;
    for machine in machines.iter() {
        machine.configure("[worker]\nslots = 2\nallow = [\"sh\"]\n");
    }
    machines.start(3).await;
    let admin = &machines[0];
    let submit =
        |words: &str| admin.must(&format!("understudy submit --node b.example {words}")).trim().to_owned();

    // A large result and a folder are read from the share while it answers.
    let large = "sh 'seq 400000 >large; mkdir more; seq 3 >more/small' --output large --output more";
    admin.must(&format!(
        "mkdir {top}/got; cd {top}/got; understudy run --node b.example --workdir {share}/1 {large}"
    ));
    admin.must(&format!("diff -r {top}/got {served}/1"));

    let reader = format!("--workdir {share}/2 sh 'touch began; while :; do ls >/dev/null; done'");
    let reader = submit(&reader);
    prints(admin, &format!("ls {served}/2"), "began").await;
    kill(server.0, Signal::SIGSTOP).unwrap();
    let waiting = submit(&format!("--workdir {share}/3 -- true"));
    admin.must(&format!("for n in $(seq 12); do understudy submit --workdir {share}/$n -- touch done; done"));
    prints(admin, &format!("ls {served}/*/done | wc -l"), "12").await;
    prints(admin, &format!("understudy why {waiting}"), &format!("{share}/3 does not answer")).await;
    prints(admin, &format!("understudy why {reader}"), &format!("{share}/2 does not answer")).await;

    // Each of these waits for the other, so both slots must be free.
    admin.must(&format!("understudy cancel {reader}"));
    let meet = |own: u8, other: u8| {
        submit(&format!("--workdir {served}/4 sh 'touch {own}; until [ -e {other} ]; do sleep 0.05; done'"))
    };
    machines[1].must(&format!("understudy wait {} {}", meet(1, 2), meet(2, 1)));

    kill(server.0, Signal::SIGCONT).unwrap();
    admin.must(&format!("understudy wait {waiting}"));

    kill(server.0, Signal::SIGSTOP).unwrap();
    let last = submit(&format!("--workdir {share}/5 -- true"));
    prints(admin, &format!("understudy why {last}"), "does not answer").await;
    machines[1].stop();
}

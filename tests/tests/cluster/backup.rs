//! Backups of a running cluster, and new clusters that begin with them.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Stdio;

use fixtures::V0_2_0;
use reqwest::Method;
use serde_json::{Value, json};
use tests::client::{answer, attempts, http, id, job};
use tests::load::Load;
use tests::ports::Ports;
use tests::process::{program, wait_for_exit, without_settings};
use tests::wait::PATIENCE;
use tests::{Cluster, Plan, ProcessOutput, eventually};

/// The ledger holds so few ended jobs that most are read from the history.
const HELD: &str = "--ended-jobs=5";
/// Their acceptances and ends are more facts than a ledger holds.
const CANCELLED_JOBS: usize = 11_000;

/// Types a line into a shell in the cluster's folder.
pub(crate) async fn typed(cluster: &Cluster, line: &str) -> ProcessOutput {
    let mut shell = without_settings("sh");
    shell.arg("-c").arg(format!("understudy() {{ \"$0\" \"$@\"; }}; {line}")).arg(program());
    shell.current_dir(cluster.folder()).env("UNDERSTUDY_SERVER", cluster.urls());
    let child = shell.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
    let wait = move || wait_for_exit(child.expect("sh runs"), PATIENCE, "the command");
    tokio::task::spawn_blocking(wait).await.expect("it ends")
}

pub(crate) async fn succeeds(cluster: &Cluster, line: &str) -> String {
    let ended = typed(cluster, line).await;
    assert!(ended.status.success(), "{line}: {ended:?}");
    ended.out
}

/// Checks that a line fails with this code, and says this.
pub(crate) async fn fails(cluster: &Cluster, line: &str, code: i32, text: &str) {
    let ended = typed(cluster, line).await;
    assert!(ended.status.code() == Some(code) && ended.err.contains(text), "{line}: {ended:?}");
}

/// All jobs that node `k` lists with this filter, oldest first.
async fn listed(cluster: &Cluster, k: usize, filter: &str) -> Vec<Value> {
    let (mut all, mut after) = (Vec::new(), String::new());
    loop {
        let (status, page) =
            cluster.get(k, &format!("/api/v1/jobs?limit=500&{filter}{after}")).await.expect("an answer");
        assert!(status.is_success(), "{page}");
        all.extend(page["items"].as_array().expect("items").iter().cloned());
        match page["next"].as_str() {
            Some(next) => after = format!("&after={next}"),
            None => return all.into_iter().rev().collect(),
        }
    }
}

fn names(folder: &Path) -> Vec<String> {
    let entries = fs::read_dir(folder).expect("a folder");
    let mut names: Vec<String> =
        entries.map(|entry| entry.expect("an entry").file_name().to_string_lossy().into_owned()).collect();
    names.sort();
    names
}

/// Restores a file into the folder of the first node of a new cluster, and starts all its nodes.
async fn restored(backup: &Path, plan: Plan) -> Cluster {
    let mut cluster = Cluster::laid_out(plan);
    let data = cluster.node(1).data.display().to_string();
    succeeds(&cluster, &format!("understudy restore - --data '{data}' < '{}'", backup.display())).await;
    cluster.all().for_each(|k| cluster.restart(k));
    cluster.whole().await;
    cluster
}

/// Checks that a node has all of the history: only then does it say that a job does not exist.
async fn assert_no_history_is_missing(cluster: &Cluster, k: usize) {
    let path = "/api/v1/jobs/7ZZZZZZZZZZZZZZZZZZZZZZZZZ";
    eventually("no history is missing", async || (cluster.get(k, path).await?.0 == 404).then_some(())).await;
}

/// Makes a waiting job and a schedule. Returns a job with long data and one that runs.
async fn work(cluster: &Cluster) -> (String, String) {
    let client = cluster.client(1);
    let long = client.run(&job("echo", &"Grüße ".repeat(100_000))).await;
    client.submit(&job("waits", "still")).await;
    succeeds(cluster, "understudy schedule add '30 2 29 2 *' sh 'echo leap' --name leap").await;
    let marker = cluster.folder().join("ran-once");
    let script =
        format!("if [ -e {0} ]; then echo again; else touch {0}; exec sleep 600; fi", marker.display());
    let running = client.submit(&job("sh", &script)).await;
    eventually("it has begun", async || marker.exists().then_some(())).await;
    (id(&long).to_string(), id(&running).to_string())
}

#[tokio::test]
async fn a_backup_under_load_has_every_job_that_was_acknowledged_before_it_once() {
    let old = Cluster::start(Plan::of(3).flag(HELD)).await;
    let (long, running) = work(&old).await;
    let mut web = old.client_web(&[]);
    web.start();
    let ready = async || answer(http().get(format!("{}/api/v1/status", web.url()))).await.ok();
    eventually("client-web serves", ready).await;
    let load = Load::start(old.client(2));
    load.goes_on(30).await;
    let before = listed(&old, old.leader().await, "class=echo").await;
    succeeds(&old, &format!("understudy backup 'mon day é.backup' --server {}", web.url())).await;
    load.goes_on(5).await;
    let file = old.folder().join("mon day é.backup");
    assert_eq!(fs::metadata(&file).expect("a file").permissions().mode() & 0o777, 0o600);

    let mut new = restored(&file, Plan::of(3).flag(HELD)).await;
    let ended = new.client(1).ended(&running).await;
    assert_eq!((&ended["result"]["output"], attempts(&ended, "lost")), (&json!("again\n"), 1), "{ended}");
    for k in new.all() {
        assert_no_history_is_missing(&new, k).await;
    }
    succeeds(&new, "understudy status --verify").await;
    // What follows is known to the nodes that have joined.
    new.kill(1);
    let client = new.client_of([2, 3]);
    for job in before.iter().filter(|job| id(job) != long) {
        let now = client.ended(id(job)).await;
        assert_eq!(
            (&now["result"]["output"], attempts(&now, "succeeded")),
            (&job["payload_excerpt"], 1),
            "{now}"
        );
    }
    let now = listed(&new, 2, "class=echo").await;
    assert!(before.iter().map(id).eq(now.iter().map(id).take(before.len())), "each is there once");
    assert_eq!(listed(&new, 3, "class=waits&state=queued").await.len(), 1);
    let payload = new.request(Method::GET, 2, &format!("/api/v1/jobs/{long}/payload")).send().await;
    assert!(payload.expect("an answer").text().await.expect("text") == "Grüße ".repeat(100_000));
    assert_eq!(new.get(3, "/api/v1/schedules/leap").await.expect("an answer").1["cron"], "30 2 29 2 *");
    // The trial has not disturbed the cluster that the backup is from.
    load.goes_on(5).await;
    load.all_succeeded_once().await;
    succeeds(&old, "until understudy status --verify; do :; done").await;
}

#[tokio::test]
async fn a_backup_has_the_jobs_and_events_that_have_left_the_ledger() {
    let cluster = Cluster::start(Plan::of(1).flag(HELD)).await;
    let first = cluster.client(1).run(&job("echo", "first")).await;
    let events = async |cluster: &Cluster| {
        let (_, lines) =
            cluster.get(1, &format!("/api/v1/jobs/{}/logs", id(&first))).await.expect("an answer");
        lines["items"].as_array().expect("lines").iter().map(|line| line["event"].clone()).collect::<Vec<_>>()
    };
    let submit = format!("seq {} | understudy submit waits {{}} --each -", CANCELLED_JOBS / 10);
    for _ in 0..10 {
        succeeds(&cluster, &format!("{submit} && understudy batch cancel latest")).await;
    }
    let members = succeeds(&cluster, "understudy backup all && tar -tf all").await;
    assert!(["ledger/", "jobs/", "facts/"].iter().all(|kind| members.contains(kind)), "{members}");
    let new = restored(&cluster.folder().join("all"), Plan::of(1).flag(HELD)).await;
    assert_no_history_is_missing(&new, 1).await;
    assert_eq!(listed(&new, 1, "state=cancelled").await.len(), CANCELLED_JOBS);
    let kept = events(&new).await;
    assert!(kept.contains(&json!("accepted")) && kept.contains(&json!("finished")), "{kept:?}");
}

#[tokio::test]
async fn a_cut_or_changed_backup_is_refused_and_a_used_folder_says_what_to_do() {
    let mut cluster = Cluster::start(Plan::of(1).flag(HELD)).await;
    for n in 0..12 {
        cluster.client(1).run(&job("echo", &n.to_string())).await;
    }
    cluster.client(1).submit(&job("waits", "still")).await;
    succeeds(&cluster, "understudy backup - > whole && mkdir empty full && touch full/notes.txt").await;
    let said = succeeds(&cluster, "understudy restore whole").await;
    assert!(said.contains("1 open job, 12 finished jobs and 0 schedules"), "{said}");
    let whole = fs::read(cluster.folder().join("whole")).expect("a backup");
    let mut changed = whole.clone();
    changed[whole.len() / 2] ^= 1;
    for (bytes, why) in [
        (&whole[..whole.len() / 2], "it is incomplete"),
        (&whole[..whole.len() - 2048], "it is incomplete"),
        (&changed[..], "it is damaged"),
        (&[][..], "it is empty"),
        (b"{\"status\": 401}", "not an Understudy backup"),
    ] {
        fs::write(cluster.folder().join("bad"), bytes).expect("a file");
        for flags in ["", "--data new/er", "--data empty"] {
            fails(&cluster, &format!("understudy restore bad {flags}"), 1, why).await;
        }
        assert!(!cluster.folder().join("new").exists() && names(&cluster.folder().join("empty")).is_empty());
    }
    fails(&cluster, "gzip < whole | understudy restore -", 1, "gzip -dc FILE").await;
    fails(&cluster, "understudy restore whole --data full", 1, "it holds \"notes.txt\"").await;
    assert_eq!(names(&cluster.folder().join("full")), ["notes.txt"]);

    let data = cluster.node(1).data.display().to_string();
    let (restore, advice) =
        (format!("understudy restore whole --data {data}"), format!("understudy repair --data {data} --yes"));
    fails(&cluster, &restore, 1, "belongs to a node that is running").await;
    let later = cluster.client(1).run(&job("echo", "later")).await;
    cluster.kill(1);
    fails(&cluster, &restore, 1, "holds node master of cluster").await;
    fails(&cluster, &restore, 1, &advice).await;
    succeeds(&cluster, &format!("{advice} && {restore}")).await;
    cluster.restart(1);
    cluster.whole().await;
    assert_eq!(listed(&cluster, 1, "class=echo").await.len(), 12);
    assert_eq!(cluster.get(1, &format!("/api/v1/jobs/{}", id(&later))).await.expect("an answer").0, 404);
    let next = cluster.client(1).run(&job("echo", "next")).await;
    assert!(next["number"].as_u64() > later["number"].as_u64(), "the number of a lost job is not used again");
}

#[tokio::test]
async fn a_folder_keeps_the_newest_backups_and_a_failed_one_changes_nothing() {
    let mut cluster = Cluster::start(Plan::of(1)).await;
    let folder = cluster.folder().join("nightly");
    succeeds(&cluster, "understudy backup nightly --keep 2").await;
    let first = names(&folder).remove(0);
    let others = ["notes.txt", "understudy-2001-01-01T000000.000Z-00000000.backup"];
    others.iter().for_each(|name| fs::write(folder.join(name), "kept").expect("a file"));
    let ended =
        typed(&cluster, "understudy backup nightly --keep 2 && understudy backup nightly --keep 2").await;
    assert!(ended.status.success() && ended.out.is_empty() && ended.err.is_empty(), "{ended:?}");
    let kept = names(&folder);
    assert!(kept.len() == 4 && kept[..2] == others && !kept.contains(&first), "{kept:?}");
    fails(&cluster, "understudy backup nightly/notes.txt --keep 2", 2, "--keep needs a folder").await;
    fails(&cluster, "understudy backup nowhere/a.backup", 1, "there is no folder nowhere").await;
    cluster.kill(1);
    fails(&cluster, "understudy backup nightly --keep 1", 1, "no node answered").await;
    fails(&cluster, "understudy backup nightly/notes.txt", 1, "no node answered").await;
    assert_eq!(names(&folder), kept);
    assert_eq!(fs::read(folder.join("notes.txt")).expect("a file"), b"kept");
}

#[tokio::test]
async fn what_retention_deletes_during_a_backup_is_forgotten_in_it_too() {
    let plan = || Plan::of(1).flag(HELD).settings("[retention]\ncount = 20\n");
    let cluster = Cluster::start(plan()).await;
    let client = cluster.client(1);
    let mut jobs = Vec::new();
    for n in 0..20 {
        jobs.push(id(&client.run(&job("echo", &n.to_string())).await).to_string());
    }
    // The ledger is more than the connection holds, so the history is read only when the client goes on.
    for _ in 0..40 {
        client.submit(&job("waits", &"x".repeat(900_000))).await;
    }
    let begun = cluster.request(Method::GET, 1, "/api/v1/backup").send().await.expect("an answer");
    for _ in 0..8 {
        client.run(&job("echo", "later")).await;
    }
    let line = "understudy backup probe && tar -xOf probe totals.json";
    eventually("the history has deleted them", async || {
        succeeds(&cluster, line).await.contains("\"forgotten\":8").then_some(())
    })
    .await;
    let file = cluster.folder().join("slow");
    fs::write(&file, begun.bytes().await.expect("all of it")).expect("a file");

    let new = restored(&file, plan()).await;
    assert_no_history_is_missing(&new, 1).await;
    assert!(listed(&new, 1, "class=echo").await.iter().map(id).eq(&jobs[8..]));
    assert_eq!(new.get(1, "/api/v1/status").await.expect("an answer").1["jobs"]["queued"], 40);
}

#[tokio::test]
async fn a_backup_made_before_all_nodes_are_updated_keeps_the_level() {
    let mut cluster = Cluster::laid_out(Plan::of(1).slots(0));
    // The other member of this cluster never comes back updated.
    let data = cluster.node(1).data.clone();
    fs::create_dir(&data).expect("a data folder");
    V0_2_0.unpack_to("node", &data);
    cluster.restart(1);
    cluster.whole().await;
    let once = succeeds(&cluster, "understudy submit waits x --at-most-once").await;
    succeeds(&cluster, "understudy backup before").await;
    let ended = typed(&cluster, "understudy restore before --data back --json").await;
    let summary: Value = serde_json::from_str(&ended.out).expect("JSON");
    assert_eq!(summary["level"], 1, "{summary}");
    assert_eq!(summary["cancelled_jobs"][0], once.trim(), "level 1 has no holds");
    let new = restored(&cluster.folder().join("before"), Plan::of(1).slots(0)).await;
    assert_eq!(new.client(1).ended(once.trim()).await["state"], "cancelled");
    // Only this program, by starting on the folder, raises the level.
    eventually("the level rises after the restore", async || {
        let told = new.request(Method::GET, 1, "/logging?source=cluster&limit=10000").send().await.ok()?;
        let told = told.text().await.ok()?;
        told.rsplit_once("Recovered by hand")?.1.contains(&format!("level {}", protocol::LEVEL)).then_some(())
    })
    .await;
}

#[tokio::test]
async fn up_begins_with_a_backup_but_not_in_the_folder_of_a_cluster() {
    let cluster = Cluster::start(Plan::of(1)).await;
    let kept = cluster.client(1).run(&job("echo", "kept")).await;
    succeeds(&cluster, "understudy backup monday").await;
    let ports = Ports::take();
    let up = format!("up --restore monday --dir again --workers 2 --port {}", ports.base());
    let mut command = without_settings(program());
    command.args(up.split(' ')).current_dir(cluster.folder()).stdin(Stdio::null());
    let said = cluster.folder().join("said");
    let child = command.stdout(fs::File::create(&said).expect("a file")).spawn();
    let running = Killed(child.expect("the program starts"));
    eventually("it is up", async || fs::read_to_string(&said).ok()?.contains("Ctrl-C").then_some(())).await;
    let output = format!("understudy output {} --server 127.0.0.1:{}", id(&kept), ports.base());
    assert_eq!(succeeds(&cluster, &output).await, "kept");
    drop(running);
    let ports = Ports::take();
    let again = format!("understudy up --restore monday --dir again --workers 2 --port {}", ports.base());
    fails(&cluster, &again, 1, "name a new folder with --dir").await;
    fails(&cluster, "understudy restore monday --data again", 1, "understudy up --restore monday").await;
}

/// A cluster whose folder `nightly` has one backup, with a stored file that the cluster no longer needs.
async fn with_nightly_backup() -> Cluster {
    let cluster = Cluster::start(Plan::of(1)).await;
    let line = "head -c 1100000 /dev/urandom > scene && understudy schedule add @yearly sh true --input scene --name render && \
                understudy backup nightly/ && understudy schedule remove render";
    succeeds(&cluster, line).await;
    cluster
}

#[tokio::test]
async fn a_backup_without_its_stored_files_fails_the_check() {
    let cluster = with_nightly_backup().await;
    succeeds(&cluster, "understudy restore nightly/*.backup && cp nightly/*.backup copy").await;
    for (line, hint) in [
        ("understudy restore copy", "needs understudy-files/ next to it"),
        ("understudy restore copy --json", "lacks 1 stored file"),
        ("understudy restore - < copy", "given as a file"),
        ("truncate -s 9 nightly/*/*[0-9a-f]; understudy restore nightly/*.backup", "missing or damaged in"),
    ] {
        fails(&cluster, line, 1, hint).await;
    }
    assert!(succeeds(&cluster, "understudy restore copy --partial").await.starts_with("copy is incomplete"));
}

#[tokio::test]
async fn a_renamed_copied_or_compressed_backup_keeps_its_stored_files_until_it_is_deleted() {
    let cluster = with_nightly_backup().await;
    let stored = |folder: &str| {
        names(&cluster.folder().join(folder).join("understudy-files"))
            .iter()
            .filter(|name| name.len() == 64)
            .count()
    };
    let rotate = "understudy backup . --keep 1";
    for (folder, change, deletion) in [
        ("renamed", "mv *.backup 'before upgrade'", "rm before*"),
        ("latin1", r"mv *.backup $(printf 'gr\374n')", "rm gr*"),
        ("copied", "cp *.backup kept", "cp *.backup kept"),
        ("compressed", "gzip *.backup", "rm *.gz"),
        ("both", "mv *.backup kept && gzip kept", "rm kept.gz"),
        ("encoded", "base64 *.backup > $(ls *.backup).asc", "rm *.asc"),
    ] {
        let line = format!(
            "cp -a nightly {folder} && cd {folder} && echo x > notes && {change} && {rotate} && {rotate}"
        );
        succeeds(&cluster, &line).await;
        assert_eq!(stored(folder), 1, "{change}");
        succeeds(&cluster, &format!("cd {folder} && {deletion} && {rotate}")).await;
        assert_eq!(stored(folder), 0, "{deletion}");
    }
}

#[tokio::test]
async fn a_backup_deletes_the_drafts_of_killed_backups_but_not_of_running_ones() {
    let cluster = with_nightly_backup().await;
    let folder = cluster.folder().join("nightly");
    let drafts = || names(&folder).into_iter().filter(|name| name.ends_with(".part")).collect::<Vec<_>>();
    let silent = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let mut command = without_settings(program());
    command.args(["backup", "slow", "--server", &silent.local_addr().expect("an address").to_string()]);
    let running = Killed(command.current_dir(&folder).spawn().expect("the program starts"));
    let _connection = tokio::time::timeout(PATIENCE, silent.accept()).await.expect("it connects");
    succeeds(&cluster, "understudy backup nightly/other").await;
    assert_eq!(drafts().len(), 1);
    drop(running);
    let (of_result, of_stored_file) =
        (".understudy-0123456789abcdef.part", format!("understudy-files/{:064}.part", 0));
    succeeds(&cluster, &format!("cd nightly && touch {of_result} {of_stored_file} && understudy backup ."))
        .await;
    assert_eq!(drafts(), [of_result]);
    assert!(!folder.join(of_stored_file).exists());
}

#[tokio::test]
async fn each_restore_holds_the_at_most_once_jobs_that_were_waiting() {
    let mut cluster = Cluster::start(Plan::of(1).slots(0)).await;
    let line = "plain=$(understudy submit echo x) && for flags in '' '--in 1h' \"--after $plain\"; do \
                understudy submit echo x --name once --at-most-once $flags; done";
    let once = succeeds(&cluster, line).await;
    for _ in 0..2 {
        let said =
            succeeds(&cluster, "understudy backup night && understudy restore night --data tried 2>&1").await;
        assert!(
            said.contains("held 3 at-most-once jobs") && once.lines().all(|id| said.contains(id)),
            "{said}"
        );
        cluster = restored(&cluster.folder().join("night"), Plan::of(1).slots(0)).await;
        let jobs = listed(&cluster, 1, "class=echo").await;
        assert!(jobs.iter().filter(|job| job["held"] == true).map(id).eq(once.lines()), "{jobs:?}");
        succeeds(&cluster, "understudy release --name once --yes").await;
    }
}

#[tokio::test]
async fn a_restored_at_most_once_schedule_does_not_repeat_the_times_since_the_backup() {
    let mut old = Cluster::start(Plan::of(1)).await;
    let file = old.folder().join("paid");
    let paid = || fs::read_to_string(&file).unwrap_or_default().lines().map(String::from).collect::<Vec<_>>();
    let pays_twice_more = async || {
        let before = paid().len();
        eventually("the schedule runs", async || (paid().len() >= before + 2).then_some(())).await;
    };
    let job = format!("sh 'echo $UNDERSTUDY_TIME >> {}' --at-most-once", file.display());
    let line = format!(
        "understudy schedule add '* * * * * *' {job} --name pay --catch-up all && understudy backup night"
    );
    succeeds(&old, &line).await;
    pays_twice_more().await;
    old.kill(1);
    let new = restored(&old.folder().join("night"), Plan::of(1)).await;
    // A job that was waiting during the backup is held, and would keep later ones waiting.
    for job in listed(&new, 1, "").await.iter().filter(|job| job["held"] == true) {
        succeeds(&new, &format!("understudy cancel {}", id(job))).await;
    }
    pays_twice_more().await;
    assert!(paid().is_sorted_by(|one, next| one < next), "{:?}", paid());
}

/// A process that is killed when dropped. The nodes of `up` end with it.
struct Killed(std::process::Child);

impl Drop for Killed {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

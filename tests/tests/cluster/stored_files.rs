//! Files over 1 MiB and folders: as they are typed, with nodes that fail, without room, and in backups.

use std::fs;
use std::io::Write as _;
use std::net::TcpStream;

use reqwest::Method;
use serde_json::json;
use tests::client::{answer, http, id, problem};
use tests::{Cluster, Plan, eventually};

use crate::backup::{fails, succeeds, typed};

/// A promise lasts 2 s, and the files are compared every 12 s.
const SHORT_MINUTE: &str = "--file-minute-ms=200";
/// The files are first compared after five minutes, and not after 5 s.
const LONG_MINUTE: &str = "--file-minute-ms=3600000";

/// Makes a file with content of its own in the cluster's folder, and returns its sum.
pub(crate) async fn make(cluster: &Cluster, name: &str, mib: usize) -> String {
    let line = format!("head -c {mib}M /dev/urandom > {name} && sha256sum {name}");
    succeeds(cluster, &line).await[..64].to_string()
}

/// The nodes that have a whole copy.
pub(crate) fn holders(cluster: &Cluster, sum: &str) -> Vec<usize> {
    cluster.all().filter(|k| cluster.node(*k).data.join("files").join(sum).exists()).collect()
}

pub(crate) async fn metric(cluster: &Cluster, k: usize, name: &str) -> u64 {
    let (_, text) = cluster.get(k, "/metrics").await.expect("an answer");
    let line = text
        .as_str()
        .expect("text")
        .lines()
        .find_map(|line| line.strip_prefix(&format!("understudy_{name} ")));
    line.expect("the metric").parse().expect("a number")
}

async fn total(cluster: &Cluster, name: &str) -> u64 {
    let mut total = 0;
    for k in cluster.all() {
        total += metric(cluster, k, name).await;
    }
    total
}

async fn says(cluster: &Cluster, line: &str, texts: &[&str]) {
    let ended = typed(cluster, line).await;
    assert!(ended.status.success() && texts.iter().all(|text| ended.err.contains(text)), "{line}: {ended:?}");
}

/// Begins an upload to node `k`, and sends so many bytes of it.
pub(crate) fn begin_upload(
    cluster: &Cluster,
    k: usize,
    sum: &str,
    content: &[u8],
    bytes: usize,
) -> TcpStream {
    let address = &cluster.node(k).address;
    let mut stream = TcpStream::connect(address).expect("a connection");
    let head = format!(
        "PUT /api/v1/files/{sum} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\nContent-Length: {}\r\n\r\n",
        content.len()
    );
    stream.write_all(&[head.as_bytes(), &content[..bytes]].concat()).expect("it is taken");
    stream
}

/// Waits until another node than `k` has so much of a file, and returns it.
pub(crate) async fn follower(cluster: &Cluster, k: usize, sum: &str, bytes: usize) -> usize {
    let has_part = |other: &usize| {
        let part = cluster.node(*other).data.join("files/parts").join(sum).metadata();
        *other != k && part.is_ok_and(|part| part.len() == bytes as u64)
    };
    eventually("a node follows the upload", async || cluster.all().find(has_part)).await
}

#[tokio::test]
async fn a_file_is_sent_once_for_many_jobs_and_their_results_come_into_one_folder() {
    let cluster = Cluster::start(Plan::of(5).flag("--replicas=3")).await;
    make(&cluster, "'my scene'", 3).await;
    let render = r#"printf '#!/bin/sh\nmkdir frames; (cat "my scene"; echo $1) > frames/$1.png; echo > "my scene"\n' > render; chmod +x render"#;
    succeeds(&cluster, &format!("{render}; seq 12 > list")).await;
    let flags = "--verbose --input 'my scene' --input render --output 'frames/*.png'";
    says(
        &cluster,
        &format!("understudy run {flags} -- ./render 0"),
        &["sent my scene", "wrote frames/0.png, 3145730 bytes"],
    )
    .await;
    let submit =
        format!("understudy submit {flags} --each list --name shot7 --print-batch -- ./render {{}} > batch");
    says(&cluster, &submit, &["my scene is there already"]).await;
    says(&cluster, "understudy output --verbose --name shot7 --files out --follow", &["and 11 more"]).await;
    succeeds(
        &cluster,
        "for n in $(seq 12); do (cat 'my scene'; echo $n) | cmp - out/frames/$n.png || exit 1; done",
    )
    .await;
    let sent_bytes = fs::metadata(cluster.folder().join("render")).expect("it is there").len() + (3 << 20);
    assert_eq!(total(&cluster, "files_uploaded_bytes_total").await, sent_bytes);
    // Through replicas and workers.
    for k in cluster.all() {
        let url = cluster.node(k).url();
        succeeds(&cluster, &format!("mkdir t{k}; curl -fsS {url}/api/v1/batches/$(cat batch)/files.tar | tar x -C t{k}; diff -r out t{k}")).await;
    }
    assert!(succeeds(&cluster, "understudy disk").await.contains("batch shot7"));
    assert_eq!(
        succeeds(&cluster, "understudy run sh 'wc -c' < 'my scene'; cat 'my scene' | \"$0\" run -- wc -c")
            .await,
        "3145728\n3145728\n"
    );

    let partial = "understudy run --input 'my scene' --output log -- sh -c 'cp my* log; exit 7'";
    fails(&cluster, partial, 7, "the job has left log").await;
    fails(&cluster, "test -e log || understudy output --state failed --files left", 3, "may be incomplete")
        .await;
    succeeds(&cluster, "cmp left/log 'my scene'").await;
}

#[tokio::test]
async fn a_folder_goes_in_and_out_as_it_is_and_is_not_sent_again() {
    let cluster = Cluster::start(Plan::of(1)).await;
    let tree = "mkdir -p src/a/empty src/.git; cd src; seq 300 | xargs touch; echo ü > 'a/ü $(x)'; ln -s ../1 a/link; \
                echo x > .git/x; printf '\\177ELF' > tool; chmod +x tool; head -c 9M /dev/urandom > a/large";
    succeeds(&cluster, tree).await;
    let line = "understudy run --verbose --input src/ --exclude .git --output out/ -- cp -a src out";
    says(&cluster, line, &["sent src/a/large and 1 more", "304 files"]).await;
    succeeds(
        &cluster,
        "diff -r --no-dereference -x .git src out && test -x out/tool -a ! -e out/.git -a -d out/a/empty",
    )
    .await;
    let before = metric(&cluster, 1, "files_uploaded_bytes_total").await;
    says(
        &cluster,
        &format!("touch src/1; {line}"),
        &["src/ is there already", "and 303 more are there already"],
    )
    .await;
    let uploaded = metric(&cluster, 1, "files_uploaded_bytes_total").await - before;
    assert!(uploaded < 310 * 40, "{uploaded} bytes are more than the list of times");
    assert_eq!(
        succeeds(&cluster, "cd src/a; understudy run --input . -- ls").await,
        "empty\nlarge\nlink\nü $(x)\n"
    );

    // Archives of users write nothing outside the job's folder.
    let outside = cluster.folder().join("outside");
    let archive = format!(
        "mkdir outside; ln -s {} way; tar cf bad.tar way; tar rf bad.tar --transform s,src/,way/, src/1; tar cf link.tar way",
        outside.display()
    );
    succeeds(&cluster, &archive).await;
    let mut sums = Vec::new();
    for name in ["bad.tar", "link.tar", "src/a/large"] {
        let answer =
            succeeds(&cluster, &format!("curl -fsST {name} {}/api/v1/files", cluster.node(1).url())).await;
        sums.push(serde_json::from_str::<serde_json::Value>(&answer).expect("JSON")["file"].clone());
    }
    for (files, why) in [
        (json!({"d": {"archive": sums[0]}}), "cannot be written"),
        (json!({"d": {"archive": sums[1]}, "d/way/x": {"file": sums[2]}}), "cannot be written"),
        (json!({"d": {"archive": sums[1]}, "d/way/x": "eA=="}), "cannot be written"),
        (json!({"d": {"archive": sums[2]}}), "not an uncompressed tar archive"),
    ] {
        let ended = cluster
            .client(1)
            .run(&json!({"class": "sh", "payload": "true", "files": files, "max_attempts": 1}))
            .await;
        assert!(
            ended["result"]["error"].as_str().is_some_and(|error| error.contains(why)),
            "{files}: {ended}"
        );
    }
    assert_eq!(fs::read_dir(outside).expect("it is there").count(), 0);
}

#[tokio::test]
async fn an_upload_outlasts_a_holder_goes_on_at_another_node_and_needs_the_right_sum() {
    let mut cluster = Cluster::start(Plan::of(3)).await;
    let sum = make(&cluster, "first", 10).await;
    let content = fs::read(cluster.folder().join("first")).expect("it is there");
    let mut upload = begin_upload(&cluster, 1, &sum, &content, 5 << 20);
    let lost = follower(&cluster, 1, &sum, 5 << 20).await;
    cluster.kill(lost);
    upload.write_all(&content[5 << 20..]).expect("it is taken");
    let answer = std::io::read_to_string(upload).expect("an answer");
    assert!(answer.starts_with("HTTP/1.1 201"), "{answer}");
    assert_eq!(holders(&cluster, &sum), [1, 5 - lost], "two copies before the answer");
    cluster.restart(lost);
    cluster.whole().await;

    let sum = make(&cluster, "second", 10).await;
    let content = fs::read(cluster.folder().join("second")).expect("it is there");
    let _cut = begin_upload(&cluster, 1, &sum, &content, 9 << 20);
    follower(&cluster, 1, &sum, 9 << 20).await;
    cluster.kill(1);
    says(
        &cluster,
        "understudy run --verbose --input second -- sha256sum second > sum; sha256sum -c sum",
        &["sent the rest of second, 1 MiB"],
    )
    .await;
    let uploaded = metric(&cluster, 2, "files_uploaded_bytes_total").await
        + metric(&cluster, 3, "files_uploaded_bytes_total").await;
    assert_eq!(uploaded, 1 << 20);

    let mut web = cluster.client_web(&[]);
    web.start();
    let (url, wrong) = (format!("{}/api/v1/files", web.url()), "0".repeat(64));
    eventually("client-web answers", async || {
        typed(&cluster, &format!("curl -fs {}/readyz", web.url())).await.status.success().then_some(())
    })
    .await;
    let sum = make(&cluster, "third", 9).await;
    let refusal = succeeds(&cluster, &format!("curl -sT third {url}/{wrong}")).await;
    assert!(
        refusal.contains("422") && refusal.contains(&sum) && holders(&cluster, &wrong).is_empty(),
        "{refusal}"
    );
    assert!(
        succeeds(&cluster, &format!("curl -s -C 4096 -T third {url}/{sum}"))
            .await
            .contains("the first 0 bytes")
    );
    succeeds(&cluster, &format!("curl -fsST third {url}/{sum} && head -c 5000 third > back && curl -fsS -C - -o back {url}/{sum} && cmp back third")).await;
    let (status, refusal) = cluster
        .post(2, "/api/v1/jobs", &json!({"class": "sh", "files": {"a": {"file": wrong}}}))
        .await
        .expect("an answer");
    assert_eq!((status.as_u16(), &refusal["errors"][0]["field"]), (422, &json!("files.a")), "{refusal}");
}

#[tokio::test]
async fn a_download_and_a_job_outlast_a_holder_and_lost_copies_come_back() {
    let mut cluster = Cluster::start(Plan::of(3).flag(SHORT_MINUTE)).await;
    // Larger than all buffers on its way.
    let sum = make(&cluster, "data", 40).await;
    let held = succeeds(&cluster, "understudy submit --in 1h --input data -- true").await;
    let mut copies = holders(&cluster, &sum);
    if let [reader, _, _] = copies[..] {
        fs::remove_file(cluster.node(reader).data.join("files").join(&sum))
            .expect("the copy of the node that took it");
        copies.remove(0);
    }
    let (source, other) = (copies[0], copies[1]);
    let (path, hidden) = (cluster.node(other).data.join("files").join(&sum), cluster.folder().join("hidden"));
    fs::rename(&path, &hidden).expect("it is there");
    let mut download = cluster
        .request(Method::GET, 6 - source - other, &format!("/api/v1/files/{sum}"))
        .send()
        .await
        .expect("an answer");
    let mut content = download.chunk().await.expect("a body").expect("a piece").to_vec();
    cluster.kill(other);
    fs::rename(&hidden, &path).expect("it is back");
    cluster.restart(other);
    cluster.whole().await;
    cluster.kill(source);
    content.extend(download.bytes().await.expect("the rest comes from the other node"));
    assert!(content == fs::read(cluster.folder().join("data")).expect("it is there"));
    let reader = 6 - source - other;
    eventually("the lost copy is replaced", async || holders(&cluster, &sum).contains(&reader).then_some(()))
        .await;
    cluster.restart(source);
    cluster.whole().await;

    let script = "[ $UNDERSTUDY_ATTEMPT = 1 ] && sleep 600; sha256sum data";
    let job = json!({"class": "sh", "payload": script, "files": {"data": {"file": sum}}});
    let used = cluster.client(1).submit(&job).await;
    let (runner, _) = cluster.runner(&cluster.client(1), id(&used), 1).await;
    cluster.kill(runner);
    assert_eq!(cluster.client(1).ended(id(&used)).await["result"]["output"], format!("{sum}  data\n"));
    cluster.restart(runner);
    cluster.whole().await;
    succeeds(&cluster, &format!("understudy cancel {held}")).await;
}

#[tokio::test]
async fn a_job_whose_file_is_lost_or_damaged_waits_until_it_is_sent_again() {
    let cluster = Cluster::start(Plan::of(2).slots(1)).await;
    let sum = make(&cluster, "data", 2).await;
    let line =
        "understudy drain master; understudy drain worker1; understudy submit --input data -- sha256sum data";
    let job = succeeds(&cluster, line).await.lines().last().expect("an id").to_string();
    succeeds(&cluster, &format!("chmod u+w master/files/{sum}; head -c 2M /dev/zero > master/files/{sum}; understudy undrain worker1")).await;
    let why = async || succeeds(&cluster, &format!("understudy why {job}")).await;
    eventually("the job names its file", async || {
        why().await.contains("finds no node that has data").then_some(())
    })
    .await;
    assert!(holders(&cluster, &sum).is_empty(), "the damaged copy is deleted");
    succeeds(&cluster, &format!("curl -fsST data {}/api/v1/files", cluster.node(1).url())).await;
    assert_eq!(cluster.client(1).ended(&job).await["result"]["output"], format!("{sum}  data\n"));
}

#[tokio::test]
async fn without_room_an_upload_is_refused_and_a_result_waits_for_a_cleaning() {
    let cluster = Cluster::start(Plan::of(3).flag(SHORT_MINUTE).settings("[files]\ndisk = \"10MiB\"")).await;
    let (old, kept) = (make(&cluster, "old", 6).await, make(&cluster, "kept", 2).await);
    make(&cluster, "huge", 12).await;
    fails(&cluster, "understudy run --input huge -- true", 2, "can take files of 9 MiB at most").await;
    let first =
        succeeds(&cluster, "understudy submit --name tuesday --submitter anna --input old -- true").await;
    cluster.client(1).ended(first.trim()).await;
    succeeds(&cluster, "understudy schedule add @yearly --name later --input kept -- true").await;
    make(&cluster, "next", 6).await;
    let before = total(&cluster, "files_uploaded_bytes_total").await;
    fails(&cluster, "understudy run --input next -- true", 1, "Most is taken by job tuesday of anna, 6 MiB")
        .await;
    assert_eq!(total(&cluster, "files_uploaded_bytes_total").await, before, "nothing was sent");

    let job =
        succeeds(&cluster, "understudy submit --output made -- sh -c 'head -c 6M /dev/zero > made'").await;
    let why = async || succeeds(&cluster, &format!("understudy why {job}")).await;
    eventually("the result waits", async || why().await.contains("waits for room for made").then_some(()))
        .await;
    fails(
        &cluster,
        "understudy disk clean --before 0s --files-only",
        2,
        "the stored files of 1 job that finished before",
    )
    .await;
    // An eviction that is under way when the cleaning begins can still save the file (decision 19).
    eventually("no cached copy is left", async || (holders(&cluster, &old).len() == 2).then_some(())).await;
    succeeds(&cluster, "understudy disk clean --before 0s --files-only --yes").await;
    let ended = cluster.client(1).ended(job.trim()).await;
    assert_eq!((&ended["state"], &ended["attempts"][1]), (&json!("succeeded"), &json!(null)), "{ended}");
    eventually("the old file is gone", async || holders(&cluster, &old).is_empty().then_some(())).await;
    assert!(holders(&cluster, &kept).len() >= 2, "a schedule keeps its file");
    assert_eq!(
        cluster.get(1, &format!("/api/v1/jobs/{}/files/old", first.trim())).await.expect("an answer").0,
        410
    );
}

#[tokio::test]
async fn a_known_key_is_answered_without_its_files_and_a_new_one_is_not() {
    let cluster = Cluster::start(Plan::of(2).flag("--voters=1").flag("--replicas=1")).await;
    let sum = make(&cluster, "data", 1).await;
    succeeds(&cluster, &format!("curl -fsST data {}/api/v1/files", cluster.node(1).url())).await;
    let send = async |k: usize, path: &str, key: &str, payload: &str| {
        let file = json!({"file": sum});
        let job = json!({"class": "sh", "payload": payload, "stdin": file, "files": {"in": file}});
        let body = if path == "jobs" { job } else { json!([job, job]) };
        let request = http().post(format!("{}/api/v1/{path}", cluster.node(k).url())).json(&body);
        let (status, body) = answer(request.header("idempotency-key", key)).await.expect("an answer");
        (status.as_u16(), body)
    };
    let (_, job) = send(1, "jobs", "one", "true").await;
    let (_, batch) = send(1, "jobs/batch", "two", "true").await;
    for id in [&job["id"], &batch["ids"][0], &batch["ids"][1]] {
        cluster.client(1).ended(id.as_str().expect("an id")).await;
    }
    let fields = async || cluster.get(2, &format!("/api/v1/jobs/{}/fields", id(&job))).await.expect("fields");
    let submitted = fields().await;
    let expire = format!("understudy disk clean --before 0s --files-only --yes; rm -f */files/{sum}");
    succeeds(&cluster, &expire).await;
    assert_eq!(fields().await, submitted);
    for k in cluster.all() {
        for (path, key, earlier, first) in
            [("jobs", "one", &job, &job["id"]), ("jobs/batch", "two", &batch, &batch["ids"][0])]
        {
            let (status, again) = send(k, path, key, "true").await;
            let is_same = ["id", "ids", "batch"].iter().all(|name| again[name] == earlier[name]);
            assert!(status == 200 && is_same, "{again}");
            let (_, other) = send(k, path, key, "false").await;
            assert_eq!((problem(&other), &other["id"]), ("key-reused", first));
            let (_, new) = send(k, path, "new", "true").await;
            assert_eq!(new["errors"][0]["code"], "file-missing", "{new}");
        }
    }
}

#[tokio::test]
async fn the_small_results_of_a_chunk_outlast_its_large_ones() {
    let cluster = Cluster::start(Plan::of(1)).await;
    let line = "printf '1\\n2000000\\n3\\n' > list; \
                understudy submit --each list --chunk 3 --name sizes --output made sh 'seq 90000; head -c {} /dev/zero > made'; \
                understudy wait --batch sizes";
    succeeds(&cluster, line).await;
    let (_, listed) = cluster.get(1, "/api/v1/jobs").await.expect("an answer");
    let chunk = format!("/api/v1/jobs/{}", id(&listed["items"][0]));
    let clean = "understudy disk clean --before 0s --files-only --yes; understudy backup nas --keep 1";
    succeeds(&cluster, clean).await;
    for (name, status) in
        [(".understudy-result", 200), ("chunk-results/0001/made", 200), ("chunk-results/0002/made", 410)]
    {
        let (found, _) = cluster.get(1, &format!("{chunk}/files/{name}")).await.expect("an answer");
        assert_eq!(found, status, "{name}");
    }
    let sizes = succeeds(&cluster, "find nas/understudy-files -type f -size +0 -printf '%s\\n'").await;
    let sizes: Vec<u64> = sizes.lines().map(|size| size.parse().expect("a number")).collect();
    assert!(sizes.len() >= 3 && sizes.iter().all(|size| *size < 2_000_000), "{sizes:?}");
}

#[tokio::test]
async fn a_backup_has_every_file_that_a_job_names_and_a_folder_of_backups_has_each_once() {
    let cluster = Cluster::start(Plan::of(3).flag("--ended-jobs=1")).await;
    let (input, waiting) = (make(&cluster, "input", 2).await, make(&cluster, "waiting", 2).await);
    let line = "understudy run --name twice --input input --output out -- sh -c 'cat input input > out'; understudy run echo x; understudy run echo y; \
                understudy submit --in 1h --input waiting -- true; sha256sum out";
    let made = succeeds(&cluster, line).await.lines().last().expect("a sum")[..64].to_string();
    succeeds(&cluster, "understudy backup one.backup; understudy backup nas --keep 1; understudy backup --no-files bare.backup").await;
    let inodes = "stat -c %i nas/understudy-files/???????????????????????????????????????????????????????????????[0-9a-f]";
    let before = succeeds(&cluster, inodes).await;
    assert_eq!(
        succeeds(&cluster, &format!("understudy backup nas --keep 1; {inodes}")).await,
        before,
        "nothing is copied again"
    );
    for (backup, data) in [("one.backup", "a"), ("nas/*.backup", "b")] {
        assert!(
            succeeds(&cluster, &format!("understudy restore {backup}"))
                .await
                .contains("3 stored files of 8 MiB")
        );
        let sums = succeeds(
            &cluster,
            &format!("understudy restore {backup} --data {data} >&2; cd {data}/files; sha256sum *"),
        )
        .await;
        assert!(
            [&input, &waiting, &made].iter().all(|sum| sums.contains(&format!("{sum}  {sum}"))),
            "{sums}"
        );
    }
    says(&cluster, "understudy restore bare.backup --data c", &["lacks 3 stored files"]).await;
    succeeds(&cluster, "understudy disk clean --before 0s --yes; understudy backup nas --keep 1").await;
    assert_eq!(succeeds(&cluster, inodes).await.lines().count(), 1, "only the open job still names a file");

    let mut restored = Cluster::laid_out(Plan::of(1));
    fs::rename(cluster.folder().join("a"), &restored.node(1).data).expect("it is moved");
    restored.restart(1);
    restored.whole().await;
    let line =
        format!("understudy output --name twice --files out; cmp out/out {}/out", cluster.folder().display());
    succeeds(&restored, &line).await;
}

#[tokio::test]
async fn jobs_go_to_the_nodes_that_have_their_large_input() {
    // A comparison copies the file to the replicas that rank first for it, whether or not a job has run there.
    let cluster = Cluster::start(Plan::of(5).flag("--replicas=3").flag(LONG_MINUTE)).await;
    let sum = make(&cluster, "scene", 16).await;
    // Nodes name their files with their next measurement of the load, which a job of a second outlasts.
    succeeds(&cluster, "understudy run --input scene -- sleep 1").await;
    let before = holders(&cluster, &sum);
    // With equal loads, the nodes would take turns.
    succeeds(&cluster, "for n in 1 2 3 4; do understudy run --input scene -- test -s scene || exit; done")
        .await;
    assert_eq!(holders(&cluster, &sum), before);
}

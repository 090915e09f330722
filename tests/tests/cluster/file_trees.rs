//! Files keep their modes, links and times on the way to a job and back, and a result undoes no local work.

use std::ffi::OsStr;
use std::fs::{self, File, Permissions};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

use fastrand::Rng;
use tests::{Cluster, Plan};

use crate::backup::{fails, succeeds, typed};

/// Prints all that must be equal of the entries of the folder `tree`.
const LISTING: &str = r"{ find tree -mindepth 1 -printf '%p %y %m %T@ %l\n'; find tree -type f -exec cksum {} +; } | LC_ALL=C sort | cat -v";

/// Fills a folder. The sizes lie on both sides of what fits into a job, and into an archive.
fn fill(folder: &Path, depth: usize, rng: &mut Rng) {
    let long = [b'n'; 110];
    let mut names: Vec<&[u8]> =
        vec![b"a", b"z", b".env", b"-r f", "ü'$(x)".as_bytes(), b"t[1]*", b"new\nline", b"latin\xe4", &long];
    rng.shuffle(&mut names);
    fs::create_dir_all(folder).expect("a folder");
    for name in &names[..rng.usize(if depth == 0 { 5..9 } else { 0..6 })] {
        let path = folder.join(OsStr::from_bytes(name));
        let modes: &[u32] = match rng.u8(..8) {
            0 | 1 if depth < 3 => {
                fill(&path, depth + 1, rng);
                &[0o755, 0o700, 0o775, 0o555]
            }
            2 => {
                let targets =
                    ["a", "./z/", "gone//x", &"n".repeat(110), &format!("{}a", "../".repeat(depth))];
                symlink(targets[rng.usize(..targets.len())], &path).expect("a link");
                continue;
            }
            _ => {
                let bytes = [0, 0, (1 << 20) + 8, (8 << 20) + 8]
                    .get(rng.usize(..30))
                    .copied()
                    .unwrap_or(rng.usize(..2_000));
                fs::write(&path, rng.u64(..).to_le_bytes().repeat(bytes / 8)).expect("a file");
                &[0o644, 0o600, 0o755, 0o700, 0o444, 0o664, 0o750, 0o400]
            }
        };
        let time = UNIX_EPOCH + Duration::new(1_600_000_000 + rng.u64(..3), rng.u32(..1_000_000_000));
        File::open(&path).and_then(|file| file.set_modified(time)).expect("a time");
        fs::set_permissions(&path, Permissions::from_mode(modes[rng.usize(..modes.len())])).expect("a mode");
    }
}

#[tokio::test]
async fn random_trees_go_in_and_out_of_a_job_unchanged() {
    let cluster = Cluster::start(Plan::of(1)).await;
    let url = cluster.node(1).url();
    fs::write(cluster.folder().join("listing"), LISTING).expect("a script");
    for seed in 0..std::env::var("TREE_SEEDS").map_or(8, |seeds| seeds.parse().expect("a number")) {
        fill(&cluster.folder().join("sent/tree"), 0, &mut Rng::with_seed(seed));
        let original = succeeds(&cluster, "cd sent; sh ../listing").await;
        // As one archive, or each entry by itself.
        let job = format!(
            "sh --script ../listing --input ../sent/tree --key {seed} --output '{}'",
            ["tree", "tree/**"][seed as usize % 2]
        );
        for line in [
            format!("mkdir run; cd run; understudy run {job}"),
            "cd run; sh ../listing".to_string(),
            format!(
                "mkdir got; cd got; understudy output $(understudy submit {job}) --files .; sh ../listing"
            ),
            format!(
                "mkdir tar; cd tar; curl -fsS {url}/api/v1/jobs/$(understudy submit {job})/files.tar | tar x; sh ../listing"
            ),
        ] {
            assert_eq!(
                succeeds(&cluster, &format!("set -e; umask 0; {line}")).await,
                original,
                "seed {seed}: {line}"
            );
        }
        succeeds(&cluster, "chmod -R u+w sent run got tar; rm -r sent run got tar").await;
    }
}

#[tokio::test]
async fn make_sees_an_edit_and_times_count_neither_for_key_nor_cache() {
    let cluster = Cluster::start(Plan::of(1)).await;
    succeeds(&cluster, r"mkdir paper; cd paper; printf 'report: data\n\tcp data report\n' >Makefile").await;
    for inputs in ["--input .", "--input Makefile --input data --input report"] {
        let edit = "cd paper; echo old >report; echo new >data; touch -d @9.1 report; touch -d @9.2 data";
        let line =
            format!("{edit}; understudy run {inputs} --output report -- make -s && make -q && cat report");
        assert_eq!(succeeds(&cluster, &line).await, "new\n", "{inputs}");
    }
    for same in ["--key k", "--cache"] {
        let line =
            format!("understudy run sh 'date +%N >stamp' --input paper --output stamp {same} && cat stamp");
        let first = succeeds(&cluster, &line).await;
        let again = format!("rm stamp; touch paper/data; chmod go= paper/data; {line}");
        assert_eq!(succeeds(&cluster, &again).await, first, "{same}");
    }
    assert_eq!(succeeds(&cluster, "find paper -newer stamp").await, "", "a result from the cache is new");
}

#[tokio::test]
async fn an_edit_during_a_run_is_kept_and_of_a_conflict_both_versions() {
    let cluster = Cluster::start(Plan::of(1)).await;
    for (files, size) in [
        ("--input . --output case", "4"),
        ("--input case --output case", "9M"),
        ("$(printf -- '--input %s ' case/*) --output 'case/*'", "4"),
    ] {
        // The job makes the user's edits too, so that they happen while it runs.
        let script = format!(
            r#"rm -rf home; mkdir -p home/case; cd home; for name in mine jobs both gone; do echo old >case/$name; done
            truncate -s {size} case/mine case/both
            understudy run {files} -- sh -c 'cd case; for name in jobs both; do echo job 1<>$name; done
                cd "$0"; for name in mine both; do echo own 1<>$name; done; rm gone' "$PWD/case" && cd case && grep -am1 . *"#
        );
        let ended = typed(&cluster, &script).await;
        assert_eq!(ended.out, "both:job\nboth.local:own\njobs:job\nmine:own\n", "{files}: {ended:?}");
        assert!(
            ended.err.contains("your version is now case/both.local")
                && ended.err.contains("and 1 more changed here"),
            "{ended:?}"
        );
    }
    let line = r#"cd home; understudy run --input case --output built -- touch built "$PWD/case/jobs""#;
    fails(&cluster, line, 0, "case/jobs changed here").await;
}

#[tokio::test]
async fn umask_and_ranges_work_alike_for_small_large_and_archived_files() {
    let cluster = Cluster::start(Plan::of(1)).await;
    for (output, size) in [("'out/*'", "10"), ("'out/*'", "2M"), ("out", "10"), ("out", "9M")] {
        let build = format!(
            "mkdir out; cd out; echo abcdef | tee key old tool >text; truncate -s {size} tool; chmod 666 *; chmod 600 key; chmod 777 tool"
        );
        let job = format!("sh '{build}' --output {output} --key {output}{size}");
        let line = format!(
            "umask 027; rm -rf out; mkdir out; install -m 600 /dev/null out/old; understudy run {job} && stat -c %a out/* &&
             curl -fsS -r 2-4 {}/api/v1/jobs/$(understudy submit {job})/files/out/tool",
            cluster.node(1).url()
        );
        assert_eq!(succeeds(&cluster, &line).await, "600\n600\n640\n750\ncde", "{output} {size}");
    }
}

#[tokio::test]
async fn a_cancelled_job_keeps_what_it_has_saved() {
    let cluster = Cluster::start(Plan::of(1)).await;
    let line = r#"mkfifo ready; id=$(understudy submit --output saved --output last --arg "$PWD/ready" sh \
        'trap "echo 2 >last; exit" TERM; mkdir saved; echo 1 >saved/step; echo >"$1"; sleep 600 & wait')
        cat ready; understudy cancel $id; understudy output $id --files got"#;
    fails(&cluster, line, 3, "files may be incomplete").await;
    assert_eq!(succeeds(&cluster, "cat got/saved/step got/last").await, "1\n2\n");
}

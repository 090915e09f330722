//! Slurm's commands. What the cases in `tests/slurm` must print was recorded from Debian's Slurm by `scripts/stages/slurm-compare`.

use std::fs;
use std::path::Path;

use tempfile::TempDir;
use tests::process::{program, without_settings};
use tests::source::root;
use tests::{Cluster, Plan, understudy};

/// A cluster, the links in `bin`, and an empty folder `work`.
struct Site {
    cluster: Cluster,
    folder: TempDir,
}

fn install(folder: &Path) -> bool {
    understudy().args(["slurm", "install"]).arg(folder).output().expect("the program runs").status.success()
}

impl Site {
    async fn start(nodes: usize, isolates: bool) -> Self {
        let folder = tempfile::tempdir().expect("a folder");
        let work = folder.path().join("work");
        fs::create_dir(&work).expect("a folder");
        assert!(install(&folder.path().join("bin")));
        let mut plan = Plan::of(nodes);
        if isolates {
            plan = plan.flag("--isolate").flag(format!("--isolate-write={}", work.display()));
        }
        Self { cluster: Cluster::start(plan).await, folder }
    }

    /// Our links come before those of a Slurm that may be installed.
    fn check(&self, script: &str, expected: &str) {
        let folder = self.folder.path();
        fs::write(folder.join("case.sh"), script).expect("a file");
        let mut run = without_settings(root().join("tests/slurm/run-case"));
        run.current_dir(folder).args(["case.sh", "work"]).env_clear().env("PROGRAM", program());
        run.env("PATH", format!("{}/bin:/usr/bin:/bin", folder.display()))
            .env("UNDERSTUDY_SERVER", self.cluster.urls());
        let ended = run.output().expect("bash runs");
        let [printed, errors] = [&ended.stdout, &ended.stderr].map(|bytes| String::from_utf8_lossy(bytes));
        let difference =
            printed.lines().zip(expected.lines()).find(|(printed, expected)| printed != expected);
        assert!(printed == expected, "printed and expected: {difference:?}\n{printed}\n{errors}");
    }
}

async fn as_under_slurm(case: &str, isolates: bool) {
    if std::thread::available_parallelism().map_or(1, usize::from) < 2 {
        return tests::needs::not_run("one core");
    }
    let read = |ending| {
        fs::read_to_string(root().join(format!("tests/slurm/cases/{case}.{ending}"))).expect("a case")
    };
    Site::start(1, isolates).await.check(&read("sh"), &read("out"));
}

macro_rules! cases {
    ($($case:ident)*) => {
        $(#[tokio::test]
        async fn $case() {
            as_under_slurm(stringify!($case), false).await;
        })*
    };
}
cases!(arrays directives files interactive refusals requeue signals states steps update variables);

#[tokio::test]
async fn srun_and_requeue_work_in_a_sandbox_that_hides_the_links() {
    if tests::needs::bubblewrap() {
        as_under_slurm("steps", true).await;
        as_under_slurm("requeue", true).await;
    }
}

#[tokio::test]
async fn a_script_that_runs_out_of_memory_runs_its_trap_and_fails_and_its_error_file_says_why() {
    let script = r#"
        cat >job.sh <<'END'
#!/bin/bash
trap 'echo "trap after $code"; exit 0' EXIT
eat() { dd if=/dev/zero bs=300M count=1 > >(exec sleep 600); code=$?; }
eat
while [ "$1" = again ]; do eat; done
END
        sbatch -W --mem 100M -o out -e err job.sh >job
        echo "exit $?"
        job=$(grep -o '[0-9]*' job)
        state "$job"
        cat out
        tail -n 1 err | sed "s/=$job[.]/=JOB./"
        # A script that goes on is ended after its grace period, which sbatch cannot shorten.
        id=$("$PROGRAM" job "%$job" --json | grep -o '"id": *"[^"]*' | head -n 1 | cut -d'"' -f4)
        curl -s "$UNDERSTUDY_SERVER/api/v1/jobs/$id/fields" | sed 's/"kill_grace":"30s"/"kill_grace":"500ms","args":["again"]/' |
            curl -s -o /dev/null -H 'Content-Type: application/json' --data-binary @- "$UNDERSTUDY_SERVER/api/v1/jobs"
        ended $((job + 1))
        state $((job + 1))
        grep -c 'ran out of memory' err"#;
    let expected = "exit 1\njob.sh|OUT_OF_MEMORY\ntrap after 137\n\
                    understudy: error: Detected 1 oom_kill event in StepId=JOB.batch. The job ran out of memory.\n\
                    job.sh|OUT_OF_MEMORY\n1\n";
    Site::start(1, false).await.check(script, expected);
    if tests::needs::bubblewrap() {
        Site::start(1, true).await.check(script, expected);
    }
}

#[test]
fn install_can_be_repeated_and_overwrites_nothing() {
    let [ours, theirs] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    assert!(install(ours.path()) && install(ours.path()));
    fs::write(theirs.path().join("srun"), "theirs").unwrap();
    assert!(!install(theirs.path()));
    assert_eq!(fs::read_dir(theirs.path()).unwrap().count(), 1);
    assert_eq!(fs::read_to_string(theirs.path().join("srun")).unwrap(), "theirs");
}

#[tokio::test]
async fn a_job_shows_why_it_failed_but_not_its_environment() {
    let site = Site::start(1, false).await;
    let script = r#"
        PASSWORD=sesame run -o logs/out --wrap 'seq 5000; echo "${#PASSWORD} letters"; exit 1'
        "$PROGRAM" job "%$job" --json | grep -o '6 letters\|sesame' | uniq
        id=$("$PROGRAM" job "%$job" --json | grep -oE '[0-9A-Z]{26}' | head -1)
        curl -s "$UNDERSTUDY_SERVER/api/v1/jobs/$id/"{fields,payload} | grep -o 'seq 5000\|sesame' | uniq
        run -o logs/out/below --wrap true
        "$PROGRAM" job "%$job" | grep -om1 'error: logs/out/below'
        sbatch -d afterok:999 --wrap true 2>&1"#;
    site.check(script, "6 letters\nseq 5000\nerror: logs/out/below\nsbatch: error: --dependency: Invalid job id specified: 999\n");
}

#[tokio::test]
async fn reserved_cores_set_no_variables_for_threads() {
    let script =
        "unset OMP_NUM_THREADS; sbatch -QW -c 1 -o out --wrap 'echo ${OMP_NUM_THREADS-none}'; cat out";
    Site::start(1, false).await.check(script, "none\n");
}

#[tokio::test]
async fn the_jobs_of_a_node_share_their_links() {
    let script = r#"
        for round in 1 2; do
            sbatch -QW -o "out$round" --wrap 'ls -i "$(command -v squeue)"; ls "$UNDERSTUDY_DIR"; printenv UNDERSTUDY_SLURM_LINKS'
        done
        cmp out1 out2 && sed 's|.*/scratch/||' out1"#;
    Site::start(1, false).await.check(script, "commands/squeue\nslurm_script\n");
}

#[tokio::test]
async fn values_of_export_reach_the_task_and_are_not_shown() {
    let script = r#"
        srun --export=ALL,PASSWORD=sesame,TMPDIR=/later sh -c 'echo ${#PASSWORD} $TMPDIR; PASSWORD=new srun printenv PASSWORD'
        run -o out --export=PASSWORD=sesame --wrap 'srun --export=COPY=$PASSWORD,PATH sh -c "echo \${#COPY}"'
        cat out
        for id in $("$PROGRAM" jobs --json | grep -oE '[0-9A-Z]{26}'); do
            curl -s "$UNDERSTUDY_SERVER/api/v1/jobs/$id"{,/fields,/payload}
        done | grep -o 'COPY=\|printenv\|sesame' | sort -u"#;
    Site::start(1, false).await.check(script, "6 /later\nnew\n6\nCOPY=\nprintenv\n");
}

#[tokio::test]
async fn a_retried_task_stays_in_its_array() {
    let script = r#"
        sbatch -QW --array=5-7 --wrap 'echo $SLURM_ARRAY_JOB_ID $SLURM_JOB_ID; echo $SLURM_JOB_ID | grep -q [135]'
        for round in 2 3; do "$PROGRAM" batch retry %1; "$PROGRAM" wait --batch %1; done >/dev/null 2>&1
        grep . slurm-*"#;
    let expected = "slurm-1_5.out:1 1\nslurm-1_6.out:1 5\nslurm-1_7.out:1 3\n";
    Site::start(1, false).await.check(script, expected);
}

#[tokio::test]
async fn a_node_without_a_majority_lists_nothing() {
    let mut site = Site::start(3, false).await;
    site.check("sbatch -QH --wrap true; squeue -ho %T", "PENDING\n");
    site.cluster.kill(2);
    site.cluster.kill(3);
    site.check("timeout 2 squeue -ho %T || echo no answer", "no answer\n");
}

#[tokio::test]
async fn without_a_terminal_warnings_go_to_the_file_and_the_record() {
    let script = r#"
        run -o out --constraint=a --nice --wrap 'echo done' 2>&1
        sed 's/ is ignored.* \[/ [/' out
        scontrol show job "$job" | grep -o 'AdminComment=warning: --constraint'
        UNDERSTUDY_NO_WARN=ignored-option run -o out --constraint=a --wrap 'echo silenced'
        cat out
        srun --constraint=a echo step 2>&1"#;
    let expected = "sbatch: warning: --constraint [ignored-option]\ndone\nAdminComment=warning: --constraint\nsilenced\nstep\n";
    Site::start(1, false).await.check(script, expected);
}

#[tokio::test]
async fn what_would_go_unnoticed_is_refused_or_shown() {
    let script = r#"
        echo 'from mpi4py import MPI' >solver.py
        printf '#!/bin/sh\necho copy\n' >python3 && chmod +x python3
        run -o out -n2 --wrap 'srun ./python3 solver.py; SLURM_MPI_TYPE=pmix srun true; srun --mpi=none ./python3 solver.py'
        cut -d, -f1 out
        job=$(sbatch --parsable --chdir=/no/such/folder --wrap true)
        lacks_folder() { squeue -h -j "$job" -o %r | grep NoNodeHasWorkDir; }
        eventually lacks_folder
        job=$(sbatch --parsable -o /dev/null --array=1-2 --wrap true)
        "$PROGRAM" wait "%$job" 2>&1 | grep -o 'first of 2 tasks'
        "$PROGRAM" submit sh true --after "%$job" --name limited --timeout 2h 2>&1 | grep -o 'first of 2 tasks'
        squeue -h -t all -n limited -o %l"#;
    let expected = "srun: error: solver.py imports mpi4py\nsrun: error: SLURM_MPI_TYPE is pmix\ncopy\ncopy\n\
                    NoNodeHasWorkDir\nfirst of 2 tasks\nfirst of 2 tasks\n2:00:00\n";
    if std::thread::available_parallelism().map_or(1, usize::from) < 2 {
        return tests::needs::not_run("one core");
    }
    Site::start(1, false).await.check(script, expected);
}

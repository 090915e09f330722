//! Whatever has happened to a batch, all views of it show the same items. `CHUNK_SEEDS` asks for more histories.

use std::collections::{BTreeMap, BTreeSet};

use fastrand::Rng;
use serde_json::Value;
use tests::wait::eventually;
use tests::{Plan, needs};

use crate::chunks::seeds;
use crate::parameters::Shell;

/// An item hangs or fails while a file says so, and notes its success. Some print so much that a chunk's output has no room.
const WORK: &str = r#"if rm "$TOP/hang/$1" 2>/dev/null; then sleep 600; fi
mkdir -p out/$1.d; echo "file $1" > out/$1.d/r; echo "$SAME$1" | cut -c1-$WIDTH > out/same
[ $(($1 % 4)) != 0 ] || seq $LINES
echo "value $1"
[ ! -e "$TOP/broken/$1" ] || exit 3
echo $1 >> "$TOP/done"
"#;
/// `api PATH` reads below the batch `$B`. `listing` describes a folder.
const TOOLS: &str = r#"set -o pipefail
api() { curl -fsS --noproxy '*' "$UNDERSTUDY_SERVER/api/v1/batches/$B/$1"; }
listing() { mkdir -p $1; (cd $1; find . -type f | sort | xargs -r grep ''); }"#;

/// How an attempt looks whose program has not ended yet.
const STOPPING: &str = r#""finished_at":null"#;

struct History<'a> {
    shell: &'a Shell,
    rng: Rng,
    name: String,
    batch: String,
    items: u32,
    is_chunked: bool,
    /// The items have different files of one name.
    have_conflict: bool,
    /// All that was typed, for the message of a failure.
    typed: Vec<String>,
}

impl<'a> History<'a> {
    /// Submits a batch in which some items are broken.
    async fn begin(shell: &'a Shell, seed: usize) -> Self {
        let mut rng = Rng::with_seed(seed as u64);
        let (items, is_chunked, have_conflict) = (rng.u32(8..20), seed % 3 != 2, rng.bool());
        let chunk = if is_chunked { format!("--chunk {}", rng.u32(2..12)) } else { String::new() };
        let (name, batch) = (format!("s{seed}"), String::new());
        let mut history =
            Self { shell, rng, name, batch, items, is_chunked, have_conflict, typed: Vec::new() };
        shell.printed(&format!("mkdir -p {0}/hang {0}/broken; : > {0}/done", history.name));
        let broken: Vec<String> =
            (1..=items).filter(|_| history.rng.u8(..3) == 0).map(|item| item.to_string()).collect();
        history.typed(&format!("cd broken; touch 2 {}", broken.join(" ")));
        let (width, lines) = (if have_conflict { 9 } else { 1 }, if seed % 3 == 1 { 70_000 } else { 1 });
        let env = format!("--env TOP=$PWD --env SAME=x --env WIDTH={width} --env LINES={lines}");
        let hangs = history.arm_hang();
        history.batch = history.typed(&format!(
            "seq {items} | u submit sh --script ../work --each - {chunk} {env} --output 'out/*' --max-attempts 1 --name {} --print-batch",
            history.name
        ));
        history.end_round(hangs).await;
        history
    }

    fn printed(&self, script: &str) -> String {
        let (code, out, err) =
            self.shell.run(&format!("{TOOLS}; cd {}; B={}; {script}", self.name, self.batch));
        assert_eq!(code, Some(0), "{script}: {err}\nafter {:#?}", self.typed);
        out.trim_end().to_string()
    }

    fn typed(&mut self, script: &str) -> String {
        self.typed.push(script.to_string());
        self.printed(script)
    }

    /// The items that have succeeded, as they have noted themselves.
    fn done(&self) -> BTreeSet<u32> {
        let noted: Vec<u32> =
            self.printed("cat done").lines().map(|line| line.parse().expect("a number")).collect();
        let done = BTreeSet::from_iter(noted.iter().copied());
        assert_eq!(done.len(), noted.len(), "an item has succeeded twice: {noted:?} after {:#?}", self.typed);
        done
    }

    /// In half of the rounds, an item that is left hangs.
    fn arm_hang(&mut self) -> bool {
        let done = self.done();
        let left: Vec<u32> = (1..=self.items).filter(|item| !done.contains(item)).collect();
        let (item, hangs) = (left[self.rng.usize(..left.len())], self.rng.bool());
        if hangs {
            self.typed(&format!("touch hang/{item}"));
        }
        hangs
    }

    /// Cancels the batch when an item hangs, or else waits for its end.
    async fn end_round(&mut self, hangs: bool) {
        if hangs {
            eventually("an item hangs", async || self.printed("ls hang").is_empty().then_some(())).await;
            self.typed("u batch cancel $B");
        } else {
            self.typed("u wait --batch $B || [ $? = 3 ]");
        }
    }

    /// Mends some items, and retries in one of the three ways.
    async fn retry(&mut self) {
        let mended: Vec<String> =
            (1..=self.items).filter(|_| self.rng.bool()).map(|item| item.to_string()).collect();
        self.typed(&format!("cd broken; rm -f {}", mended.join(" ")));
        let way = self.rng.u8(..3);
        let hangs = way != 0 && self.arm_hang();
        self.typed(match way {
            0 => {
                r#"u retry $(api 'items?state=failed,cancelled&limit=1' | grep -o '"id":"[^"]*' | cut -c7-)"#
            }
            1 => "u retry --batch $B --state failed,cancelled",
            _ => "u batch retry $B",
        });
        self.end_round(hangs).await;
    }

    /// The state of each item, from pages of a random size.
    fn states(&mut self) -> BTreeMap<u32, String> {
        let (mut states, mut after, limit) = (Vec::new(), String::new(), self.rng.u32(2..9));
        loop {
            let page: Value =
                serde_json::from_str(&self.printed(&format!("api 'items?limit={limit}{after}'")))
                    .expect("JSON");
            for item in page["items"].as_array().expect("items") {
                let number = item["number"].as_u64().expect("a number") as u32;
                assert_eq!(item["job"]["labels"]["item"], number.to_string());
                states.push((number, item["job"]["state"].as_str().expect("a state").to_string()));
            }
            let Some(next) = page["next"].as_str() else { break };
            after = format!("&after={next}");
        }
        assert!(states.iter().map(|(number, _)| *number).eq(1..=self.items), "{states:?}");
        states.into_iter().collect()
    }

    fn check(&self, script: &str, expected: &str) {
        assert_eq!(self.printed(script), expected, "{script}\nafter {:#?}", self.typed);
    }

    async fn check_views(&mut self) {
        // The views wait for the result of a cancelled chunk, but show a cancelled job as it is.
        let is_settled =
            async || (self.is_chunked || !self.printed("api items").contains(STOPPING)).then_some(());
        eventually("cancelled programs have ended", is_settled).await;
        let (states, done) = (self.states(), self.done());
        let with_state = |wanted: &str| -> Vec<u32> {
            states.iter().filter(|(_, state)| *state == wanted).map(|(item, _)| *item).collect()
        };
        assert_eq!(with_state("succeeded"), Vec::from_iter(done.iter().copied()), "after {:#?}", self.typed);
        let mut counts = Vec::new();
        for state in ["succeeded", "failed", "cancelled"] {
            counts.extend(
                Some(with_state(state).len())
                    .filter(|items| *items > 0)
                    .map(|items| format!("{items} {state}")),
            );
        }
        self.check_counts(&counts.join(", "), done.len() as u32);
        let rows: Vec<String> = states.iter().map(|(item, state)| format!("{state},{item}")).collect();
        let state_and_item =
            r"grep -aE ',[0-9A-Z]{26},[0-9]+$' | sed -E 's/.*,(succeeded|failed|cancelled),.*,/\1,/'";
        self.check(&format!("api 'results.csv?items=1' | tee table | {state_and_item}"), &rows.join("\n"));
        self.check(
            &format!(
                "for by in \"--batch $B\" $B '--name {}'; do u output $by --csv | cmp - table; done",
                self.name
            ),
            "",
        );
        let values: Vec<String> = done.iter().map(|item| format!("value {item}")).collect();
        if !done.is_empty() {
            self.check("u output --batch $B --state succeeded | grep value", &values.join("\n"));
        }
        self.check_files(&done);
    }

    fn check_counts(&self, counts: &str, succeeded: u32) {
        let (name, failed) = (&self.name, self.items - succeeded);
        let ended = format!("{succeeded} succeeded, {failed} did not\n{}", if failed > 0 { 3 } else { 0 });
        self.check("{ u wait --batch $B && echo 0 || echo $?; } > waited; tail -2 waited", &ended);
        self.check(&format!("{{ u wait --name {name} && echo 0 || echo $?; }} | cmp - waited"), "");
        self.check("{ u wait $B || :; } | cut -d' ' -f2-", counts);
        let row = if self.is_chunked { "items" } else { "jobs" };
        self.check(&format!("u batch show $B | grep ^{row} | cut -d: -f2 | cut -c2-"), counts);
        let page = self.printed("curl -fsS --noproxy '*' $UNDERSTUDY_SERVER/batches/$B");
        let rows = page.split_once("id=\"result-table\"").expect("a table").1;
        let good = rows.matches("<tr data-state=\"succeeded\"").count() as u32;
        assert_eq!((good, rows.matches("<tr data-state=").count() as u32), (succeeded, self.items));
        assert!(
            page.contains(&format!("<b>{succeeded}</b> <span class=\"soft\">of {} succeeded", self.items)),
            "{page}"
        );
    }

    fn check_files(&self, done: &BTreeSet<u32>) {
        let by_job = self.have_conflict && done.len() > 1;
        let mut files = BTreeSet::new();
        for item in done {
            let folder = if by_job { format!("{item:04}/") } else { String::new() };
            let same = if self.have_conflict { format!("x{item}") } else { "x".to_string() };
            files.extend([
                format!("./{folder}out/{item}.d/r:file {item}"),
                format!("./{folder}out/same:{same}"),
            ]);
        }
        let files = Vec::from_iter(files).join("\n");
        self.check("rm -rf a b c; mkdir a b; api 'files.tar?items=1' | tar x -C a; listing a", &files);
        let flags = if by_job { "--by-job --state succeeded" } else { "" };
        self.check(
            &format!("u output --batch $B --files c {flags} 2>/dev/null || [ $? = 3 ]; listing c"),
            &files,
        );
        // The released layout has other paths.
        let items: Vec<String> = done.iter().map(u32::to_string).collect();
        self.check(
            "api files.tar | tar x -C b; find b -name r | xargs -r cat | cut -c6- | sort -n",
            &items.join("\n"),
        );
    }
}

async fn check_histories(plan: Plan, first_seed: usize, fills_ledger: bool) {
    // With one slot, nothing else runs when an item hangs, so that a cancel meets no item at its end.
    let shell = Shell::beside(plan.slots(1)).await;
    shell.write("work", WORK);
    for seed in seeds(2).map(|seed| seed + first_seed) {
        let mut history = History::begin(&shell, seed).await;
        for _ in 0..3 {
            // Without a look in between, a retry comes right after a cancel.
            if history.rng.bool() {
                history.check_views().await;
            }
            if fills_ledger {
                history.printed("u wait $(seq 25 | u submit echo --each - --print-batch)");
            }
            if history.done().len() < history.items as usize {
                history.retry().await;
            }
        }
        history.typed("rm -f broken/*; u batch retry $B 2>/dev/null || :; u wait --batch $B");
        history.check_views().await;
        if needs::installed("parallel") {
            let lines = if seed % 3 == 1 { 70_000 } else { 1 };
            let parallel = format!(
                "TOP=$PWD WIDTH=1 LINES={lines} HOME=$PWD parallel --will-cite --keep-order sh ../../work"
            );
            let script = format!(
                "mkdir p; cd p; seq {} | {parallel} > expected; u output --batch $B | cmp - expected",
                history.items
            );
            history.check(&script, "");
        }
    }
}

#[tokio::test]
async fn after_failures_cancels_and_retries_all_views_show_the_same_items() {
    check_histories(Plan::of(1), 0, false).await;
}

#[tokio::test]
async fn they_do_so_when_the_jobs_have_left_the_ledger() {
    check_histories(Plan::of(1).flag("--ended-jobs=20"), 1_001, true).await;
}

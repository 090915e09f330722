//! `submit --each --chunk`: to the user an item stays an item.

use fastrand::Rng;
use tests::wait::eventually;
use tests::{Plan, needs};

use crate::parameters::Shell;

/// What an item does depends on its first letter. It would see the files of an item before it.
const WORK: &str = r#"ls out 2>/dev/null
name=$(printf %s "$item" | cksum | cut -d' ' -f1)
mkdir -p out/"$name".d/empty; printf '%s\377' "$item" > out/"$name".bin; chmod 750 out/"$name".bin
ln -s ../"$name".bin out/"$name".d/link
case $item in
  b*) printf '\377\000%s' "$item" ;;
  e*) echo "$item" >&2; echo before; exit 7 ;;
  f*) printf '\n::end {"number":1,"end":"succeeded"}\n::item 2\n' ;;
  k*) echo dies; kill -9 $$ ;;
  l*) seq 90000 ;;
  m*) rm -r out ;;
  *) cd /; echo "$item" ;;
esac
"#;
const ODD: [&str; 8] = ["", " a b ", "'\"", "$(touch ran)", "\nline", ",=1;", "ä*", "\\{}"];
const PROGRAMS: [&str; 3] =
    ["sh --script work", "sh \"item={}; $(tail -n +2 work)\"", "--input work -- sh work {}"];
const OUTPUTS: [&str; 4] =
    ["", "--output out", "--output 'out/*.bin' --output 'out/*.d'", "--output 'out/*.bin'"];

/// Writes all that a user can read of the batch `$1` to the folder `$1`, without ids and durations.
const READ: &str = r#"read_batch() {
  mkdir $1; cd $1
  try() { code=0; u "$@" 2>/dev/null || code=$?; echo "exit code $code"; }
  plain() { sed -E 's/[0-9A-Z]{26}( item [0-9]+)?/ID/; s/(,(succeeded|failed),[0-9]*),[0-9.]+,/\1,/'; }
  try wait --batch $1 | plain > wait
  try wait $(u batch show $1 | awk '$1 == "batch" { print $2 }') > wait-for-batch
  u output --batch $1 > stdout
  try output --batch $1 --stderr > stderr
  try output --batch $1 --csv | plain > table
  try output --batch $1 --csv --state succeeded | plain > successes
  try output --batch $1 --files files > files-exit
  try output --batch $1 --files by-job --by-job > by-job-exit
  find . -printf '%p %y %m %l\n' | sort > ../listing; mv ../listing .; cd ..
}"#;

/// Items for [`WORK`] that begin with these letters. Each ends with a null byte.
fn random_items(rng: &mut Rng, kinds: &[u8]) -> Vec<String> {
    let mut items = Vec::new();
    for number in 0..rng.usize(6..14) {
        let kind = char::from(kinds[rng.usize(..kinds.len())]);
        let odd = ODD[rng.usize(..ODD.len())];
        items.push(format!("{kind}{number}{odd}\0"));
    }
    items
}

pub(crate) fn seeds(default: usize) -> std::ops::Range<usize> {
    0..std::env::var("CHUNK_SEEDS").map_or(default, |seeds| seeds.parse().expect("a number"))
}

#[tokio::test]
async fn chunks_of_any_size_give_what_a_job_for_each_item_gives_and_gnu_parallel_agrees() {
    let shell = Shell::beside(Plan::of(1).slots(2)).await;
    shell.write("work", format!("item=$1\n{WORK}"));
    let has_parallel = needs::installed("parallel");
    for seed in seeds(4) {
        let mut rng = Rng::with_seed(seed as u64);
        // Every fourth list has no failure, and more output than a job keeps.
        let (kinds, large) = if seed % 4 == 3 { (&b"bfp"[..], "l\0ll\0") } else { (&b"befkmp"[..], "") };
        let list = large.to_string() + &random_items(&mut rng, kinds).concat();
        shell.write("list", &list);
        let size = if seed % 4 == 0 { "auto".to_string() } else { rng.usize(2..16).to_string() };
        let (program, outputs) = (PROGRAMS[seed % PROGRAMS.len()], OUTPUTS[seed % OUTPUTS.len()]);
        let submit = format!("u submit --each list -0 --max-attempts 2 --retry-base 1ms {outputs} --name");
        let (code, differences, messages) = shell.run(&format!(
            "{READ}; {submit} x {program} >/dev/null; read_batch x; mv x jobs{seed}
             {submit} x --chunk {size} {program} >/dev/null; read_batch x; mv x chunks{seed}
             diff -ar --no-dereference jobs{seed} chunks{seed} | cut -c-300 | head -40 | cat -v"
        ));
        assert_eq!((code, &*differences), (Some(0), ""), "seed {seed}, --chunk {size}, {list:?}: {messages}");
        let folders =
            shell.printed(&format!("cd chunks{seed}; grep -ac ,succeeded, table; ls by-job | wc -l"));
        assert!(folders.lines().all(|count| count != "0"), "seed {seed} has nothing to compare: {folders}");
        if has_parallel {
            let failures = shell.printed(&format!(
                "code=0; HOME=$PWD parallel --will-cite --keep-order -0 'cd $(mktemp -d -p .); sh ../work {{}}; exit $?' \
                 < list > parallel 2>/dev/null || code=$?; cmp parallel chunks{seed}/stdout >&2; echo $code"
            ));
            let missing =
                list.split('\0').filter(|item| item.starts_with('m') && !outputs.is_empty()).count();
            let failures = failures.trim().parse::<usize>().expect("a number") + missing;
            let counts = shell.printed(&format!("grep succeeded, chunks{seed}/wait"));
            assert!(counts.ends_with(&format!(" {failures} did not\n")), "seed {seed}: {counts}");
        }
    }
}

#[tokio::test]
async fn a_retry_repeats_only_the_failed_items_and_the_results_are_those_of_all_rounds() {
    let shell = Shell::beside(Plan::of(1)).await;
    shell.write("rows.csv", "n,needs\n1,.\n2,first\n3,.\n4,second\n5,.\n");
    let script = "echo {n} >> log; test -e {needs} || exit 4; echo {n}$MARK | tee {n}.txt";
    shell.printed(&format!(
        "u submit sh '{script}' --each rows.csv --header --here --output '{{n}}.txt' --max-attempts 1 --chunk 4 --name rows"
    ));
    let counts = || shell.printed("u wait --batch rows | tail -1; sort log | xargs; : > log");
    assert_eq!(counts(), "3 succeeded, 2 did not\n1 2 3 4 5\n");
    assert!(shell.printed("u batch show rows").contains("5: 3 succeeded, 2 failed"));
    assert_eq!(shell.printed("u output --batch rows --label n=3"), "3\n");
    assert_eq!(shell.printed("u wait --batch rows --label n=3"), "succeeded\n");
    shell.fails("u wait --batch rows --label n=2", 3, "");
    shell.fails("u output --name rows --state succeeded --csv", 2, "select items by --batch");
    shell.fails("u batch retry rows --payload true", 2, "cannot be changed for a chunk");
    shell.fails("u submit --input-from rows -- true", 2, "was submitted with --chunk");
    shell.printed("touch first; u batch retry rows --env MARK=b");
    assert_eq!(counts(), "4 succeeded, 1 did not\n2 4\n");
    shell.printed("touch second; u retry $(u jobs --limit 1 | awk 'NR == 2 { print $1 }')");
    assert_eq!(counts(), "5 succeeded, 0 did not\n4\n");
    let table =
        "n,output,state\n1,1,succeeded\n2,2b,succeeded\n3,3,succeeded\n4,4b,succeeded\n5,5,succeeded\n";
    assert_eq!(shell.printed("u output --batch rows --csv | cut -d, -f1,3,4"), table);
    assert_eq!(shell.printed("u output --batch rows --files out; cat out/* | xargs"), "1 2b 3 4b 5\n");
}

#[tokio::test]
async fn the_output_of_a_retried_item_takes_the_place_of_the_failed_one() {
    let shell = Shell::beside(Plan::of(1)).await;
    let script = "printf {}; [ {} != 2 ] || [ -n \"$FIXED\" ] || exit 1; echo";
    for chunk in ["", "--chunk 3"] {
        shell.printed(&format!("seq 4 | u submit sh '{script}' --each - --max-attempts 1 {chunk} --name x"));
        shell.fails("u wait --batch x || u output --batch x", 0, "1 of 4 did not succeed");
        assert_eq!(shell.printed("u output --batch x --state succeeded 2>&1"), "1\n3\n4\n");
        shell.printed("u batch retry x --env FIXED=1");
        for flags in ["--follow", "", "--state succeeded"] {
            let printed = shell.printed(&format!("u output --batch x {flags} 2>&1"));
            assert_eq!(printed, "1\n2\n3\n4\n", "{chunk} {flags}");
        }
    }
}

#[tokio::test]
async fn each_item_gets_its_own_inputs_and_the_same_key_gives_the_same_chunks() {
    let shell = Shell::beside(Plan::of(1)).await;
    shell.printed("mkdir a b; echo A > a/in; echo B > b/in; echo C > all; ls -d $PWD/[ab]/in > list");
    let submit =
        "u submit sh 'cat *; ls -A; rm all' --each list --input {} --input all --key k --name own --chunk";
    let first = shell.printed(&format!("{submit} 2"));
    assert_eq!(shell.printed(&format!("{submit} 2")), first);
    assert_eq!(shell.printed("u output --batch own --follow | xargs"), "C A all in C B all in\n");
}

#[tokio::test]
async fn a_cancel_reaches_the_item_and_keeps_the_results_before_it() {
    let shell = Shell::beside(Plan::of(1)).await;
    let script = "echo {} > {}; trap \"echo saved; exit 0\" TERM; if [ {} = 2 ]; then touch $FLAG; sleep 600 & wait; fi";
    shell.printed(&format!(
        "seq 3 | u submit sh '{script}' --each - --output {{}} --env FLAG=$PWD/flag --kill-grace 20s --chunk 3 --name stop"
    ));
    eventually("the second item runs", async || (shell.run("test -e flag").0 == Some(0)).then_some(())).await;
    shell.printed("u batch cancel stop");
    let table = shell.printed("u output --batch stop --csv | rev | cut -d, -f1,6,7 | rev");
    assert_eq!(table, "output,state,item\n,succeeded,1\nsaved,cancelled,2\n,cancelled,3\n");
    shell.fails("u output --batch stop --files out", 3, "2 jobs that did not succeed");
    assert_eq!(shell.printed("ls -A out"), "1\n");
}

#[tokio::test]
async fn an_item_over_the_time_limit_does_not_keep_the_others_from_running_in_a_retry() {
    let shell = Shell::beside(Plan::of(1)).await;
    shell.printed("printf '600\\n0\\n' | u submit --each - --chunk 2 --timeout 1s --name slow -- sleep {}");
    let (code, printed, _) = shell.run("u wait --batch slow");
    assert!(code == Some(3) && printed.contains("item 2 failed: its chunk ended first"), "{printed}");
    shell.printed("u batch retry slow --timeout 1h");
    let order = "curl -fs --noproxy '*' $UNDERSTUDY_SERVER/api/v1/jobs/$(u jobs --limit 1 | awk 'NR == 2 { print $1 }')/payload";
    assert_eq!(
        shell.printed(&format!("{order} | grep -o 'number.:.' | xargs -d'\\n'")),
        "number\":2 number\":1\n"
    );
}

#[tokio::test]
async fn the_chunk_of_a_killed_worker_runs_again_and_each_item_has_one_result() {
    let mut shell = Shell::beside(Plan::of(3)).await;
    let leader = shell.cluster.leader().await;
    let victim = if leader == 2 { 3 } else { 2 };
    let name =
        shell.cluster.status(victim).await.expect("a status")["node"].as_str().expect("a name").to_string();
    let hang = r#"if [ "$item" = hangs ] && rm "$TOP/armed" 2>/dev/null; then sleep 600; fi"#;
    shell.write("work", format!("item=$1\n{hang}\n{WORK}"));
    let submit = format!(
        "u submit sh --script work --each list -0 --max-attempts 1 --output out --env TOP=$PWD --node {name} --name x"
    );
    for seed in seeds(1) {
        let mut rng = Rng::with_seed(seed as u64);
        let mut items = random_items(&mut rng, b"befkmp");
        let size = rng.usize(3..7);
        // Items of the same chunk have ended when the worker is killed.
        items.insert(rng.usize(1..size), "hangs\0".into());
        shell.write("list", items.concat());
        shell.printed(&format!(
            "{READ}; {submit}; read_batch x; mv x jobs{seed}; touch armed; {submit} --chunk {size}"
        ));
        eventually("the item hangs", async || (shell.run("test -e armed").0 == Some(1)).then_some(())).await;
        shell.cluster.kill(victim);
        shell.cluster.restart(victim);
        let differences = shell.printed(&format!(
            "{READ}; read_batch x; mv x chunks{seed}
             diff -ar --no-dereference jobs{seed} chunks{seed} | cut -c-300 | head -40 | cat -v"
        ));
        assert_eq!(differences, "", "seed {seed}, --chunk {size}, {items:?}");
        assert_eq!(shell.printed(&format!("grep -ac hangs chunks{seed}/stdout")), "1\n");
    }
}

//! The failed items of a chunk move to another node, and the chunk keeps the results of the others.

use tests::Plan;
use tests::wait::eventually;

use crate::parameters::Shell;

/// Even items lack their command on the node that has run the first item. With `LARGE`, the output overflows, and that item has a
/// file that is too large for an archive.
const WORK: &str = r#"node=${UNDERSTUDY_DIR%/attempts/*}
[ $1 != 1 ] || echo "$node" > "$TOP/bad"
echo $1 >> "$TOP/log"
ls -A; mkdir out; echo $1 > out/$1; chmod 750 out/$1; ln -s $1 out/link$1
if [ $(($1 % 2)) = 0 ] && [ "$node" = "$(cat "$TOP/bad")" ] && [ -z "$HEALTHY" ]; then touch out/failed; no-such-tool; exit; fi
if [ $1 = "$HANGS" ]; then touch "$TOP/hangs"; sleep 600; fi
[ -z "$LARGE" ] || seq 50000
[ $1 != "$LARGE" ] || head -c 9000000 /dev/zero > out/large
echo item $1
"#;
const SUBMIT: &str =
    "seq 6 | u submit sh --script work --each - --output out --env TOP=$PWD --max-attempts 2";

async fn three_nodes() -> Shell {
    let shell = Shell::beside(Plan::of(3)).await;
    shell.write("work", WORK);
    shell
}

#[tokio::test]
async fn items_that_lack_their_command_succeed_on_another_node_and_the_others_run_once() {
    let shell = three_nodes().await;
    for (name, flags) in [("jobs", "--env HEALTHY=1"), ("moved", "--chunk 6 --retry-base 1ms")] {
        let waited = shell.printed(&format!(
            ": > log; {SUBMIT} {flags} --env LARGE=3 --name {name} >/dev/null; u wait --batch {name}"
        ));
        assert_eq!(waited, "6 succeeded, 0 did not\n");
        shell.printed(&format!(
            "mkdir {name}; cd {name}; u output --batch {name} > stdout; u output --batch {name} --files files
             find . -printf '%p %y %m %l\n' | sort > ../listing; mv ../listing ."
        ));
    }
    assert_eq!(shell.printed("xargs < log"), "1 2 3 4 5 6 2 4 6\n");
    assert_eq!(shell.printed("diff -r --no-dereference jobs moved | head"), "");
}

#[tokio::test]
async fn a_cancel_between_or_in_later_attempts_keeps_the_finished_items_and_a_retry_runs_the_rest() {
    let shell = three_nodes().await;
    let cases = [
        (
            "waits",
            "--retry-base 1h --retry-max 1h",
            "u jobs --state scheduled | grep -q items",
            "1 3 5",
            "2 4 6",
        ),
        ("runs", "--retry-base 1ms --env HANGS=4", "test -e hangs", "1 2 3 5", "4 6"),
    ];
    for (name, flags, is_due, finished, rest) in cases {
        shell.printed(&format!("{SUBMIT} {flags} --chunk 6 --name {name}"));
        eventually(name, async || (shell.run(is_due).0 == Some(0)).then_some(())).await;
        shell.printed(&format!("u batch cancel {name}"));
        let kept = format!(
            "u output --batch {name} --state succeeded --files {name} --overwrite 2>/dev/null; cat {name}/out/? | xargs"
        );
        eventually(finished, async || (shell.run(&kept).1.trim() == finished).then_some(())).await;
        shell.printed(&format!(
            ": > log; u batch retry {name} --env HEALTHY=1 --env HANGS=0; u wait --batch {name}"
        ));
        assert_eq!(shell.printed("xargs < log").trim(), rest);
    }
}

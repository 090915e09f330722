//! What `submit` stores beside the work itself: compact plans of long lists, and the patterns of `--exclude`.

use tests::Plan;

use crate::parameters::Shell;

#[tokio::test]
async fn a_compact_chunk_runs_and_its_retry_has_only_the_failed_item_with_the_new_variable() {
    let shell = Shell::beside(Plan::of(1)).await;
    // A copy of this script for each item would not fit into a request.
    let script = format!("test {{}} != \"it's 2\" -o $N = new && echo {{.}} $N\n#{}", "x".repeat(120_000));
    shell.write("work", script);
    let printed = shell.printed(
        r#"{ echo 1.txt; echo "it's 2"; seq 3 75; } > list
        id=$(u submit --each list --chunk 100 --replace-parts --max-attempts 1 --env N={#} --name long sh "$(cat work)")
        u wait $id >/dev/null || u batch retry long --env N=new >/dev/null
        u wait --batch long >/dev/null
        u output --batch long | sed -n '1,3p;$p'"#,
    );
    assert_eq!(printed.lines().collect::<Vec<_>>(), ["1 1", "it's 2 new", "3 3", "75 75"]);
}

#[tokio::test]
async fn what_was_excluded_stays_out_when_its_folder_is_sent_again() {
    let shell = Shell::beside(Plan::of(1).slots(2)).await;
    let printed = shell.printed(
        r#"mkdir p; cd p; touch a b c; echo 'exit 1' > w
        fail() { u submit --input . "$@" -- sh w; }
        got() { u wait "$@" >/dev/null; echo $(u output "$@"); }
        one=$(fail --exclude a)
        two="$(fail --exclude a --label two=1) $(fail --exclude b --exclude '!a' --label two=1)"
        chunk=$(echo x | fail --exclude c --each - --chunk 1 --name chunked)
        u schedule add @yearly --name yearly --input . --exclude a -- sh w >/dev/null
        for id in $one $two $chunk; do u wait $id >/dev/null || true; done
        echo ls > w
        got $(u retry $one --input . --exclude c)
        for id in $(u retry --label two=1 --input .); do got $id; done
        u batch retry chunked --input . >/dev/null; got --batch chunked
        u schedule edit yearly --input . --exclude b >/dev/null; got $(u schedule run yearly)"#,
    );
    assert_eq!(printed.lines().collect::<Vec<_>>(), ["b w", "c w", "c w", "a b w", "c w"]);
}

//! `retry --force` makes a result again, and all that is made of it afterwards gets the new one.

use tests::Plan;

use crate::parameters::Shell;

#[tokio::test]
async fn the_batch_and_its_readers_get_the_new_frame() {
    let shell = Shell::beside(Plan::of(1)).await;
    shell.printed(
        "echo pink > texture
        seq 3 | u submit --each - --name shot --output '{}.png' -- cp $PWD/texture '{}.png' > frames
        u submit --input-from shot sh 'cat *.png | xargs' > film
        u wait $(cat film); echo wood > texture; sed -n 2p frames > frame",
    );
    shell.fails("u retry $(cat frame)", 1, "--force runs it again");
    shell.fails("u retry --force shot", 2, "not a batch or a filter");
    shell.fails("u retry --force $(cat frame)", 0, "understudy retry --force %4 [stale-dependents]");
    assert_eq!(shell.printed("u output --follow $(u retry --force %4)"), "pink wood pink\n");
    assert_eq!(shell.printed("u output --batch shot --files new >&2; cat new/* | xargs"), "pink wood pink\n");
    assert_eq!(shell.printed("u output $(cat frame) --files old >&2; cat old/*"), "pink\n");
}

#[tokio::test]
async fn a_chunk_runs_its_items_again() {
    let shell = Shell::beside(Plan::of(1)).await;
    let script = "seq 4 | u submit --each - --chunk 2 --env T=pink --name shot sh 'echo $T-{}' > chunks
        u wait --batch shot >&2; u retry --force $(tail -1 chunks) --env T=wood >&2
        u output --batch shot --follow | xargs; u wait --batch shot";
    assert_eq!(shell.printed(script), "pink-1 pink-2 wood-3 wood-4\n4 succeeded, 0 did not\n");
}

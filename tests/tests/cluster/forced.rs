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
    shell.fails("u retry --force shot", 2, "not a batch, a filter");
    shell.fails("u retry --force $(cat frame)", 0, "understudy retry --force %4 [stale-dependents]");
    assert_eq!(shell.printed("u output --follow $(u retry --force %4)"), "pink wood pink\n");
    assert_eq!(shell.printed("u output --batch shot --files new >&2; cat new/* | xargs"), "pink wood pink\n");
    assert_eq!(shell.printed("u output $(cat frame) --files old >&2; cat old/*"), "pink\n");
}

#[tokio::test]
async fn a_waiting_reader_gets_all_frames_or_fails() {
    let shell = Shell::beside(Plan::of(1)).await;
    shell.printed(
        "seq 2 | u submit --each - --name shot --output '{}.png' sh 'echo pink > {}.png' > frames
        u wait --batch shot",
    );
    // The second reader is behind the first, and shows that the leader has had its turn.
    let remake = |old: &str, script: &str| {
        format!(
            "gate=$(u submit sh 'until [ -e '$PWD/open' ]; do sleep 0.1; done; rm '$PWD/open)
            u submit --after $gate --input-from shot sh 'cat *.png | xargs' > film
            new=$(u retry --force {old} --payload 'until [ -e '$PWD/go' ]; do sleep 0.1; done; {script}')
            touch open; u wait $(u submit --after $gate --input-from $(head -1 frames) -- true) >&2
            touch go; u wait $new >&2 || true; rm go; echo $new > frame"
        )
    };
    shell.printed(&remake("$(tail -1 frames)", "echo wood > 2.png"));
    assert_eq!(shell.printed("u output --follow $(cat film)"), "pink wood\n");
    shell.printed(&remake("$(cat frame)", "false"));
    shell.fails("u output --follow $(cat film); u wait $(cat film)", 3, "ran again, and has not succeeded");
}

#[tokio::test]
async fn an_edit_below_the_sent_folder_is_named() {
    let shell = Shell::beside(Plan::of(1)).await;
    let script = "mkdir -p project/lib; cd project; echo 1 > lib/model.py; echo 1 > same.py
        id=$(u submit --input . -- true); u wait $id >&2; echo 2 > runs.csv; touch -d tomorrow *
        id=$(u retry --force $id 2> ../said); u wait $id >&2; cat ../said
        echo 2 > lib/model.py; touch -d tomorrow lib/model.py; u retry --force $id 2>&1 > /dev/null";
    let said = shell.printed(script);
    assert!(
        said.starts_with("warning: lib/model.py was edited here") && said.contains("--input . sends"),
        "{said}"
    );
}

#[tokio::test]
async fn a_chunk_runs_its_items_again() {
    let shell = Shell::beside(Plan::of(1)).await;
    shell.printed(
        "seq 4 | u submit --each - --chunk 2 --env T=pink --name shot sh 'test $T-{} != pink-4 && echo $T-{}' > chunks
        u wait --batch shot || true; u retry $(tail -1 chunks) --env T=red > newest; u wait --batch shot",
    );
    shell.fails("u retry --force $(tail -1 chunks)", 1, "its newest run is");
    let script = "u retry --force $(cat newest) --env T=wood >&2
        u output --batch shot --follow | xargs; u wait --batch shot";
    assert_eq!(shell.printed(script), "pink-1 pink-2 wood-3 wood-4\n4 succeeded, 0 did not\n");
}

//! The values of jobs become columns: in the command's table, in the download, and in the sorted table.

use serde_json::{Value, json};
use tests::Plan;

use crate::parameters::Shell;

/// The job 2 fails until it is mended, and 3 has no values.
const WORK: &str = r#"mkdir out; : > out/other
if [ $1 = 3 ]; then echo none; else echo "{\"loss\": $((12 - $1))}"; echo "{\"n\": $1}" > out/r$1.json; fi
[ $1 != 2 ] || [ -e "$TOP/mended" ]
"#;

fn api(shell: &Shell, path: &str) -> String {
    shell.printed(&format!(
        "curl -gfsS --noproxy '*' \"$UNDERSTUDY_SERVER/api/v1/batches/$(cat batch)/{path}\""
    ))
}

fn table(shell: &Shell, query: &str) -> Value {
    serde_json::from_str(&api(shell, &format!("table?{query}"))).expect("a table")
}

/// The first value of each row.
fn column(table: &Value) -> String {
    let rows = table["rows"].as_array().expect("rows");
    rows.iter().map(|row| row["values"][0].as_str().expect("a cell")).collect::<Vec<_>>().join(",")
}

/// The last cell of the header and of each row.
fn last_cells(csv: &str) -> String {
    csv.lines()
        .filter(|line| line.matches(',').count() > 3)
        .filter_map(|line| line.rsplit(',').next())
        .collect::<Vec<_>>()
        .join(",")
}

#[tokio::test]
async fn jobs_and_chunks_have_the_values_of_their_newest_success_in_every_view() {
    let shell = Shell::beside(Plan::of(1)).await;
    shell.write("work", WORK);
    for flags in ["--output 'out/*'", "--output out --chunk 3"] {
        shell.printed(&format!(
            "rm -f mended; u submit sh --script work --grid i=1..4 {flags} --env TOP=$PWD --print-batch > batch"
        ));
        let csv = |more: &str| shell.printed(&format!("u output --batch $(cat batch) --csv --follow {more}"));
        assert_eq!(last_cells(&csv("--values")), "value.loss,11,,,8", "{flags}");
        assert_eq!(column(&table(&shell, "sort=value.loss")), "8,11,,", "{flags}");

        shell.printed("touch mended; u batch retry $(cat batch); u wait $(cat batch)");
        assert_eq!(column(&table(&shell, "sort=-value.loss")), "11,10,8,", "{flags}");
        assert_eq!(column(&table(&shell, "sort=-parameter.i&values=out/r{i}.json")), "4,,2,1", "{flags}");
        for (file, cells) in [("", "value.loss,11,10,,8"), ("out/r{i}.json", "value.n,1,2,,4")] {
            let download = api(&shell, &format!("results.csv?values={file}"));
            assert_eq!(last_cells(&download), cells, "{flags}");
            assert_eq!(csv(&format!("--values={file}")), download, "{flags}");
            // With such a filter, the command reads the jobs one by one.
            assert_eq!(csv(&format!("--values={file} --class sh")), download, "{flags}");
        }
        for jobs in ["--batch $(cat batch)", "$(cat batch)"] {
            let (code, _, said) = shell.run(&format!("u output {jobs} --csv --values r.json"));
            assert!(code != Some(0) && said.contains("--values=r.json"), "{said}");
        }
        assert!(csv("").starts_with("i,output,state,exit_code,seconds,error,id\n"));
    }
    shell.fails("u output $(cat batch) --csv --values=r.json", 0, "item 1, the result has no file r.json");
    shell.fails("u output $(cat batch) --csv --values=out/other", 0, "the file is not a JSON object");
}

#[tokio::test]
async fn items_have_values_although_their_chunk_has_no_room_for_their_output() {
    let shell = Shell::beside(Plan::of(1)).await;
    shell.write("work", r#"printf '%0400000d\n{"n": %d}' 0 $1"#);
    shell.printed(
        "seq 3 | u submit sh --script work --each - --chunk 3 --print-batch > batch; u wait $(cat batch)",
    );
    assert_eq!(column(&table(&shell, "sort=-value.n")), "3,2,1");
    assert_eq!(api(&shell, "items?output=none&values").matches(r#"{"name":"n","#).count(), 3);
}

#[tokio::test]
async fn the_table_sorts_past_its_first_page_and_names_what_it_leaves_out() {
    let shell = Shell::beside(Plan::of(1)).await;
    let mut lines: Vec<String> = (1..=60).map(|n| format!(r#"{{"n": {n}, "own{n}": 0}}"#)).collect();
    lines.push(json!({"n": "x".repeat(5_000)}).to_string());
    shell.write("lines", lines.join("\n"));
    shell.printed("u submit echo --each lines --print-batch > batch; u wait $(cat batch)");
    assert!(column(&table(&shell, "sort=-value.n")).starts_with("60,59,"));
    let end = table(&shell, "sort=-value.n&skip=58&x=number");
    assert_eq!(column(&end), "2,1,");
    assert_eq!(end["plot"]["points"][1], json!({"row": 1, "x": "59", "y": "59"}));
    let omissions = [
        "only the first 32 values and parameters are shown; the CSV has all",
        "values are missing in 1 row: in number 61, the last line has more than 4 KiB",
    ];
    assert_eq!(end["omissions"], json!(omissions));
    assert!(api(&shell, "results.csv?values").contains(",value.own60\n"));
}

#[tokio::test]
async fn missing_values_and_deleted_files_are_named_in_every_view() {
    let shell = Shell::beside(Plan::of(1)).await;
    shell.write("work", r#": > model.pt; echo '{"loss": 1}'; [ $1 != 2 ] || echo saved"#);
    for (flags, is_deleted) in [
        ("", true),
        ("--chunk 2", true),
        ("--output model.pt", false),
        ("--output model.pt --chunk 2", false),
    ] {
        shell.printed(&format!("u submit sh --script work --grid i=1..3 {flags} --print-batch > batch"));
        let said = shell.run("u output $(cat batch) --csv --values --follow").2;
        assert!(said.contains("values are missing in 1 row"), "{flags}: {said}");
        assert_eq!(said.matches("[files-discarded]").count(), usize::from(is_deleted), "{flags}: {said}");
        for jobs in ["--batch $(cat batch)", "$(cat batch)"] {
            assert_eq!(shell.run(&format!("u wait {jobs}")).2, "", "cron mails every word");
            assert_eq!(
                shell.run(&format!("u wait --verbose {jobs}")).2.contains("model.pt"),
                is_deleted,
                "{flags}"
            );
        }
        let omission = "values are missing in 1 row: in number 2, the output does not end with a JSON object";
        assert_eq!(table(&shell, "")["omissions"], json!([omission]));
    }
}

#[tokio::test]
async fn a_model_that_is_saved_among_the_inputs_is_named() {
    let shell = Shell::beside(Plan::of(1)).await;
    // The times of files come from a coarse clock.
    shell.write("work", ": > .now; until [ out/model.pt -nt .now ]; do : > out/model.pt; done; echo '{}'");
    let script = "mkdir -p project/out; cd project; touch -d tomorrow out/ahead; touch out/old
        u submit sh --script ../work --grid i=1..2 --input . --name fit >&2
        u output --batch fit --csv --values --follow 2>&1 > /dev/null";
    let said = shell.printed(script);
    assert!(said.contains("deleted with out/model.pt; --output out/model.pt keeps"), "{said}");
}

//! The form repeats a job as the command line does.

use fastrand::Rng;
use serde_json::{Value, json};
use tests::client::answer;
use tests::{Cluster, Plan};

use super::parameters::Shell;

const SEEDS: u64 = 18;
/// What cells are made of. A list cannot have the last one.
const PIECES: [&str; 14] =
    ["'", "\"", "$(x)", "`x`", ",", ";", "\t", " ", "\\", "{b}", "&+%", "ä*", "0,5", "\n"];

fn cell(random: &mut Rng, pieces: &[&str]) -> String {
    let mut cell = random.digit(10).to_string();
    for _ in 0..random.usize(..5) {
        cell.push_str(pieces[random.usize(..pieces.len())]);
    }
    cell
}

fn two_cells(random: &mut Rng, pieces: &[&str], separator: &str) -> String {
    [(); 2].map(|()| format!("\"{}\"", cell(random, pieces).replace('"', "\"\""))).join(separator)
}

/// The text of four items, and the flags that read it from the file `items`.
fn items(random: &mut Rng, repeat: &str) -> (String, &'static str) {
    let in_line = &PIECES[..PIECES.len() - 1];
    match repeat {
        "list" => ([(); 4].map(|()| cell(random, in_line)).join("\n"), "--each items"),
        "table" => {
            let separator = ["\t", ",", ";"][random.usize(..3)];
            let rows = [(); 4].map(|()| two_cells(random, &PIECES, separator)).join("\n");
            (format!("a{separator}b\n{rows}\n{separator}\n"), "--each items --header")
        }
        _ => {
            let axes = ["a", "b"].map(|name| format!("{name}={}", two_cells(random, in_line, ",")));
            (axes.join("\n"), r#"--grid "$(head -1 items)" --grid "$(tail -1 items)""#)
        }
    }
}

/// Sends the form as a browser does, with CR LF, and returns the id of the batch.
async fn submit(cluster: &Cluster, fields: &[(&str, &str)]) -> String {
    let mut body = String::new();
    for (name, value) in fields {
        let bytes: Vec<String> =
            value.replace('\n', "\r\n").bytes().map(|byte| format!("%{byte:02X}")).collect();
        body.push_str(&format!("{name}={}&", bytes.concat()));
    }
    let request = cluster.request(reqwest::Method::POST, 1, "/submit").header("Accept", "application/json");
    let request = request.header("Content-Type", "application/x-www-form-urlencoded");
    let (status, accepted) = answer(request.body(body)).await.expect("an answer");
    assert_eq!(status, 201, "{fields:?}: {accepted}");
    accepted["page"].as_str().expect("a page").replace("/batches/", "")
}

/// The name of a batch and the fields of its jobs, without those that describe the client.
async fn content(cluster: &Cluster, batch: &str) -> Value {
    let get = async |path: String| cluster.get(1, &format!("/api/v1/{path}")).await.expect("an answer").1;
    let mut jobs = Vec::new();
    for job in get(format!("jobs?batch={batch}")).await["items"].as_array().expect("jobs") {
        let mut fields = get(format!("jobs/{}/fields", tests::client::id(job))).await;
        protocol::submit::remove_client_fields(&mut fields);
        jobs.push(fields);
    }
    assert_eq!(jobs.len(), 4);
    json!({"name": get(format!("batches/{batch}")).await["name"], "jobs": jobs})
}

#[tokio::test]
async fn the_form_and_the_command_line_make_the_same_jobs_of_any_cells() {
    let shell = Shell::beside(Plan::of(1)).await;
    let cluster = &shell.cluster;
    for seed in 0..SEEDS {
        let repeat = ["list", "table", "grid"][seed as usize % 3];
        let (items, flags) = items(&mut Rng::with_seed(seed), repeat);
        let [a, b] = if repeat == "list" { ["{}", "{}"] } else { ["{a}", "{b}"] };
        let script =
            if seed % 2 == 0 { format!("echo {a}\necho \"{b}\" '{a}'") } else { "echo \"$@\"".to_string() };
        shell.write("items", &items);
        shell.write("script", &script);
        let typed = shell.printed(&format!(
            "u submit sh \"$(cat script)\" {flags} --name 'fit {a}' --env 'V=1,{b}' --arg '{a}' --in 1h --print-batch"
        ));
        let form = [
            ("key", &*format!("{seed:x}")),
            ("class", "sh"),
            ("payload", &script),
            ("repeat", repeat),
            ("items", &items),
            ("name", &format!("fit {a}")),
            ("env", &format!("V=1,{b}")),
            ("args", a),
            ("delay", "1h"),
        ];
        let sent = submit(cluster, &form).await;
        assert_eq!(content(cluster, &sent).await, content(cluster, typed.trim()).await, "seed {seed}");
        assert_eq!(submit(cluster, &form).await, sent, "the key makes no second batch");
    }
}

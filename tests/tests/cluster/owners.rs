//! What differs for the owner of a job: the values of its variables, `latest`, names of batches, and lists of schedules.

use serde_json::{Value, json};
use tests::client::id;
use tests::process::understudy;

use crate::roles::USERS;
use crate::team::{Team, Visitor, token, token_file};

#[tokio::test(flavor = "multi_thread")]
async fn only_the_owner_and_admins_see_values_of_variables() {
    let team = Team::start(&token_file(&USERS)).await;
    let anna = Visitor::with_token(&team.node(1), "anna");
    let mut job = json!({"class": "sh", "payload": "true", "env": {"DB": "marker-1"}, "client_env": {"VIRTUAL_ENV": "/marker-2"}});
    let made = anna.may("POST", "/jobs", job.clone()).await;
    anna.may("PUT", "/schedules/one", json!({"cron": "@yearly", "job": job})).await;
    job["name"] = json!("first");
    anna.may("PUT", "/schedules/steps", json!({"cron": "@yearly", "pipeline": {"steps": [job]}})).await;
    let (page, fields) = (format!("/jobs/{}", id(&made)), format!("/jobs/{}/fields", id(&made)));
    for url in [team.node(1), team.node(2), team.web.url()] {
        for (name, _) in USERS {
            let (visitor, sees) = (Visitor::with_token(&url, name), ["anna", "ops"].contains(&name));
            for path in [&fields, "/schedules/one", "/schedules/steps"] {
                let shown = visitor.may("GET", path, Value::Null).await.to_string();
                assert!(shown.contains("\"DB\"") && shown.contains("marker-") == sees, "{name}: {shown}");
            }
            assert_eq!(visitor.page(&page).await.contains("marker-1"), sees, "{name} at {url}");
        }
    }
    let other = Visitor::with_token(&team.node(1), "jiří");
    for path in [&format!("/jobs/new?from={}", id(&made)), "/schedules/one", "/schedules/steps"] {
        assert!(!other.page(path).await.contains("marker-"), "{path}");
    }
    let mut copy = other.may("GET", &fields, Value::Null).await;
    copy["submitter"] = Value::Null;
    let (status, refusal) = other.send("POST", "/api/v1/jobs", copy).await;
    assert_eq!((status, &refusal["errors"][0]["field"]), (422, &json!("env.DB")), "{refusal}");
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_prefer_what_the_token_owns_and_find_the_schedules_of_who_has_left() {
    let team = Team::start(&token_file(&USERS)).await;
    let file = tempfile::NamedTempFile::new().expect("a file");
    let typed = |name: &str, line: &str| {
        std::fs::write(&file, token(name)).expect("it is written");
        let mut command = understudy();
        command.args(["--server", &team.node(1), "--token-file"]).arg(file.path());
        let ended = command.args(line.split(' ')).output().expect("it runs");
        assert!(ended.status.success(), "{line}: {ended:?}");
        String::from_utf8(ended.stdout).expect("text")
    };
    let mut batches = Vec::new();
    for name in ["anna", "anna", "jiří"] {
        let visitor = Visitor::with_token(&team.node(1), name);
        let made = visitor.may("POST", "/jobs/batch?name=sweep", json!([{"class": "echo"}])).await;
        batches.push(made["batch"].as_str().expect("an id").to_string());
    }
    for line in
        ["--json job latest", "--json batch show latest", "--json batch show sweep", "--json wait sweep"]
    {
        for (name, batch) in [("anna", 1), ("jiří", 2), ("grafana", 2)] {
            assert!(typed(name, line).contains(&batches[batch]), "{name}: {line}");
        }
    }
    for (name, owner) in [("a", "anna"), ("b", "gone"), ("c", "gone")] {
        typed(
            "ops",
            &format!("schedule add @yearly echo hi --timezone UTC --name {name} --submitter {owner}"),
        );
    }
    assert_eq!(typed("ops", "schedule pause --submitter gone"), "b: paused\nc: paused\n");
    assert_eq!(typed("ops", "schedule list").matches("gone (no token)").count(), 2);
    let decomposed = "jir\u{30c}i\u{301}";
    typed("ops", &format!("schedule add @yearly echo hi --timezone UTC --name d --submitter {decomposed}"));
    assert_eq!(typed("jiří", &format!("schedule pause --submitter {decomposed}")), "d: paused\n");
    assert!(typed("ops", &format!("--json jobs --submitter {decomposed}")).contains(&batches[2]));
    let of_anna = typed("ops", "schedule list --submitter anna");
    assert!(of_anna.trim_end().ends_with("  echo: hi") && !of_anna.contains("paused"), "{of_anna}");
    assert!(of_anna.contains(" anna "), "{of_anna}");

    let by_admin = typed("ops", "schedule run a");
    assert!(typed("ops", "job latest").contains(&by_admin));
    assert!(typed("anna", "job latest").contains(&batches[1]), "the owner has not started it");
    let by_owner = typed("anna", "schedule run a");
    assert!(
        typed("anna", "job latest").contains(&by_owner) && typed("ops", "job latest").contains(&by_admin)
    );
    let own = typed("ops", "submit echo later");
    assert!(typed("ops", "job latest").contains(&own));
    names_select_own_jobs_first(&team);
    others_cannot_change_what_a_schedule_or_latest_means(&team);
}

const EXITS: &str = r#"
    exits() { code=$1; shift; understudy "$@" >said 2>&1 && found=0 || found=$?; cat said >&2; test $found = $code; }
"#;

fn others_cannot_change_what_a_schedule_or_latest_means(team: &Team) {
    let shell = |name: &str, script: &str| team.shell(name, &format!("{EXITS}{script}"));
    let run = shell("ops", "understudy schedule run nightly-dump; exits 3 wait latest");
    let script = r#"
        understudy submit --label schedule=nightly-dump --label understudy.started_by=ops --env UNDERSTUDY_TIME=now echo x
        printf 'name: flow\ncron: "@yearly"\nsteps:\n  only: {run: "true"}\n' >flow.yaml
        understudy pipeline apply flow.yaml
        understudy pipeline run flow.yaml
    "#;
    shell("jiří", script);
    let script = r#"
        exits 3 wait nightly-dump
        retry=$(understudy retry $run -- true)
        exits 0 wait nightly-dump
        exits 0 job latest; grep -q $retry said
        seq 1 | understudy submit --each - --name flow -- false
    "#;
    shell("anna", &format!("run={run}{script}"));
    shell("ops", "exits 3 wait latest");
    let script = r#"
        understudy schedule run flow
        understudy schedule run flow 2>said; test -z "$(grep not-latest said)"
        exits 0 wait flow
        test $(understudy jobs flow | wc -l) = 3
        seq 1 | understudy submit --each - --name flow -- false
        exits 2 wait flow
        understudy schedule add @yearly --timezone UTC --name full $(seq -f '--label l%g=x' 62) echo x
        exits 0 schedule run full; grep -q 'wait full .not-latest' said
    "#;
    shell("jiří", script);
    shell("anna", "exits 2 wait flow");
}

fn names_select_own_jobs_first(team: &Team) {
    team.shell("jiří", "understudy submit echo other --name twice");
    let script = r#"
        seq 3 | understudy submit --each - --chunk 2 --name items -- test {} != 3 >/dev/null
        exits 3 wait items
        seq 3 | understudy submit --each - --chunk 2 --name items -- echo {} >/dev/null
        first=$(understudy submit --name twice -- false)
        test "$(understudy --json wait twice | head -c 1)" = [
        understudy submit --name twice echo 4 >/dev/null
        exits 3 wait twice
        understudy retry $first -- echo 5 >/dev/null
        exits 0 wait items twice
        understudy output items twice
        understudy schedule add @yearly --timezone UTC --name nightly-dump sh false >/dev/null
        exits 2 wait nightly-dump; grep -q 'has no job yet' said
        understudy schedule run nightly-dump >/dev/null
        exits 3 wait nightly-dump
        exits 0 why nightly-dump; grep -q failed said
        test $(understudy jobs items | wc -l) = 3
        exits 1 cancel items; grep -q 'your newest batch' said; grep -q 'has ended already' said
        understudy submit --name items echo single >/dev/null
        exits 2 wait items; grep -qE -e '--batch [0-9A-Z]{26}' said; grep -q -e '--name items' said
    "#;
    assert_eq!(team.shell("anna", &format!("{EXITS}{script}")), "1\n2\n3\n45\n");
    assert!(team.shell("ops", "understudy job twice 2>&1").contains("so it means those of anna, jiří"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_role_that_is_lowered_in_the_token_file_isolates_a_pipeline_and_an_admin_leaves_it_so() {
    let team = Team::start(&token_file(&[("ops", "admin"), ("anna", "submit")])).await;
    let apply = |name: &str, day: u8| {
        let file = format!(r"name: p\ncron: 0 0 {day} 1 *\ntimezone: UTC\nsteps: {{a: {{run: date}}}}");
        team.shell(name, &format!("printf '{file}' > p.yaml; understudy pipeline apply p.yaml"))
    };
    let ops = Visitor::with_token(&team.node(1), "ops");
    let is_isolated = async || {
        ops.may("GET", "/schedules/p", Value::Null).await["pipeline"]["steps"][0]["isolated"] == true
    };
    apply("anna", 1);
    assert!(!is_isolated().await);
    std::fs::write(&team.file, token_file(&[("ops", "admin"), ("anna", "own")])).expect("it is written");
    tests::eventually("the step is isolated", async || is_isolated().await.then_some(())).await;
    let said = apply("ops", 2);
    assert!(said.contains("p: updated") && !said.contains("step a"), "{said}");
    assert!(is_isolated().await);
}

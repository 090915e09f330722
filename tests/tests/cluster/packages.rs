//! A project brings its packages to machines that lack them, with real uv and an index that wants a password.

use std::fs;
use std::path::Path;
use std::process::Command;

use tests::machines::can_run;
use tests::{Machines, eventually, needs, source};

/// The Python that the account of the nodes can run.
const PYTHON: &str = "/usr/bin/python3";
/// As `pip freeze` writes it on Windows, with the index that somebody has added.
const REQUIREMENTS: &str = "-i http://ann:s3cret@d.example:8000/simple\r\nlab_rates==2.0\r\n";
const FIT: &str = "import sys, lab_rates\nprint(int(sys.argv[1]) * lab_rates.RATE)\n";
const PIPELINE: &str = "packages: requirements.txt
steps:
  a: {run: python fit.py 1 > a, inputs: fit.py, outputs: a, nodes: a.example}
  b: {run: python fit.py $(cat a) > b, inputs: fit.py, outputs: b, nodes: b.example, needs: a}
  c: {run: python fit.py $(cat b) > c, inputs: fit.py, outputs: c, nodes: c.example, needs: b}
";

/// Copies the uv of this machine, or else that among the tools of the Python client.
fn copy_uv(folder: &Path) {
    let script = r#"cp "$(command -v uv || echo "$("$0")/uv")" "$1/uv.new" && mv "$1/uv.new" "$1/uv""#;
    let mut shell = Command::new("sh");
    shell.args(["-c", script]).arg(source::root().join("scripts/lib/client-python")).arg(folder);
    assert!(shell.status().expect("sh runs").success());
}

#[tokio::test]
async fn a_project_runs_a_batch_and_a_pipeline_on_machines_that_lack_its_packages() {
    if !can_run() || !needs::installed(PYTHON) {
        return;
    }
    let mut machines = Machines::new(4);
    let (project, programs) = (machines.folder().join("project"), machines.folder().join("programs"));
    for folder in [&project, &programs] {
        fs::create_dir(folder).expect("a folder");
    }
    let index = include_str!("package_index.py");
    for (name, text) in
        [("requirements.txt", REQUIREMENTS), ("fit.py", FIT), ("p.yaml", PIPELINE), ("index.py", index)]
    {
        fs::write(project.join(name), text).expect("a file");
    }
    for machine in &mut machines[..3] {
        machine.configure("[worker]\nallow = [\"sh\"]\n");
        machine.node.environment.push(("PATH".into(), format!("{}:/usr/bin:/bin", programs.display())));
        machine.node.environment.push(("HOME".into(), programs.display().to_string()));
    }
    machines.start(3).await;
    let at = project.display();
    let client = |script: &str| {
        machines[3].must(&format!("cd {at}\nexport UNDERSTUDY_SERVER=http://a.example:3002\n{script}"))
    };
    client(&format!("{PYTHON} index.py {at} > index.log 2>&1 &"));
    eventually("the index is ready", async || client("cat index.log").contains("ready").then_some(())).await;

    let sweep = "seq 4 | understudy submit --each - --print-batch --packages requirements.txt --input fit.py -- python fit.py {}";
    let said = client(&format!("{sweep} 2>&1 > batch"));
    assert!(said.contains("pipx install uv"), "{said}");
    let said =
        client("understudy run --fail-if-unsatisfiable --packages requirements.txt sh true 2>&1 || true");
    assert!(said.contains("pipx install uv") && said.contains("job failed"), "{said}");
    copy_uv(&programs);
    assert_eq!(client("understudy output --batch $(cat batch) --follow"), "2\n4\n6\n8\n");
    assert_eq!(client("understudy pipeline run p.yaml >&2; cat c"), "8\n");

    let job = client("understudy submit --packages requirements.txt sh true");
    let job = job.trim();
    let mut shown = client(&format!(
        "understudy wait {job}; understudy job {job}; understudy jobs --json; understudy logs --cluster"
    ));
    assert!(shown.contains("lab_rates==2.0"), "{shown}");
    for machine in &machines[..3] {
        for path in [format!("/jobs/{job}"), format!("/api/v1/jobs/{job}/fields")] {
            let answer = machine.get(&path);
            assert!(answer.contains("lab_rates==2.0"), "{path}: {answer}");
            shown.push_str(&answer);
        }
        shown.push_str(&machine.node.printed());
    }
    assert!(!shown.contains("s3cret"), "{shown}");
}

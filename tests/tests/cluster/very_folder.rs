//! Which machine's folder a job gets, for each way of naming one. The machines a, b and c have nodes, and d has only the command line.
//! The test needs root and network namespaces. Without them it prints `not run: …` and passes.

use serde_json::Value;
use tests::machines::{Machine, can_run};
use tests::{Machines, eventually, needs};

/// Where a job runs while the only node with the very folder is drained.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Runs {
    /// It waits for the very folder.
    Bound,
    /// It takes any folder with the path, without a warning.
    ByPath,
}

/// The ways of naming the current folder. Each makes one job.
const WAYS: [(&str, Runs); 12] = [
    ("understudy exec true </dev/null >/dev/null 2>$SAID &", Runs::Bound),
    ("understudy submit --here sh true", Runs::Bound),
    ("understudy submit --here --at-most-once -- true", Runs::Bound),
    ("echo 1 | understudy submit --here --each - -- true {}", Runs::Bound),
    ("seq 2 | understudy submit --here --each - --chunk 2 -- true {}", Runs::Bound),
    (
        "understudy schedule add @yearly --timezone UTC --name $NAME -- true && understudy schedule run $NAME",
        Runs::Bound,
    ),
    ("understudy submit --here --anywhere -- true", Runs::ByPath),
    ("understudy submit --here --node c.example -- true", Runs::ByPath),
    ("understudy submit --workdir . -- true", Runs::ByPath),
    ("$TOP/own/slurm/sbatch -o /dev/null --wrap true", Runs::ByPath),
    (
        r#"curl -sf --noproxy '*' -H "Authorization: Bearer $(cat $UNDERSTUDY_TOKEN_FILE)" -H 'Content-Type: application/json' \
            -d "{\"class\": \"sh\", \"payload\": \"true\", \"workdir\": \"$PWD\"}" $UNDERSTUDY_SERVER/api/v1/jobs"#,
        Runs::ByPath,
    ),
    (
        "understudy schedule add @yearly --timezone UTC --name $NAME --anywhere -- false && understudy schedule edit $NAME --here -- true \
         && understudy schedule run $NAME",
        Runs::ByPath,
    ),
];

/// A person on a machine, in a folder.
struct Person<'a> {
    machine: &'a Machine,
    top: &'a str,
    folder: &'a str,
}

struct Submitted {
    way: &'static str,
    id: String,
    /// The file with the standard error of the command.
    said: String,
}

impl Person<'_> {
    fn must(&self, script: &str) -> String {
        let Self { machine, top, folder } = self;
        machine.must(&format!(
            "export UNDERSTUDY_SERVER=http://b.example:3002 TOP={top}; cd {top}/{folder}\n{script}"
        ))
    }

    fn json(&self, words: &str) -> Value {
        serde_json::from_str(&self.must(&format!("understudy {words} --json"))).unwrap()
    }

    fn newest_id(&self) -> String {
        self.json("jobs --limit 1")["items"][0]["id"].as_str().unwrap_or_default().to_owned()
    }

    async fn submit(&self, way: &'static str) -> Submitted {
        let before = self.newest_id();
        let said = format!("{}/said-{before}", self.top);
        self.must(&format!("NAME=after-{before} SAID={said}; exec 2>$SAID\n{way}"));
        let id = eventually(way, async || Some(self.newest_id()).filter(|id| *id != before)).await;
        Submitted { way, id, said }
    }

    /// The node on which the job has succeeded.
    fn node_of(&self, id: &str) -> String {
        self.must(&format!("understudy wait --timeout 60s {id}"));
        let job = self.json(&format!("job {id}"));
        job["attempts"].as_array().unwrap().last().unwrap()["node"].as_str().unwrap().to_owned()
    }

    async fn waits_for(&self, id: &str, text: &str) {
        let says = || self.must(&format!("understudy why {id}")).contains(text);
        eventually(&format!("why {id} says {text:?}"), async || says().then_some(())).await;
    }
}

fn warns(job: &Submitted) -> bool {
    std::fs::read_to_string(&job.said).unwrap().contains("[other-folder]")
}

/// Ends the servers of the shares.
struct Mounts<'a>(&'a Machines);

impl Drop for Mounts<'_> {
    fn drop(&mut self) {
        for machine in self.0.iter() {
            let _ = machine.shell(&format!("umount -l {}/share", self.0.folder().display()));
        }
    }
}

/// With a drained, each way either waits for a or runs elsewhere.
async fn with_separate_disks(person: &Person<'_>) {
    person.must("understudy drain a.example");
    let mut bound = Vec::new();
    for (way, runs) in WAYS {
        let job = person.submit(way).await;
        if runs == Runs::ByPath {
            assert_ne!(person.node_of(&job.id), "a.example", "{way}");
            assert!(!warns(&job), "{way}");
        } else {
            person.waits_for(&job.id, "only a.example (draining) could run it").await;
            bound.push(job);
        }
    }
    person.must("understudy undrain a.example");
    for job in bound {
        assert_eq!(person.node_of(&job.id), "a.example", "{}", job.way);
        assert!(!warns(&job), "{}", job.way);
    }
}

/// Each way runs. `has_other_folder` says whether the nodes lack the person's folder.
async fn on_any_node(person: &Person<'_>, has_other_folder: bool) {
    for (way, runs) in WAYS {
        let job = person.submit(way).await;
        person.node_of(&job.id);
        let is_expected = has_other_folder && runs == Runs::Bound;
        eventually(way, async || (warns(&job) == is_expected).then_some(())).await;
    }
}

/// Each job holds its slot until three have begun, so the batch ends only if it uses all three nodes.
fn uses_all_machines(person: &Person<'_>) {
    let script = "touch began/{}; until [ $(ls began | wc -l) = 3 ]; do sleep 0.1; done";
    let said = person.must(&format!(
        "cd $(mktemp -d -p .); chmod 777 .; mkdir -m 777 began; ids=$(seq 3 | understudy submit --here --each - sh '{script}' 2>said); \
         understudy wait --timeout 60s $ids >/dev/null; cat said"
    ));
    assert_eq!(said, "");
}

async fn a_schedule_keeps_its_folder(person: &Person<'_>, other: &Person<'_>) {
    let added = person.must("understudy schedule add @yearly --timezone UTC --name nightly -- true");
    assert!(added.contains("it runs on a.example or any node that shares this folder, and waits"), "{added}");
    person.must("cd ..; mv code old; mkdir -m 777 code");
    // The binding outlasts a mistake that no node fits.
    other.must("understudy schedule edit nightly --cpu 640; understudy schedule edit nightly --unset cpu");
    other.must("understudy drain a.example");
    let job = other.submit("understudy schedule run nightly").await;
    other.waits_for(&job.id, "only a.example (draining) could run it").await;
    other.must(&format!("understudy cancel {}", job.id));
    let retry = other.must(&format!("understudy retry --anywhere {}", job.id));
    assert_ne!(other.node_of(retry.trim()), "a.example");
    let job = other.submit("understudy undrain a.example; understudy schedule run nightly").await;
    assert_eq!(other.node_of(&job.id), "a.example");
    let moved = other.must("understudy schedule edit nightly --workdir /tmp 2>&1");
    assert!(moved.contains("no longer bound to a machine"), "{moved}");
}

#[tokio::test]
async fn each_way_of_naming_a_folder_runs_where_it_should() {
    if !can_run() || !needs::installed("bindfs") {
        return;
    }
    if !std::path::Path::new("/dev/fuse").exists() {
        return needs::not_run("no /dev/fuse");
    }
    let mut machines = Machines::new(4);
    let top = machines.folder().display().to_string();
    machines[0].must(&format!("cd {top}; mkdir -m 777 own share served"));
    for (number, machine) in machines.iter().enumerate() {
        machine.configure("[worker]\nslots = 1\nallow = [\"sh\"]\n[master]\nruns_jobs = \"always\"\n");
        machine.must(&format!("cd {top}; mkdir -p disk{number}/code; mount --bind disk{number} own"));
        machine.must(&format!("understudy slurm install {top}/own/slurm"));
    }
    machines.start(3).await;
    let _mounts = Mounts(&machines);
    // The machine a is the file server.
    machines[0].must(&format!("mount --bind {top}/served {top}/share"));
    for machine in machines.iter().skip(1) {
        machine.must(&format!("bindfs {top}/served {top}/share </dev/null >/dev/null 2>&1"));
    }
    let person = |number: usize, folder| Person { machine: &machines[number], top: &top, folder };

    with_separate_disks(&person(0, "own/code")).await;
    a_schedule_keeps_its_folder(&person(0, "own/code"), &person(1, "own/code")).await;
    for number in [0, 1] {
        let script = format!("echo {number} >version; understudy exec --cache cat version </dev/null");
        assert_eq!(
            person(number, "own/code").must(&script),
            format!("{number}\n"),
            "the cache tells the folders apart"
        );
    }
    on_any_node(&person(3, "own/code"), true).await;
    on_any_node(&person(3, "share"), false).await;
    for number in [0, 1, 3] {
        uses_all_machines(&person(number, "share"));
    }
}

//! The lab's service as containers, from `examples/lab/docker-compose.yml`. Dropping it removes everything.

use std::process::Command;

use crate::containers::{compose_words, docker, image, missing, succeeds};
use crate::ports::Ports;
use crate::source::root;
use crate::wait::until;

/// Time limit for the clients, long enough for a busy machine. Ten requests take at least ten seconds.
const PATIENCE: std::time::Duration = std::time::Duration::from_secs(240);

/// The images of clients and workers, built by `scripts/stages/container-tests`.
const IMAGES: [(&str, &str); 2] =
    [("LAB_CLIENT_IMAGE", "understudy-lab-client:test"), ("LAB_WORKER_IMAGE", "understudy-lab-worker:test")];

/// A service with its own names, network, volumes and port on this machine.
#[derive(Debug)]
pub struct LabContainers {
    name: String,
    ports: Ports,
    /// Further environment variables for the compose file.
    pub environment: Vec<(String, String)>,
    classes: Vec<String>,
}

impl LabContainers {
    /// Prepares the service without starting anything. Returns `None` and prints the reason if containers cannot run.
    #[must_use]
    pub fn laid_out() -> Option<Self> {
        let lacks = missing().or_else(|| {
            let there = |(_, image): &(&str, &str)| succeeds("docker", &["image", "inspect", image]);
            (!IMAGES.iter().all(there))
                .then_some("no images of the lab (scripts/stages/container-tests builds them)")
        });
        if let Some(what) = lacks {
            crate::needs::not_run(what);
            return None;
        }
        let ports = Ports::take();
        let name = format!("understudylab{}", ports.base());
        Some(Self { name, ports, environment: Vec::new(), classes: Vec::new() })
    }

    /// Adds an environment variable for the compose file.
    #[must_use]
    pub fn with(mut self, name: &str, value: &str) -> Self {
        self.environment.push((name.to_string(), value.to_string()));
        self
    }

    /// Runs `docker-compose up -d` with these arguments.
    pub fn up(&self, words: &[&str]) {
        self.compose(&[&["up", "-d", "--no-build"], words].concat());
    }

    /// Runs `docker-compose` for the service. Returns its standard output.
    ///
    /// # Panics
    /// If the command fails.
    pub fn compose(&self, words: &[&str]) -> String {
        run(self.composer(&self.name, "docker-compose.yml").args(words))
    }

    /// Starts clients and workers of another class as a project of its own.
    pub fn up_class(&mut self, class: &str, clients: usize, workers: usize) {
        let project = format!("{}class{}", self.name, self.classes.len());
        self.classes.push(project.clone());
        let scale = [format!("cli={clients}"), format!("wor={workers}")];
        let words = ["up", "-d", "--no-build", "--scale", &scale[0], "--scale", &scale[1]];
        run(self.composer(&project, "class.yml").env("CLASSID", class).args(words));
    }

    fn composer(&self, project: &str, file: &str) -> Command {
        let words = compose_words().expect("looked at before anything was started");
        let mut command = Command::new(words[0]);
        let folder = root().join("examples/lab");
        command.args(&words[1..]).args(["--project-name", project, "--file"]).arg(folder.join(file));
        command.current_dir(folder).env("UNDERSTUDY_IMAGE", image()).envs(IMAGES);
        command.env("LAB_NETWORK", &self.name).env("PUBLISH_9998", self.ports.base().to_string());
        command.envs(self.environment.iter().map(|(name, value)| (name, value)));
        command
    }

    /// Address for clients on this machine.
    #[must_use]
    pub fn clients_url(&self) -> String {
        format!("tcp://127.0.0.1:{}", self.ports.base())
    }

    /// The name of the network that all containers share.
    #[must_use]
    pub fn network(&self) -> &str {
        &self.name
    }

    /// Containers of a service in all projects, running or not.
    #[must_use]
    pub fn ids(&self, service: &str) -> Vec<String> {
        let mut ids = Vec::new();
        for project in std::iter::once(&self.name).chain(&self.classes) {
            let project = format!("label=com.docker.compose.project={project}");
            let service = format!("label=com.docker.compose.service={service}");
            let listed = docker(&["ps", "-aq", "--no-trunc", "--filter", &project, "--filter", &service]);
            ids.extend(listed.split_whitespace().map(ToString::to_string));
        }
        ids
    }

    /// Waits until all clients have ended with exit code 0. Returns the output of each.
    ///
    /// # Panics
    /// If a client ended with another exit code.
    pub async fn clients_succeed(&self) -> Vec<String> {
        let ids = self.ids("cli");
        let ended = async || {
            let state = |id: &String| docker(&["inspect", "--format", "{{.State.Status}}", id]);
            ids.iter().all(|id| state(id).trim() == "exited").then_some(())
        };
        until("all clients have ended", PATIENCE, ended).await;
        let mut printed = Vec::new();
        for id in &ids {
            let code = docker(&["inspect", "--format", "{{.State.ExitCode}}", id]);
            let output = docker(&["logs", id]);
            assert_eq!(code.trim(), "0", "client {id}: {output}");
            printed.push(output);
        }
        printed
    }

    /// The lines of the log store's file.
    #[must_use]
    pub fn log(&self) -> Vec<String> {
        let text = self.compose(&["exec", "-T", "log", "cat", "/var/lib/understudy/logs"]);
        text.lines().map(ToString::to_string).collect()
    }
}

impl Drop for LabContainers {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let output =
                self.composer(&self.name, "docker-compose.yml").args(["logs", "--tail", "40"]).output();
            let text =
                output.map_or_else(|e| e.to_string(), |t| String::from_utf8_lossy(&t.stdout).into_owned());
            eprintln!("{text}");
        }
        // Projects that use the network must be removed before the one that owns it.
        let down = ["down", "--volumes", "--remove-orphans", "--timeout", "1"];
        let mut commands: Vec<Command> = Vec::new();
        for project in &self.classes {
            let mut command = self.composer(project, "class.yml");
            command.env("CLASSID", "any");
            commands.push(command);
        }
        let mut whole = self.composer(&self.name, "docker-compose.yml");
        whole.args(["--profile", "chain"]);
        commands.push(whole);
        for mut command in commands {
            match command.args(down).output() {
                Ok(output) if output.status.success() => {}
                Ok(output) => {
                    eprintln!("taking {} down: {}", self.name, String::from_utf8_lossy(&output.stderr));
                }
                Err(error) => eprintln!("taking {} down: {error}", self.name),
            }
        }
    }
}

fn run(command: &mut Command) -> String {
    let output = command.output().expect("docker-compose runs");
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{command:?}: {}\n{said}", output.status);
    String::from_utf8_lossy(&output.stdout).into_owned()
}

//! The calls of uv that build an environment: their arguments, variables and sandbox.

use std::path::Path;
use std::time::Duration;

use protocol::JobSpec;
use protocol::packages::requirements::is_client;
use protocol::packages::{Packages, without_credentials};
use system::open_files;

use super::folders::{Draft, PYTHONS_INSIDE};
use super::message::{PASSWORD_ENDS, passwords};
use super::recipe::{Recipe, expanded, is_reserved};
use crate::plan::launcher::{ENVIRONMENT_INSIDE, Sandbox, resolved};
use crate::plan::{CommandLine, Inputs, Limits, StartPlan, Variables, own_variables};
use crate::runner::Runner;

/// Longest time for the build of an environment.
pub(crate) const BUILD_TIMEOUT: Duration = Duration::from_secs(3_600);
/// Where an isolated build finds uv and its cache.
const UV_INSIDE: &str = "/understudy/uv";
const CACHE_INSIDE: &str = "/understudy/cache";
/// In the folder of the build's program.
const REQUIREMENTS_FILE: &str = "requirements.txt";
const SYSTEM_CONFIG: &str = "/etc/uv/uv.toml";
const CONFIG_VARIABLE: &str = "UV_CONFIG_FILE";
/// Its file has a private key.
const CLIENT_CERTIFICATE: &str = "SSL_CLIENT_CERT";
/// The variables of the node that name certificates for uv, Git and the programs that build packages.
const CERTIFICATES: [&str; 6] = [
    "SSL_CERT_FILE",
    "SSL_CERT_DIR",
    CLIENT_CERTIFICATE,
    "REQUESTS_CA_BUNDLE",
    "CURL_CA_BUNDLE",
    "GIT_SSL_CAINFO",
];
/// Each of them says whether uv prefers the Pythons that it has downloaded.
const PREFERENCES: [&str; 3] = ["UV_PYTHON_PREFERENCE", "UV_MANAGED_PYTHON", "UV_NO_MANAGED_PYTHON"];
/// For a Python that the job can do without. Otherwise a node without a route to the internet would try for minutes.
const QUICK_DOWNLOAD: [(&str, &str); 3] =
    [("UV_HTTP_RETRIES", "0"), ("UV_HTTP_CONNECT_TIMEOUT", "3"), ("UV_HTTP_TIMEOUT", "10")];
const COMPILE_LIBRARY: &str =
    "import compileall, sysconfig; compileall.compile_dir(sysconfig.get_path('stdlib'), quiet=2)";

/// uv, as one build calls it.
#[derive(Clone)]
pub(crate) struct Uv {
    program: String,
    sandbox: Option<Sandbox>,
    env: Variables,
    /// The `python3` of jobs without packages.
    node_python: Option<String>,
    requirements: String,
    /// What no message may show.
    passwords: Vec<String>,
}

impl Uv {
    /// `sandbox` is that of the job. Blocks while a path of the node does not answer.
    pub(crate) fn new(
        program: String,
        runner: &Runner,
        spec: &JobSpec,
        recipe: &Recipe,
        sandbox: Option<Sandbox>,
    ) -> Self {
        let mut sandbox = sandbox.map(Sandbox::for_build);
        let mut env = variables_of_node(runner.account.variables(), sandbox.as_ref());
        let mut program = program;
        if let Some(sandbox) = &mut sandbox {
            sandbox.mount(resolved(Path::new(&program)), UV_INSIDE, false);
            program = UV_INSIDE.to_owned();
            for name in CERTIFICATES.into_iter().chain([CONFIG_VARIABLE]) {
                let inside = env.remove(name).and_then(|path| runner.launchers.lend(sandbox, &path, name));
                env.extend(inside.map(|inside| (name.to_owned(), inside)));
            }
        }
        env.extend(recipe.variables.clone());
        let passwords = passwords(spec, &recipe.packages, &env);
        let requirements = follow_options(&recipe.packages, &mut env);
        if !env.contains_key(CONFIG_VARIABLE) {
            // Otherwise uv looks for settings in the folders above the one that it runs in.
            set(&mut env, "UV_NO_CONFIG", "1");
        }
        if !PREFERENCES.iter().any(|name| env.contains_key(*name)) {
            set(&mut env, "UV_PYTHON_PREFERENCE", "system");
        }
        if sandbox.as_ref().is_some_and(|sandbox| !sandbox.has_network()) {
            set(&mut env, "UV_OFFLINE", "1");
        }
        // Through a link, a job that changes a file of its environment would change the cache, and so later environments.
        set(&mut env, "UV_LINK_MODE", "copy");
        set(&mut env, "UV_COMPILE_BYTECODE", "1");
        // A password that is broken over two lines would not be masked.
        set(&mut env, "UV_NO_WRAP", "1");
        // Another build may compile a package that this one needs too.
        set(&mut env, "UV_LOCK_TIMEOUT", &BUILD_TIMEOUT.as_secs().to_string());
        let node_python = match &sandbox {
            Some(sandbox) => sandbox.find_program("python3", &[]),
            None => runner.account.interpreter("python3"),
        };
        Self { program, node_python, sandbox, env, requirements, passwords }
    }

    pub(crate) fn sandbox(&self) -> Option<&Sandbox> {
        self.sandbox.as_ref()
    }

    pub(crate) fn passwords(&self) -> impl Iterator<Item = &str> {
        self.passwords.iter().map(String::as_str)
    }

    /// Creates the environment with the Python that the job prefers, if it names one.
    pub(crate) fn create_preferred(&self, draft: &Draft, recipe: &Recipe) -> Option<StartPlan> {
        let preferred = recipe.packages.preferred_python.as_deref()?;
        let versions = match &recipe.packages.python {
            Some(required) => format!("{},{}", as_range(preferred), as_range(required)),
            None => preferred.to_owned(),
        };
        let mut quick = self.clone();
        quick.env.extend(QUICK_DOWNLOAD.map(|(name, value)| (name.into(), value.into())));
        Some(quick.create_with(draft, Some(&versions)))
    }

    /// Creates the environment with a Python that the job accepts.
    pub(crate) fn create(&self, draft: &Draft, recipe: &Recipe) -> StartPlan {
        self.create_with(draft, recipe.packages.python.as_deref().or(self.node_python.as_deref()))
    }

    fn create_with(&self, draft: &Draft, python: Option<&str>) -> StartPlan {
        let mut args = ["venv", "--quiet", "--no-project", "--allow-existing"].map(String::from).to_vec();
        args.extend(python.map(|python| format!("--python={python}")));
        args.push(self.venv(draft));
        self.call(draft, &self.program, args, true)
    }

    /// Compiles the standard library of a downloaded Python, which isolated jobs could not write to.
    pub(crate) fn compile_library(&self, draft: &Draft) -> StartPlan {
        let args = ["-I", "-c", COMPILE_LIBRARY].map(String::from).to_vec();
        self.call(draft, &format!("{}/bin/python", self.venv(draft)), args, true)
    }

    /// Installs the packages.
    pub(crate) fn install(&self, draft: &Draft) -> StartPlan {
        self.install_file(draft, self.requirements.clone())
    }

    /// Installs the other packages, if our Python client is among them.
    pub(crate) fn install_without_client(&self, draft: &Draft) -> Option<StartPlan> {
        let others: String =
            self.requirements.split_inclusive('\n').filter(|line| !is_client(line)).collect();
        (others != self.requirements).then(|| self.install_file(draft, others))
    }

    fn install_file(&self, draft: &Draft, requirements: String) -> StartPlan {
        let python = format!("--python={}/bin/python", self.venv(draft));
        let args = ["pip", "install", "--quiet", &python, "-r", REQUIREMENTS_FILE].map(String::from).to_vec();
        let inputs =
            Inputs { files: [(REQUIREMENTS_FILE.into(), requirements.into())].into(), ..Inputs::default() };
        StartPlan { inputs, ..self.call(draft, &self.program, args, false) }
    }

    /// As the build sees it.
    fn venv(&self, draft: &Draft) -> String {
        match self.sandbox {
            Some(_) => ENVIRONMENT_INSIDE.to_owned(),
            None => draft.venv().to_string_lossy().into_owned(),
        }
    }

    fn call(&self, draft: &Draft, program: &str, args: Vec<String>, may_change_pythons: bool) -> StartPlan {
        let mut env = self.env.clone();
        let mut sandbox = self.sandbox.clone();
        if let Some(sandbox) = &mut sandbox {
            sandbox.mount(draft.venv(), ENVIRONMENT_INSIDE, true);
            sandbox.mount(draft.cache(), CACHE_INSIDE, true);
            sandbox.mount(draft.pythons(), PYTHONS_INSIDE, may_change_pythons);
            set(&mut env, "UV_CACHE_DIR", CACHE_INSIDE);
            set(&mut env, "UV_PYTHON_INSTALL_DIR", PYTHONS_INSIDE);
        } else {
            set(&mut env, "UV_CACHE_DIR", &draft.cache().to_string_lossy());
            set(&mut env, "UV_PYTHON_INSTALL_DIR", &draft.pythons().to_string_lossy());
        }
        let command = CommandLine { program: program.to_owned(), args, ..CommandLine::default() };
        let limits = Limits { open_files: open_files::limit_at_start(), ..Limits::default() };
        StartPlan { command, env, limits, sandbox, ..StartPlan::default() }
    }
}

fn set(env: &mut Variables, name: &str, value: &str) {
    env.insert(name.to_owned(), value.to_owned());
}

/// Adds the node's certificates and its settings of uv to what every program gets.
fn variables_of_node(mut env: Variables, sandbox: Option<&Sandbox>) -> Variables {
    for (name, value) in variables_for_uv(sandbox.is_some()) {
        env.entry(name).or_insert(value);
    }
    if !env.contains_key("UV_NO_CONFIG") && Path::new(SYSTEM_CONFIG).is_file() {
        env.entry(CONFIG_VARIABLE.to_owned()).or_insert_with(|| SYSTEM_CONFIG.to_owned());
    }
    env.retain(|name, _| match name.as_str() {
        "PATH" => !sandbox.is_some_and(Sandbox::has_image),
        "HOME" => sandbox.is_none(),
        CONFIG_VARIABLE => true,
        name => !is_reserved(name),
    });
    env
}

fn variables_for_uv(is_isolated: bool) -> Variables {
    let mut env = Variables::new();
    for (name, value) in own_variables() {
        if (name.starts_with("UV_") || CERTIFICATES.contains(&name.as_str()))
            && let Some(value) = for_build(&name, &value, is_isolated)
        {
            env.insert(name, value);
        }
    }
    env
}

/// The node's variables for uv that the runner of an account gets: those of an isolated build.
pub(crate) fn variables_for_runner() -> Variables {
    variables_for_uv(true)
}

/// An isolated build runs code of its submitter, so it gets the node's logins only by `inherit_env`, as jobs do. An index keeps its
/// address, so that uv fails instead of asking another one.
fn for_build(name: &str, value: &str, is_isolated: bool) -> Option<String> {
    if !is_isolated {
        return Some(value.to_owned());
    }
    let is_secret = name == CLIENT_CERTIFICATE || PASSWORD_ENDS.iter().any(|end| name.ends_with(end));
    (!is_secret).then(|| without_credentials(value))
}

/// Returns the file for uv, and sets variables for the options that uv would follow in another way than pip, or not at all.
fn follow_options(packages: &Packages, env: &mut Variables) -> String {
    let mut file = String::new();
    for line in packages.lines() {
        let (option, value) = line.split_once(' ').unwrap_or((line, ""));
        match option {
            "--pre" => set(env, "UV_PRERELEASE", "allow"),
            "--require-hashes" => set(env, "UV_REQUIRE_HASHES", "1"),
            // uv has nothing like it.
            "--prefer-binary" => {}
            "--trusted-host" => {
                let earlier = env.get("UV_INSECURE_HOST").map_or("", String::as_str);
                let hosts = format!("{earlier} {}", expanded(value, env));
                set(env, "UV_INSECURE_HOST", hosts.trim());
            }
            // In the file, the index of the node would override it.
            "--index-url" => {
                let address = expanded(value, env);
                env.remove("UV_INDEX_URL");
                set(env, "UV_DEFAULT_INDEX", &address);
            }
            // uv takes one name on a line.
            "--no-binary" | "--only-binary" => {
                for name in value.split(',').map(str::trim).filter(|name| !name.is_empty()) {
                    file.extend([option, " ", name, "\n"]);
                }
            }
            _ => file.extend([line, "\n"]),
        }
        if option == "--extra-index-url" {
            // uv would look for a package only in the first index that has any version of it.
            env.entry("UV_INDEX_STRATEGY".to_owned()).or_insert_with(|| "unsafe-best-match".to_owned());
        }
    }
    file
}

/// `3.12` means each of its patches, but cannot be joined with another range.
fn as_range(versions: &str) -> String {
    if versions.starts_with(|first: char| first.is_ascii_digit()) {
        return format!("=={}.*", versions.trim_end_matches(".*"));
    }
    versions.to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_isolated_build_gets_no_login_of_the_node() {
        let index = "https://lab:s3cret@mirror/simple";
        assert_eq!(for_build("UV_DEFAULT_INDEX", index, false).as_deref(), Some(index));
        assert_eq!(for_build("UV_DEFAULT_INDEX", index, true).as_deref(), Some("https://****@mirror/simple"));
        assert_eq!(for_build("UV_INDEX_LAB_PASSWORD", "s3cret", true), None);
        assert_eq!(for_build("SSL_CLIENT_CERT", "/etc/lab.pem", true), None);
    }
}

//! Tests of the ReCodEx settings: layers, defaults and refusals.

use client_cli::exit::Failure;
use logdb::Level;
use node::settings::{Policy, RecodexSettings, Settings};

use super::{LEVELS, ports_are_free};
use crate::settings::node_settings::{Role, checked};
use crate::settings::tests::flags;
use crate::settings::values::Values;

fn file(text: &str) -> tempfile::NamedTempFile {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), text).unwrap();
    file
}

/// A settings file, the original broker's file, and further flags.
#[derive(Default)]
struct Case<'a> {
    toml: Option<&'a str>,
    yaml: Option<&'a str>,
    /// If true, the original broker's file is at its usual place and no setting names it.
    is_default_file: bool,
    flags: &'a [&'a str],
}

impl Case<'_> {
    fn checked(&self) -> Result<(Settings, Values), Failure> {
        self.checked_where(|_| Ok(()))
    }

    fn checked_where(
        &self,
        may_serve: fn(&RecodexSettings) -> Result<(), Failure>,
    ) -> Result<(Settings, Values), Failure> {
        let toml = self.toml.map(file);
        let yaml = self.yaml.map(file);
        let mut args = self.flags.to_vec();
        args.extend(toml.iter().flat_map(|file| ["--config", file.path().to_str().unwrap()]));
        if !self.is_default_file && !args.contains(&"--recodex-config") {
            args.extend(yaml.iter().flat_map(|file| ["--recodex-config", file.path().to_str().unwrap()]));
        }
        let path = yaml.as_ref().map(|file| file.path().to_path_buf());
        let default_file =
            path.filter(|_| self.is_default_file).unwrap_or_else(|| "/nowhere/config.yml".into());
        checked(&flags(&args), Role::Master, &default_file, may_serve)
    }

    fn node(&self) -> Result<Settings, String> {
        self.checked().map(|(settings, _)| settings).map_err(|failure| failure.message)
    }

    fn recodex(&self) -> RecodexSettings {
        self.node().unwrap().recodex.expect("ReCodEx is served")
    }
}

fn yaml(text: &str) -> RecodexSettings {
    Case { yaml: Some(text), ..Case::default() }.recodex()
}

fn refusal(toml: &str) -> String {
    Case { toml: Some(toml), ..Case::default() }.node().unwrap_err()
}

#[test]
fn what_is_not_said_is_as_with_the_original() {
    let settings = yaml("");
    let at = |port| ("127.0.0.1".to_string(), port);
    assert_eq!((settings.clients, settings.workers), (at(9658), at(9657)));
    assert_eq!((settings.max_liveness, settings.ping_interval_ms), (4, 1_000));
    assert_eq!((settings.max_request_failures, settings.monitor), (3, Some(at(7894))));
    assert_eq!((settings.notifier, settings.logger), (None, None));
    assert_eq!(yaml("clients: {port: 0}\nmonitor: {address: ''}\n").monitor, None);
    let logger = yaml("logger:\n").logger.unwrap();
    assert_eq!((logger.least, logger.max_bytes, logger.rotations), (Some(Level::Debug), 1 << 20, 3));
    assert_eq!(logger.file, std::path::Path::new("/var/log/recodex/broker"));
}

#[test]
fn the_manuals_file_serves_its_programs_in_the_brokers_place() {
    let text = include_str!("../../../../../packaging/recodex/config.yml");
    let node = Case { yaml: Some(text), ..Case::default() }.node().unwrap();
    let recodex = node.recodex.unwrap();
    assert_eq!(
        (recodex.max_liveness, recodex.recodex_timeout_ms(), node.policy),
        (10, 10_000, Policy::Single)
    );
    let notifier = recodex.notifier.unwrap();
    assert_eq!((notifier.address.as_str(), notifier.port), ("127.0.0.1", 8080));
}

#[test]
fn the_settings_file_is_above_the_originals_and_both_name_the_same_things() {
    let toml = "[recodex.workers]\nport = 5\nping_interval = '2s'\n[recodex.logger]\nmax_size = '2KiB'\n";
    let yaml =
        "workers: {port: 4, max_liveness: 7}\nlogger: {file: /tmp/a, max-size: 9}\nqueue_manager: multi\n";
    let node = Case { toml: Some(toml), yaml: Some(yaml), ..Case::default() }.node().unwrap();
    let recodex = node.recodex.unwrap();
    assert_eq!((recodex.workers.1, recodex.max_liveness, recodex.ping_interval_ms), (5, 7, 2_000));
    let logger = recodex.logger.unwrap();
    assert_eq!((logger.file.to_str(), logger.max_bytes), (Some("/tmp/a"), 2_048));
    assert_eq!(node.policy, Policy::Multi);
    let toml = format!("{toml}[queue]\npolicy = 'single'\n");
    let node = Case { toml: Some(&toml), yaml: Some(yaml), ..Case::default() }.node().unwrap();
    assert_eq!(node.policy, Policy::Single, "what the settings file says of the queue counts");
}

#[test]
fn the_usual_file_counts_where_nobody_says_anything_else() {
    let default_file = |toml, flags: &[&str]| {
        let case = Case { toml, yaml: Some("clients: {port: 77}\n"), is_default_file: true, flags };
        case.node().unwrap().recodex.map(|recodex| recodex.clients.1)
    };
    assert_eq!(default_file(None, &[]), Some(77));
    assert_eq!(default_file(None, &["--recodex-config", "none"]), None);
    assert_eq!(default_file(Some("[recodex]\n"), &[]), Some(9658));
    assert_eq!(default_file(Some("[recodex]\nconfig = 'none'\n"), &[]), None);
    let without = Case::default().node().unwrap();
    assert_eq!(without.recodex, None, "nothing of ReCodEx is opened where nobody asks for it");
}

#[test]
fn a_file_that_was_only_found_keeps_no_node_from_starting() {
    let class = "[class.recodex]\ncommand = [\"/bin/true\"]\n";
    for (toml, yaml, why) in [
        ("", "clients: [", "config"),
        ("", "queue_manager: multi\nworkers: {port: many}\n", "workers.port must be a port"),
        ("", "queue_manager: multi\nnotifier: {address: 'ftp://a'}\n", "recodex.notifier.address"),
        ("", "workers: {address: 0.0.0.0}\n", "recodex.workers.address: 0.0.0.0 is beyond loopback"),
        (class, "queue_manager: multi\n", "class.recodex"),
    ] {
        let found = Case { toml: Some(toml), yaml: Some(yaml), is_default_file: true, ..Case::default() };
        let settings = found.node().unwrap_or_else(|error| panic!("{yaml}: {error}"));
        assert_eq!(
            (&settings.recodex, settings.policy),
            (&None, Policy::Single),
            "{yaml}: all of it is left out"
        );
        let warnings: Vec<&String> = settings.recodex_warnings().collect();
        assert!(
            matches!(warnings[..], [text] if text.contains(why) && text.contains("is not used")),
            "{warnings:?}"
        );
        let named = Case { is_default_file: false, ..found };
        assert!(named.node().is_err(), "{yaml}: whoever names it means it");
    }
    let wrong = Case {
        toml: Some("[node]\nlisten = 'x'\n"),
        yaml: Some(""),
        is_default_file: true,
        ..Case::default()
    };
    assert!(
        wrong.node().unwrap_err().contains("node.listen"),
        "the node's own settings are checked all the same"
    );
    let good = Case {
        yaml: Some("notifier: {address: 'https://a/v1', port: 443}\n"),
        is_default_file: true,
        ..Case::default()
    };
    assert!(!good.recodex().is_required, "what it opens is not required either");
}

#[test]
fn a_broker_that_still_runs_is_left_alone_unless_somebody_names_its_file() {
    let broker = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let port = broker.local_addr().unwrap().port();
    let yaml = format!("queue_manager: multi\nclients: {{port: {port}}}\nworkers: {{port: {port}}}\n");
    let found = Case { yaml: Some(&yaml), is_default_file: true, ..Case::default() };
    let (settings, _) = found.checked_where(ports_are_free).unwrap();
    assert_eq!((&settings.recodex, settings.policy), (&None, Policy::Single));
    let why = settings.recodex_warnings().next().expect("it says why");
    assert!(why.contains(&format!("127.0.0.1:{port}")), "{why}");
    let named = Case { is_default_file: false, ..found };
    let (settings, _) = named.checked_where(ports_are_free).unwrap();
    assert!(
        settings.recodex.is_some_and(|recodex| recodex.is_required),
        "the node says itself that it cannot start"
    );
}

#[test]
fn any_address_is_every_one_only_where_the_node_itself_is_beyond_loopback() {
    let hosts = |yaml: &str, flags: &[&str]| {
        let recodex = Case { yaml: Some(yaml), flags, ..Case::default() }.recodex();
        (recodex.clients.0, recodex.workers.0, recodex.warnings.len())
    };
    let pair = |a: &str, b: &str, warnings| (a.to_string(), b.to_string(), warnings);
    let any = "clients: {address: '*'}\n";
    assert_eq!(hosts(any, &["--listen", "localhost:1"]), pair("localhost", "localhost", 2));
    assert_eq!(hosts(any, &["--listen", "0.0.0.0:1", "--insecure"]), pair("0.0.0.0", "0.0.0.0", 0));
    assert_eq!(hosts(any, &["--listen", "[fd00::1]:1", "--insecure"]), pair("[::]", "[::]", 0));
    let own = "clients: {address: '::1'}\nworkers: {address: 127.0.0.2}\n";
    assert_eq!(hosts(own, &[]), pair("[::1]", "127.0.0.2", 0));
}

#[test]
fn an_open_port_of_a_node_on_loopback_needs_the_word() {
    let open = |flags: &[&str]| {
        Case { yaml: Some("workers: {address: 0.0.0.0}\n"), flags, ..Case::default() }.node()
    };
    let refusal = open(&[]).unwrap_err();
    assert!(refusal.contains("recodex.workers.address: 0.0.0.0 is beyond loopback"), "{refusal}");
    assert!(refusal.contains("no access control"), "{refusal}");
    let node = open(&["--insecure"]).unwrap();
    assert_eq!(node.missing_beyond_loopback().len(), 1);
    assert_eq!(node.beyond_loopback(), Some(("recodex.workers.address", "0.0.0.0")));
    let open_node = open(&["--listen", "0.0.0.0:1", "--insecure"]).unwrap();
    assert!(open_node.missing_beyond_loopback()[0].contains("--cluster-key-file"));
}

#[test]
fn what_makes_no_sense_is_refused_by_its_name() {
    for (text, part) in [
        ("[recodex]\nquue = 1\n", "setting recodex.quue is unknown"),
        ("[recodex.workers]\nport = 'x'\n", "recodex.workers.port"),
        ("[recodex.workers]\nmax_liveness = 0\n", "recodex.workers.max_liveness: must be from 1 to"),
        (
            "[recodex.workers]\nping_interval = '1ms'\n",
            "recodex.workers.ping_interval: must be from 10ms to 1h",
        ),
        ("[recodex.workers]\nping_interval = 'soon'\n", "recodex.workers.ping_interval: "),
        (
            "[recodex.workers]\nmax_request_failures = 1001\n",
            "recodex.workers.max_request_failures: must be from 0",
        ),
        ("[recodex.clients]\naddress = 'a b'\n", "recodex.clients.address: must be a host or *"),
        ("[recodex.monitor]\naddress = 'tcp://a'\n", "recodex.monitor.address: must be a host"),
        ("[recodex.notifier]\naddress = 'ftp://a'\n", "recodex.notifier.address: must be a host"),
        ("[recodex.notifier]\naddress = 'a b'\n", "recodex.notifier.address: must be a host"),
        ("[recodex.logger]\nmax_size = 'big'\n", "recodex.logger.max_size: must be a size"),
        ("[recodex.logger]\nmax_size = '0'\n", "recodex.logger.max_size: must be a size"),
        ("[recodex.logger]\nrotations = 1001\n", "recodex.logger.rotations: must be from 0 to 1000"),
        ("[recodex.logger]\nfile = '/'\n", "recodex.logger.file: must name a file"),
        ("[recodex]\nconfig = '/nowhere/config.yml'\n", "/nowhere/config.yml"),
    ] {
        let message = refusal(text);
        assert!(message.contains(part), "{text}: {message}");
    }
}

#[test]
fn what_is_odd_is_said_and_does_no_harm() {
    let warnings = |text: &str| {
        let case = Case { yaml: Some(text), ..Case::default() };
        let all = case.recodex().warnings;
        all.into_iter().filter(|warning| !warning.contains(" is *")).collect::<Vec<_>>().join("\n")
    };
    assert_eq!(warnings("notifier: {address: 127.0.0.1}\nlogger: {level: trace}\n"), "");
    assert!(warnings("workers: {prot: 1}\n").contains("workers.prot is unknown"));
    assert!(warnings("notifier: {port: 1}\n").contains("recodex.notifier has no address"));
    assert!(warnings("logger: {level: inf}\n").contains("did you mean info?"));
}

#[test]
fn a_graver_level_asks_for_no_more_lines_and_any_other_word_is_everything() {
    let least = |word: &str| yaml(&format!("logger: {{level: '{word}'}}\n")).logger.unwrap().least;
    let levels = LEVELS.map(|(word, _)| least(word));
    let lines = |least: Option<Level>| least.map_or(0, |least| 4 - least as usize);
    assert!(levels.windows(2).all(|pair| lines(pair[0]) <= lines(pair[1])), "{levels:?}");
    assert_eq!(
        ["off", "err", "warn", "info"].map(least),
        [None, Some(Level::Error), Some(Level::Warn), Some(Level::Info)]
    );
    assert_eq!(["debug", "trace", "INFO", ""].map(least), [Some(Level::Debug); 4]);
}

#[test]
fn a_password_is_sent_and_not_shown() {
    let case = Case { yaml: Some("notifier: {address: a, password: hunter2}\n"), ..Case::default() };
    let recodex = case.recodex();
    assert!(!format!("{recodex:?}").contains("hunter2"));
    assert_eq!(recodex.notifier.unwrap().password.reveal(), "hunter2");
    let shown = toml::to_string(&case.checked().unwrap().1.shown("")).unwrap();
    assert!(shown.contains("[recodex.notifier]") && !shown.contains("hunter2"), "{shown}");
}

#[test]
fn the_class_of_evaluations_is_taken_where_they_are_served() {
    let toml = "[class.recodex]\ncommand = [\"/bin/true\"]\n";
    let case = Case { toml: Some(toml), yaml: Some("workers:\n  port: 0\n"), ..Case::default() };
    let refused = case.node().unwrap_err();
    assert!(refused.contains("class.recodex") && refused.contains("evaluations"), "{refused}");
    let alone = Case { toml: Some(toml), flags: &["--recodex-config", "none"], ..Case::default() };
    assert!(alone.node().is_ok(), "elsewhere it is a class like any other");
}

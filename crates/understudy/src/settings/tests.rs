//! Tests of the settings: precedence, names and checks.

use std::io::Write as _;

use clap::Parser as _;

use super::row::Table as _;
use super::*;

#[derive(clap::Parser)]
pub(super) struct Line<F: clap::Args> {
    #[command(flatten)]
    flags: F,
    /// The program has these flags for all subcommands.
    #[arg(long, hide = true)]
    ca_file: Option<std::path::PathBuf>,
    #[arg(long, hide = true)]
    token_file: Option<std::path::PathBuf>,
}

pub(super) fn flags<F: clap::Args>(args: &[&str]) -> F {
    Line::<F>::parse_from(["one"].iter().chain(args)).flags
}

pub(super) fn file(text: &str) -> tempfile::NamedTempFile {
    let mut file = tempfile::NamedTempFile::new().unwrap();
    file.write_all(text.as_bytes()).unwrap();
    file
}

/// The error text for an invalid settings file.
pub(super) fn refusal(text: &str) -> String {
    let file = file(text);
    let failure = read(&flags(&["-c", file.path().to_str().unwrap()]), Role::Master).unwrap_err();
    assert_eq!(failure.exit, client_cli::exit::Exit::Usage);
    failure.message
}

#[test]
fn a_flag_beats_the_file_and_the_file_beats_the_default() {
    let file = file(
        "[node]\nname = 'from-file'\nlink_port = 7001\n[worker]\nslots = 7\nheaders = { gpu = 'a', os = ['x', 'y'] }\n\
         [raft]\nheartbeat_ms = 50\n[class.words]\ncommand = ['wc', '-w']\ntimeout = '3s'\nmemory = '1MiB'\n[chaos]\nenabled = true\n",
    );
    let path = file.path().to_str().unwrap();
    let settings = read(
        &flags(&["-c", path, "--name", "from-flag", "--chaos=false", "--header", "gpu=b"]),
        Role::Worker,
    )
    .unwrap();
    assert_eq!((settings.name.as_str(), settings.link_port, settings.slots), ("from-flag", 7001, 7));
    assert_eq!((settings.broker_port, settings.http_port, settings.chaos), (9990, 3004, false));
    assert_eq!((settings.heartbeat_ms, settings.election_ms, settings.founds), (50, 500, false));
    assert_eq!(settings.headers["gpu"], ["b".to_string()].into());
    assert_eq!(settings.headers["os"].len(), 2);
    let class = &settings.classes["words"];
    assert_eq!((class.command.len(), class.timeout_ms, class.memory_bytes), (2, Some(3_000), Some(1 << 20)));
}

#[test]
fn a_script_serves_its_class() {
    let settings = read(&flags(&["--script", "./myaction", "--class", "myaction"]), Role::Worker).unwrap();
    let here = std::env::current_dir().unwrap().join("myaction");
    assert_eq!(settings.classes["myaction"].command, [here.to_str().unwrap()]);
    for half in [["--script", "x"], ["--class", "x"]] {
        assert!(Line::<NodeFlags>::try_parse_from(["node"].iter().chain(&half)).is_err(), "{half:?}");
    }
}

#[test]
fn resources_are_numbers_down_to_thousandths_and_a_policy_is_one_of_two() {
    let file =
        file("[worker]\nresources = { gpu = 2, licence = 0.5, disk = '1.125' }\n[queue]\npolicy = 'multi'\n");
    let path = file.path().to_str().unwrap();
    let settings =
        read(&flags(&["-c", path, "--resource", "gpu=4", "--resource", "port=1"]), Role::Worker).unwrap();
    let expected = [("gpu", 4_000), ("licence", 500), ("disk", 1_125), ("port", 1_000)];
    assert_eq!(settings.resources, expected.map(|(name, milli)| (name.to_string(), milli)).into());
    assert_eq!(settings.policy, node::settings::Policy::Multi);
    assert_eq!(read(&flags(&[]), Role::Master).unwrap().policy, node::settings::Policy::Single);
    for (text, part) in [
        ("[worker]\nresources = { gpu = -1 }\n", "worker.resources.gpu"),
        ("[worker]\nresources = { gpu = 0.0005 }\n", "at most three decimals"),
        ("[worker]\nresources = { gpu = 1e12 }\n", "worker.resources.gpu"),
        ("[worker]\nresources = { gpu = true }\n", "worker.resources.gpu"),
        ("[queue]\npolicy = 'fifo'\n", "must be single or multi"),
        ("[limits.default]\nrunning = 0\n", "limits.default.running: must be a whole number from 1 on"),
        ("[limits.submitter.ci]\nruning = 1\n", "limits.submitter.ci.runing is unknown"),
        ("[queue]\nlost_after = 'never'\n", "must be auto, or a duration"),
    ] {
        let message = refusal(text);
        assert!(message.contains(part), "{text}: {message}");
    }
}

#[test]
fn a_variable_is_a_flag_that_a_flag_beats() {
    use clap::CommandFactory as _;
    let command = Line::<NodeFlags>::command();
    let variable = |flag: &str| {
        let flag = command.get_arguments().find(|argument| argument.get_long() == Some(flag)).unwrap();
        flag.get_env().unwrap().to_str().unwrap().to_string()
    };
    for flag in [
        "name",
        "data",
        "listen",
        "advertise",
        "join",
        "expect",
        "voters",
        "slots",
        "allow",
        "chaos",
        "insecure",
        "logger",
        "share",
        "logdb",
    ] {
        assert_eq!(variable(flag), format!("UNDERSTUDY_{}", flag.to_uppercase()));
    }
    assert_eq!(variable("broker-port"), "UNDERSTUDY_BROKER_PORT");
}

#[test]
fn defaults_are_those_of_the_contract() {
    let settings = read(&flags(&[]), Role::Master).unwrap();
    assert_eq!(
        (settings.listen_host.as_str(), settings.http_port, settings.advertise.as_str()),
        ("127.0.0.1", 3002, "127.0.0.1")
    );
    assert_eq!(
        (settings.expect, settings.voters, settings.broker_port, settings.link_port),
        (1, 3, 9990, 9991)
    );
    let cores = std::thread::available_parallelism().unwrap().get();
    assert_eq!(settings.slots as usize, (cores * 2).max(4));
    assert_eq!((settings.pub_port, settings.share.len()), (9997, 4));
    assert_eq!(settings.drain_deadline_ms, 7_000);
    assert!(settings.founds && !settings.chaos && !settings.insecure && settings.allow.is_empty());
    assert_eq!(settings.logger, std::env::var("LOGGER_URL").ok());
    assert_eq!(settings.name, nix::unistd::gethostname().unwrap().into_string().unwrap());
}

#[test]
fn kinds_are_shared_unless_they_are_withheld() {
    use node::pubsub::InfoKind;
    let share = |args: &[&str]| read(&flags(args), Role::Worker).unwrap().share;
    assert_eq!(share(&["--share", "common,state"]), [InfoKind::Common, InfoKind::State].into());
    assert_eq!(share(&["--share="]), [].into());
    let file = file("[share]\nkinds = ['dynamic']\n");
    let path = file.path().to_str().unwrap();
    assert_eq!(share(&["-c", path]), [InfoKind::Dynamic].into());
    assert_eq!(share(&["-c", path, "--share", "static"]), [InfoKind::Static].into());
}

#[test]
fn an_unknown_key_is_refused_and_the_nearest_is_named() {
    let message = refusal("[node]\nnmae = 'x'\n");
    assert!(message.contains("setting node.nmae is unknown: did you mean name?"), "{message}");
    let message = refusal("[wroker]\nslots = 1\n");
    assert!(message.contains("setting wroker is unknown: did you mean worker?"), "{message}");
    let message = refusal("[class.a]\ncommand = ['x']\ntimeuot = '3s'\n");
    assert!(message.contains("class.a.timeuot is unknown: did you mean timeout?"), "{message}");
    let message = refusal("[logs]\nkeep_days = 3\n");
    assert!(message.contains("setting logs.keep_days is not supported by this version yet"), "{message}");
    let message = refusal("[recodex.workers]\nprot = 1\n");
    assert!(message.contains("setting recodex.workers.prot is unknown: did you mean port?"), "{message}");
}

#[test]
fn a_file_is_read_as_its_editor_saved_it_and_named_where_it_is_no_toml() {
    let text = "[worker]\r\nslots = 7\r\n";
    let utf_16: Vec<u8> =
        "\u{feff}".encode_utf16().chain(text.encode_utf16()).flat_map(u16::to_le_bytes).collect();
    for bytes in [format!("\u{feff}{text}").into_bytes(), utf_16] {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), bytes).unwrap();
        let settings = read(&flags(&["-c", file.path().to_str().unwrap()]), Role::Master).unwrap();
        assert_eq!(settings.slots, 7);
    }
    let file = file("[worker\n");
    let failure = read(&flags(&["-c", file.path().to_str().unwrap()]), Role::Master).unwrap_err();
    assert!(failure.message.contains(file.path().to_str().unwrap()), "{}", failure.message);
}

#[test]
fn a_bad_value_names_its_setting_and_its_file() {
    let message = refusal("[worker]\nslots = 'many'\n");
    assert!(message.contains("worker.slots") && message.contains("/"), "{message}");
    for (text, part) in [
        ("[cluster]\nvoters = 4\n", "cluster.voters: must be 1, 3 or 5, this is 4"),
        ("[cluster]\nexpect = 4\n", "cluster.expect: must be from 1 to the 3 voters"),
        ("[worker]\ndrain_deadline = 'soon'\n", "setting worker.drain_deadline: "),
        ("[worker]\ndrain_deadline = '25h'\n", "worker.drain_deadline: must be at most 24h"),
        ("[node]\nlisten = '0.0.0.0:3002'\n", "beyond loopback"),
        ("[cluster]\nkey_file = '/nowhere/key'\n", "cluster.key_file: /nowhere/key: reading it"),
        ("[http]\ntoken_file = '/nowhere/token'\n", "http.token_file: /nowhere/token: reading it"),
        ("[node]\nlisten = '127.0.0.1'\n", "node.listen: must be HOST:PORT"),
        ("[node]\nname = 'a b'\n", "node.name"),
        ("[raft]\nelection_ms = 200\n", "three heartbeats"),
        ("[worker]\nallow = ['pyhton']\n", "did you mean python?"),
        ("[class.echo]\ncommand = ['cat']\n", "class.echo"),
        ("[class.a]\ncommand = []\n", "class.a.command: must name a program"),
        ("[logs]\nlogger = 'database:9995'\n", "logs.logger: must be tcp://HOST:PORT"),
        ("[logs]\nlogger = 'tcp://database'\n", "logs.logger: must be HOST:PORT"),
        (
            "[share]\nkinds = ['dynmic']\n",
            "share.kinds: \"dynmic\" is not a kind of information: did you mean dynamic?",
        ),
        ("[logs]\nstore = 'database:3003'\n", "logs.store: must be http://HOST:PORT"),
        ("[master]\nruns_jobs = 'maybe'\n", "auto, always or never"),
        ("not toml", ""),
    ] {
        let message = refusal(text);
        assert!(message.contains(part), "{text}: {message}");
    }
    let failure = read(&flags(&["-c", "/nowhere/understudy.toml"]), Role::Master).unwrap_err();
    assert!(failure.message.contains("/nowhere/understudy.toml"), "{}", failure.message);
}

#[test]
fn addresses_beyond_loopback_need_the_word_and_then_advertise_the_host_name() {
    let settings = read(&flags(&["--listen", "0.0.0.0:3002", "--insecure"]), Role::Master).unwrap();
    assert_eq!(settings.advertise, nix::unistd::gethostname().unwrap().into_string().unwrap());
    let settings = read(&flags(&["--listen", "[::1]:3002"]), Role::Master).unwrap();
    assert_eq!((settings.listen_host.as_str(), settings.http_port), ("[::1]", 3002));
}

#[test]
fn beyond_loopback_a_key_and_a_token_are_needed_and_what_is_missing_is_named() {
    let (key, token) = (file(&"0f".repeat(32)), file("0123456789abcdef0123456789abcdef\n"));
    let read_with = |has_key: bool, has_token: bool, more: &[&str]| {
        let mut args = [&["--listen", "0.0.0.0:3002"], more].concat();
        if has_key {
            args.extend(["--cluster-key-file", key.path().to_str().unwrap()]);
        }
        if has_token {
            args.extend(["--token-file", token.path().to_str().unwrap()]);
        }
        read(&flags(&args), Role::Master).map_err(|failure| failure.message)
    };
    let settings = read_with(true, true, &[]).unwrap();
    assert!(settings.cluster_key.is_some() && settings.security.tokens.is_some());
    assert!(settings.missing_beyond_loopback().is_empty());
    let (no_key, no_token) =
        (read_with(false, true, &[]).unwrap_err(), read_with(true, false, &[]).unwrap_err());
    assert!(no_key.contains("--cluster-key-file") && !no_key.contains("--token-file"), "{no_key}");
    assert!(no_token.contains("--token-file") && !no_token.contains("--cluster-key-file"), "{no_token}");
    let waived = read_with(true, false, &["--insecure"]).unwrap();
    assert!(waived.cluster_key.is_some() && waived.missing_beyond_loopback().len() == 1);
    assert_eq!(read_with(false, false, &["--insecure"]).unwrap().missing_beyond_loopback().len(), 2);
    let bad_key = file("secret");
    let flags = flags(&["--cluster-key-file", bad_key.path().to_str().unwrap()]);
    let message = read(&flags, Role::Master).unwrap_err().message;
    assert!(message.contains("cluster.key_file") && message.contains("/dev/urandom"), "{message}");
}

#[test]
fn what_is_shown_has_the_order_of_the_rows_and_reads_as_the_same_settings() {
    let shown_with = |args: &[&str]| toml::to_string(&shown(&flags(args), Role::Worker).unwrap()).unwrap();
    let given = file("[worker]\nheaders = {}\n[class.a]\nmemory = '1MiB'\ntimeout = '3s'\ncommand = ['x']\n");
    let text = shown_with(&["-c", given.path().to_str().unwrap(), "--name", "b", "--slots", "2"]);
    assert!(text.starts_with("[node]\nname = \"b\"\ndata = "), "{text}");
    let part = "[http]\n\n[worker]\nslots = 2\n\n[isolation]\n\n[class.a]\ncommand = [\"x\"]\ntimeout = \"3s\"\nmemory = ";
    assert!(text.contains(part) && !text.contains("recodex"), "{text}");
    assert_eq!(shown_with(&["-c", file(&text).path().to_str().unwrap()]), text);
}

#[test]
fn the_rows_of_a_table_are_adjacent_and_no_key_has_two() {
    for rows in [node_rows::NodeRows::rows(), services::ClientWebRows::rows(), services::LogdbRows::rows()] {
        for depth in 1..=3 {
            let mut names: Vec<Vec<&str>> =
                rows.iter().map(|row| row.key.split('.').take(depth).collect()).collect();
            names.dedup();
            let different = names.iter().collect::<std::collections::BTreeSet<_>>().len();
            assert_eq!(different, if depth == 3 { rows.len() } else { names.len() }, "{names:?}");
        }
    }
}

#[test]
fn only_a_worker_is_ephemeral_and_only_then_it_ends_by_itself() {
    let settings =
        read(&flags(&["--ephemeral", "--idle-timeout=10m", "--time-limit=8h"]), Role::Worker).unwrap();
    assert_eq!(
        (settings.ephemeral, settings.idle_timeout_ms, settings.time_limit_ms),
        (true, Some(600_000), Some(28_800_000))
    );
    assert!(refusal("[node]\nephemeral = true").contains("cannot found a cluster"));
    for key in ["idle_timeout", "time_limit"] {
        assert!(refusal(&format!("[node]\n{key} = '1h'")).contains("add --ephemeral"));
    }
}

#[test]
fn an_address_counts_as_guessed_until_the_operator_gives_one() {
    let data = tempfile::tempdir().unwrap();
    let is_guessed = |advertise: &str, more: &[&str]| {
        let file = file(&format!("[node]\nlisten = '0.0.0.0:3002'\nadvertise = '{advertise}'\n"));
        let line =
            ["-c", file.path().to_str().unwrap(), "--insecure", "--data", data.path().to_str().unwrap()];
        read(&flags(&[&line, more].concat()), Role::Master).unwrap().advertise_is_guessed
    };
    assert!(!is_guessed("alpha", &[]), "earlier releases have no record");
    let guess = node::own_address::Guess::new("alpha", [127, 0, 0, 1].into()).unwrap();
    guess.write(data.path()).unwrap();
    assert!(is_guessed("alpha", &[]));
    assert!(!is_guessed("edited", &[]));
    assert!(!is_guessed("alpha", &["--advertise=alpha"]));
    assert!(!is_guessed("alpha", &["--listen=127.0.0.1:3002"]));
}

#[test]
fn only_a_machine_from_init_or_join_without_the_setting_takes_programs_when_the_others_are_full() {
    use node::settings::RunsJobs;

    let runs_jobs = |text: &str, more: &[&str]| {
        let file = file(text);
        read(&flags(&[&["-c", file.path().to_str().unwrap()], more].concat()), Role::Master)
            .unwrap()
            .runs_jobs
    };
    let released = "# Settings of this machine's node. After a change: understudy restart NODE\n\n";
    assert_eq!(runs_jobs(released, &[]), RunsJobs::WhenFull);
    assert_eq!(runs_jobs("", &["--set-up=again"]), RunsJobs::WhenFull);
    assert_eq!(runs_jobs(&format!("{released}[master]\nruns_jobs = 'auto'\n"), &[]), RunsJobs::Auto);
    assert_eq!(runs_jobs(include_str!("../../../../packaging/node/node.toml"), &[]), RunsJobs::Auto);
}

//! `config show --origin`, and what is said about a settings file with a value of the wrong kind.

use serde_json::{Value, json};
use tests::understudy;

#[test]
fn each_value_of_the_settings_is_shown_with_its_source() {
    let folder = tempfile::tempdir().expect("a folder");
    let write = |name: &str, text: &str| std::fs::write(folder.path().join(name), text).expect("a file");
    write(
        "my node.toml",
        "[node]\nname = 'a'\nlink_port = 9991\n[worker]\nslots = 1\nheaders = { 'os.name' = 'x', gpu = 'a' }\n\
         [class.words]\ncommand = ['wc', '-w']\n",
    );
    write("broker.yml", "clients:\n  port: 7001\nnotifier:\n  password: hidden\n");
    write("token", "0123456789abcdef0123456789abcdef\n");
    let shown = |more: &[&str]| {
        let mut command = understudy();
        command.args([
            "config",
            "show",
            "--origin",
            "-c",
            "my node.toml",
            "--slots",
            "3",
            "--header",
            "gpu=b",
        ]);
        command.args(["--recodex-config", "broker.yml"]).args(more).current_dir(folder.path());
        command
            .env("UNDERSTUDY_NAME", "b")
            .env("UNDERSTUDY_SLOTS", "2")
            .env("UNDERSTUDY_TOKEN_FILE", "token");
        let ran = command.env("LOGGER_URL", "tcp://127.0.0.1:9").output().expect("the program runs");
        assert!(ran.status.success(), "{ran:?}");
        String::from_utf8(ran.stdout).expect("text")
    };
    let text = shown(&[]);
    let lines: Vec<String> =
        text.lines().map(|line| line.split_whitespace().collect::<Vec<_>>().join(" ")).collect();
    for line in [
        "node.name = \"b\" # variable UNDERSTUDY_NAME",
        "node.broker_port = 9990 # default",
        "node.link_port = 9991 # file my node.toml",
        "worker.slots = 3 # flag --slots",
        "worker.headers.gpu = [\"b\"] # flag --header",
        "worker.headers.\"os.name\" = \"x\" # file my node.toml",
        "class.words.command = [\"wc\",\"-w\"] # file my node.toml",
        "recodex.clients.port = 7001 # file broker.yml",
        "recodex.notifier.password = \"(not shown)\" # file broker.yml",
        "http.token_file = \"token\" # variable UNDERSTUDY_TOKEN_FILE",
        "logs.logger = \"tcp://127.0.0.1:9\" # variable LOGGER_URL",
    ] {
        assert!(lines.iter().any(|shown| shown == line), "{line}\n{text}");
    }
    let values: Vec<Value> =
        serde_json::from_str(&shown(&["--json", "--token-file", "token"])).expect("JSON");
    let token =
        json!({"key": "http.token_file", "value": "token", "origin": "flag", "source": "--token-file"});
    assert!(values.contains(&token), "{values:?}");
}

#[test]
fn a_setting_of_the_wrong_kind_is_refused_in_the_words_of_the_manual() {
    let file = tempfile::NamedTempFile::new().expect("a file");
    for (text, message) in [
        ("[recodex]\nworkers = 3", "setting recodex.workers: must be a table"),
        (
            "[class]\nwords = 'wc'",
            "class.words: must be a table with command, env, timeout or memory, this is \"wc\"",
        ),
        ("[node]\nlink_port = 70000", "must be a whole number from 0 to 65535, this is 70000"),
        ("[worker]\nallow = 'sh'", "worker.allow: must be a list in [ ], this is \"sh\""),
        ("[worker]\nheaders = { threads = 8 }", "worker.headers.threads: must be a text in quotes"),
        ("[worker]\nresources = { gpu = true }", "worker.resources.gpu: must be a number"),
        ("[lab]\nanswer_timeout = 2", "lab.answer_timeout: must be a duration"),
    ] {
        std::fs::write(file.path(), text).expect("it is written");
        // A flag of the same table hides nothing.
        let ran = understudy().args(["config", "check", "--chaos", "-c"]).arg(file.path()).output();
        let ran = ran.expect("the program runs");
        let said = String::from_utf8_lossy(&ran.stderr);
        assert!(ran.status.code() == Some(2) && said.contains(message), "{text}: {said}");
    }
}

#[test]
fn a_value_in_the_place_of_a_table_is_ignored_as_released_but_with_a_warning() {
    let file = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(file.path(), "chaos = true\nworker = 4\n").expect("it is written");
    let ran =
        understudy().args(["config", "show", "-c"]).arg(file.path()).output().expect("the program runs");
    let (shown, said) = (String::from_utf8_lossy(&ran.stdout), String::from_utf8_lossy(&ran.stderr));
    assert!(ran.status.success() && !shown.contains("enabled = true"), "{shown}{said}");
    assert!(said.contains("write the line [chaos], and below it enabled = true"), "{said}");
    assert!(said.contains("write the line [worker], and below it its keys: slots,"), "{said}");
}

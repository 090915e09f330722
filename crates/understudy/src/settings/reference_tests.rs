//! Generates `docs/reference/settings.md` from the rows of the settings.

use protocol::shared_settings::{OTHER_KEYS, RETENTION_KEYS};
use tests::reference::{Explanation, Page, link, markdown};

use super::node_rows::NodeRows;
use super::row::{Row, Table as _};
use super::services::{ClientWebRows, LogdbRows};
use super::tests::{file, flags, refusal};
use super::{Role, read};

const INTRODUCTION: &str = "Each heading is a table of the TOML file: `worker.slots` is `slots` below `[worker]`. \
    A flag overrides its environment variable, which overrides the file. [Configuration](../configuration.md) \
    explains that, and how durations and sizes are written. A setting without a default is unset or empty.";
const ABOUT_SHARED: &str = "Where a key is marked with †, the leader's value applies to the whole cluster, so give \
    every node the same. `understudy status` names the settings that differ.";

/// What the rows of a table do not say.
const NOTES: [(&str, &str); 9] = [
    ("isolation", "See [Isolation](../isolation.md)."),
    ("limits", "See [Limits for each person](../limits.md)."),
    ("lab", "For [ZeroMQ clients and workers](../zeromq.md)."),
    (
        "recodex",
        "The [ReCodEx](../recodex.md) ports are closed unless one of these keys is set, or the default file exists \
         and is valid.",
    ),
    ("share", "See [Events](../events.md)."),
    (
        "retention",
        "Finished jobs are deleted beyond the first of the limits `days`, `count` and `bytes`. If nodes have \
         different values, the highest applies.",
    ),
    ("files", "See [Files](../files.md)."),
    ("webhooks", "See [Webhooks](../webhooks.md)."),
    ("alerts", "See [Alerts](../alerts.md)."),
];

/// The rows without those that only tests use.
fn public(mut rows: Vec<&'static Row>) -> Vec<&'static Row> {
    rows.retain(|row| table_of(row) != "test");
    rows
}

fn table_of(row: &Row) -> &'static str {
    row.key.split('.').next().unwrap()
}

fn explanation(row: &Row) -> Explanation {
    let mut paragraphs = row.paragraphs();
    let mut explanation = Explanation::of_help(&paragraphs.next().unwrap());
    assert!(!explanation.meaning.is_empty(), "the row of {} needs a comment", row.key);
    explanation.meaning.push('.');
    for paragraph in paragraphs {
        explanation.meaning += &format!(" {}", markdown(&paragraph));
    }
    let is_switch = row.flags.first().is_some_and(|flag| flag.is_require_equals_set());
    if is_switch && explanation.default.is_empty() {
        explanation.default = "false".to_string();
    }
    explanation
}

fn cells(row: &Row) -> [String; 4] {
    let is_shared =
        OTHER_KEYS.contains(&row.key) || RETENTION_KEYS.contains(&row.key) || table_of(row) == "limits";
    let key = format!("`{}`{}", row.key, if is_shared { " †" } else { "" });
    let mut names: Vec<String> = row.flags.iter().map(|flag| flag.get_long().unwrap().to_string()).collect();
    names.extend(row.global_flag.map(|id| id.replace('_', "-")));
    let mut ways = Vec::new();
    for name in names {
        ways.push(format!("`--{name}`"));
        ways.push(format!("`UNDERSTUDY_{}`", name.to_uppercase().replace('-', "_")));
    }
    let Explanation { meaning, default } = explanation(row);
    [key, meaning, default, ways.join(" ")]
}

fn add_table(page: &mut Page, rows: &[&Row], table: &str) {
    let mut lines = Vec::new();
    for row in rows.iter().filter(|row| table_of(row) == table) {
        lines.push(cells(row));
    }
    page.table(["Key", "Meaning", "Default", "Flag and variable"], &lines);
}

/// Adds the section of a process that runs beside the nodes, and whose own table has its name.
fn add_service(page: &mut Page, name: &str, rows: &[&Row]) {
    page.heading(2, name);
    let mut shared = Vec::new();
    for row in rows.iter().filter(|row| table_of(row) != name) {
        shared.push(format!("`{}`", row.key));
    }
    page.text(&format!(
        "Only [`understudy {name}`](commands.md#{name}) reads this table. It also reads {}.",
        shared.join(", ")
    ));
    add_table(page, rows, name);
}

#[test]
fn the_reference_of_the_settings_is_up_to_date() {
    let rows = public(NodeRows::rows());
    let mut tables: Vec<&str> = rows.iter().map(|row| table_of(row)).collect();
    tables.dedup();
    let mut page = Page::new("Settings");
    page.text(INTRODUCTION);
    page.text(ABOUT_SHARED);
    let mut links = Vec::new();
    for table in tables.iter().chain(&["client-web", "logdb"]) {
        links.push(link(&format!("`{table}`"), table));
    }
    page.text(&links.join(" · "));
    for table in tables {
        page.heading(2, table);
        if let Some((_, note)) = NOTES.iter().find(|(name, _)| *name == table) {
            page.text(note);
        }
        add_table(&mut page, &rows, table);
    }
    add_service(&mut page, "client-web", &public(ClientWebRows::rows()));
    add_service(&mut page, "logdb", &public(LogdbRows::rows()));
    page.check("settings.md", "the definitions of the settings");
}

#[test]
fn a_default_that_a_comment_names_changes_nothing_when_it_is_set() {
    // The settings contain the path of their file, so all texts go into the same one.
    let file = file("");
    let settings_with = |text: &str| {
        std::fs::write(file.path(), text).unwrap();
        let settings = read(&flags(&["-c", file.path().to_str().unwrap()]), Role::Master);
        let mut settings = settings.unwrap_or_else(|failure| panic!("{text}: {}", failure.message));
        // It repeats the keys that are set, for the nodes that join.
        settings.shared_toml.clear();
        format!("{settings:?}")
    };
    for row in public(NodeRows::rows()) {
        let default = explanation(row).default;
        let is_value = !default.is_empty() && default != "none" && !default.contains([' ', ',', '$', '\\']);
        if !is_value {
            continue;
        }
        let is_bare = default.parse::<u64>().is_ok() || default.parse::<bool>().is_ok();
        let value = if is_bare { default } else { format!("{default:?}") };
        // Any key of ReCodEx opens its ports, and any key of its logger makes the log file.
        let base = match row.key {
            "recodex.logger.file" => "recodex.logger.rotations = 3",
            key if key.starts_with("recodex.") => "recodex.logger.file = '/var/log/recodex/broker'",
            _ => "",
        };
        assert_eq!(
            settings_with(&format!("{base}\n{} = {value}", row.key)),
            settings_with(base),
            "{}",
            row.key
        );
    }
}

#[test]
fn the_comment_of_a_row_that_is_a_table_names_all_its_keys() {
    for (key, table) in [("class", "class.a"), ("limits.default", "limits.default")] {
        let row = NodeRows::rows().into_iter().find(|row| row.key == key).unwrap();
        let refusal = refusal(&format!("[{table}]\nno_such_key = 1\n"));
        let (_, known) = refusal.split_once("choose from ").unwrap();
        for name in known.split(", ") {
            assert!(row.comment.contains(&format!("`{name}`")), "{key} lacks {name}");
        }
    }
}

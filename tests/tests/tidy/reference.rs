//! Generates the pages of `docs/reference` that need only the sources and `openapi.json`. The unit tests of the
//! program generate those of commands and settings.

mod constants;
mod http;
mod job_fields;
mod limits;
mod metrics;
mod schemas;

use std::collections::BTreeSet;

use tests::source::root;

#[test]
fn the_manual_lists_the_code_of_each_warning() {
    let page = std::fs::read_to_string(root().join("docs/warnings.md")).expect("the page can be read");
    let listed: BTreeSet<&str> =
        page.lines().filter_map(|line| line.strip_prefix("| `")?.split('`').next()).collect();
    assert_eq!(listed, protocol::WarningCode::NAMES.iter().copied().collect());
}

//! Warns of settings in the file of `--config` that `up` sets by itself.

use std::path::Path;

use client_cli::output;

use super::plan::Plan;
use crate::settings;

/// Prints a warning for each such setting.
pub(super) fn warn(file: &Path, plan: &Plan) {
    let master = &plan.nodes[0];
    let args = [&master.args[..], &master.restart_args].concat();
    for (key, value) in settings::replaced_by_flags(file, &args) {
        let why = match key {
            "node.listen" => {
                "up listens on 127.0.0.1, from --port on; for other addresses use `understudy master`".into()
            }
            "node.name" | "cluster.join" => "up sets it for each node".into(),
            "node.data" => "use --dir".into(),
            "chaos.enabled" => "use --no-chaos".into(),
            _ if key.ends_with("_port") => "use --port".into(),
            _ => format!("up sets it to {value}"),
        };
        output::print_notice(&output::safe(&format!("warning: {}: {key} is ignored: {why}", file.display())));
    }
}

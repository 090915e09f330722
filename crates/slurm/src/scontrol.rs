//! What `scontrol show` prints.

use std::collections::BTreeSet;

use jiff::ZonedDateTime;
use protocol::WarningCode;

use crate::array::MAX_TASKS;
use crate::format::printable;
use crate::launch::{Allocation, Launch, default_output};
use crate::options::{Syntax, items, split};
use crate::record::{Record, label, time};
use crate::request::KILL_GRACE_SECONDS;
use crate::squeue::ENDED_SECONDS;
use crate::values::duration;
use crate::{ignored, warning_text};

pub(crate) const CLUSTER_NAME: &str = "understudy";
/// Most names in a list of hosts.
const MAX_HOSTS: usize = 65_536;

/// The options of `scontrol`.
pub const SCONTROL: Syntax = Syntax {
    known: &["o,oneliner"],
    ignored: &["M,clusters= d,details Q,quiet"],
    operands: "show job [ID] | show config | show hostnames [LIST] | hold ID | release ID | requeue ID | update KEY=VALUE…",
    starts_program: false,
};

/// `show config`: the settings that tools ask for.
#[must_use]
pub fn config() -> String {
    let settings = [
        ("ClusterName", CLUSTER_NAME.into()),
        ("KillWait", format!("{KILL_GRACE_SECONDS} sec")),
        ("MaxArraySize", MAX_TASKS.to_string()),
        ("MinJobAge", format!("{ENDED_SECONDS} sec")),
    ];
    settings.map(|(name, value)| format!("{name:23} = {value}\n")).concat()
}

/// `show hostnames`: expands `a[08-10],b`.
#[must_use]
pub fn hostnames(list: &str) -> Option<String> {
    let mut all = Vec::new();
    for mut rest in items(list) {
        let mut names = vec![String::new()];
        while let Some((before, after)) = rest.split_once('[') {
            let (ranges, after) = after.split_once(']')?;
            let mut numbers = Vec::new();
            for (first, last) in ranges.split(',').map(|range| split(range, '-')) {
                let range = first.parse::<u32>().ok()?..=last.unwrap_or(first).parse().ok()?;
                let width = usize::from(u8::try_from(first.len()).ok().filter(|_| !range.is_empty())?);
                numbers.extend(range.take(MAX_HOSTS + 1).map(|number| format!("{number:0width$}")));
                if all.len() + names.len() * numbers.len() > MAX_HOSTS {
                    return None;
                }
            }
            names = names
                .iter()
                .flat_map(|name| numbers.iter().map(move |number| format!("{name}{before}{number}")))
                .collect();
            rest = after;
        }
        all.extend(names.iter().map(|name| format!("{name}{rest}\n")));
    }
    (!all.is_empty()).then(|| all.concat())
}

/// The names in the value of `--nodelist` or `--exclude`. `None` also for the path of a file, which must be read first.
#[must_use]
pub fn hosts(list: &str) -> Option<BTreeSet<String>> {
    if list.contains('/') {
        return None;
    }
    let names = hostnames(&list.replace(char::is_whitespace, ","))?;
    Some(names.lines().map(String::from).collect())
}

/// The warning of a job that waits because no node has its folder.
#[must_use]
pub fn folder_warning(folder: &str) -> api_types::Warning {
    let text =
        format!("no node has the folder {folder}, so the job waits; use a folder that the nodes share");
    WarningCode::Unsatisfiable.with(text).into()
}

/// `show job`.
#[must_use]
pub fn job(job: &Record, is_one_line: bool, now: &ZonedDateTime) -> String {
    let launch = Launch { name: job.name(), user: job.user(), ..Launch::default() };
    let allocation =
        Allocation { launch, number: job.number, task: job.task, host: job.node("%N"), restarts: 0 };
    let folder = job.job.workdir.as_deref().unwrap_or_default();
    let path = |pattern: &str| match allocation.file_name(pattern, None, 0) {
        name if name.starts_with('/') => name,
        name => format!("{folder}/{name}"),
    };
    let output = job.label("output", default_output(job.task.is_some()));
    let task = job.task.map(|task| format!(" ArrayJobId={} ArrayTaskId={}", task.array, task.index));
    let [submitted, start, end] =
        [job.submitted(), job.start(), job.expected_end()].map(|at| time(at, now, "Unknown"));
    let mut lines = vec![
        format!("JobId={}{} JobName={}", job.number, task.unwrap_or_default(), job.name()),
        format!(
            "UserId={} Account={} QOS={}",
            job.user(),
            job.label("account", "(null)"),
            job.label("qos", "normal")
        ),
        format!("JobState={} Reason={}", job.state().0, job.reason()),
        format!(
            "Restarts={} ExitCode={}",
            job.job.attempts.len() - usize::from(job.attempt().is_some()),
            job.exit()
        ),
        format!("RunTime={} TimeLimit={}", duration(job.seconds(now)), job.limit(0, duration)),
        format!("SubmitTime={submitted} StartTime={start} EndTime={end}"),
        format!("Partition={} NodeList={}", job.partition(), job.node("(null)")),
        format!("NumNodes=1 NumCPUs={} MinMemoryNode={}", job.cpus(), job.memory()),
        format!("WorkDir={folder}"),
        format!("StdErr={}", path(&job.label("error", &output))),
        format!("StdOut={}", path(&output)),
    ];
    let mut warnings = ignored::of_label(&job.label(label::IGNORED, ""));
    warnings.extend(job.job.warnings.iter().cloned());
    if let Some(advice) = &job.folder_advice {
        warnings.push(WarningCode::Unsatisfiable.with(advice).into());
    } else if job.lacks_folder {
        warnings.push(folder_warning(folder));
    }
    if !warnings.is_empty() {
        let texts: Vec<String> = warnings.iter().map(warning_text).collect();
        lines.push(format!("AdminComment=warning: {}", texts.join(" warning: ")));
    }
    let (between, end) = if is_one_line { (" ", "\n") } else { ("\n   ", "\n\n") };
    lines.iter().map(|line| printable(line)).collect::<Vec<_>>().join(between) + end
}

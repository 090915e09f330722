//! `restore`: checks a backup and says what it holds, or makes the data folder of a new cluster of it.

use std::fs::File;
use std::io::{self, IsTerminal as _, Read};
use std::path::{Path, PathBuf};

use clap::Args;
use client_cli::exit::{Exit, Failure, Outcome};
use client_cli::output::{self, quoted};
use http_service::invitation::invitation_id;
use protocol::people::Grant;
use storage::{BackupError, BackupSummary, DiskError, PreventedRepeats, RecoveryError, RecoveryPlan};
use text::counted;

use super::folder_owner::FolderOwner;
use crate::commands::setup::machine;

/// Most jobs, schedules, people or invitations that a message lists.
const LISTED: usize = 20;
/// What people must do after their cluster has got another certificate authority.
pub(crate) const NEW_LOGINS: &str = "each person logs in again with the line that `understudy invite --user NAME` prints, and keeps role and jobs";

/// The backup, and where it goes.
#[derive(Clone, Debug, Args)]
pub(crate) struct RestoreFlags {
    /// File that `understudy backup` has written, or - for standard input
    #[arg(value_name = "FILE")]
    backup: PathBuf,
    /// New or empty data folder to restore into; without this flag, only check the backup
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
    /// Pass the check even if stored files or finished jobs are missing
    #[arg(long, conflicts_with = "data")]
    partial: bool,
}

pub(crate) fn run(flags: &RestoreFlags, json: bool) -> Outcome {
    let backup = &flags.backup;
    let Some(data) = &flags.data else { return check(backup, flags.partial, json) };
    let summary = into_folder(backup, data)?;
    if json {
        return print_json(&summary, "data", data).map(|()| Exit::Ok);
    }
    output::line(&format!("restored into {}: {}", data.display(), describe(&summary)))?;
    missing_key(&summary).inspect(|text| output::print_notice(text));
    output::print_notice(&next_steps(&summary, data));
    Ok(Exit::Ok)
}

fn check(backup: &Path, may_be_partial: bool, json: bool) -> Outcome {
    let summary = storage::check_backup(open(backup)?, beside(backup).as_deref())
        .map_err(|error| unusable(backup, &error))?;
    let gaps = gaps(backup, &summary);
    if json {
        print_json(&summary, "file", backup)?;
    } else {
        let verdict = if gaps.is_empty() { "whole" } else { "incomplete" };
        output::line(&format!("{} is {verdict}: {}", shown(backup), describe(&summary)))?;
    }
    missing_key(&summary).inspect(|text| output::print_notice(text));
    if !gaps.is_empty() && !may_be_partial {
        return Err(Failure::error(format!(
            "{}\nThe rest can be restored. If the backup was made with --no-files or --partial, check it with --partial",
            gaps.join("\n")
        )));
    }
    if !json && io::stderr().is_terminal() {
        output::print_notice(&format!(
            "nothing was changed. To restore it for a node: understudy restore {0} --data DIR\n\
             To start a cluster on this machine from it: understudy up --restore {0} --dir DIR\n\
             To set up the first of several machines from it: understudy init --from {0}",
            word(backup)
        ));
    }
    Ok(Exit::Ok)
}

/// Says that the secrets in a backup need a key that it lacks. `None` if it has no secrets.
pub(crate) fn missing_key(summary: &BackupSummary) -> Option<String> {
    let head = &summary.head;
    if head.secrets == 0 {
        return None;
    }
    let file = head.secrets_key_file.as_deref().unwrap_or("the file of secrets.key_file");
    Some(output::safe(&format!(
        "the backup lacks the key for its {}: a restore also needs a copy of {file} from the node {}",
        counted(head.secrets, "secret"),
        head.node
    )))
}

/// A message for each kind of data that a backup lacks.
fn gaps(backup: &Path, summary: &BackupSummary) -> Vec<String> {
    let mut gaps = Vec::new();
    if let missing @ 1.. = summary.totals.missing_jobs {
        gaps.push(format!("the backup lacks {}", counted(missing, "finished job")));
    }
    if let missing @ 1.. = summary.totals.missing_files {
        let folder = super::backup::FILES_FOLDER;
        let hint = match beside(backup) {
            Some(path) if path.is_dir() => format!("missing or damaged in {}", path.display()),
            Some(_) => format!("a backup that was written into a folder needs {folder}/ next to it"),
            None => format!("{folder}/ is only found if the backup is given as a file"),
        };
        gaps.push(format!("the backup lacks {} ({hint})", counted(missing, "stored file")));
    }
    gaps
}

fn listed(names: &[String]) -> String {
    let lines: String = names.iter().take(LISTED).map(|name| format!("\n  {}", output::safe(name))).collect();
    if names.len() > LISTED { format!("{lines}\n  and {} more", names.len() - LISTED) } else { lines }
}

/// Lists who has access after a restore, because some may have lost it since the backup.
fn report_access(summary: &BackupSummary) {
    let people: Vec<String> =
        summary.people.iter().map(|(name, person)| format!("{name} ({})", person.role)).collect();
    if !people.is_empty() {
        output::print_notice(&format!(
            "warning: the people of the backup and their tokens are valid again, also those who were removed since:{}\n\
             to see all: understudy people list; to remove one: understudy people remove NAME",
            listed(&people)
        ));
    }
    let mut invitations = Vec::new();
    for (hash, invitation) in &summary.invitations {
        if invitation.expires_ms <= system::clock::wall_ms() {
            continue;
        }
        let invited = match &invitation.grant {
            Grant::Nodes => "machines".to_string(),
            Grant::EphemeralNodes => "ephemeral nodes".to_string(),
            Grant::Login { name, role } => format!("{name} ({role})"),
        };
        let until = output::local_time(Some(&text::text_of_time(invitation.expires_ms)));
        invitations.push(format!("{} for {invited}, until {until}", invitation_id(hash)));
    }
    if !invitations.is_empty() {
        output::print_notice(&format!(
            "warning: the invitations of the backup are open again, also those that were used or withdrawn since:{}\n\
             to see all: understudy invite --list; to withdraw one: understudy invite --withdraw ID",
            listed(&invitations)
        ));
    }
}

fn report_prevented(prevented: &PreventedRepeats) {
    for (jobs, done, undo) in
        [(&prevented.held_jobs, "held", "release"), (&prevented.cancelled_jobs, "cancelled", "retry")]
    {
        if !jobs.is_empty() {
            output::print_notice(&format!(
                "{done} {} that may have run since the backup:{}\nto run one that has not: understudy {undo} ID",
                counted(jobs.len() as u64, "at-most-once job"),
                listed(jobs)
            ));
        }
    }
    if !prevented.skipping_schedules.is_empty() {
        output::print_notice(&format!(
            "at-most-once schedules do not catch up on times before the restore:{}\nto run one now: understudy schedule run NAME",
            listed(&prevented.skipping_schedules)
        ));
    }
}

/// Restores a backup into a data folder.
pub(crate) fn into_folder(backup: &Path, data: &Path) -> Result<BackupSummary, Failure> {
    let (source, owner) = (open(backup)?, FolderOwner::of(data));
    let restored = storage::restore(source, beside(backup).as_deref(), data).map_err(|error| match error {
        BackupError::HoldsNode(_) => Failure::error(holds_node(data, &owner)),
        BackupError::NotEmpty { .. } if data.join("master/data").exists() => Failure::error(format!(
            "{} holds a cluster of `understudy up`, and a backup is never merged into a cluster. Stop that one, and start \
             from the backup in a new folder: understudy up --restore {} --dir NEW",
            data.display(),
            word(backup)
        )),
        BackupError::NotEmpty { .. } => Failure::error(format!("{error}; a restore needs a new or empty folder")),
        BackupError::Disk(_) | BackupError::History(_) => {
            Failure::error(format!("restoring into {}: {error}", data.display()))
        }
        _ => unusable(backup, &error),
    })?;
    owner.restore_after_writing()?;
    // The folder has the payloads and passwords of jobs now, whatever its mode was.
    let private = system::folders::keep_private(data);
    private.map_err(|error| Failure::error(format!("closing {} to other users: {error}", data.display())))?;
    gaps(backup, &restored).iter().for_each(|gap| output::print_notice(&format!("warning: {gap}")));
    if restored.totals.missing_files > 0 {
        output::print_notice("open jobs that need a missing file wait until it is sent again");
    }
    restored.prevented.iter().for_each(report_prevented);
    report_access(&restored);
    if restored.had_alerts {
        output::print_notice(
            "warning: alerts are off in the restored cluster; to turn them on: understudy alert set",
        );
    }
    Ok(restored)
}

/// The folder with the stored files of the backups in one folder.
fn beside(backup: &Path) -> Option<PathBuf> {
    Some(
        backup
            .canonicalize()
            .ok()
            .filter(|_| backup != Path::new("-"))?
            .with_file_name(super::backup::FILES_FOLDER),
    )
}

fn open(backup: &Path) -> Result<Box<dyn Read>, Failure> {
    if backup == Path::new("-") {
        return match io::stdin().is_terminal() {
            true => {
                Err(Failure::usage("standard input is a terminal; name the file: understudy restore FILE"))
            }
            false => Ok(Box::new(io::stdin())),
        };
    }
    if backup.is_dir() {
        let text = format!("{0} is a folder; name one backup in it: ls {1}", backup.display(), word(backup));
        return Err(Failure::usage(text));
    }
    match File::open(backup) {
        Ok(file) => Ok(Box::new(file)),
        Err(error) => Err(Failure::error(format!("reading {}: {error}", backup.display()))),
    }
}

fn unusable(backup: &Path, error: &BackupError) -> Failure {
    Failure::error(format!("{} cannot be restored: {error}", shown(backup)))
}

/// Says whose folder it is, and what to do instead.
fn holds_node(data: &Path, owner: &FolderOwner) -> String {
    let holds = match storage::would_recover(data) {
        Ok(RecoveryPlan::Begin(node)) => {
            let (name, jobs) = (output::safe(&node.name), counted(node.open_jobs, "open job"));
            format!("holds node {name} of cluster {} with {jobs}", node.identity.cluster)
        }
        Err(RecoveryError::Disk(DiskError::Locked { .. })) => "belongs to a node that is running".to_string(),
        _ => "holds the data of a node".to_string(),
    };
    // The refusal matters more than the owner of a lock file.
    let _ = owner.restore_after_reading();
    format!(
        "{} {holds}; a restore needs an empty folder, because a backup is never merged into a cluster. To go back to this backup, \
         stop all nodes, set the folder of each aside, and restore again:\n  understudy repair --data {} --yes",
        data.display(),
        word(data)
    )
}

fn next_steps(summary: &BackupSummary, data: &Path) -> String {
    let head = &summary.head;
    let file = machine::file_of_data(data);
    let mut text = match &file {
        Some(file) => format!(
            "start this machine's node: {}\n\
             It is the only member of a new cluster. On each other machine, set the data aside with `understudy repair`, \
             and run `understudy join HOST:PORT` with the address of this one",
            machine::command(file, "join")
        ),
        None => format!(
            "start a node on it, with your usual settings: understudy master --data {}\n\
             It is the only member of a new cluster. Other nodes join it with empty folders",
            word(data)
        ),
    };
    if file.is_none() && !summary.people.is_empty() {
        text += &format!(
            "\nsaved logins work only if the node has the old ca.pem and ca.key. Otherwise, {NEW_LOGINS}"
        );
    }
    if let Some(work) = continuing_work(summary) {
        let how = match &file {
            Some(file) => format!("set worker.slots = 0 and remove webhooks.allow in {}", file.display()),
            None => "start it with --slots 0 and without webhooks.allow".to_string(),
        };
        text += &format!("\nwhen it starts, {work} go on; to look around only, {how}");
    }
    if head.level < protocol::LEVEL {
        text += &format!(
            "\nthe data is that of version {}. To go back to that version, start its program on the folder: \
             once this program has run there, the older one refuses the data",
            protocol::level::version(head.level)
        );
    }
    text
}

/// The jobs and schedules that go on when the restored cluster starts, if there are any.
pub(crate) fn continuing_work(summary: &BackupSummary) -> Option<String> {
    let stopped =
        summary.prevented.as_ref().map_or(0, |jobs| jobs.held_jobs.len() + jobs.cancelled_jobs.len());
    let open_jobs = summary.head.open_jobs.saturating_sub(stopped as u64);
    let schedules = summary.head.schedules;
    if open_jobs + schedules == 0 {
        return None;
    }
    Some(format!("{} and {}", counted(open_jobs, "open job"), counted(schedules, "schedule")))
}

/// What a backup holds, in one line.
pub(crate) fn describe(summary: &BackupSummary) -> String {
    let BackupSummary { head, totals, bytes, .. } = summary;
    let missing = match totals.missing_jobs {
        0 => String::new(),
        count => format!(" ({count} more are missing)"),
    };
    let files = match (head.files, totals.missing_files) {
        (0, _) => String::new(),
        (files, 0) => format!(", {} of {}", counted(files, "stored file"), output::size(head.files_bytes)),
        (files, missing) => format!(", {} of {}", files - missing.min(files), counted(files, "stored file")),
    };
    format!(
        "{}, {}{missing}{files} and {} of cluster {} at {}, version {}, {}",
        counted(head.open_jobs, "open job"),
        counted(totals.ended_jobs, "finished job"),
        counted(head.schedules, "schedule"),
        output::safe(&head.cluster),
        output::local_time(Some(&text::text_of_time(head.made_ms))),
        protocol::level::version(head.level),
        output::size(*bytes)
    )
}

/// Prints what a backup holds, and a path under this name.
pub(crate) fn print_json(summary: &BackupSummary, name: &str, path: &Path) -> Result<(), Failure> {
    let mut json = api_types::to_json(summary);
    json[name] = path.to_string_lossy().into();
    output::json(&json)
}

fn shown(backup: &Path) -> String {
    if backup == Path::new("-") { "standard input".to_string() } else { backup.display().to_string() }
}

fn word(path: &Path) -> String {
    quoted(&path.to_string_lossy())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A backup of format 1, which every later version must read.
    const FORMAT_1: &[u8] = include_bytes!("../../../../../tests/fixtures/backup-1.tar");

    #[test]
    fn a_backup_of_format_1_is_restored_also_after_an_interrupted_restore() {
        let folder = tempfile::tempdir().unwrap();
        for left in ["restoring.part/archive", "log", "snap"] {
            std::fs::create_dir_all(folder.path().join(left)).unwrap();
            std::fs::write(folder.path().join(left).join("half"), "written").unwrap();
        }
        let summary = storage::restore(FORMAT_1, None, folder.path()).unwrap();
        assert!(describe(&summary).starts_with("1 open job, 4 finished jobs and 1 schedule of cluster"));
        let Ok(RecoveryPlan::Begin(node)) = storage::would_recover(folder.path()) else { panic!("no node") };
        assert_eq!((node.open_jobs, node.members.len(), node.epoch), (1, 0, 2));
        assert!(!folder.path().join("restoring.part").exists() && !folder.path().join("snap/half").exists());
    }

    #[test]
    fn a_backup_of_format_2_is_restored_with_its_stored_file() {
        let folder = tempfile::tempdir().unwrap();
        let backup = include_bytes!("../../../../../tests/fixtures/backup-2.tar");
        let summary = storage::restore(&backup[..], None, folder.path()).unwrap();
        assert!(
            describe(&summary).starts_with("0 open jobs, 2 finished jobs, 1 stored file"),
            "{}",
            describe(&summary)
        );
        let stored =
            folder.path().join("files/cd3936bde90610780890c42daf26b8810bbb97503784864d355a40f441a82c81");
        assert!(String::from_utf8_lossy(&std::fs::read(stored).unwrap()).contains("first line"));
    }

    #[test]
    fn a_backup_that_is_cut_or_changed_anywhere_is_refused() {
        // The step meets every place of a block in some member, and the ends of all blocks are added.
        for at in (0..FORMAT_1.len()).filter(|at| at % 7 == 0 || at % 512 == 0) {
            let cut = storage::check_backup(&FORMAT_1[..at], None).unwrap_err();
            assert!(matches!(cut, BackupError::Incomplete(_) | BackupError::Empty), "at {at}: {cut}");
            let mut changed = FORMAT_1.to_vec();
            changed[at] ^= 1 << (at % 8);
            let changed = storage::check_backup(changed.as_slice(), None).unwrap_err();
            assert!(
                matches!(changed, BackupError::Damaged { .. } | BackupError::NoBackup),
                "at {at}: {changed}"
            );
        }
        assert!(storage::check_backup([FORMAT_1, FORMAT_1].concat().as_slice(), None).is_err());
    }
}

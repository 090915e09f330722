//! `run`: submits a job, waits for its end, prints its output and exits with its exit code. A terminal shows the output while the
//! job runs. A pipe or a file gets only the output of the attempt that counts.

use std::io::IsTerminal as _;
use std::path::Path;
use std::time::Duration;

use api_types::{Job, Why};
use clap::Args;
use protocol::JobId;
use protocol::WarningCode;
use protocol::why::WhyCode;

use crate::requests::client::Client;
use crate::results::ends::{exit_of, print_failure, print_removed};
use crate::results::missing_file::MissingFile;
use crate::results::target::{ResultFiles, Target};
use crate::results::{follow, whole_output};
use crate::submission::job_flags::{JobFlags, StdinNotice, print_start, submit};
use crate::submission::on_interrupt::{self, InterruptFlags};
use crate::terminal::exit::{Failure, Outcome};
use crate::terminal::{interrupt, notes, output, warnings};

/// Time after which the user is told why a job has not started.
const WAIT_REASON_AFTER: Duration = Duration::from_secs(2);
/// Time between later questions about a job with files, and the reasons that are told, each once.
const FILE_REASON_EVERY: Duration = Duration::from_secs(5);
const FILE_REASONS: [WhyCode; 3] = [WhyCode::FileMissing, WhyCode::FileNoRoom, WhyCode::ResultNoRoom];
/// Time between two questions whether the node of a job installs its packages.
const INSTALLING_EVERY: Duration = Duration::from_secs(2);

/// A job to run.
#[derive(Debug, Args)]
pub struct RunFlags {
    #[command(flatten)]
    pub(crate) on_interrupt: InterruptFlags,
    #[command(flatten)]
    pub(crate) job: JobFlags,
}

/// Runs a job like a local program.
pub(crate) async fn run(client: &Client, flags: &JobFlags) -> Outcome {
    flags.check_class(client).await?;
    let submitted = submit(client, flags, StdinNotice::Print).await?;
    let id = crate::selection::lookup::parse_id(&submitted.id)?;
    let target = Target::current_folder(flags.options.files.sent());
    interrupt::waits_for(&[id]);
    notes::print(&format!("job {id}"));
    print_start(&submitted);
    let follows_output = !client.json && std::io::stdout().is_terminal();
    let ending = async {
        let followed = if follows_output { Some(follow::both_streams(client, id, None).await) } else { None };
        if let Some(Err(failure)) = &followed {
            notes::print(&format!("{}; the whole output follows when the job has ended", failure.message));
        }
        (followed, client.api.wait_for_end(id, None).await)
    };
    let (followed, ended) = tokio::select! {
        ended = ending => ended,
        never = explain_wait(client, flags, &submitted, id) => match never {},
    };
    let ended = ended?.unwrap_or(submitted);
    on_interrupt::finish().await;
    interrupt::has_ended(id);
    if !ended.has_succeeded() {
        // The id comes before what the job has printed.
        notes::print_kept();
    }
    if client.json {
        output::json(&ended)?;
    } else {
        if !matches!(followed, Some(Ok(()))) {
            let printed = whole_output::print(client, id, &ended).await;
            // A failed job has its own exit code, and the reader its message.
            match printed {
                Err(failure) if !ended.has_succeeded() => output::print_notice(&failure.message),
                printed => printed?,
            }
        }
        output::end_line()?;
        print_problems(&ended);
    }
    conclude(client, flags, &ended, target).await?;
    Ok(exit_of(&ended))
}

/// Prints the warnings of a job that has ended, and writes its files or says where they are.
pub(super) async fn conclude(
    client: &Client,
    flags: &JobFlags,
    ended: &Job,
    mut target: Target,
) -> Result<(), Failure> {
    warnings::print(&ended.warnings);
    if ended.has_succeeded() {
        target.add(client, ended, ResultFiles::of(client, ended, "").await?).await?;
        target.print_written();
        print_removed_files(ended);
    } else {
        if let Some(first) = ended.result.iter().flat_map(|result| result.files.iter().flatten()).next() {
            notes::print(&format!(
                "the job has left {}; to get its files: understudy output {} --files DIR",
                output::safe(&first.name),
                output::safe(&ended.id)
            ));
        }
        if let Some(hint) = flags.unsent_files() {
            notes::print(&hint);
        } else if let Some(file) = MissingFile::of(ended, Path::new(".")) {
            file.hint(client).await.inspect(|hint| notes::print(hint));
        }
    }
    Ok(())
}

/// Says why a job does not start, if it does not. Never returns.
pub(super) async fn explain_wait(client: &Client, flags: &JobFlags, submitted: &Job, id: JobId) -> ! {
    let knows_of_rights =
        submitted.warnings.iter().any(|warning| warning.is_caused_by(WhyCode::FolderClosed));
    let has_files = flags.options.files.has_files() || flags.options.after.has_inputs();
    tokio::select! {
        never = print_wait_reason(client, id, has_files, knows_of_rights) => never,
        never = print_installing(client, id), if submitted.packages.is_some() => never,
    }
}

/// Prints the reason if the job still waits after a while. A job with files can also wait later: for an input, or for room for its
/// result. `knows_of_rights`: the submission has warned that the node may not enter the job's folder. Never returns.
async fn print_wait_reason(client: &Client, id: JobId, has_files: bool, knows_of_rights: bool) -> ! {
    let (mut pause, mut said) = (WAIT_REASON_AFTER, Vec::new());
    loop {
        tokio::time::sleep(pause).await;
        let why = client.why::<Why>(id).await.unwrap_or_default();
        let kind = why.kind();
        let about_files = kind.filter(|kind| FILE_REASONS.contains(kind) && !said.contains(kind));
        let text = format!("the job {}", output::safe(&why.text));
        if kind == Some(WhyCode::FolderClosed) {
            // Not a note, because only the user can end this wait.
            if !knows_of_rights {
                warnings::warn(WarningCode::Unsatisfiable, text);
            }
        } else if about_files.is_some() || (pause == WAIT_REASON_AFTER && kind.is_some_and(is_delay)) {
            notes::print(&text);
        }
        said.extend(about_files);
        if !has_files {
            std::future::pending::<!>().await;
        }
        pause = FILE_REASON_EVERY;
    }
}

/// Whether a job is held up, and not going ahead or waiting as the user has asked.
fn is_delay(kind: WhyCode) -> bool {
    use WhyCode::{Cached, Ended, Held, Installing, ResultCopying, Running, Scheduled, Silent, Turn};

    !matches!(kind, Held | Scheduled | Turn | Running | Silent | Installing | ResultCopying | Cached | Ended)
}

/// Says once that the job waits for its packages, if it does. Never returns.
async fn print_installing(client: &Client, id: JobId) -> ! {
    loop {
        tokio::time::sleep(INSTALLING_EVERY).await;
        let Ok(job) = client.job(id).await else { continue };
        if job.progress.code.as_deref() == Some(WhyCode::Installing.name()) {
            notes::print("the job's node is installing its packages, and keeps them for later jobs");
            std::future::pending::<!>().await;
        }
        // Its program runs.
        if job.usage.is_some() {
            std::future::pending::<!>().await;
        }
    }
}

fn print_removed_files(job: &Job) {
    let has_warning = job.warnings.iter().any(|warning| warning.code == WarningCode::FilesDiscarded.name());
    if !has_warning && let Some(result) = &job.result {
        print_removed(&result.left_behind, false);
    }
}

/// Prints problems of the job to standard error.
fn print_problems(job: &Job) {
    // An attempt that another node took back before its start did not run.
    let times = job
        .attempts
        .iter()
        .filter(|attempt| attempt.reason.is_some() || attempt.state == "succeeded")
        .count();
    if times > 1 {
        notes::print(&format!("the job had {times} attempts; see: understudy job {}", output::safe(&job.id)));
    }
    print_failure(job, "job");
}

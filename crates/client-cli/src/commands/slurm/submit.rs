//! `sbatch`, and `srun` outside a job.

use std::fs::File;
use std::io::{self, IsTerminal as _, Read};

use api_types::{AcceptedBatch, Batch, Job, Warning};
use http_service::ApiRequest;
use protocol::WarningCode;
use protocol::limits::PAYLOAD_BYTES;
use slurm::dependency::{Dependencies, Parents};
use slurm::options::Options;
use slurm::record::Record;
use slurm::request::{self, Origin, Request, Work};
use slurm::selection::{Id, Selection};
use tokio::signal::unix::{SignalKind, signal};

use super::runner::Running;
use super::{about, ask, details, environment, host, mpi, print, queue, user};
use crate::requests::client::{Client, PATIENCE, new_key};
use crate::requests::routes;
use crate::results::{ends, follow, whole_output};
use crate::selection::lookup::parse_id;
use crate::submission::{client_fields, client_shell, stdin};
use crate::terminal::exit::{Exit, Failure, Outcome};
use crate::terminal::{output, warnings};

/// A job, or the batch of an array.
pub(super) struct Submitted {
    pub(super) id: String,
    pub(super) number: u64,
    is_array: bool,
    /// Those of the answer.
    warnings: Vec<Warning>,
    folder: String,
}

pub(super) fn sbatch(typed: &Options) -> Outcome {
    slurm::sbatch::check_one_node(typed)?;
    let (name, script) = match (typed.text("wrap"), typed.operands.first()) {
        (Some(_), Some(_)) => return Err(Failure::error("--wrap and a script exclude each other.")),
        (Some(command), None) => ("wrap".into(), format!("#!/bin/sh\n{command}\n").into_bytes()),
        (None, Some(path)) => (base_name(path), File::open(path).and_then(read).map_err(about(path))?),
        (None, None) => ("sbatch".into(), read(io::stdin()).map_err(about("standard input"))?),
    };
    let options = slurm::sbatch::with_directives(typed.clone(), &script, &environment())?;
    let work = Work {
        name,
        script,
        arguments: typed.operands.iter().skip(1).cloned().collect(),
        step_input: None,
        is_interactive: false,
    };
    ask(async |client| {
        let submitted = submit(client, "sbatch", &options, &work).await?;
        if options.has("parsable") {
            print(&format!("{}\n", submitted.number))?;
        } else if !options.has("quiet") {
            print(&format!("Submitted batch job {}\n", submitted.number))?;
        }
        warn_of_folder(client, "sbatch", &options, &submitted).await;
        if options.has("wait") { wait(client, &submitted).await } else { Ok(Exit::Ok) }
    })
}

fn base_name(path: &str) -> String {
    path.rsplit('/').next().unwrap_or(path).into()
}

fn read(source: impl Read) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    if source.take(PAYLOAD_BYTES as u64 + 1).read_to_end(&mut bytes)? > PAYLOAD_BYTES {
        return Err(io::Error::other(format!("it is larger than {}", output::size(PAYLOAD_BYTES as u64))));
    }
    Ok(bytes)
}

fn origin(client: &Client, options: &Options, group: Option<&Warning>) -> Result<Origin, Failure> {
    let folder = std::env::current_dir().map_err(about("the current folder"))?;
    let folder = folder.to_str().ok_or("its name is not UTF-8").map_err(about(&folder))?.into();
    let mut environment = environment();
    // In a chain of jobs, `PATH` would grow with each one.
    if let (Some(job), Some(path)) = (Running::around_this_process(), environment.get_mut("PATH")) {
        *path = path.replace(&format!("{}:", job.links().display()), "");
    }
    Ok(Origin {
        user: user(),
        host: host(),
        folder,
        umask: system::processes::umask(),
        client_shell: client_shell::current(client),
        environment,
        now: jiff::ZonedDateTime::now,
        unseen_warning: group
            .cloned()
            .filter(|warning| !shows_warnings(options) && !warnings::is_silenced(&warning.code)),
        warns_in_file: !shows_warnings(options) && !warnings::is_silenced(WarningCode::IgnoredOption.name()),
    })
}

/// Some tools take anything on standard error for a failure.
fn shows_warnings(options: &Options) -> bool {
    io::stderr().is_terminal() && !options.has("quiet")
}

fn warn(command: &str, options: &Options, all: &[Warning]) {
    for warning in all {
        if shows_warnings(options) && !warnings::is_silenced(&warning.code) {
            let text = format!("{command}: warning: {}", slurm::warning_text(warning));
            output::print_notice(&output::with_commands(&text));
        }
    }
}

async fn parents(client: &Client, options: &Options, name: &str) -> Result<Parents, Failure> {
    let dependencies = Dependencies::of(options)?;
    let named = queue::named(client, &dependencies.ids()).await;
    let named = named.map_err(|failure| about("--dependency")(failure.message))?;
    let mut same_name = Vec::new();
    if dependencies.is_singleton {
        same_name = queue::find(client, &Selection::open_of_name(name, &user())).await?;
    }
    Ok(dependencies.parents(&named, &same_name)?)
}

/// As in Slurm, a list of hosts with a `/` is the path of a file that has them. One that cannot be read stays as it is.
fn with_host_files(options: &Options) -> Options {
    let mut options = options.clone();
    for name in ["exclude", "nodelist"] {
        if let Some(path) = options.text(name).filter(|list| list.contains('/'))
            && let Ok(bytes) = File::open(path).and_then(read)
        {
            options.set(name, String::from_utf8_lossy(&bytes).trim().into());
        }
    }
    options
}

pub(super) async fn submit(
    client: &Client,
    command: &str,
    options: &Options,
    work: &Work,
) -> Result<Submitted, Failure> {
    let options = &with_host_files(options);
    let nodes =
        if request::depends_on_nodes(options)? { routes::reported(client).await? } else { Vec::new() };
    let group = client_shell::group_warning(client).await;
    let request = Request::new(options, work, &origin(client, options, group.as_ref())?, &nodes)?;
    warn(command, options, group.as_slice());
    warn(command, options, &request.ignored.all());
    warn(command, options, slurm::mpi::script_warning(&work.script).as_slice());
    let (is_array, key) = (request.is_array(), new_key()?);
    let folder = request.workdir().to_string();
    let parents = parents(client, options, request.name()).await?;
    let body = request.body(&parents, &key);
    let (id, number, released, mut warnings) = if is_array {
        let batch: AcceptedBatch = client_fields::send(client, "/api/v1/jobs/batch", &key, body).await?;
        (batch.batch.unwrap_or_default(), batch.first_number, batch.warning, batch.warnings)
    } else {
        let job: Job = client_fields::send(client, "/api/v1/jobs", &key, body).await?;
        (job.id, job.number, job.warning, job.warnings)
    };
    // Nodes before 0.5.0 send only the field `warning`.
    if warnings.is_empty() {
        warnings.extend(released.map(|text| Warning::from(WarningCode::Unsatisfiable.with(text))));
    }
    warn(command, options, &warnings);
    let number = number
        .ok_or_else(|| Failure::error(format!("{id} is submitted, but the answer lacks its number.")))?;
    Ok(Submitted { id, number, is_array, warnings, folder })
}

pub(super) async fn warn_of_folder(client: &Client, command: &str, options: &Options, submitted: &Submitted) {
    let code = WarningCode::Unsatisfiable.name();
    let is_told = submitted.warnings.iter().any(|warning| warning.is_about_folder(&submitted.folder));
    if shows_warnings(options)
        && !is_told
        && !warnings::is_silenced(code)
        && let Some(warning) = details::folder_warning(client, submitted.number, &submitted.folder).await
    {
        warn(command, options, &[warning]);
    }
}

/// Returns the highest exit code.
async fn wait(client: &Client, submitted: &Submitted) -> Outcome {
    if submitted.is_array {
        let path = format!("/api/v1/batches/{}?wait={}s", submitted.id, PATIENCE.as_secs());
        let request = || ApiRequest::get(&path).with_wait(PATIENCE).with_patience(2 * PATIENCE);
        while client.api.json::<Batch>(request()).await?.state == "running" {}
    } else {
        client.api.wait_for_end(parse_id(&submitted.id)?, None).await?;
    }
    let records = queue::named(client, &[Id { number: submitted.number, tasks: None }]).await?;
    // Also without a terminal, because the command fails anyway.
    if let Some(advice) = records.iter().find_map(|record| record.folder_advice.as_ref()) {
        output::print_notice(&format!("sbatch: error: {}", output::with_commands(advice)));
    }
    Ok(records.iter().map(Record::exit_code).max().map_or(Exit::Error, Exit::Job))
}

/// The job that runs `srun` with the same words.
pub(super) fn job_of_srun(typed: &[String]) -> Result<(Options, Work), Failure> {
    // As words, the variables reach the node whatever `--export` says.
    let words = [&slurm::variables::for_new_job(&environment())[..], typed].concat();
    let options = slurm::sbatch::SRUN.parse(&words)?;
    slurm::sbatch::check_one_node(&options)?;
    // With `--chdir`, only the node knows which program is meant.
    if !options.has("chdir") {
        mpi::check(&options, slurm::sbatch::tasks(&options)?.unwrap_or(1))?;
    }
    let has_input = stdin::source() == stdin::Source::Own && !options.has("input");
    let work = Work {
        name: base_name(&options.operands[0]),
        script: b"srun \"$@\"\n".to_vec(),
        arguments: words,
        step_input: Some(if has_input {
            read(io::stdin()).map_err(about("standard input"))?
        } else {
            Vec::new()
        }),
        is_interactive: options.has("pty") && io::stdin().is_terminal(),
    };
    Ok((options, work))
}

/// Submits that job, and passes its output on as `exec` does.
pub(super) async fn srun(client: &Client, options: &Options, work: &Work) -> Outcome {
    let listen = |kind| signal(kind).map_err(about("signals"));
    let submitted = submit(client, "srun", options, work).await?;
    let (mut interrupt, mut term) = (listen(SignalKind::interrupt())?, listen(SignalKind::terminate())?);
    let id = parse_id(&submitted.id)?;
    let attend = async {
        warn_of_folder(client, "srun", options, &submitted).await;
        let is_printed = io::stdout().is_terminal() && follow::both_streams(client, id, None).await.is_ok();
        let job = client
            .api
            .wait_for_end(id, None)
            .await?
            .ok_or_else(|| Failure::error("The job has not ended."))?;
        if !is_printed {
            whole_output::print(client, id, &job).await?;
        }
        warn_of_result("srun", options, &submitted, &job);
        print_failure("srun", submitted.number, &job);
        Ok(ends::exit_of(&job))
    };
    tokio::select! {
        outcome = attend => return outcome,
        _ = interrupt.recv() => {}
        _ = term.recv() => {}
    }
    client.post::<Job>(&format!("/api/v1/jobs/{id}/cancel")).await.map(|_| Exit::Interrupted)
}

/// Prints the warnings that a job has got since its submission.
pub(super) fn warn_of_result(command: &str, options: &Options, submitted: &Submitted, job: &Job) {
    let mut of_result = job.warnings.clone();
    of_result.retain(|warning| !submitted.warnings.contains(warning));
    warn(command, options, &of_result);
}

pub(super) fn print_failure(command: &str, number: u64, job: &Job) {
    if !job.has_succeeded() {
        let why = job.result.as_ref().and_then(|result| result.error.as_ref()).unwrap_or(&job.state);
        output::print_notice(&format!("{command}: error: job {number}: {}", output::with_commands(why)));
    }
}

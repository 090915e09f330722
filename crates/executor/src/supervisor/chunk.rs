//! The runner of a chunk (`understudy chunk-runner`). It is the program of that job, and does for each item what a node and its
//! supervisor do for a job: a new folder, a process group, separate streams, result files and retries.

mod containers;
mod folder;
mod process;
mod temporary;

use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, Error, Result, Write as _};
use std::os::unix::process::ExitStatusExt as _;
use std::process::ExitCode;
use std::time::{Duration, Instant, SystemTime};

pub use ::chunk::RUNNER;
use ::chunk::{ITEM_VARIABLE, Item, ItemEnd, OVERFLOW, Plan, Record, Retries};
use file_store::Tree;
use protocol::FailureReason;
use protocol::accounts::home_missing;
use protocol::chunk_rounds::{MOVES_VARIABLE, ROUND_VARIABLE};
use protocol::limits::OUTPUT_HEAD_BYTES;

use self::folder::ChunkFolder;
use self::process::{ItemProcess, pause};
use self::temporary::TemporaryFolders;
use super::docker::job::SupervisedJob;
use crate::os::search::is_program;
use crate::os::signals::Signals;
use crate::output::mask::SecretMask;
use crate::output::output_names::left_behind;
use crate::plan::control::failure;
use crate::plan::warnings::{files_discarded, processes_killed};
use crate::plan::{Program, Surroundings, own_variables, plan};

/// Shortest time between two lines of progress.
const PROGRESS_PAUSE: Duration = Duration::from_millis(250);
/// The exit code if an open item lacked its command. As for any job, the next attempt then goes to another node.
const NO_COMMAND: u8 = 127;

/// Runs the chunk whose payload is in the file that the only argument names. Succeeds if all items have.
pub fn main(mut args: impl Iterator<Item = OsString>) -> ExitCode {
    let result = args.next().ok_or_else(|| Error::other("it is started by a node")).and_then(|path| {
        let plan = Plan::parse(&fs::read(path)?).ok_or_else(|| Error::other("its payload is invalid"))?;
        ChunkRunner::new(&plan)?.run()
    });
    match result {
        Ok(code) => ExitCode::from(code),
        Err(error) => {
            let _ = writeln!(io::stderr(), "understudy: the chunk cannot run: {error}");
            ExitCode::FAILURE
        }
    }
}

struct ChunkRunner<'a> {
    plan: &'a Plan,
    folder: ChunkFolder,
    signals: Signals,
    around: Surroundings,
    temporary: TemporaryFolders,
    /// Set if items have the link for `docker`.
    docker: Option<SupervisedJob>,
    /// The number of this attempt of the job.
    job_attempt: u32,
    /// The same for [`Record::attempt`].
    recorded_attempt: Option<u32>,
    /// One more than the failures of each open item.
    first_round: u32,
    /// Whether retries are left to the next attempt of the job.
    moves: bool,
    /// The items that have their last record.
    done: usize,
    /// Those of them that have failed.
    failed: usize,
    mask: SecretMask,
    /// What is left of the job's output for whole records. Stand-ins have the rest.
    free_bytes: usize,
    overflow: Option<File>,
}

impl<'a> ChunkRunner<'a> {
    fn new(plan: &'a Plan) -> Result<Self> {
        let signals = Signals::new(nix::sys::signal::SIGTERM.into())?;
        let mut env = own_variables();
        let top = env.get("UNDERSTUDY_DIR").ok_or_else(|| Error::other("it is started by a node"))?.clone();
        let folder = ChunkFolder::open(top.as_ref(), plan)?;
        let temporary = TemporaryFolders::take_from(&mut env);
        for name in ["HOME", "UNDERSTUDY_DIR"] {
            if env.get(name) == Some(&top) {
                env.insert(name.into(), folder.own().to_string_lossy().into());
            }
        }
        env.remove("PWD");
        let docker = SupervisedJob::of_this_program();
        let attempt = env.get("UNDERSTUDY_ATTEMPT").and_then(|number| number.parse::<u32>().ok());
        let round = env.remove(ROUND_VARIABLE).and_then(|number| number.parse::<u32>().ok());
        Ok(Self {
            plan,
            folder,
            signals,
            temporary,
            job_attempt: attempt.unwrap_or(1),
            recorded_attempt: attempt.filter(|number| *number > 1 && round.is_some()),
            first_round: round.unwrap_or(1),
            moves: env.remove(MOVES_VARIABLE).is_some(),
            done: 0,
            failed: 0,
            mask: SecretMask::new(plan.secrets.iter().filter_map(|name| Some(env.get(name)?.as_str()))),
            around: Surroundings::of_chunk(env, docker.as_ref().map(|found| found.job.clone())),
            docker,
            free_bytes: OUTPUT_HEAD_BYTES,
            overflow: None,
        })
    }

    /// Runs all open items, and then those that are retried here, so that they share their pauses. Returns the exit code.
    fn run(mut self) -> Result<u8> {
        let (plan, mut shown_at) = (self.plan, Instant::now());
        let mut open = if self.first_round > 1 { self.resume()? } else { plan.items.iter().collect() };
        // The node is banned for all open items, so only if none of them could run here.
        let mut lack_command = true;
        for round in self.first_round.. {
            for item in std::mem::take(&mut open) {
                let mut record = self.attempt(item, round);
                if !self.is_retried(&record, round) {
                    self.finish(&record)?;
                } else if self.moves {
                    record.is_open = true;
                    lack_command &= Retries::lacks_command(record.exit_code);
                    self.print(&record)?;
                    open.push(item);
                } else {
                    // It shows why the item has failed if the chunk is stopped before the next attempt.
                    self.print_if_room(&record.to_bytes())?;
                    open.push(item);
                }
                pause(&self.signals, Duration::ZERO)?;
                if shown_at.elapsed() >= PROGRESS_PAUSE {
                    shown_at = Instant::now();
                    print_progress(self.done, plan.items.len())?;
                }
            }
            if open.is_empty() || self.moves {
                break;
            }
            pause(&self.signals, Duration::from_millis(plan.retries.pause_ms(round)))?;
        }
        self.folder.close();
        let failed = self.failed + open.len();
        if failed == 0 {
            return Ok(0);
        }
        writeln!(io::stderr(), "{failed} of {} failed", text::counted(plan.items.len() as u64, "item"))?;
        Ok(if lack_command && !open.is_empty() { NO_COMMAND } else { 1 })
    }

    /// Prints the records of the attempt before this one again, and returns the items that it has left open.
    fn resume(&mut self) -> Result<Vec<&'a Item>> {
        let records = Record::parse_all(&self.folder.take_earlier()?);
        let mut open = Vec::new();
        for item in &self.plan.items {
            let record =
                records.get(&item.number).ok_or_else(|| Error::other("an earlier record is missing"))?;
            if record.is_open {
                self.print(record)?;
                open.push(item);
            } else {
                self.finish(record)?;
            }
        }
        Ok(open)
    }

    fn is_retried(&self, record: &Record, round: u32) -> bool {
        let Some(reason) = record.reason else { return false };
        if self.moves {
            return self.plan.retries.covers_elsewhere(round, reason, record.exit_code);
        }
        self.plan.retries.covers(round, reason, record.exit_code)
    }

    /// Prints and counts the last record of an item.
    fn finish(&mut self, record: &Record) -> Result<()> {
        self.print(record)?;
        self.done += 1;
        self.failed += usize::from(record.end == ItemEnd::Failed);
        if let Some(error) = &record.error {
            writeln!(io::stderr(), "item {}: {error}", record.number)?;
        }
        Ok(())
    }

    fn attempt(&mut self, item: &Item, round: u32) -> Record {
        let mut record = Record { number: item.number, attempt: self.recorded_attempt, ..Record::default() };
        let attempt = self.job_attempt.saturating_add(round - self.first_round);
        self.around.fix("UNDERSTUDY_ATTEMPT", attempt.to_string());
        self.around.fix(ITEM_VARIABLE, item.number.to_string());
        if let Err(error) = self.run_item(item, round, &mut record) {
            fail(&mut record, FailureReason::Exit, format!("running it in its chunk: {error}"));
        }
        record
    }

    fn run_item(&mut self, item: &Item, round: u32, record: &mut Record) -> Result<()> {
        self.folder.prepare(item, round)?;
        self.temporary.empty()?;
        let start = match plan(&Program::of_item(&self.plan.script_of(item), item, is_program), &self.around)
        {
            Ok(start) => start,
            Err(error) => {
                fail(record, FailureReason::Exit, error);
                return Ok(());
            }
        };
        record.warnings.clone_from(&start.warnings);
        std::env::set_current_dir(self.folder.current())?;
        // A stop that came while the inputs were copied must not start the item.
        pause(&self.signals, Duration::ZERO)?;
        let began = Instant::now();
        let began_at = SystemTime::now();
        let exit = ItemProcess::start(&start, &self.folder.script(), &self.mask, &self.signals)?.wait()?;
        record.ms = u64::try_from(began.elapsed().as_millis()).unwrap_or(u64::MAX);
        // After a stop, the grace period is for the item's record, and the supervisor ends the containers.
        let docker = self.docker.as_ref().filter(|_| !self.signals.is_stopped());
        let memory_error = docker.and_then(|job| containers::end(job, &exit, began_at));
        record.exit_code = exit.status.code();
        record.truncated_from = exit.stdout.truncated.then_some(exit.stdout.output_bytes);
        record.stdout = exit.stdout.output.into();
        record.stderr = exit.stderr.output.into();
        record.warnings.extend(exit.killed.as_ref().map(processes_killed));
        if let Some(error) = memory_error {
            fail(record, FailureReason::Memory, error);
        } else if !self.signals.is_stopped() {
            match failure(exit.status.code(), exit.status.signal()) {
                Some((reason, error)) => fail(record, reason, error),
                None => record.end = ItemEnd::Succeeded,
            }
        }
        if let Some(error) = self.folder.keep_results(item, record) {
            fail(record, FailureReason::Exit, error);
        }
        if record.end == ItemEnd::Succeeded && item.outputs.is_empty() && record.stdout.is_empty() {
            record.warnings.extend(files_discarded(&record.left_behind));
        }
        if let Some(home) = self.around.missing_home.as_ref().filter(|_| !item.env.contains_key("HOME")) {
            let left = if self.plan.has_workdir {
                left_behind(&Tree::from(self.folder.own()), &[], &[])
            } else {
                record.left_behind.clone()
            };
            record.warnings.extend(home_missing(home, &left));
        }
        Ok(())
    }

    /// Prints a record, or moves it to the overflow file.
    fn print(&mut self, record: &Record) -> Result<()> {
        let bytes = record.to_bytes();
        if record.is_moved {
            return io::stdout().write_all(&bytes);
        }
        if self.print_if_room(&bytes)? {
            return Ok(());
        }
        let file = match &mut self.overflow {
            Some(file) => file,
            none => {
                none.insert(File::options().create(true).append(true).open(self.folder.top().join(OVERFLOW))?)
            }
        };
        file.write_all(&bytes)?;
        io::stdout().write_all(&record.stand_in().to_bytes())
    }

    fn print_if_room(&mut self, bytes: &[u8]) -> Result<bool> {
        let Some(free_bytes) = self.free_bytes.checked_sub(bytes.len()) else { return Ok(false) };
        self.free_bytes = free_bytes;
        io::stdout().write_all(bytes).map(|()| true)
    }
}

fn fail(record: &mut Record, reason: FailureReason, error: String) {
    record.end = ItemEnd::Failed;
    record.reason = Some(reason);
    record.error = Some(error);
}

fn print_progress(done: usize, total: usize) -> Result<()> {
    let share = text::text_of_milli((done * 1_000 / total) as u64);
    io::stderr().write_all(format!("::progress {share} {done} of {total} items\n").as_bytes())
}

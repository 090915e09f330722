//! Warnings: something was done that is probably not what the user meant. The manual lists them in `docs/warnings.md`.

use alloc::string::{String, ToString};

use serde::{Deserialize, Serialize};

/// From this level of the cluster on, jobs and results are stored with their warnings ([`crate::level`]).
pub const LEVEL: u16 = 4;

/// A warning as it is stored. Its code is text, so that a node can pass on one that only a newer node knows.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Warning {
    /// The name of a [`WarningCode`].
    pub code: String,
    /// Names the thing and the remedy.
    pub text: String,
}

/// Approximate size of these warnings in memory and in the log.
#[must_use]
pub fn weight_bytes(warnings: &[Warning]) -> usize {
    warnings.iter().map(|warning| warning.code.len() + warning.text.len() + size_of::<Warning>()).sum()
}

/// Whether a job has left this name only because a tool fills such a folder in `HOME`.
#[must_use]
pub fn is_cache(name: &str) -> bool {
    ["go", "nltk_data", "node_modules", "scikit_learn_data", "snap"].contains(&name)
}

macro_rules! codes {
    ($($(#[$doc:meta])* $variant:ident $name:literal,)*) => {
        /// What a warning is about. Users silence warnings by these names, so a released one must not change.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum WarningCode {
            $($(#[$doc])* $variant,)*
        }

        impl WarningCode {
            /// The names of all codes.
            pub const NAMES: &[&str] = &[$($name),*];
        }
    };
}

codes! {
    /// No present node could run the job, or a schedule could make none.
    Unsatisfiable "unsatisfiable",
    /// A built-in class gets files, which it does not read.
    FilesIgnored "files-ignored",
    /// An earlier result answers a job whose `workdir` was not compared.
    CacheWorkdir "cache-workdir",
    /// An earlier result was made in another environment of Python.
    CacheEnvironment "cache-environment",
    /// A retry starts although the job that it was to wait for has not succeeded.
    RetryWithoutParent "retry-without-parent",
    /// A retry by filter leaves out jobs that had failed because of others, whose parents it does not retry.
    RetrySkipped "retry-skipped",
    /// After a retry with changes, the results of a batch come from two versions.
    MixedResults "mixed-results",
    /// The final job of a batch has succeeded without the results that are retried.
    StaleFinal "stale-final",
    /// Jobs outside a retried batch have failed because of it, and are not retried with it.
    FailedDependents "failed-dependents",
    /// Jobs have depended on one whose retry is forced, and do not run again.
    StaleDependents "stale-dependents",
    /// A job takes its inputs from several jobs whose results have the same name, or several jobs write one file in a `workdir`.
    SameOutput "same-output",
    /// A requeued job has no folder in which a checkpoint would stay.
    RequeueLosesFiles "requeue-loses-files",
    /// The node of a running job has not confirmed its new time limit.
    LimitNotConfirmed "limit-not-confirmed",
    /// The ephemeral node of a running job ends before the job's new time limit.
    NodeEndsFirst "node-ends-first",
    /// An update by filter leaves out jobs that cannot have the changes.
    UpdateSkipped "update-skipped",
    /// A job of a schedule is made by hand while the previous one is open.
    ScheduleOverlap "schedule-overlap",
    /// A schedule skips its times, because its previous job does not end.
    ScheduleSkipped "schedule-skipped",
    /// A run of a schedule does not start.
    ScheduleWaits "schedule-waits",
    /// The last run of a schedule has failed, or its last time got no job.
    ScheduleFailed "schedule-failed",
    /// A job printed nothing and kept no file, and the files that it wrote are deleted.
    FilesDiscarded "files-discarded",
    /// Processes were killed that the program had left running.
    ProcessesKilled "processes-killed",
    /// The node lacks the interpreter that a script names.
    InterpreterMissing "interpreter-missing",
    /// A Python script that is a payload cannot import a module of the job's folder.
    ScriptImport "script-import",
    /// The node lacks the user's environment of Python.
    EnvironmentMissing "environment-missing",
    /// Under accounts, a job does not get the `PATH`, the group or the umask of the shell in which it was typed.
    LoginDiffers "login-differs",
    /// The home folder of a job's account is missing on its node, and the files that the job wrote there are deleted.
    HomeMissing "home-missing",
    /// A job succeeded in a `workdir` in which a failed attempt had run before.
    RepeatedInWorkdir "repeated-in-workdir",
    /// A job for the current folder runs in the folder that another machine has under that path.
    OtherFolder "other-folder",
    /// A folder among the inputs has a file that usually holds passwords or keys.
    SecretFile "secret-file",
    /// A link leads out of its folder.
    LinkOutside "link-outside",
    /// Sockets, pipes and devices are not sent.
    SpecialFile "special-file",
    /// An earlier result answers a job with a link whose target was not compared.
    CacheLink "cache-link",
    /// A retry gets an input as it was before an edit.
    OldInput "old-input",
    /// An input has another name in the job's folder.
    InputRenamed "input-renamed",
    /// An input was edited while its job ran.
    InputChanged "input-changed",
    /// A local file was renamed, because a result takes its place.
    LocalFileKept "local-file-kept",
    /// Modes and times of files are not kept.
    FileMetadata "file-metadata",
    /// The patterns of `--exclude` were applied, but the job does not keep them.
    ExcludeNotStored "exclude-not-stored",
    /// Jobs with different patterns get one folder.
    ExcludeDiffers "exclude-differs",
    /// A program that would read standard input does not get it.
    StdinNotPassed "stdin-not-passed",
    /// The name of a file is taken for a script, or a script for the name of a program.
    ScriptText "script-text",
    /// A script starts a program that the active environment has, and does not use that environment.
    EnvironmentIgnored "environment-ignored",
    /// Something looks like a placeholder, and is not replaced.
    Placeholder "placeholder",
    /// A command would run special characters of a line as code.
    LineAsCode "line-as-code",
    /// A row or cell of a table of parameters looks wrong.
    TableCell "table-cell",
    /// No job gets a parameter of a grid, or a changed job no longer gets its own.
    UnusedParameter "unused-parameter",
    /// A name selects jobs of several batches.
    SeveralBatches "several-batches",
    /// A name means a job that did not succeed together with a later one.
    NameReused "name-reused",
    /// `--name` has the name of a schedule, and does not select its jobs.
    ScheduleName "schedule-name",
    /// A script cancels jobs of other users by a filter or replaces their pipeline, or a name means only their jobs.
    OtherUsers "other-users",
    /// A name is also a part of an id, and is read as that.
    AmbiguousName "ambiguous-name",
    /// `latest` does not mean the job of a schedule that was just started by hand, or only one of several retries.
    NotLatest "not-latest",
    /// A list has more items than are printed.
    ListCut "list-cut",
    /// A result, or a part of it, is not there.
    ResultMissing "result-missing",
    /// A table has rows of jobs that did not succeed.
    FailedResults "failed-results",
    /// A chat would lose the messages of a webhook.
    WebhookForm "webhook-form",
    /// A node reaches another one, and is not reached by it.
    OneWayLink "one-way-link",
    /// A crontab and its schedules differ.
    Crontab "crontab",
    /// An option of Slurm has no effect.
    IgnoredOption "ignored-option",
    /// Jobs of an invited person are not isolated.
    NoIsolation "no-isolation",
    /// The message of a failed job may be deleted.
    NoDeadLetters "no-dead-letters",
    /// Several Python calls get copies of one random generator.
    SharedGenerator "shared-generator",
    /// A Python module sets a seed, and the node cannot tell which generators get it.
    UnclearSeed "unclear-seed",
    /// The file of a Python module no longer has the code that the caller has imported.
    ModuleEdited "module-edited",
    /// A Python package that looks for its data has run without it.
    PackageData "package-data",
    /// A function has used another version of a package than its caller has.
    PackageVersion "package-version",
    /// A script names its packages in a block that the job does not follow.
    PackagesIgnored "packages-ignored",
    /// Nodes may install different versions for the requirements of a job.
    PackagesUnpinned "packages-unpinned",
    /// Packages were installed or removed in the environment of a job while it ran.
    PackagesChanged "packages-changed",
    /// A step without `shell` has a pipe, whose failures `sh` hides, or syntax that only bash knows.
    StepShell "step-shell",
    /// A value in a pipeline's file is valid, and probably means something else than its author thinks.
    StepValue "step-value",
    /// A pattern of `outputs` passes an unchanged input on as a result.
    InputAsResult "input-as-result",
    /// Local files look like results of a pipeline, and this run has not made them.
    OldResults "old-results",
    /// The number of an array names only its first task.
    ArrayTask "array-task",
    /// A script starts an MPI program with `srun`, which cannot connect its tasks.
    Mpi "mpi",
    /// After a restart, nodes differ in a setting that must be equal on all.
    SettingsDiffer "settings-differ",
    /// The key of a node does not decrypt some stored secrets.
    SecretUnusable "secret-unusable",
    /// A node keeps failing the jobs of a batch, and others do not.
    FailingNode "failing-node",
    /// A node without a leader advertises an address that its machine does not have.
    AddressMissing "address-missing",
    /// A node has other jobs or results than the leader.
    DataDiffers "data-differs",
    /// A node that is neither drained nor ephemeral does not answer.
    NodeDown "node-down",
    /// In a cluster with accounts, no program of a member can start on a node.
    NoMemberJobs "no-member-jobs",
    /// The last call to a receiver of alerts has failed.
    ReceiverFails "receiver-fails",
}

impl WarningCode {
    /// The name that users see.
    #[must_use]
    pub fn name(self) -> &'static str {
        Self::NAMES[self as usize]
    }

    /// A warning with this code.
    #[must_use]
    pub fn with(self, text: impl Into<String>) -> Warning {
        Warning { code: self.name().to_string(), text: text.into() }
    }
}

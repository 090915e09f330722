//! What a job waits for, in a word that programs can rely on.

macro_rules! codes {
    ($($(#[$doc:meta])* $variant:ident $name:literal,)*) => {
        /// Where a job stands. A released name must not change.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum WhyCode {
            $($(#[$doc])* $variant,)*
        }

        impl WhyCode {
            /// The name in the public interfaces.
            #[must_use]
            pub fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)*
                }
            }

            /// The code with this name. `None` for one of a newer version.
            #[must_use]
            pub fn named(name: &str) -> Option<Self> {
                match name {
                    $($name => Some(Self::$variant),)*
                    _ => None,
                }
            }
        }
    };
}

codes! {
    /// The job is held.
    Held "held",
    /// Its start time has not come.
    Scheduled "scheduled",
    /// The pause before its next attempt lasts.
    RetryPause "retry-pause",
    /// It waits for other jobs.
    Blocked "blocked",
    /// A limit of its key or its submitter is reached.
    Limit "limit",
    /// The cluster has no leader.
    NoLeader "no-leader",
    /// A node could take it, and other jobs go first.
    Turn "turn",
    /// The nodes that could run it have no room now.
    Busy "busy",
    /// The nodes have not reported what they offer.
    Unreported "unreported",
    /// No present node could run it, for another reason than those below.
    Unsatisfiable "unsatisfiable",
    /// No node has a folder with the path of its `workdir`.
    NoFolder "no-folder",
    /// No node has the very folder to which it is bound.
    OtherFolder "other-folder",
    /// The account of the node may not enter its `workdir`.
    FolderClosed "folder-closed",
    /// A path that it uses does not answer.
    FolderHangs "folder-hangs",
    /// No present node has one of its inputs.
    FileMissing "file-missing",
    /// No node has disk space for one of its inputs.
    FileNoRoom "file-no-room",
    /// It runs.
    Running "running",
    /// The node that runs it does not answer.
    Silent "silent",
    /// Its node installs its packages.
    Installing "installing",
    /// Its result waits for disk space.
    ResultNoRoom "result-no-room",
    /// Its result is on its way to another node.
    ResultCopying "result-copying",
    /// Its result waits for a node that takes a copy.
    ResultNotCopied "result-not-copied",
    /// It has the result of an earlier job.
    Cached "cached",
    /// It has ended.
    Ended "ended",
}

//! What takes room on the disks of the nodes, and the cleaning of it.

objects! {
    /// Disk usage of a node's data folder and of the folders of its accounts, in bytes.
    pub struct DiskUsage {
        /// The write-ahead log, with its spare files.
        pub log_bytes: u64,
        pub snapshots_bytes: u64,
        /// Finished jobs with their payloads, results and recorded output.
        pub history_bytes: u64,
        /// Folders of running jobs.
        pub job_folders_bytes: u64,
        /// Whole outputs of jobs, which are kept for ten minutes.
        pub job_output_bytes: u64,
        /// The node's own log lines.
        pub log_lines_bytes: u64,
        /// Old data that `repair` or `recover` has set aside.
        pub set_aside_bytes: u64,
        pub other_bytes: u64,
        /// All of these.
        pub used_bytes: u64,
        /// There were too many files to count them all in time.
        pub incomplete: bool,
        /// Stored files, also in a folder of their own.
        pub files_bytes: u64,
        /// The Python environments of jobs with `packages`, with uv's caches and the Pythons that it has downloaded.
        pub environments_bytes: u64,
        /// The number of such environments.
        pub environments: u64,
        /// The folders of accounts that may no longer run jobs. They are not counted, and only root can remove them.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        pub former_members: Vec<String>,
    }

    /// The disk of a node.
    pub struct NodeDisk {
        pub node: String,
        /// Null if the node cannot be asked.
        pub usage: Option<DiskUsage>,
        /// Why it cannot be asked: it is silent, or older.
        pub error: Option<String>,
        pub free_bytes: Option<u64>,
        pub total_bytes: Option<u64>,
        /// The node is freeing disk space.
        pub shrinking: bool,
        /// Why it has failed to do so the last time.
        pub shrink_error: Option<String>,
        /// Null if the node cannot be asked, or is stopped.
        pub files: Option<NodeFiles>,
    }

    /// The file store of a node.
    pub struct NodeFiles {
        pub count: u64,
        /// Room for uploads.
        pub left_bytes: u64,
        /// Size of the files that a cleaning deletes within ten minutes.
        pub due_bytes: u64,
        /// Files of which the node found too few copies when it last looked.
        pub short_of_copies: u64,
    }

    /// A batch, job or schedule that keeps stored files. A file that several have counts for the one that keeps it longest.
    pub struct FileOwner {
        pub what: String,
        /// The submitter or user.
        pub who: String,
        pub files: u64,
        /// Without further copies.
        pub bytes: u64,
        /// When the retention of the last one ends. Null for open jobs and schedules.
        pub until: Option<String>,
    }

    /// A file that enough nodes have.
    pub struct StoredFile {
        /// `sha256:` and its checksum.
        pub file: String,
        pub bytes: u64,
    }

    /// The disk space for uploads through this node.
    pub struct FileRoom {
        pub left_bytes: u64,
    }

    /// The disks of all nodes, in the order of joining.
    pub struct Disks {
        pub items: Vec<NodeDisk>,
        /// Finished jobs that are kept.
        pub finished_jobs: u64,
        /// Who keeps most stored files, first.
        pub file_owners: Vec<FileOwner>,
    }

    /// What a cleaning deletes.
    pub struct DiskCleaning {
        /// The parameter `before` as a time. A call that continues this one names it.
        pub before: String,
        /// Finished jobs that were deleted, or with `dry_run` would be.
        pub jobs: u64,
        /// Their approximate size on each node.
        pub bytes: u64,
        /// Further ones that the next call deletes.
        pub remaining_jobs: u64,
        /// Jobs that finished before that time, and stay.
        pub kept_jobs: u64,
        /// Why they stay.
        pub kept_because: Option<String>,
        /// The disks when their nodes began to free space. Empty with `dry_run` and while jobs remain.
        pub nodes: Vec<NodeDisk>,
        /// Size of the stored files that no job names afterwards, without further copies.
        pub files_bytes: u64,
    }
}

//! Log lines with the texts of the lab's original broker.

use protocol::JobId;

/// Writes log lines with the texts of the lab's original broker.
#[derive(Clone, Debug)]
pub(crate) struct LabLog(pub(super) logdb::Log);

impl LabLog {
    pub(crate) fn info(&self, job: Option<JobId>, prefix: &str, id: &[u8], class: &str) {
        let id = String::from_utf8_lossy(id);
        self.0.record(
            logdb::Level::Info,
            logdb::LAB_EVENT,
            job,
            format!("{prefix} {id} (class \"{class}\")"),
        );
    }

    pub(crate) fn warn(&self, text: &str) {
        self.0.record(logdb::Level::Warn, logdb::LAB_EVENT, None, text);
    }
}

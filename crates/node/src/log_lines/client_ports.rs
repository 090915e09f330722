//! Which jobs a client-web has created or waits for at this node. It logs their first and last lines itself, and other lines name its
//! port.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use protocol::JobId;

/// Most jobs that are remembered. The oldest are dropped first.
const JOBS: usize = 20_000;

/// The HTTP port of each job's client-web. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct ClientPorts(Arc<Mutex<BTreeMap<JobId, u16>>>);

impl ClientPorts {
    /// Notes the port until the job ends.
    pub fn add(&self, job: JobId, port: u16) {
        let mut ports = self.0.lock();
        ports.insert(job, port);
        if ports.len() > JOBS {
            ports.pop_first();
        }
    }

    pub(super) fn has(&self, job: JobId) -> bool {
        self.0.lock().contains_key(&job)
    }

    pub(super) fn take(&self, job: JobId) -> Option<u16> {
        self.0.lock().remove(&job)
    }
}

//! Warns when a failed job absorbs a submission, because nothing runs until someone retries that job.

use std::{
    collections::BTreeMap,
    sync::Mutex,
    time::{Duration, Instant},
};

use raftq_api::JobId;

/// A burst of duplicates shares one warning.
const REPEAT_AFTER: Duration = Duration::from_secs(10);
const REMEMBERED_MAX: usize = 10_000;

#[derive(Default)]
pub(crate) struct HolderWarnings {
    logged_at: Mutex<BTreeMap<JobId, Instant>>,
}

impl HolderWarnings {
    pub fn log(&self, id: JobId) {
        if self.is_due(id) {
            tracing::warn!(
                "no job was submitted: job {id} has failed and still holds the unique key; \
                 run `raftq retry {id}`, or choose another conflict policy"
            );
        }
    }

    fn is_due(&self, id: JobId) -> bool {
        let mut logged_at = self.logged_at.lock().expect("no holder of this lock panics");
        if logged_at.get(&id).is_some_and(|at| at.elapsed() < REPEAT_AFTER) {
            return false;
        }

        if logged_at.len() >= REMEMBERED_MAX {
            logged_at.clear();
        }
        logged_at.insert(id, Instant::now());
        true
    }
}

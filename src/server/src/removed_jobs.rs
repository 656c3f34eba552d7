//! The jobs that a success has just removed, for the requests that wait for their results.
//!
//! Every node collects them from the entries that it applies, so a wait also finds its job after a failover.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::{Arc, Condvar},
    time::{Duration, Instant},
};

use raftq_api::JobParts;
use raftq_common::sync::Mutex;
use raftq_raft::AppliedBatch;
use raftq_types::{
    applied::{Effect, RemovedJob},
    ids::JobId,
};

/// Long enough for a wait that follows the submission, or that moves to another node.
const KEPT: Duration = Duration::from_secs(60);
/// The memory that a job takes in addition to its spec and results.
const JOB_BYTES: usize = 1 << 10;
/// Bounds the wait for the apply thread, which stops reporting entries during a shutdown.
const CATCH_UP_MAX: Duration = Duration::from_millis(200);

#[derive(Default)]
pub struct RemovedJobs {
    table: Mutex<Table>,
    advanced: Condvar,
}

#[derive(Default)]
struct Table {
    /// The entries up to this index have been examined.
    index: u64,
    jobs: BTreeMap<JobId, (Instant, Arc<RemovedJob>)>,
    oldest_first: VecDeque<JobId>,
    bytes: usize,
}

impl RemovedJobs {
    /// Adds the jobs that the batch has removed, and drops the oldest jobs beyond `bytes_max`.
    pub fn add(&self, batch: &AppliedBatch, bytes_max: usize) {
        let mut table = self.table.lock();
        for effect in batch.entries.iter().flat_map(|entry| &entry.effects) {
            if let Effect::RemovedOnSuccess(removed) = effect {
                table.bytes += size_of_job(removed);
                table.oldest_first.push_back(removed.job.id);
                table.jobs.insert(removed.job.id, (Instant::now(), Arc::clone(removed)));
            }
        }
        table.evict(bytes_max);
        drop(table);
        self.advance_to(batch.index);
    }

    /// Records that no more jobs will be added for the entries up to this index.
    pub fn advance_to(&self, index: u64) {
        let mut table = self.table.lock();
        table.index = table.index.max(index);
        self.advanced.notify_all();
    }

    /// Looks up a job that the state at `index` lacks. The apply thread reports an entry just after readers can see its
    /// changes, so this can block for that moment.
    pub fn find(&self, id: JobId, index: u64) -> Option<JobParts> {
        let caught_up = self.advanced.wait_timeout_while(self.table.lock(), CATCH_UP_MAX, |table| table.index < index);
        let (table, _) = caught_up.expect("no holder of this lock panics");
        let (removed_at, removed) = table.jobs.get(&id).cloned()?;
        drop(table);

        (removed_at.elapsed() < KEPT).then(|| {
            let RemovedJob { job, spec, results } = RemovedJob::clone(&removed);
            JobParts { spec: Some(spec), results, ..JobParts::new(job) }
        })
    }
}

impl Table {
    fn evict(&mut self, bytes_max: usize) {
        let is_due = |table: &Self, id| table.bytes > bytes_max || table.jobs[&id].0.elapsed() >= KEPT;
        while let Some(id) = self.oldest_first.front().copied().filter(|id| is_due(self, *id)) {
            self.oldest_first.pop_front();
            self.bytes -= self.jobs.remove(&id).map_or(0, |(_, removed)| size_of_job(&removed));
        }
    }
}

fn size_of_job(removed: &RemovedJob) -> usize {
    JOB_BYTES + removed.job.spec_bytes as usize + removed.job.extras().output_bytes as usize
}

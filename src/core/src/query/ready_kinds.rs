//! Lists the kinds of the ready jobs in a queue, so that the health check finds each kind that no worker claims.

use std::sync::Arc;

use raftq_types::job::{ExcludedWorkers, Job};

use crate::state::{State, indexes::JobClass};

/// How many classes of one kind are examined to find an old job, and to count the jobs.
const SAMPLED_CLASSES_MAX: usize = 10;
const COUNTED_CLASSES_MAX: usize = 10_000;

impl State {
    /// Returns one of the longest-waiting ready jobs of each kind.
    pub fn ready_job_per_kind<'a>(&'a self, queue: &'a str) -> impl Iterator<Item = &'a Job> {
        let oldest_from = move |first: &str| {
            let kind = &self.indexes.queue_index(queue)?.ready().range(first_class(first)..).next()?.0.kind;
            let heads = self.ready_classes(queue, kind).take(SAMPLED_CLASSES_MAX);
            heads.map(|(head, _)| head).min_by_key(|job| job.changed_at)
        };
        // Classes sort by kind first, and appending a null character gives the next possible kind.
        std::iter::successors(oldest_from(""), move |job| oldest_from(&format!("{}\0", job.current_op().kind)))
    }

    pub fn ready_count_of_kind(&self, queue: &str, kind: &str) -> usize {
        self.ready_classes(queue, kind).take(COUNTED_CLASSES_MAX).map(|(_, count)| count).sum()
    }

    /// Returns the first job and the size of each class of this kind.
    fn ready_classes<'a>(&'a self, queue: &str, kind: &'a str) -> impl Iterator<Item = (&'a Job, usize)> + use<'a> {
        let classes = self.indexes.queue_index(queue).map(|index| index.ready().range(first_class(kind)..));
        let of_kind = classes.into_iter().flatten().take_while(move |(class, _)| *class.kind == *kind);
        of_kind.filter_map(|(_, jobs)| Some((self.job(jobs.first()?.1)?, jobs.len())))
    }
}

/// Returns a class that sorts before all real classes of this kind.
fn first_class(kind: &str) -> JobClass {
    JobClass { kind: kind.into(), shape: Arc::default(), excluded: ExcludedWorkers::new() }
}

//! Computes a ready job's position in its queue, and the needs that no worker can satisfy. `raftq why` shows both.

use std::{collections::BTreeMap, fmt, sync::Arc};

use raftq_types::{
    id_bitmap::PriorityJobSet,
    ids::JobId,
    job::{Job, Needs, Status},
    needs::ResourceSelector,
    resources::format_milli,
};

use crate::{
    rows::WorkerOffer,
    scheduler::placement::Availability,
    state::{State, indexes::JobClass, ready::Rank},
};

/// The number of jobs ahead of a job. Counting stops at [`AHEAD_MAX`], because an exact position is not useful in a
/// very long queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QueuePosition {
    pub count: usize,
    /// Whether counting stopped early, so that more jobs may be ahead.
    pub is_cut: bool,
}

/// The maximum number of jobs to count.
const AHEAD_MAX: usize = 1_000;
/// The maximum number of classes to examine. A queue has one class per job if the jobs differ in their needs or tenants.
const CLASSES_MAX: usize = 100_000;

impl fmt::Display for QueuePosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.is_cut, self.count) {
            (true, count) => write!(f, "more than {count} jobs of its queue go first"),
            (false, 1) => f.write_str("1 job of its queue goes first"),
            (false, count) => write!(f, "{count} jobs of its queue go first"),
        }
    }
}

/// A need that no known worker can meet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Shortfall {
    need: ResourceKind,
    requested: u64,
    /// The amount that the largest worker has.
    largest: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum ResourceKind {
    CoresMilli,
    RamMb,
    DiskMb,
    TimeS,
    Named(Arc<str>),
}

impl Shortfall {
    /// Returns the name of the resource, as in a job's `needs` or `resources`.
    pub fn resource(&self) -> &str {
        match &self.need {
            ResourceKind::CoresMilli => "cores",
            ResourceKind::RamMb => "ram_mb",
            ResourceKind::DiskMb => "disk_mb",
            ResourceKind::TimeS => "time_s",
            ResourceKind::Named(name) => name,
        }
    }
}

impl fmt::Display for Shortfall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { need, requested, largest } = self;
        match need {
            ResourceKind::CoresMilli => {
                write!(
                    f,
                    "it needs {} cores; the largest worker has {}",
                    format_milli(*requested),
                    format_milli(*largest)
                )
            }
            ResourceKind::RamMb => {
                write!(f, "it needs {} of memory; the largest worker has {}", size(*requested), size(*largest))
            }
            ResourceKind::DiskMb => {
                write!(f, "it needs {} of disk; the largest worker has {}", size(*requested), size(*largest))
            }
            ResourceKind::Named(name) if *largest == 0 => write!(f, "it needs {name}, which no worker has"),
            ResourceKind::Named(name) => {
                write!(
                    f,
                    "it needs {name}={}; the largest worker has {}",
                    format_milli(*requested),
                    format_milli(*largest)
                )
            }
            ResourceKind::TimeS => {
                write!(f, "it needs {requested} s of time; the worker that stays longest has {largest} s")
            }
        }
    }
}

/// Formats megabytes, for example `900 GB`, `1.5 GB` or `500 MB`.
fn size(mb: u64) -> String {
    match mb {
        0..1024 => format!("{mb} MB"),
        _ if mb.is_multiple_of(1024) || mb >= 10_240 => format!("{} GB", (mb + 512) / 1024),
        _ => format!("{}.{} GB", mb / 1024, mb % 1024 * 10 / 1024),
    }
}

impl State {
    /// Counts the ready jobs that are ahead of this job in its queue. Jobs that a limit blocks or that no worker can
    /// run are not counted.
    pub fn queue_position(&self, job: &Job) -> QueuePosition {
        let mut counter = PositionCounter { state: self, job, count: 0, own_turns: 0, next_turn: self.rank(job) };
        counter.count_earlier_jobs();
        counter.count_other_tenants();

        let count = counter.count;
        let queue_index = self.indexes.queue_index(&job.shape.queue);
        let has_more_classes = queue_index.is_some_and(|queue_index| queue_index.ready().len() > CLASSES_MAX);
        QueuePosition { count: count.min(AHEAD_MAX), is_cut: count > AHEAD_MAX || has_more_classes }
    }

    /// Returns the pool's size if the pool would run this job but has no free slot.
    pub fn full_pool_size(&self, job: &Job) -> Option<u32> {
        let is_full = self.pool_running() >= self.pool.size as usize;
        let takes_it = self.pool.active && self.pool_accepts(&job.current_op().kind, &job.shape);
        (is_full && takes_it).then_some(self.pool.size)
    }

    /// Returns the needs of a queued or suspended job that no worker can satisfy. The list is empty if each need can be
    /// satisfied separately, even if no single worker satisfies all needs.
    pub fn shortfalls(&self, id: JobId) -> Vec<Shortfall> {
        let waits = |job: &&Job| matches!(job.status(), Status::Queued | Status::Suspended);
        let Some(job) = self.job(id).filter(waits) else { return Vec::new() };

        let present = self.placements(job).filter(|placement| placement.availability <= Availability::Paused);
        let offers: Vec<&WorkerOffer> = present.map(|placement| placement.offer).collect();

        let needs = self.needs(job);
        let standard = NEEDS.into_iter().filter_map(|(need, requested, has)| {
            // A worker that does not report a resource is assumed to fit.
            let amounts: Option<Vec<u64>> = offers.iter().map(|offer| has(offer.resources.as_ref()?)).collect();
            Some(Shortfall { need, requested: requested(&needs), largest: amounts?.into_iter().max()? })
        });
        let named = job.shape.resources.iter().filter_map(|(name, requested)| {
            let largest = offers.iter().map(|offer| offer.named_resources.largest_request(name)).max()?;
            Some(Shortfall { need: ResourceKind::Named(name.clone()), requested: *requested, largest })
        });

        standard.chain(named).filter(|shortfall| shortfall.requested > shortfall.largest).collect()
    }
}

/// Counts the jobs that are ahead of one job.
struct PositionCounter<'a> {
    state: &'a State,
    job: &'a Job,
    count: usize,
    /// The number of turns that the job's tenant spends on earlier jobs.
    own_turns: usize,
    /// The rank of that tenant's next turn.
    next_turn: Rank,
}

impl PositionCounter<'_> {
    /// Counts the jobs that go first regardless of turns.
    fn count_earlier_jobs(&mut self) {
        let state = self.state;
        let job = self.job;
        for (class, jobs) in state.indexes.ready(&job.shape.queue).take(CLASSES_MAX) {
            // Another tenant's jobs of the same priority are counted by turns instead.
            let end = (job.priority(), if self.takes_turns(class) { JobId(0) } else { job.id });
            if self.count <= AHEAD_MAX && jobs.first() < Some(end) && self.can_run(jobs) {
                for (priority, id) in jobs.iter().take_while(|other| *other < end).take(AHEAD_MAX + 1) {
                    self.count += 1;
                    if priority == job.priority() {
                        self.own_turns += 1;
                        self.next_turn = self.next_turn.min(state.rank(&state.live[&id]));
                    }
                }
            }
        }
    }

    /// Each other tenant gets as many turns as the job's tenant, and one more if its next turn comes first.
    fn count_other_tenants(&mut self) {
        let state = self.state;
        let job = self.job;
        let mut turns: BTreeMap<Option<&str>, usize> = BTreeMap::new();
        for (class, jobs) in state.indexes.ready(&job.shape.queue).take(CLASSES_MAX) {
            if !self.takes_turns(class) {
                continue;
            }
            if self.count > AHEAD_MAX {
                break;
            }

            let same_priority =
                || jobs.iter_from(job.priority(), JobId(0)).take_while(|other| other.0 == job.priority());
            let Some((_, first)) = same_priority().next() else { continue };
            let turns_max = self.own_turns + usize::from(state.rank(&state.live[&first]) < self.next_turn);
            if turns_max > 0 && self.can_run(jobs) {
                let taken = turns.entry(class.shape.tenant.as_deref()).or_default();
                let additional = same_priority().take(turns_max.saturating_sub(*taken)).count();
                *taken += additional;
                self.count += additional;
            }
        }
    }

    /// Returns whether the class takes turns with the job's tenant.
    fn takes_turns(&self, class: &JobClass) -> bool {
        self.state.is_fair(&self.job.shape.queue) && class.shape.tenant != self.job.shape.tenant
    }

    /// Returns whether the jobs of a class can run, judging by the first.
    fn can_run(&self, jobs: &PriorityJobSet) -> bool {
        let (_, id) = jobs.first().expect("a class has a job");
        let head = &*self.state.live[&id];
        !head.limits().iter().any(|limit| self.state.is_limit_closed(limit)) && !self.state.is_too_large(head)
    }
}

type NeedAccessor = fn(&Needs) -> u64;

const NEEDS: [(ResourceKind, NeedAccessor, ResourceSelector); 4] = [
    (ResourceKind::CoresMilli, |needs| needs.cores_milli.into(), |free| free.cores_milli),
    (ResourceKind::RamMb, |needs| needs.ram_mb, |free| free.ram_mb),
    (ResourceKind::DiskMb, |needs| needs.disk_mb, |free| free.disk_mb),
    (ResourceKind::TimeS, |needs| needs.time_s, |free| free.time_s),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_formatted_in_words() {
        for (count, is_cut, text) in [
            (1, false, "1 job of its queue goes first"),
            (40, false, "40 jobs of its queue go first"),
            (1000, true, "more than 1000 jobs of its queue go first"),
        ] {
            assert_eq!(QueuePosition { count, is_cut }.to_string(), text);
        }
        let cores = Shortfall { need: ResourceKind::CoresMilli, requested: 64_000, largest: 1_500 };
        assert_eq!(cores.to_string(), "it needs 64 cores; the largest worker has 1.5");
        let memory = Shortfall { need: ResourceKind::RamMb, requested: 900 * 1024, largest: 24_102 };
        assert_eq!(memory.to_string(), "it needs 900 GB of memory; the largest worker has 24 GB");
        assert_eq!([500, 1024, 1536].map(size), ["500 MB", "1 GB", "1.5 GB"]);
    }
}

//! Computes the worker capacity that queued jobs need, for programs that start workers.
//!
//! Demand is computed from the ready shapes, so its cost does not depend on the number of jobs.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use raftq_types::{
    demand::{Demand, WorkerCapacity},
    ids::{JobId, Priority},
    job::{JobShape, Needs},
};

use crate::state::{State, indexes::JobClass};

const CORE_MILLI: u32 = 1000;
const RAM_STEP_MB: u64 = 1024;
const DISK_STEP_MB: u64 = 1024;
const TIME_STEP_S: u64 = 1800;

#[derive(Clone, Copy, Debug, Default)]
pub enum DemandPrecision {
    /// Needs are rounded up, so that a few worker sizes cover all jobs.
    #[default]
    Rounded,
    Exact,
}

/// The first job of a shape, the shape, and how many jobs it has.
type ReadyShape<'a> = ((Priority, JobId), &'a JobClass, u64);

/// The remaining slots of each limit group. Each runnable job uses a slot in all of its groups.
#[derive(Default)]
struct LimitSlots<'a>(BTreeMap<&'a Arc<str>, u64>);

impl State {
    /// Returns the jobs of these queues and kinds that could run now if there were workers, highest priority first.
    /// `None` matches everything. Each slot in a limit group is allocated only once, so all returned jobs can run
    /// concurrently. Jobs that exceed `capacity` are omitted, and leave their slots to those that fit.
    pub fn demand(
        &self,
        queues: Option<&[Arc<str>]>,
        kinds: Option<&[Arc<str>]>,
        capacity: Option<&WorkerCapacity>,
        precision: DemandPrecision,
    ) -> Vec<Demand> {
        let mut ready = self.ready_shapes(queues, kinds);
        ready.sort_unstable_by_key(|(head, ..)| *head);

        let mut free_slots = LimitSlots::default();
        let mut demands: Vec<Demand> = Vec::new();
        let mut positions = BTreeMap::new();
        for ((_, head), JobClass { shape, .. }, waiting) in ready {
            let exact = self.needs(&self.live[&head]);
            if capacity.is_some_and(|capacity| capacity.concurrency(&exact, &shape.resources) == 0) {
                continue;
            }
            let jobs = free_slots.take(self, shape, waiting);
            if jobs == 0 {
                continue;
            }

            let needs = match precision {
                DemandPrecision::Rounded => rounded(exact),
                DemandPrecision::Exact => exact,
            };
            let position =
                *positions.entry((&shape.queue, &shape.limits, needs, &shape.resources)).or_insert_with(|| {
                    let queue = shape.queue.clone();
                    let limits = shape.limits.clone();
                    demands.push(Demand {
                        queue,
                        limits,
                        needs,
                        resources: shape.resources.clone(),
                        jobs: 0,
                        work_s: 0,
                    });
                    demands.len() - 1
                });

            let work_s = jobs.saturating_mul(estimated_duration_s(shape, &exact));
            let demand = &mut demands[position];
            demand.jobs += jobs;
            demand.work_s = demand.work_s.saturating_add(work_s);
        }
        demands
    }

    /// Workers that hold jobs now, and whose names begin with `prefix`.
    pub fn busy_workers(&self, prefix: &str) -> impl Iterator<Item = &str> {
        let mut last = None;
        // A worker that restarted under the same name appears twice, in adjacent positions.
        self.indexes.holders(prefix).filter(move |worker| last.replace(*worker) != Some(*worker))
    }

    fn ready_shapes(&self, queues: Option<&[Arc<str>]>, kinds: Option<&[Arc<str>]>) -> Vec<ReadyShape<'_>> {
        let names: BTreeSet<&Arc<str>> = match queues {
            Some(queues) => queues.iter().collect(),
            None => self.indexes.queues().map(|(name, _)| name).collect(),
        };
        let open = names.into_iter().filter(|name| !self.is_paused(name));
        let ready = open.flat_map(|name| self.indexes.ready(name));
        let wanted = ready.filter(|(JobClass { kind, .. }, _)| kinds.is_none_or(|kinds| kinds.contains(kind)));
        wanted.filter_map(|(key, jobs)| Some((jobs.first()?, key, jobs.len() as u64))).collect()
    }
}

impl<'a> LimitSlots<'a> {
    /// Allocates slots in all of the shape's limit groups for up to `waiting` jobs. Returns how many jobs fit.
    fn take(&mut self, state: &'a State, shape: &'a JobShape, waiting: u64) -> u64 {
        let limited = || shape.limits.iter().filter_map(|name| Some((name, state.free_limit_slots(name)?)));
        let mut jobs = waiting;
        for (name, slots) in limited() {
            let left = self.0.entry(name).or_insert(slots.into());
            jobs = jobs.min(*left);
        }

        for (name, _) in limited() {
            *self.0.get_mut(name).expect("it was entered above") -= jobs;
        }
        jobs
    }
}

/// Estimates a job's run time. Older learned times have a granularity of half an hour, so the job's declared time takes
/// precedence for short jobs.
fn estimated_duration_s(shape: &JobShape, needs: &Needs) -> u64 {
    match (shape.needs.time_s, needs.time_s) {
        (_, 0) => TIME_STEP_S,
        (own_s @ 1..TIME_STEP_S, TIME_STEP_S) => own_s,
        (_, learned_s) => learned_s,
    }
}

fn rounded(needs: Needs) -> Needs {
    let round_up = |amount: u64, step: u64| amount.checked_next_multiple_of(step).unwrap_or(amount);
    Needs {
        cores_milli: round_up(needs.cores_milli.into(), CORE_MILLI.into()) as u32,
        ram_mb: round_up(needs.ram_mb, RAM_STEP_MB),
        disk_mb: round_up(needs.disk_mb, DISK_STEP_MB),
        time_s: round_up(needs.time_s, TIME_STEP_S),
    }
}

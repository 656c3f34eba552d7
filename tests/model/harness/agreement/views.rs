//! Compares the core's queries with a scan of the model's jobs, and the core's memory with its rows.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Debug,
    sync::Arc,
};

use raftq_core::{
    State,
    query::wait_reasons::WaitReason,
    rows::{Row, RowKey},
    testing::MemoryRows,
};
use raftq_types::{
    ids::{Index, JobId, Priority},
    job::{Attempt, Status},
    notice::{FailureNotice, PendingNotices},
    schedule::{self, NextSlot},
    totals::Ends,
};

use super::{compare::same, expected::as_ends};
use crate::harness::{
    reference::{Model, Schedule},
    store::stored_jobs,
};

const ANY: usize = 100_000;

/// Compares counts, orderings and lookups, each recomputed from all of the model's jobs.
pub fn same_views(model: &Model, core: &State) -> Result<(), String> {
    let live: Vec<JobId> = model.live().map(|job| job.id).collect();
    same("live jobs", &live, &core.jobs_after(JobId(0)).map(|job| job.id).collect())?;
    for (position, status) in Status::ALL.into_iter().enumerate() {
        let expected = model.live().filter(|job| job.status() == status).count();
        same(&format!("count of {}", status.name()), &expected, &core.status_counts()[position])?;
    }
    for queue in ["default", "slow", "q.$3"] {
        same(&format!("order of {queue}"), &order(model, queue), &core.ready_after(Some(queue), None, ANY))?;
    }

    for job in model.live().filter(|job| job.status() == Status::Blocked) {
        let open = job.depends[job.current()].iter().filter(|dependency| dependency.outcome.is_none());
        let open = open.filter(|dependency| dependency.group.is_none()).map(|dependency| dependency.on);
        same(&format!("what job {} waits for", job.id), &open.collect(), &core.blocked_by(job.id))?;
    }

    for job in model.live() {
        let mut reasons = core.wait_reasons(job.id);
        reasons.retain(|reason| !is_lack_of_worker(reason));
        same(
            &format!("needs of job {}", job.id),
            &Some(model.needs(job)),
            &core.job(job.id).map(|job| core.needs(job)),
        )?;
        same(&format!("what holds job {}", job.id), &model.held_by(job), &reasons)?;
    }

    let ended = model.jobs.len() - live.len();
    let pool = model.live().filter(|job| in_pool(job)).count();
    same("ended jobs", &(ended as u64), &core.counters().ended)?;
    let archived = model.jobs.values().filter(|job| job.archived).count();
    same("archived jobs", &(archived as u64), &core.counters().archived)?;
    same("the pool's leases without deadline", &pool, &core.pool_running())?;

    let actual = core.limits().into_iter().map(|(name, status)| (name, (status.max, status.running)));
    let actual = actual.filter(|(_, usage)| *usage != (None, 0));
    same("limits", &limits(model), &actual.map(|(name, usage)| (name.clone(), usage)).collect())?;

    let forgotten = core.totals().others().map(|ends| ("".into(), ends));
    same(
        "how jobs ended",
        &totals(model),
        &core.totals().queues().map(|(queue, ends)| (queue.clone(), ends)).chain(forgotten).collect(),
    )?;
    same("the command for failures", &model.failures.command.as_ref(), &core.failure_command())?;
    same("failures to tell", &unnumbered(&model.failures.notices), &unnumbered(core.notices()))?;
    same_schedules(model, core)
}

/// No command depends on these reasons, so `outcomes` checks them instead of the model.
pub fn is_lack_of_worker(reason: &WaitReason) -> bool {
    matches!(
        reason,
        WaitReason::PoolInactive | WaitReason::NoWorker | WaitReason::NoFittingWorker | WaitReason::WorkerPaused
    )
}

/// Returns the pending notices of each entry, ignoring their order. The model has no batches, whose failures a run
/// reports.
fn unnumbered(notices: &PendingNotices) -> BTreeSet<(Index, String)> {
    let known = notices.iter().filter(|(_, notice)| !matches!(notice, FailureNotice::Run { .. }));
    known.map(|(id, notice)| (id.index, format!("{notice:?}"))).collect()
}

fn totals(model: &Model) -> BTreeMap<Arc<str>, Ends> {
    model.totals.iter().map(|(queue, of)| (queue.clone(), as_ends(of))).collect()
}

fn same_schedules(model: &Model, core: &State) -> Result<(), String> {
    let in_model = model.schedules.iter().map(|(name, schedule)| (name.clone(), as_stored(schedule))).collect();
    same("schedules", &in_model, core.schedules().all())?;
    let wanting = |schedule: &&Schedule| match schedule.next {
        NextSlot::Unplanned => !schedule.paused,
        NextSlot::Slot(slot) => !schedule.paused && slot <= model.now.wall,
        NextSlot::Never => false,
    };
    let in_model = model.schedules.values().filter(wanting).count();
    same("schedules to advance", &in_model, &core.schedules().due_for_advance(model.now.wall, ANY).len())
}

pub fn as_stored(schedule: &Schedule) -> schedule::Schedule {
    let gave_a_job = |taken: &&schedule::Taken| matches!(taken.outcome, schedule::SlotOutcome::Submitted(_));
    let submitted = schedule.taken.iter().filter(gave_a_job).count() as u64;
    schedule::Schedule {
        timing: schedule.definition.timing.clone(),
        missed: schedule.definition.missed,
        overlap: schedule.definition.overlap,
        paused: schedule.paused,
        created_by: schedule.by.clone(),
        created_at: schedule.created_at,
        defined_at: schedule.defined_at,
        version: schedule.version,
        next: schedule.next,
        last: schedule.taken.last().cloned(),
        last_job: schedule.last_job,
        submitted,
        skipped: schedule.taken.len() as u64 - submitted,
        spans: schedule.spans.clone(),
    }
}

fn order(model: &Model, queue: &str) -> Vec<(Priority, JobId)> {
    let waiting = model.live().filter(|job| &*job.spec.queue == queue && job.status() == Status::Queued);
    let mut order: Vec<_> = waiting.map(|job| (job.priority(), job.id)).collect();
    order.sort();
    order
}

fn in_pool(job: &crate::harness::reference::Job) -> bool {
    job.leased_op().is_some_and(|(_, lease)| lease.deadline.is_none())
}

/// Returns the limit and the number of leases of each group that exists or is in use.
fn limits(model: &Model) -> BTreeMap<Arc<str>, (Option<u32>, u32)> {
    let mut limits: BTreeMap<_, _> = model.limits.iter().map(|(name, group)| (name.clone(), (group.max, 0))).collect();
    for job in model.live().filter(|job| job.leased_op().is_some()) {
        for (name, _) in &job.spec.limits {
            limits.entry(name.clone()).or_insert((None, 0)).1 += 1;
        }
    }
    limits.retain(|_, of| *of != (None, 0));
    limits
}

/// Compares the ring buffer of each op's attempts, read as the API reads it.
pub fn same_histories(model: &Model, store: &MemoryRows) -> Result<(), String> {
    for (_, job) in stored_jobs(store) {
        let in_model = &model.jobs[&job.id];
        for (number, op) in (0..).zip(&job.ops) {
            let slots = RowKey::Attempt(job.id, number, 0)..=RowKey::Attempt(job.id, number, u32::MAX);
            let mut in_core: Vec<&Attempt> = store.rows.range(slots).filter_map(|(_, row)| attempt(row)).collect();
            in_core.extend(
                [RowKey::Ended(job.id), RowKey::Archived(job.id)]
                    .iter()
                    .filter_map(|key| attempt(store.rows.get(key)?)),
            );
            op.runs().sort_oldest_first(&mut in_core);
            let in_model: Vec<&Attempt> =
                in_model.ops[number as usize].retained_attempts().iter().map(|attempt| &**attempt).collect();
            same(&format!("attempts at op {number} of job {}", job.id), &in_model, &in_core)?;
        }
    }
    Ok(())
}

/// Extracts an attempt from a dedicated row or from its job's row.
fn attempt(row: &Row) -> Option<&Attempt> {
    match row {
        Row::Attempt(attempt) | Row::Done(_, attempt) => Some(attempt),
        _ => None,
    }
}

/// Checks that memory is a function of the rows: a restart would load the same state.
pub fn same_memory(core: &State, store: &MemoryRows) -> Result<(), String> {
    let mut loaded = State::load(store);
    loaded.set_level(core.level());
    // The text also shows where classes are parked, which a restart can change, so it serves only for the report.
    if loaded.is_same(core) {
        return Ok(());
    }
    let memory = text(core);
    let loaded = text(&loaded);
    let differs = memory.lines().zip(loaded.lines()).position(|(memory, loaded)| memory != loaded);
    let around =
        |text: &str| text.lines().skip(differs.unwrap_or(0).saturating_sub(12)).take(16).collect::<Vec<_>>().join("\n");
    Err(format!("a restart changes memory from\n{}\nto\n{}", around(&memory), around(&loaded)))
}

fn text(state: &impl Debug) -> String {
    format!("{state:#?}")
}

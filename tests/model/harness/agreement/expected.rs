//! Computes the rows that must exist from the model's jobs, idempotency names and settings.

use std::{collections::BTreeMap, sync::Arc};

use raftq_core::rows::{
    Counters, LimitGroup, LimitSource, Row, RowKey, WorkerDetails, WorkerRecord, search::SearchTerm,
};
use raftq_types::{
    applied::EntryPosition,
    command::WorkerCapabilities,
    ids::WallMs,
    job::{Dependency, JobCounts, OpResult, Status},
    totals::Ends,
};

use super::{rows::ExpectedRow, views::as_stored};
use crate::harness::reference::{self, Job, Model};

const RING_OF_ATTEMPTS: usize = 10;
const RING_OF_REASONS: usize = 100;
const RING_OF_ANSWERS: u64 = 1024;
const SPAN: u64 = 64;
const MINUTE_MS: u64 = 60_000;

type Expected<'a> = BTreeMap<RowKey, ExpectedRow<'a>>;

pub fn expected(model: &Model) -> Expected<'_> {
    let mut rows = Expected::new();
    model.jobs.values().for_each(|job| expect_job(&mut rows, job));
    expect_ends(&mut rows, model);
    expect_groups(&mut rows, model);
    expect_search_index(&mut rows, model);
    expect_workers(&mut rows, model);
    expect_names(&mut rows, model);
    expect_settings(&mut rows, model);
    expect_schedules(&mut rows, model);

    rows.insert(RowKey::Counters, ExpectedRow::Exactly(Row::Counters(Box::new(counters(model)))));
    rows.extend([RowKey::FeasibilityScanDue, RowKey::Upgrade].map(|key| (key, ExpectedRow::Optional)));
    if let Some(command) = &model.failures.command {
        rows.insert(RowKey::FailureCommand, ExpectedRow::Exactly(Row::FailureCommand((&**command).into())));
    }

    for ((parent, op), jobs) in &model.deferred_jobs {
        rows.insert(RowKey::DeferredChildren(*parent, *op), ExpectedRow::Exactly(Row::DeferredChildren(jobs.clone())));
    }
    for (lease, job) in &model.removed {
        rows.insert(RowKey::Removal(lease.0), ExpectedRow::Exactly(Row::Removal(*job, *lease)));
    }
    for (id, status) in &model.ended {
        let is_needed = model.waits_for(*id, &[]).is_some();
        let in_model = if is_needed { ExpectedRow::Exactly(Row::Status(*status)) } else { ExpectedRow::Optional };
        rows.insert(RowKey::Waking(*id), in_model);
    }
    for (queue, ends) in &model.totals {
        rows.insert(RowKey::QueueEnds(queue.clone()), ExpectedRow::Exactly(Row::Ends(as_ends(ends))));
    }
    rows
}

fn expect_job<'a>(rows: &mut Expected<'a>, job: &'a Job) {
    let id = job.id;
    let is_final = job.status().is_final();
    let place = match (is_final, job.archived) {
        (false, _) => RowKey::Live(id),
        (true, false) => RowKey::Ended(id),
        (true, true) => RowKey::Archived(id),
    };
    if is_final {
        rows.insert(place, ExpectedRow::Present);
    } else {
        // The job has a dedicated row, a bit or a grant. The job comparison fails if all three are missing.
        rows.insert(place, ExpectedRow::Optional);
        rows.insert(RowKey::Fresh(id.0 / SPAN), ExpectedRow::Optional);
        rows.insert(RowKey::Granted(id.0 / SPAN), ExpectedRow::Optional);
    }

    rows.insert(RowKey::Spec(id), ExpectedRow::Spec(&job.spec));
    rows.extend(job.spec.groups.iter().map(|group| (RowKey::Group(group.clone(), id), ExpectedRow::Present)));
    rows.extend(job.retained_log().map(|(serial, line)| (RowKey::Log(id, serial), ExpectedRow::Log(line))));
    for (at, reason) in newest(&job.reasons, RING_OF_REASONS) {
        rows.insert(RowKey::Reason(id, (at % RING_OF_REASONS) as u32), ExpectedRow::Reason(reason));
    }

    for (number, op) in (0..).zip(&job.ops) {
        if *op.result != OpResult::default() {
            rows.insert(RowKey::Result(id, number), ExpectedRow::Result(&op.result));
        }
        // A single attempt can be stored in the job's row. The history comparison detects a missing attempt.
        let may_be_elsewhere = is_final && job.ops.len() == 1 && op.history.len() == 1;
        for (at, attempt) in newest(&op.history, RING_OF_ATTEMPTS) {
            let expected = if may_be_elsewhere { ExpectedRow::Optional } else { ExpectedRow::Attempt(attempt) };
            rows.insert(RowKey::Attempt(id, number, (at % RING_OF_ATTEMPTS) as u32), expected);
        }
    }

    if job.counts != JobCounts::default() {
        rows.insert(RowKey::Counts(id), ExpectedRow::Exactly(Row::Counts(job.counts)));
    }
    expect_for_next_attempt(rows, job, is_final);
    expect_dependencies(rows, job);
}

/// Expects the progress and checkpoint rows. A finished job retains these rows only for a later requeue.
fn expect_for_next_attempt(rows: &mut Expected<'_>, job: &Job, is_final: bool) {
    let value = [(RowKey::Progress(job.id), &job.progress), (RowKey::Checkpoint(job.id), &job.checkpoint)];
    for (key, value) in value {
        match value {
            _ if is_final => rows.insert(key, ExpectedRow::Optional),
            Some(json) => rows.insert(key, ExpectedRow::Exactly(Row::Json(json.clone()))),
            None => None,
        };
    }
}

fn expect_dependencies(rows: &mut Expected<'_>, job: &Job) {
    let of_op = |(op, dependencies): (u32, &Vec<_>)| {
        let dep = |dependency: &crate::harness::reference::Dependency| Dependency {
            op,
            on: dependency.on,
            accept: dependency.accept,
            outcome: dependency.outcome,
        };
        dependencies.iter().map(dep).collect::<Vec<_>>()
    };
    let deps: Box<[Dependency]> = (0..).zip(&job.depends).flat_map(of_op).collect();
    if !deps.is_empty() {
        rows.insert(RowKey::Dependencies(job.id), ExpectedRow::Exactly(Row::Dependencies(deps)));
    }
}

/// Returns the newest `few` items, each with its position in `all`.
fn newest<T>(all: &[T], few: usize) -> impl Iterator<Item = (usize, &T)> {
    all.iter().enumerate().skip(all.len().saturating_sub(few))
}

/// Expects the indexes of finished jobs, by time and by unique key.
fn expect_ends(rows: &mut Expected<'_>, model: &Model) {
    for (reader, input) in &model.inputs.retained {
        rows.insert(RowKey::RetainedInput(*reader, *input), ExpectedRow::Exactly(Row::Mark));
    }
    for id in &model.inputs.deferred_removals {
        rows.insert(RowKey::DeferredRemoval(*id), ExpectedRow::Exactly(Row::Mark));
    }

    let (mut minutes, mut ended): (BTreeMap<u64, u64>, BTreeMap<RowKey, u64>) = Default::default();
    for job in model.jobs.values() {
        let Some(end) = job.ended_at else { continue };
        let span = job.id.0 / SPAN;
        let bit = 1 << (job.id.0 % SPAN);
        let by_end = if job.archived { RowKey::ArchivedAt(end, span) } else { RowKey::EndedAt(end, span) };
        if !model.inputs.exempt_from_deletion.contains(&job.id) {
            *ended.entry(by_end).or_default() |= bit;
        }

        if let Some(unique) = &job.spec.unique {
            rows.insert(RowKey::Unique(unique.clone(), job.id), ExpectedRow::Exactly(Row::Mark));
            if job.status() == Status::Success && !model.inputs.forgotten.contains(&job.id) {
                rows.insert(RowKey::Succeeded(unique.clone(), job.id), ExpectedRow::Exactly(Row::Mark));
            }
        }
        if !job.archived {
            *minutes.entry(minute(end)).or_default() += 1;
        }
    }

    let count = |(minute, jobs)| (RowKey::EndedMinute(minute), ExpectedRow::Exactly(Row::Count(jobs)));
    rows.extend(minutes.into_iter().map(count));
    rows.extend(ended.into_iter().map(|(key, bits)| (key, ExpectedRow::Exactly(Row::Count(bits)))));
}

/// Expects the live jobs of each group, with 64 IDs per row.
fn expect_groups(rows: &mut Expected<'_>, model: &Model) {
    let mut members: BTreeMap<RowKey, u64> = BTreeMap::new();
    for job in model.live() {
        for group in &job.spec.groups {
            *members.entry(RowKey::Members(group.clone(), job.id.0 / SPAN)).or_default() |= 1 << (job.id.0 % SPAN);
        }
    }
    rows.extend(members.into_iter().map(|(key, bits)| (key, ExpectedRow::Exactly(Row::Count(bits)))));
}

/// Expects every job under its name, and the finished jobs also under their queue and status.
fn expect_search_index(rows: &mut Expected<'_>, model: &Model) {
    let mut index: BTreeMap<RowKey, u64> = BTreeMap::new();
    for job in model.jobs.values() {
        let status = if job.archived { SearchTerm::Archived } else { SearchTerm::Finished };
        let finished = [SearchTerm::Queue(job.spec.queue.clone()), status(job.status())];
        let name = job.spec.name.as_deref().map(|name| SearchTerm::Name(name.into()));
        for term in finished.into_iter().filter(|_| job.status().is_final()).chain(name) {
            *index.entry(RowKey::Search(term, job.id.0 / SPAN)).or_default() |= 1 << (job.id.0 % SPAN);
        }
    }
    rows.extend(index.into_iter().map(|(key, bits)| (key, ExpectedRow::Exactly(Row::Count(bits)))));
}

fn minute(at: WallMs) -> u64 {
    at.0 / MINUTE_MS
}

fn expect_names<'a>(rows: &mut Expected<'a>, model: &'a Model) {
    for ((principal, name), known) in &model.keys {
        rows.insert(RowKey::KeyName(principal.clone(), name.clone()), ExpectedRow::Name(known));
        for (number, (digest, answer)) in &known.answers {
            let slot = RowKey::KeySlot(principal.clone(), name.clone(), (number % RING_OF_ANSWERS) as u32);
            rows.insert(slot, ExpectedRow::Answer(*number, *digest, answer));
        }
    }
}

fn expect_settings(rows: &mut Expected<'_>, model: &Model) {
    rows.insert(RowKey::Policy, ExpectedRow::Unless(Row::Policy(model.settings.clone())));
    rows.insert(RowKey::Pool, ExpectedRow::Unless(Row::Pool(model.pool.clone())));
    rows.insert(RowKey::Drain, ExpectedRow::Unless(Row::Drain(Box::new(model.drain.clone()))));
    let pause = |end: Option<_>| ExpectedRow::Exactly(end.map_or(Row::Mark, Row::PausedUntil));
    rows.extend(model.paused.iter().map(|(queue, end)| (RowKey::Paused(queue.clone()), pause(*end))));
    rows.extend(
        model.limits.iter().map(|(name, group)| (RowKey::Limit(name.clone()), ExpectedRow::Exactly(limit_row(group)))),
    );
    rows.extend(model.resource_groups().map(|group| (RowKey::Learned(group.clone()), ExpectedRow::Present)));
}

fn limit_row(group: &reference::LimitGroup) -> Row {
    let reference::LimitGroup { max, rate, window, delayed_until, is_implicit, sources } = group.clone();
    let stored = Box::new(LimitGroup { max, rate, window, delayed_until, is_implicit, ..LimitGroup::default() });
    let implied = |is_set: bool| if is_set && !is_implicit { LimitSource::Operator } else { LimitSource::Jobs };
    match (max, rate, delayed_until) {
        _ if (sources.max, sources.rate) != (implied(max.is_some()), implied(rate.is_some())) => {
            Row::SourcedLimitGroup(stored, sources)
        }
        (Some(max), None, None) if is_implicit => Row::LimitOfJobs(max),
        (Some(max), None, None) => Row::Limit(max),
        _ => Row::LimitGroup(stored),
    }
}

fn expect_workers(rows: &mut Expected<'_>, model: &Model) {
    rows.extend(
        model.paused_workers.iter().map(|name| (RowKey::PausedWorker(name.clone()), ExpectedRow::Exactly(Row::Mark))),
    );

    for (name, worker) in model.workers.clone() {
        let reference::Worker { expires, resources, capabilities, info, seen_at, queues, failure_streak } = worker;
        let record = Box::new(WorkerRecord {
            info,
            expires: expires.unwrap_or(raftq_types::ids::ClusterMs::NEVER),
            seen_at,
            resources,
            more: WorkerDetails::default(),
            capabilities: WorkerCapabilities::default(),
        });
        let details = WorkerDetails {
            queues,
            failure_streak: failure_streak.map(Box::new),
            gpu_ids: Vec::new(),
            suspected_devices: [].into(),
            claims: None,
            gpu_host: None,
        };

        let row = if capabilities != WorkerCapabilities::default() {
            Row::CapableWorker(record, None, details, Box::new(capabilities))
        } else if details != WorkerDetails::default() {
            Row::WorkerAndMore(record, None, details)
        } else {
            Row::Worker(record)
        };
        rows.insert(RowKey::Worker(name), ExpectedRow::Exactly(row));
    }
}

/// Schedules, live jobs and finished jobs can all refer to environments.
fn expect_schedules(rows: &mut Expected<'_>, model: &Model) {
    let mut uses: BTreeMap<u128, u64> = model.environments.keys().map(|digest| (*digest, 0)).collect();
    for (name, schedule) in &model.schedules {
        let mut stored = Box::new(as_stored(schedule));
        let spans = std::mem::take(&mut stored.spans);
        let stored = if spans.is_empty() { Row::Schedule(stored) } else { Row::ScheduleSpans(stored, spans) };
        rows.insert(RowKey::Schedule(name.clone()), ExpectedRow::Exactly(stored));
        let spec = Row::Spec(Arc::clone(&schedule.definition.spec));
        rows.insert(RowKey::ScheduleSpec(name.clone()), ExpectedRow::Exactly(spec));
    }
    let of_schedules = model.schedules.values().map(|schedule| schedule.definition.spec.environment);
    for digest in model.jobs.values().map(|job| job.spec.environment).chain(of_schedules).flatten() {
        *uses.entry(digest).or_default() += 1;
    }
    for (digest, value) in &model.environments {
        rows.insert(RowKey::Environment(*digest), ExpectedRow::Exactly(Row::Json(value.clone())));
        rows.insert(RowKey::EnvironmentUses(*digest), ExpectedRow::Exactly(Row::Count(uses[digest])));
    }
}

fn counters(model: &Model) -> Counters {
    let mut ends = Ends::default();
    for queue_ends in model.totals.values().map(as_ends) {
        ends.success += queue_ends.success;
        ends.error += queue_ends.error;
        ends.canceled += queue_ends.canceled;
    }
    Counters {
        last_job: model.last_job,
        last_lease: model.last_lease,
        position: EntryPosition { index: model.index, clocks: model.now, leader_term: model.leader_term },
        ends,
        archived: model.jobs.values().filter(|job| job.archived).count() as u64,
        ended: model.jobs.values().filter(|job| job.status().is_final()).count() as u64,
    }
}

pub fn as_ends(counts: &BTreeMap<Status, u64>) -> Ends {
    let count = |status| counts.get(&status).copied().unwrap_or_default();
    Ends { success: count(Status::Success), error: count(Status::Error), canceled: count(Status::Canceled) }
}

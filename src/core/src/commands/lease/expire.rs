//! The `tick` command, which the leader proposes to perform all time-driven work.
//!
//! Only a tick expires anything. The leader proposes the tick after all requests that arrived earlier. A touch that is
//! late only because the leader stalled is therefore applied first, and its lease does not expire. Each tick selects a
//! bounded chunk, stops when its budget is spent, and leaves the rest to the next tick.

use raftq_types::{
    applied::{CommandResponse, Effect},
    command::{FinishReport, panic_record::BackgroundTask},
    fail_reason,
    ids::JobId,
    job::{Job, Lease, LeaseEnd, OpStatus},
    limits,
};

use crate::{
    commands::{
        admin::{limit, pause},
        lease::{release::is_canceling, stop},
        placement::{devices, reservation, unschedulable},
        queue_retention, retention, start_deadline,
        submit::deferred_children,
        worker, workflow,
    },
    context::{ApplyContext, attempt, authorized_job::AuthorizedJob, budget::Account, panic_isolation},
    migrate::{self, replay},
    rows::keys,
    state::idempotency_keys::response_row_key,
};

/// Whether the leader trusted its wall clock when it proposed a tick.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum WallClockTrust {
    Trusted,
    Untrusted,
}

pub fn tick(context: &mut ApplyContext, wall_clock: WallClockTrust) -> CommandResponse {
    context.charge_to(Account::Tick, |context| run_due_work(context, wall_clock));
    CommandResponse::Done
}

fn run_due_work(context: &mut ApplyContext, wall_clock: WallClockTrust) {
    panic_isolation::resume_expired_tasks(context);

    // The phases that change jobs share one chunk, and leases and delays have the first call on it.
    let mut chunk = limits::TICK_CHUNK;
    chunk -= expire_due_jobs(context, chunk);
    chunk -= workflow::expire_waits(context, chunk);

    // An expired worker can leave jobs without any worker, so the jobs are checked afterward.
    expire_table_entries(context);
    chunk -= context
        .run_background_task(BackgroundTask::HoldImpossible, |context| unschedulable::recheck_jobs(context, chunk))
        .unwrap_or(0);

    // While the leader distrusts its wall clock, it must not start, fail or delete jobs by that clock.
    if wall_clock == WallClockTrust::Trusted {
        chunk -= start_deadline::expire_overdue_jobs(context, chunk);
        chunk -= queue_due_jobs(context, chunk);
        context.run_background_task(BackgroundTask::ArchiveAndDelete, |context| {
            if !context.state.is_retention_paused() {
                context.as_retention(|context| {
                    queue_retention::apply_policies(context);
                    retention::apply_policy(context, chunk);
                });
            }
            context.batches().expire();
        });
    }
    context.run_background_task(BackgroundTask::SubmitDeferredChildren, deferred_children::submit_next);

    // Units are numbered for panic isolation, so older levels must not see additional units.
    if context.state.rules().rate_limits {
        context.run_background_task(BackgroundTask::ReopenLimits, |context| limit::expire(context, limits::TICK_CHUNK));
        context.run_background_task(
            BackgroundTask::CountOldGroupMembers,
            migrate::rows::group_members::count_old_group_members,
        );
    }
    if context.state.rules().search_index {
        context.run_background_task(BackgroundTask::IndexOldJobs, migrate::rows::search_backfill::index_old_jobs);
    }
}

/// Handles at most `chunk` jobs that are due on the cluster clock, and returns their number.
fn expire_due_jobs(context: &mut ApplyContext, chunk: usize) -> usize {
    let mut expired = 0;
    while expired < chunk && context.has_budget() {
        let Some(id) = next_due(context) else { break };
        context.run_background_task(BackgroundTask::Job(id), |context| expire(context, id));
        expired += 1;
    }
    expired
}

/// Expires idempotency names, workers, cooldowns and pauses. Each is a separate task, so a panic suspends only one.
fn expire_table_entries(context: &mut ApplyContext) {
    context.run_background_task(BackgroundTask::DropNames, |context| {
        evict_single_use_keys(context, limits::KEY_SINGLES_CHUNK);
        evict_key_names(context, limits::KEY_NAMES_CHUNK);
    });
    context.run_background_task(BackgroundTask::DropWorkers, |context| worker::expire(context, limits::TICK_CHUNK));
    context.run_background_task(BackgroundTask::EndRests, |context| {
        replay::start_failure::expire_cooldowns(context, limits::TICK_CHUNK);
    });
    context.run_background_task(BackgroundTask::EndPauses, |context| pause::expire(context, limits::TICK_CHUNK));
}

/// Returns the first job whose lease, delay or reservation has expired.
fn next_due(context: &ApplyContext) -> Option<JobId> {
    let mut due = context.state.indexes.due().take_while(|(at, _)| *at <= context.now()).map(|(_, id)| *id);
    due.find(|id| !context.state.faults.is_job_suspended(*id))
}

/// Returns the first job whose `run_at` time has been reached.
fn next_to_run(context: &ApplyContext) -> Option<JobId> {
    let mut due = context.state.indexes.run_at().take_while(|(at, _)| *at <= context.wall()).map(|(_, id)| *id);
    due.find(|id| !context.state.faults.is_job_suspended(*id))
}

/// Expires the lease, reservation or delay of a job that is due.
fn expire(context: &mut ApplyContext, id: JobId) {
    let job = context.live_job(id).expect("a due job is live");
    if job.lease().is_some() {
        expire_lease(context, id);
    } else if job.reservation().is_some_and(|reservation| reservation.until <= context.now()) {
        reservation::release(context, id);
    } else {
        context.change(AuthorizedJob::system(id), |job, writer| {
            devices::expire_avoidance(job, writer.clocks.cluster);
            job.wait.expire(writer.clocks.cluster);
        });
    }
}

/// Queues jobs whose `run_at` time has been reached, and returns their number.
fn queue_due_jobs(context: &mut ApplyContext, chunk: usize) -> usize {
    let mut ready = 0;
    while ready < chunk && context.has_budget() {
        let Some(id) = next_to_run(context) else { break };
        context.run_background_task(BackgroundTask::Job(id), |context| {
            context.change(AuthorizedJob::system(id), |job, _| job.wait.not_before = None);
        });
        ready += 1;
    }
    ready
}

/// Expires a lease that its holder did not renew. A reserved job is requeued, and a started job is recorded as a lost
/// attempt, unless its holder had been told to stop.
///
/// A prefetched job may or may not have started, so its loss is recorded but not counted. If that job crashes its worker
/// every time, it soon reaches the front of its queue and starts directly in a slot, where the loss is counted.
pub fn expire_lease(context: &mut ApplyContext, id: JobId) {
    let lease = context.live_job(id).and_then(Job::lease).expect("only a leased job expires").id;
    if stop::has_timed_out(context, id) {
        stop::fail_as_timed_out(context, AuthorizedJob::system(id), LeaseEnd::Expired);
    } else {
        end_without_report(context, id);
    }
    context.emit(Effect::LeaseEnded { job: id, lease, expired: true });
}

fn end_without_report(context: &mut ApplyContext, id: JobId) {
    context.change(AuthorizedJob::system(id), |job, writer| {
        let is_prefetched = writer.rules.prefetch && job.lease().is_some_and(Lease::is_prefetched);
        if is_prefetched && matches!(job.current_op().status, OpStatus::Running(_)) {
            job.take_back_start();
            if writer.rules.lost_prefetch_is_recorded {
                let report = FinishReport { error: Some(fail_reason::MAY_HAVE_RUN.into()), ..FinishReport::default() };
                attempt::record(job, writer, Some(fail_reason::LOST_CONTACT), &report);
            }
        }

        let has_started = !matches!(job.current_op().status, OpStatus::Reserved(_));
        if has_started {
            let has_stop_request = job.lease().is_some_and(|lease| lease.renewable_until.is_some());
            let reason = if has_stop_request { fail_reason::KILLED } else { fail_reason::LOST_CONTACT };
            attempt::record(job, writer, Some(reason), &FinishReport::default());
        }

        let was_canceling = is_canceling(job);
        let lease = job.end_lease(LeaseEnd::Expired, writer.clocks.wall);
        if was_canceling || lease.cancel_after {
            job.cancel_or_compensate(writer.clocks.wall);
        } else if has_started {
            attempt::record_loss(job, writer);
        }
    });
}

fn evict_single_use_keys(context: &mut ApplyContext, chunk: usize) {
    for _ in 0..chunk {
        let Some(location) = context.state.single_keys.next_expired(context.now()) else { break };
        context.state.single_keys.remove(location);
        context.state.changes.delete(location.row_key());
    }
}

/// Evicts at most `chunk` idempotency names that have been unused for too long.
fn evict_key_names(context: &mut ApplyContext, chunk: usize) {
    for _ in 0..chunk {
        let Some((used_at, principal, name)) = context.state.keys.next_expired(context.now()) else { break };
        let has_one_response = context.state.keys.get(&principal, &name).is_some_and(|state| state.highest == 0);
        context.state.keys.remove(used_at, &principal, &name);

        // Dropping a name makes the store scan for its responses, which is wasteful if there is only one.
        let changes = &mut context.state.changes;
        if has_one_response {
            changes.delete(response_row_key(&principal, &name, 0));
            changes.delete(keys::KeyName(principal, name));
        } else {
            changes.drop_key_name(&principal, &name);
        }
    }
}

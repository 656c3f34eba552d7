//! The `tick` command, which the leader proposes to perform all time-driven work.
//!
//! Only a tick expires anything. The leader proposes the tick after all requests that arrived earlier. A touch that is
//! late only because the leader stalled is therefore applied first, and its lease does not expire. Each tick processes
//! a bounded chunk and leaves the rest to the next tick.

use raftq_types::{
    applied::{Answer, Effect},
    command::{Report, panic_record::Chore},
    fail_reason,
    feature_level::FeatureLevel,
    ids::JobId,
    job::{Hold, Lease, LeaseEnd, OpStatus},
    limits,
};

use crate::{
    commands::{
        admin::pause,
        autoarchive,
        lease::release::is_canceling,
        placement::{reservation, start_failure, unschedulable},
        submit::deferred_children,
        worker,
    },
    rows::RowKey,
    state::idempotency_keys::slot_of,
    step::{Step, attempt, authorized_job::Named, panic_isolation},
};

pub fn tick(step: &mut Step, hold_wall: bool) -> Answer {
    panic_isolation::release(step);
    let mut chunk = limits::TICK_CHUNK;
    while chunk > 0 {
        let Some(id) = next_due(step) else { break };
        step.chore(Chore::Job(id), |step| expire(step, id));
        chunk -= 1;
    }
    step.chore(Chore::DropNames, |step| {
        drop_single_names(step, limits::KEY_SINGLES_CHUNK);
        drop_names(step, limits::KEY_NAMES_CHUNK)
    });
    step.chore(Chore::DropWorkers, |step| worker::expire(step, limits::TICK_CHUNK));
    step.chore(Chore::EndRests, |step| start_failure::end_rests(step, limits::TICK_CHUNK));
    step.chore(Chore::EndPauses, |step| pause::expire(step, limits::TICK_CHUNK));
    chunk -= step.chore(Chore::BuryImpossible, |step| unschedulable::bury_ready(step, chunk)).unwrap_or(0);
    if !hold_wall {
        chunk -= run_due(step, chunk);
        step.chore(Chore::ArchiveAndDelete, |step| autoarchive::by_policy(step, chunk));
    }
    step.chore(Chore::SubmitKeptJobs, deferred_children::submit_next);
    Answer::Done
}

/// Returns the first job whose lease, delay or reservation has expired.
fn next_due(step: &Step) -> Option<JobId> {
    let mut due = step.state.indexes.due().take_while(|(at, _)| *at <= step.now()).map(|(_, id)| *id);
    due.find(|id| !step.state.faults.holds_job(*id))
}

/// Returns the first job whose `run_at` time has been reached.
fn next_to_run(step: &Step) -> Option<JobId> {
    let mut due = step.state.indexes.run_at().take_while(|(at, _)| *at <= step.wall()).map(|(_, id)| *id);
    due.find(|id| !step.state.faults.holds_job(*id))
}

/// Expires the lease, reservation or delay of a job that is due.
fn expire(step: &mut Step, id: JobId) {
    let job = step.live(id).expect("a due job is live");
    if job.lease().is_some() {
        expire_lease(step, id);
    } else if matches!(job.hold, Hold::Next(_)) {
        reservation::release(step, id);
    } else {
        step.change(Named::by_queue(id), |job, _| job.hold = Hold::None);
    }
}

/// Queues jobs whose `run_at` time has been reached, and returns their number.
fn run_due(step: &mut Step, chunk: usize) -> usize {
    let mut ready = 0;
    while ready < chunk {
        let Some(id) = next_to_run(step) else { break };
        step.chore(Chore::Job(id), |step| step.change(Named::by_queue(id), |job, _| job.hold = Hold::None));
        ready += 1;
    }
    ready
}

/// Expires a lease that its holder did not renew. A reserved job is requeued, and a started job is recorded as a lost
/// attempt.
///
/// A job that the pool prefetched has not started according to the log, so it is treated as reserved. If that job
/// crashes its node every time, it soon reaches the front of its queue and starts directly in a slot, where the loss is
/// counted.
pub fn expire_lease(step: &mut Step, id: JobId) {
    let lease = step.change(Named::by_queue(id), |job, writer| {
        let is_ahead = writer.level >= FeatureLevel(8) && job.lease().is_some_and(Lease::waits_for_slot);
        if is_ahead && matches!(job.current_op().status, OpStatus::Running(_)) {
            job.take_back_start();
        }
        let started = !matches!(job.current_op().status, OpStatus::Reserved(_));
        if started {
            attempt::record(job, writer, Some(fail_reason::LOST_CONTACT), &Report::default());
        }
        let canceling = is_canceling(job);
        let lease = job.end_lease(LeaseEnd::Expired, writer.clocks.wall);
        if canceling || lease.cancel_after {
            job.cancel_rest(writer.clocks.wall);
        } else if started {
            attempt::lose(job, writer);
        }
        lease.id
    });
    step.emit(Effect::LeaseEnded { job: id, lease, expired: true });
}

fn drop_single_names(step: &mut Step, chunk: usize) {
    for _ in 0..chunk {
        let Some(place) = step.state.single_keys.expired(step.now()) else { break };
        step.state.single_keys.remove(place);
        step.state.changes.delete(place.row());
    }
}

/// Evicts at most `chunk` idempotency names that have been unused for too long, and returns their number.
fn drop_names(step: &mut Step, chunk: usize) -> usize {
    let mut dropped = 0;
    while dropped < chunk {
        let Some((used, principal, name)) = step.state.keys.expired(step.now()) else { break };
        let is_used_once = step.state.keys.known(&principal, &name).is_some_and(|known| known.highest == 0);
        step.state.keys.remove(used, &principal, &name);
        let changes = &mut step.state.changes;
        match is_used_once {
            // The name has only one stored response, so no scan is needed.
            true => {
                changes.delete(slot_of(&principal, &name, 0));
                changes.delete(RowKey::KeyName(principal, name));
            }
            false => changes.drop_name(&principal, &name),
        }
        dropped += 1;
    }
    dropped
}

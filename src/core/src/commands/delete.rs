//! The `delete` command, which removes jobs permanently. A leased job cannot be deleted.

use std::collections::BTreeMap;

use raftq_types::{
    applied::{Answer, Effect, JobBrief},
    ids::JobId,
    job::{Hold, Job, Status},
    refusal::Refusal,
};

use crate::{
    commands::submit::deferred_children,
    rows::RowKey,
    step::{
        Step,
        authorized_job::{Found, Named},
        brief,
    },
};

pub fn delete(step: &mut Step, ids: &[JobId]) -> Answer {
    let mut verdicts = judge(step, ids);
    super::each(step, ids, None, |step, id| match verdicts.remove(&id) {
        Some(Ok(found)) => {
            remove_read(step, found.named, found.ended);
            Ok(found.brief)
        }
        Some(Err(refusal)) => {
            verdicts.insert(id, Err(refusal.clone()));
            Err(refusal)
        }
        // The request contains this ID twice.
        None => Err(Refusal::NotFound { id }),
    })
}

type Verdicts = BTreeMap<JobId, Result<Deletable, Refusal>>;

/// A job that passed the checks for deletion.
struct Deletable {
    named: Named,
    brief: JobBrief,
    /// The job, if it is finished and was therefore already read from its row.
    ended: Option<Box<Job>>,
}

/// Decides which jobs can be deleted. A dependency of an unfinished job can only be deleted together with that job.
fn judge(step: &Step, ids: &[JobId]) -> Verdicts {
    let mut verdicts: Verdicts = ids.iter().map(|id| (*id, judge_one(step, *id))).collect();
    let mut stays: Vec<JobId> = verdicts.keys().copied().collect();
    while let Some(id) = stays.pop() {
        if verdicts.get(&id).is_none_or(Result::is_err) {
            continue;
        }
        let needed = |by: &JobId| !matches!(verdicts.get(by), Some(Ok(_)));
        if let Some(by) = step.state.dependencies.dependents_of(id).find(needed) {
            verdicts.insert(id, Err(Refusal::InUse { by: step.shown(by) }));
            // This job stays, so the jobs that it depends on stay as well.
            stays.extend(step.state.dependencies.of(id).iter().map(|dep| dep.on));
        }
    }
    verdicts
}

fn judge_one(step: &Step, id: JobId) -> Result<Deletable, Refusal> {
    let found = step.find(id)?;
    let job = found.job();
    if job.status() == Status::Canceling {
        return Err(Refusal::Canceling);
    }
    found.check_unheld()?;
    deferred_children::check_deletion(step, job)?;
    let (named, brief) = (found.named(), brief(job, true));
    let ended = match found {
        Found::Live(_) => None,
        Found::Ended(job) => Some(job),
    };
    Ok(Deletable { named, brief, ended })
}

/// Deletes a job and every row that refers to the job.
pub fn remove(step: &mut Step, named: Named) {
    remove_read(step, named, None);
}

/// Deletes a job, using `ended` to avoid a second read if the caller has already loaded the finished job.
fn remove_read(step: &mut Step, named: Named, ended: Option<Box<Job>>) {
    let id = named.id();
    let job = if let Some(job) = step.state.live.remove(&id) {
        remove_live(step, &job);
        job
    } else {
        let job = ended.or_else(|| step.ended(id)).expect("a job to be deleted exists");
        remove_ended(step, &job);
        job
    };
    deferred_children::note_removal(step, &job);
    if let Some((spec, _)) = step.spec(id) {
        for group in &spec.groups {
            step.state.changes.delete(RowKey::Group(group.clone(), id));
        }
        if let Some(digest) = spec.environment {
            step.state.environments.remove_use(&mut step.state.changes, digest);
        }
    }
    step.state.changes.drop_job(id);
    step.emit(Effect::Removed { job: id, queue: job.shape.queue.clone() });
}

fn remove_live(step: &mut Step, job: &Job) {
    step.state.indexes.remove(job);
    step.state.dependencies.forget(job.id);
    step.state.dependencies.groups.leave(job.id);
    step.state.shared.release(job);
    step.state.live_rows.forget(&mut step.state.changes, job.id);
    // The capacity that was reserved for this job is now available to other jobs.
    if matches!(job.hold, Hold::Next(_)) {
        step.wake_all();
    }
}

fn remove_ended(step: &mut Step, job: &Job) {
    let id = job.id;
    let end = job.ended_at.time().expect("an ended job has the time of its end");
    let state = &mut *step.state;
    if let Some(unique) = &job.extras().unique {
        state.changes.delete(RowKey::Unique(unique.clone(), id));
        if job.status() == Status::Success {
            state.changes.delete(RowKey::Succeeded(unique.clone(), id));
        }
    }
    if job.archived {
        state.ended_index.remove_archived(&mut state.changes, step.rows, end, id);
        state.counters.archived = state.counters.archived.saturating_sub(1);
    } else {
        state.ended_index.remove_ended(&mut state.changes, step.rows, end, id);
    }
    state.counters.ended = state.counters.ended.saturating_sub(1);
}

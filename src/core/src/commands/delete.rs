//! The `delete` command, which removes jobs permanently. A leased job cannot be deleted.

use std::{collections::BTreeMap, sync::Arc};

use raftq_types::{
    applied::{CommandResponse, Effect, JobBrief},
    ids::{JobId, WallMs},
    job::{Job, Status},
    refusal::Refusal,
};

use crate::{
    commands::submit::deferred_children,
    rows::{JobSpan, RowKey},
    step::{
        ApplyContext,
        authorized_job::{AuthorizedJob, FoundJob},
        brief,
    },
};

pub fn delete(step: &mut ApplyContext, ids: &[JobId]) -> CommandResponse {
    let mut verdicts = check_deletions(step, ids);
    super::apply_to_each(step, ids, None, |step, id| match verdicts.remove(&id) {
        Some(Ok(found)) => {
            remove_loaded(step, found.named, found.ended);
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

type DeletionChecks = BTreeMap<JobId, Result<DeletableJob, Refusal>>;

/// A job that passed the checks for deletion.
struct DeletableJob {
    named: AuthorizedJob,
    brief: JobBrief,
    /// The job, if it is finished and was therefore already read from its row.
    ended: Option<Box<Job>>,
}

/// Decides which jobs can be deleted. A dependency of an unfinished job can only be deleted together with that job.
fn check_deletions(step: &ApplyContext, ids: &[JobId]) -> DeletionChecks {
    let mut verdicts: DeletionChecks = ids.iter().map(|id| (*id, check_deletable(step, *id))).collect();
    let mut stays: Vec<JobId> = verdicts.keys().copied().collect();
    while let Some(id) = stays.pop() {
        if verdicts.get(&id).is_none_or(Result::is_err) {
            continue;
        }
        let needed = |by: &JobId| !matches!(verdicts.get(by), Some(Ok(_)));
        if let Some(by) = step.state.dependencies.dependents_of(id).find(needed) {
            verdicts.insert(id, Err(Refusal::InUse { by: step.visible_id(by) }));
            // This job stays, so the jobs that it depends on stay as well.
            stays.extend(step.state.dependencies.for_job(id).iter().map(|dep| dep.on));
        }
    }
    verdicts
}

fn check_deletable(step: &ApplyContext, id: JobId) -> Result<DeletableJob, Refusal> {
    let found = step.find_authorized(id)?;
    let job = found.job();
    if job.status() == Status::Canceling {
        return Err(Refusal::Canceling);
    }
    found.check_not_leased()?;
    deferred_children::check_deletion(step, job)?;
    let (named, brief) = (found.authorized(), brief(job, true));
    let ended = match found {
        FoundJob::Live(_) => None,
        FoundJob::Ended(job) => Some(job),
    };
    Ok(DeletableJob { named, brief, ended })
}

/// Deletes a job and every row that refers to the job.
pub fn remove(step: &mut ApplyContext, named: AuthorizedJob) {
    remove_loaded(step, named, None);
}

/// Deletes a job, using `ended` to avoid a second read if the caller has already loaded the finished job.
fn remove_loaded(step: &mut ApplyContext, named: AuthorizedJob, ended: Option<Box<Job>>) {
    let id = named.id();
    if let Some(job) = step.state.live.remove(&id) {
        remove_live(step, &job);
        return remove_rows(step, &[&job]);
    }
    let job = ended.or_else(|| step.finished_job(id)).expect("a job to be deleted exists");
    remove_finished(step, &[&job]);
}

/// Deletes finished jobs. The caller must have access to all of them.
pub fn remove_finished(step: &mut ApplyContext, jobs: &[&Job]) {
    for (job, ids) in JobSpan::of_finished(jobs) {
        unindex(step, job, job.ended_at.time().expect("an ended job has the time of its end"), ids);
    }
    for job in jobs {
        let Some(unique) = &job.extras().unique else { continue };
        step.state.changes.delete(RowKey::Unique(unique.clone(), job.id));
        if job.status() == Status::Success {
            step.state.changes.delete(RowKey::Succeeded(unique.clone(), job.id));
        }
    }
    remove_rows(step, jobs);
}

/// Removes jobs that finished at `end`, with the same queue and status as `like`, from the indexes and counters.
pub fn unindex(step: &mut ApplyContext, like: &Job, end: WallMs, ids: JobSpan) {
    step.unindex_finished(like, ids);
    let state = &mut *step.state;
    if like.archived {
        state.ended_index.remove_archived(&mut state.changes, step.rows, end, ids);
        state.counters.archived = state.counters.archived.saturating_sub(ids.count());
    } else {
        state.ended_index.remove_finished(&mut state.changes, step.rows, end, ids);
    }
    state.counters.ended = state.counters.ended.saturating_sub(ids.count());
}

/// Reports the deletion of a job with the same queue and status as `like`.
pub fn announce(step: &mut ApplyContext, like: &Job, id: JobId) {
    deferred_children::record_deletion(step, id, like.status());
    step.emit(Effect::Removed { job: id, queue: like.shape.queue.clone() });
}

/// Deletes what live and finished jobs have in common: their own rows, and the references that their specs create.
/// Any fact that this reads from a job or its spec must also keep the job from being [plain](crate::step::plain_jobs).
fn remove_rows(step: &mut ApplyContext, jobs: &[&Job]) {
    jobs.iter().for_each(|job| announce(step, job, job.id));
    let mut jobs = jobs.to_vec();
    jobs.sort_unstable_by_key(|job| job.id);
    let ids: Vec<JobId> = jobs.iter().map(|job| job.id).collect();
    let (mut names, mut environments) = (Vec::new(), Vec::new());
    let mut groups: BTreeMap<Arc<str>, Vec<&Job>> = BTreeMap::new();
    step.state.changes.read_each(step.rows, &ids, RowKey::Spec, |id, row| {
        let Some((spec, _)) = row.into_spec() else { return };
        names.extend(spec.name.clone().map(|name| (id, name)));
        environments.extend(spec.environment);
        for group in &spec.groups {
            groups.entry(group.clone()).or_default().push(jobs[ids.partition_point(|other| *other < id)]);
        }
    });
    names.iter().for_each(|(id, name)| step.unindex_name(*id, Some(name)));
    for digest in environments {
        step.state.environments.remove_use(&mut step.state.changes, digest);
    }
    for (group, mut members) in groups {
        members.sort_unstable_by_key(|job| job.id);
        step.uncount_finished(&group, &members);
        members.iter().for_each(|job| step.state.changes.delete(RowKey::Group(group.clone(), job.id)));
    }
    step.delete_from_batches(&ids, jobs.iter().filter(|job| job.extras().waits).map(|job| job.id));
    step.unlist_not_plain(&ids);
    step.state.changes.drop_jobs(&ids);
}

fn remove_live(step: &mut ApplyContext, job: &Job) {
    step.state.indexes.remove(job);
    step.state.dependencies.uncount(job);
    step.finish_in_batches(job, if job.has_failed() { Status::Error } else { Status::Canceled });
    step.state.dependencies.remove(job.id);
    step.state.dependencies.groups.leave(job.id);
    step.state.shared.release(job);
    step.state.live_rows.remove(&mut step.state.changes, job.id);
    step.settle_waits(job.id, false);
    // The capacity that was reserved for this job is now available to other jobs.
    if job.reservation().is_some() {
        step.wake_all();
    }
}

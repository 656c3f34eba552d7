//! The `delete` command, which removes jobs permanently. A leased job cannot be deleted.

use std::{collections::BTreeMap, sync::Arc};

use raftq_types::{
    applied::{CommandResponse, Effect, JobBrief},
    command::CancelHow,
    ids::{JobId, WallMs},
    job::{Job, Status},
    refusal::{Refusal, StateCause},
    remainder::POSTPONED,
};

use crate::{
    commands::{submit::deferred_children, workflow::handover},
    context::{
        ApplyContext,
        authorized_job::{AuthorizedJob, FoundJob},
        brief,
        budget::{Account, deletion_cost},
        view::RequestView,
    },
    rows::{JobSpan, SubmittedSpec, keys, search::SearchTerm},
};

/// What a deletion does with a workflow that has pending undos.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum PendingUndos {
    Reject,
    Discard,
}

pub fn delete(context: &mut ApplyContext, ids: &[JobId], undos: PendingUndos) -> CommandResponse {
    let mut verdicts =
        context.charge_to(Account::Checks, |context| check(context.view(), ids, undos, || context.has_budget()));
    super::apply_to_each(context, ids, None, |context, id| match verdicts.remove(&id) {
        Some(Ok(found)) => {
            remove_loaded(context, found.target, found.ended);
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

pub type DeletionChecks = BTreeMap<JobId, Result<DeletableJob, Refusal>>;

/// A job that passed the checks for deletion.
pub struct DeletableJob {
    target: AuthorizedJob,
    brief: JobBrief,
    /// The job, if it is finished and was therefore already read from its row.
    ended: Option<Box<Job>>,
}

/// Decides which jobs can be deleted. A dependency of an unfinished job can only be deleted together with that job.
pub fn check(view: RequestView, ids: &[JobId], undos: PendingUndos, has_budget: impl Fn() -> bool) -> DeletionChecks {
    let mut verdicts = DeletionChecks::new();
    for id in ids {
        // Only a finished job has to be read, and no other job's deletion depends on it.
        let must_wait = !verdicts.is_empty() && !has_budget() && view.live_job(*id).is_none();
        verdicts
            .entry(*id)
            .or_insert_with(|| if must_wait { Err(POSTPONED) } else { check_deletable(view, *id, undos) });
    }

    let mut retained: Vec<JobId> = verdicts.keys().copied().collect();
    while let Some(id) = retained.pop() {
        if verdicts.get(&id).is_none_or(Result::is_err) {
            continue;
        }
        let needed = |by: &JobId| !matches!(verdicts.get(by), Some(Ok(_))) && !view.predicted.jobs.contains(by);
        if let Some(by) = view.state.dependencies.dependents_of(id).find(needed) {
            verdicts.insert(id, Err(Refusal::InUse { by: view.visible_id(by) }));
            // This job stays, so the jobs that it depends on stay as well.
            retained.extend(view.state.dependencies.for_job(id).iter().map(|dep| dep.on));
        }
    }
    verdicts
}

fn check_deletable(view: RequestView, id: JobId, undos: PendingUndos) -> Result<DeletableJob, Refusal> {
    let found = view.find_authorized(id)?;
    let job = found.job();
    if job.status() == Status::Canceling {
        return Err(Refusal::Canceling);
    }
    found.check_not_leased()?;
    deferred_children::check_deletion(view.state, job)?;
    let is_protected = undos == PendingUndos::Reject && view.state.rules().workflows_keep_history;
    if is_protected && !job.status().is_final() && job.owes_undos() {
        return Err(StateCause::PendingUndos.into());
    }

    let target = found.authorized();
    let brief = brief(job, true);
    let ended = match found {
        FoundJob::Live(_) => None,
        FoundJob::Ended(job) => Some(job),
    };
    Ok(DeletableJob { target, brief, ended })
}

/// Deletes a job and every row that refers to the job.
pub fn remove(context: &mut ApplyContext, target: AuthorizedJob) {
    remove_loaded(context, target, None);
}

/// Deletes a job, using `ended` to avoid a second read if the caller has already loaded the finished job.
fn remove_loaded(context: &mut ApplyContext, target: AuthorizedJob, ended: Option<Box<Job>>) {
    let id = target.id();
    if let Some(job) = context.state.live.remove(&id) {
        remove_live(context, &job);
        return remove_rows(context, &[&job]);
    }
    let job = ended.or_else(|| context.finished_job(id)).expect("a job to be deleted exists");
    remove_finished(context, &[&job]);
}

/// Deletes finished jobs. The caller must have access to all of them.
pub fn remove_finished(context: &mut ApplyContext, jobs: &[&Job]) {
    for (job, ids) in JobSpan::of_finished(jobs) {
        unindex(context, job, job.ended_at.time().expect("a finished job has a finish time"), ids);
    }
    for job in jobs {
        let Some(unique) = &job.extras().unique else { continue };
        context.state.changes.delete(keys::Unique(unique.clone(), job.id));
        if job.status() == Status::Success {
            context.state.changes.delete(keys::Succeeded(unique.clone(), job.id));
        }
    }
    remove_rows(context, jobs);
}

/// Removes jobs that finished at `end`, with the same queue and status as `sample`, from the indexes and counters.
pub fn unindex(context: &mut ApplyContext, sample: &Job, end: WallMs, ids: JobSpan) {
    context.unindex_finished(sample, ids);
    context.remove_from_retention_index(&sample.shape.queue, end, ids);
    let state = &mut *context.state;
    if sample.archived {
        state.ended_index.remove_archived(&mut state.changes, context.rows, end, ids);
        state.counters.archived = state.counters.archived.saturating_sub(ids.count());
    } else {
        state.ended_index.remove_finished(&mut state.changes, context.rows, end, ids);
    }
    state.counters.ended = state.counters.ended.saturating_sub(ids.count());
}

/// Reports the deletion of a job with the same queue and status as `sample`.
pub fn announce(context: &mut ApplyContext, sample: &Job, id: JobId) {
    deferred_children::record_deletion(context, id, sample.status());
    context.emit(Effect::Removed { job: id, queue: sample.shape.queue.clone() });
}

/// Deletes what live and finished jobs have in common: their own rows, and the references that their specs create.
/// Any fact that this reads from a job or its spec must also keep the job from being [plain](crate::context::plain_jobs).
fn remove_rows(context: &mut ApplyContext, jobs: &[&Job]) {
    for job in jobs {
        announce(context, job, job.id);
        context.state.changes.meter.charge(deletion_cost(job));
        if job.workflow().is_some() {
            context.release_shared_results(job.id);
            context.release_retained_children(job.id);
            handover::delete_rows(context, job);
        }
    }

    let mut jobs = jobs.to_vec();
    jobs.sort_unstable_by_key(|job| job.id);
    let ids: Vec<JobId> = jobs.iter().map(|job| job.id).collect();
    let job_with_id = |id: JobId| jobs[ids.partition_point(|other| *other < id)];

    let mut names = Vec::new();
    let mut labels = Vec::new();
    let mut environments = Vec::new();
    let mut stream_files = Vec::new();
    let mut runs: Vec<&Job> = jobs.iter().copied().filter(|job| job.chain().is_some()).collect();
    let mut groups: BTreeMap<Arc<str>, Vec<&Job>> = BTreeMap::new();
    context.state.changes.read_each(context.rows, &ids, keys::Spec, |id, SubmittedSpec { spec, .. }| {
        names.extend(spec.name.clone().map(|name| (id, name)));
        labels.push((id, SearchTerm::labels(&spec)));
        environments.extend(spec.environment);
        stream_files.extend(spec.stream_files().map(|file| keys::StreamFile(file, id)));
        runs.extend(spec.schedule.as_ref().map(|_| job_with_id(id)));
        for group in &spec.groups {
            groups.entry(group.clone()).or_default().push(job_with_id(id));
        }
    });

    for (id, name) in &names {
        context.unindex_name(*id, Some(name));
    }
    for (id, labels) in labels {
        context.unindex_labels(id, labels);
    }
    if context.state.rules().replacements_restart_output {
        stream_files.into_iter().for_each(|key| context.state.changes.delete(key));
    }
    for job in runs {
        context.keep_run_outcome(job);
    }
    for digest in environments {
        context.state.environments.remove_use(&mut context.state.changes, digest);
    }
    for (group, mut members) in groups {
        members.sort_unstable_by_key(|job| job.id);
        context.uncount_finished(&group, &members);
        for job in members {
            context.state.changes.delete(keys::Group(group.clone(), job.id));
        }
    }

    context.batches().delete_jobs(&ids, jobs.iter().filter(|job| job.extras().waits).map(|job| job.id));
    context.unlist_not_plain(&ids);
    context.state.changes.drop_jobs(&ids);
}

fn remove_live(context: &mut ApplyContext, job: &Job) {
    context.state.indexes.remove(job);
    context.state.dependencies.uncount(job);
    context.batches().finish_job(job, if job.has_failed() { Status::Error } else { Status::Canceled });
    context.state.dependencies.remove(job.id);
    context.state.dependencies.groups.leave(job.id);
    context.state.shared.release(job);
    context.state.live_rows.remove(&mut context.state.changes, job.id);
    context.expose_compensations(job.id);
    context.settle_waits(job.id, CancelHow::AfterOp);

    // The capacity that was reserved for this job is now available to other jobs.
    if job.reservation().is_some() {
        context.wake_all();
    }
}

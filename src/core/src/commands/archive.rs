//! The `archive` command, which hides a finished job from the default job list. Nothing else about the job changes
//! (P8).

use raftq_types::{
    applied::{CommandResponse, JobBrief},
    ids::JobId,
    job::Job,
    refusal::Refusal,
};

use crate::{
    context::{
        ApplyContext,
        authorized_job::{AuthorizedJob, FoundJob},
        brief,
        view::RequestView,
    },
    migrate::replay,
    rows::{FinishedJob, JobSpan, keys},
};

pub fn archive(context: &mut ApplyContext, ids: &[JobId]) -> CommandResponse {
    super::apply_to_each(context, ids, None, archive_one)
}

/// Returns the job's brief before the command, and whether the command changes the job.
pub fn check(view: RequestView, id: JobId) -> Result<(AuthorizedJob, JobBrief), Refusal> {
    let found = view.find_authorized(id)?;
    match &found {
        FoundJob::Live(job) => Err(Refusal::NotFinal { status: job.status() }),
        FoundJob::Ended(job) => Ok((found.authorized(), brief(job, !job.archived))),
    }
}

fn archive_one(context: &mut ApplyContext, id: JobId) -> Result<JobBrief, Refusal> {
    if !context.state.rules().invisible_jobs_do_not_exist
        && let Some(result) = replay::archive::unauthorized_result(context, id)
    {
        return result;
    }

    let (target, before) = check(context.view(), id)?;
    if !before.changed {
        return Ok(before);
    }
    move_to_archive(context, target);
    Ok(context.brief(id, true))
}

fn move_to_archive(context: &mut ApplyContext, target: AuthorizedJob) {
    let ended = context.finished_row(target.id()).expect("only jobs that have ended are archived");
    move_all_to_archive(context, vec![ended]);
}

/// Moves unarchived jobs to the archive. The caller must have access to all of them.
pub fn move_all_to_archive(context: &mut ApplyContext, finished: Vec<FinishedJob>) {
    let jobs: Vec<&Job> = finished.iter().map(|ended| &*ended.job).collect();
    for (job, ids) in JobSpan::of_finished(&jobs) {
        context.index_as_archived(job, ids);
        let state = &mut *context.state;
        let end = job.ended_at.time().expect("a finished job has a finish time");
        state.ended_index.remove_finished(&mut state.changes, context.rows, end, ids);
        state.ended_index.add_archived(&mut state.changes, context.rows, end, ids);
        state.counters.archived += ids.count();
    }

    for mut ended in finished {
        let id = ended.job.id;
        let job = &mut ended.job;
        job.archived = true;
        job.version = context.index;
        job.changed_at = context.clocks.wall;
        context.state.changes.delete(keys::Ended(id));
        context.state.changes.put(keys::Archived(id), ended);
    }
}

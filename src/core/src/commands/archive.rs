//! The `archive` command, which hides a finished job from the default job list. Nothing else about the job changes
//! (P8).

use raftq_types::{
    applied::{CommandResponse, JobBrief},
    ids::JobId,
    refusal::Refusal,
};

use crate::{
    commands::legacy,
    rows::RowKey,
    step::{
        ApplyContext,
        authorized_job::{AuthorizedJob, FoundJob},
        brief,
    },
};

pub fn archive(step: &mut ApplyContext, ids: &[JobId]) -> CommandResponse {
    super::apply_to_each(step, ids, None, archive_one)
}

fn archive_one(step: &mut ApplyContext, id: JobId) -> Result<JobBrief, Refusal> {
    if !step.state.rules().invisible_jobs_do_not_exist
        && let Some(answer) = legacy::archive::unauthorized_result(step, id)
    {
        return answer;
    }
    let found = step.find_authorized(id)?;
    let named = found.authorized();
    match found {
        FoundJob::Live(job) => return Err(Refusal::NotFinal { status: job.status() }),
        FoundJob::Ended(job) if job.archived => return Ok(brief(&job, false)),
        FoundJob::Ended(_) => move_to_archive(step, named),
    }
    Ok(step.brief(id, true))
}

/// Moves a finished job to the archive.
pub fn move_to_archive(step: &mut ApplyContext, named: AuthorizedJob) {
    let mut ended = step.finished_row(named.id()).expect("only jobs that have ended are archived");
    step.index_as_archived(&ended.job);
    let job = &mut ended.job;
    let (id, end) = (job.id, job.ended_at.time().expect("an ended job has the time of its end"));
    let state = &mut *step.state;
    state.ended_index.remove_finished(&mut state.changes, step.rows, end, id);
    state.ended_index.add_archived(&mut state.changes, step.rows, end, id);
    state.changes.delete(RowKey::Ended(id));
    job.archived = true;
    (job.version, job.changed_at) = (step.index, step.clocks.wall);
    step.state.changes.put(RowKey::Archived(id), ended.into());
    step.state.counters.archived += 1;
}

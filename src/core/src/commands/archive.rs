//! The `archive` command, which hides a finished job from the default job list. Nothing else about the job changes
//! (P8).

use raftq_types::{
    applied::{Answer, JobBrief},
    feature_level::FeatureLevel,
    ids::JobId,
    refusal::Refusal,
};

use crate::{
    rows::RowKey,
    step::{
        Step,
        authorized_job::{Found, Named},
        brief,
    },
};

pub fn archive(step: &mut Step, ids: &[JobId]) -> Answer {
    super::each(step, ids, None, archive_one)
}

fn archive_one(step: &mut Step, id: JobId) -> Result<JobBrief, Refusal> {
    if step.state.level < FeatureLevel(6)
        && let Some(answer) = answer_unasked(step, id)
    {
        return answer;
    }
    let found = step.find(id)?;
    let named = found.named();
    match found {
        Found::Live(job) => return Err(Refusal::NotFinal { status: job.status() }),
        Found::Ended(job) if job.archived => return Ok(brief(&job, false)),
        Found::Ended(_) => move_over(step, named),
    }
    Ok(step.brief(id, true))
}

/// Returns the result for a live or already archived job without checking the token's scope, as required before feature
/// level 6.
fn answer_unasked(step: &Step, id: JobId) -> Option<Result<JobBrief, Refusal>> {
    if let Some(job) = step.live(id) {
        return Some(Err(Refusal::NotFinal { status: job.status() }));
    }
    step.ended(id).filter(|job| job.archived).map(|job| Ok(brief(&job, false)))
}

/// Moves a finished job to the archive.
pub fn move_over(step: &mut Step, named: Named) {
    let mut ended = step.ended_whole(named.id()).expect("only jobs that have ended are archived");
    let job = &mut ended.job;
    let (id, end) = (job.id, job.ended_at.time().expect("an ended job has the time of its end"));
    let state = &mut *step.state;
    state.ended_index.remove_ended(&mut state.changes, step.rows, end, id);
    state.ended_index.add_archived(&mut state.changes, step.rows, end, id);
    state.changes.delete(RowKey::Ended(id));
    job.archived = true;
    (job.version, job.changed_at) = (step.index, step.clocks.wall);
    step.state.changes.put(RowKey::Archived(id), ended.into());
    step.state.counters.archived += 1;
}

//! The `priority` command, which changes the priority of every unfinished op. For a running op, the new priority
//! applies to retries.

use raftq_types::{
    applied::{Answer, JobBrief},
    feature_level::FeatureLevel,
    ids::{JobId, Priority},
    job::{Job, Op, OpStatus},
    refusal::Refusal,
    spec::validate::check_priority,
};

use crate::step::{Step, authorized_job::Found, brief};

pub fn priority(step: &mut Step, ids: &[JobId], priority: Priority) -> Answer {
    if let Err(refusal) = check_priority("priority", Some(priority)) {
        return Answer::Refused(refusal);
    }
    super::each(step, ids, None, |step, id| set_one(step, id, priority))
}

pub fn set_one(step: &mut Step, id: JobId, priority: Priority) -> Result<JobBrief, Refusal> {
    let level = step.state.level;
    let found = step.find(id)?;
    let named = found.named();
    match found {
        Found::Live(job) if job.ops.iter().any(|op| moves(op, priority, level)) => {}
        Found::Live(job) => return Ok(brief(job, false)),
        Found::Ended(job) => return Ok(brief(&job, false)),
    }
    step.change(named, |job: &mut Job, _| {
        for op in job.ops.iter_mut().filter(|op| moves(op, priority, level)) {
            op.priority = priority;
        }
    });
    Ok(step.brief(id, true))
}

fn moves(op: &Op, priority: Priority, level: FeatureLevel) -> bool {
    let is_open = match op.status {
        OpStatus::Queued | OpStatus::Reserved(_) => true,
        OpStatus::Running(_) => level >= FeatureLevel(7),
        OpStatus::Canceling(..) | OpStatus::Success | OpStatus::Error | OpStatus::Canceled => false,
    };
    is_open && op.priority != priority
}

//! The `priority` command, which changes the priority of every unfinished op. For a running op, the new priority
//! applies to retries.

use raftq_types::{
    applied::{CommandResponse, JobBrief},
    feature_level::FeatureLevel,
    ids::{JobId, Priority},
    job::{Job, Op, OpStatus},
    refusal::Refusal,
    spec::validate::check_priority,
};

use crate::context::{
    ApplyContext,
    authorized_job::{AuthorizedJob, FoundJob},
    brief,
    view::RequestView,
};

pub fn set_priority(context: &mut ApplyContext, ids: &[JobId], priority: Priority) -> CommandResponse {
    if let Err(refusal) = check_priority("priority", Some(priority)) {
        return CommandResponse::Refused(refusal);
    }
    super::apply_to_each(context, ids, None, |context, id| set_one(context, id, priority))
}

/// Returns the job's brief before the command, and whether the command changes the job.
pub fn check(view: RequestView, id: JobId, priority: Priority) -> Result<(AuthorizedJob, JobBrief), Refusal> {
    let found = view.find_current(id)?;
    let changes = match &found {
        FoundJob::Live(job) => job.ops.iter().any(|op| would_change(op, priority, view.state.level)),
        FoundJob::Ended(_) => false,
    };
    Ok((found.authorized(), brief(found.job(), changes)))
}

pub fn set_one(context: &mut ApplyContext, id: JobId, priority: Priority) -> Result<JobBrief, Refusal> {
    let (target, before) = check(context.view(), id, priority)?;
    if !before.changed {
        return Ok(before);
    }

    let level = context.state.level;
    context.change(target, |job: &mut Job, _| {
        for op in job.ops.iter_mut().filter(|op| would_change(op, priority, level)) {
            op.priority = priority;
        }
    });
    Ok(context.brief(target.id(), true))
}

fn would_change(op: &Op, priority: Priority, level: FeatureLevel) -> bool {
    let is_open = match op.status {
        OpStatus::Queued | OpStatus::Reserved(_) => true,
        OpStatus::Running(_) => level.rules().priority_applies_to_running_ops,
        OpStatus::Canceling(..) | OpStatus::Success | OpStatus::Error | OpStatus::Canceled => false,
    };
    is_open && op.priority != priority
}

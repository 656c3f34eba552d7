//! Selects the steps and children that matter most to a person, so that the CLI and the web UI need one small response.

use std::collections::BTreeMap;

use raftq_api::{
    ChildSummary, Field, GroupCountsView, JobDetails, MaybeKnown, StepStatus, StepSummary, StepType, WorkflowSummary,
};
use raftq_core::rows::{
    RowReader,
    workflow::{StepId, scan_children, scan_steps},
};
use raftq_raft::StateView;
use raftq_types::{
    ids::JobId,
    job::{JobState, Json},
    limits::truncate_text,
    workflow::{ChildOutcome, Step},
};

use super::read;
use crate::views::read_scope::ReadScope;

const STEPS_LISTED_MAX: usize = 100;
const CHILDREN_LISTED_MAX: usize = 20;
const PREVIEW_BYTES_MAX: usize = 200;
/// The number of children that are read from the state at a time.
const JOBS_PER_READ: usize = 1_000;

/// Summarizes the steps in `rows`. The children's current statuses come from `view`, and can be slightly newer.
pub struct WorkflowSummarizer<'a> {
    pub view: &'a StateView,
    pub rows: &'a dyn RowReader,
    pub scope: Option<ReadScope>,
}

/// The order in which children are listed.
const CHILD_ORDER: [JobState; JobState::ALL.len()] = [
    JobState::Failed,
    JobState::OnHold,
    JobState::Retrying,
    JobState::Canceled,
    JobState::Running,
    JobState::Waiting,
    JobState::Scheduled,
    JobState::Succeeded,
];

impl WorkflowSummarizer<'_> {
    pub fn summarize(&self, job: JobId) -> WorkflowSummary {
        // The first entry is the least relevant step.
        let (mut listed, mut omitted) = (BTreeMap::new(), 0);
        scan_steps(self.rows, StepId { job, position: 0 }, |position, step| {
            listed.insert((step.status != StepStatus::Success, position), self.describe_step(&step));
            if listed.len() > STEPS_LISTED_MAX {
                listed.pop_first();
                omitted += 1;
            }
            true
        });
        let in_order: BTreeMap<u32, _> = listed.into_iter().map(|((_, position), step)| (position, step)).collect();
        let steps = in_order.into_iter().map(|(position, step)| self.add_children(StepId { job, position }, step));
        WorkflowSummary { steps: steps.collect(), omitted }
    }

    fn describe_step(&self, step: &Step) -> StepSummary {
        let deadline = step.deadline.filter(|_| step.status == StepStatus::Waiting);
        StepSummary {
            op: step.op,
            name: step.name.to_string(),
            step_type: step.step_type,
            status: step.status,
            started_at: step.started_at,
            ended_at: step.ended_at,
            until: deadline.map(|at| self.view.with_state(|reading| reading.state().to_wall_time(at))),
            signal: step.signal.as_deref().map(str::to_owned),
            result_preview: step.result.as_ref().map(preview_json),
            error: step.error.as_deref().map(preview),
            counts: None,
            children: Vec::new(),
        }
    }

    fn add_children(&self, id: StepId, step: StepSummary) -> StepSummary {
        if step.step_type != StepType::Children {
            return step;
        }
        let mut children = Vec::new();
        scan_children(self.rows, (id, 0), |(position, _), child, outcome| {
            children.extend((position == id.position).then(|| describe_child(child.id, outcome.as_deref())));
            position == id.position
        });
        let without_outcome = children.iter_mut().filter(|child| child.status.is_none());
        self.for_each_visible(without_outcome.collect(), |child, _, parts| {
            (child.status, child.suspended) = (Some(parts.job.status().into()), parts.job.wait.suspension);
            child.state = Some(parts.job.state().into());
        });
        let counts = count(children.iter().map(|child| child_state(child, step.status)));
        children.sort_by_key(|child| CHILD_ORDER.iter().position(|state| *state == child_state(child, step.status)));
        children.truncate(CHILDREN_LISTED_MAX);
        self.for_each_visible(children.iter_mut().collect(), |child, rows, parts| {
            read::load_fields(rows, parts, &[Field::Name]);
            let name = parts.spec.as_ref().and_then(|spec| spec.name.as_deref());
            child.name = Some(name.unwrap_or(&parts.job.current_op().kind).to_owned());
        });
        StepSummary { counts: Some(counts), children, ..step }
    }

    /// Reads the children's jobs, and skips those that were deleted or are hidden.
    fn for_each_visible(
        &self,
        mut children: Vec<&mut ChildSummary>,
        update: impl Fn(&mut ChildSummary, &dyn RowReader, &mut JobDetails),
    ) {
        for chunk in children.chunks_mut(JOBS_PER_READ) {
            let ids: Vec<JobId> = chunk.iter().map(|child| child.id).collect();
            let read::WithRows { rows, value: jobs, .. } = read::read_jobs(self.view, &ids, &[]);
            for (child, parts) in chunk.iter_mut().zip(jobs) {
                if let Some(mut parts) = parts
                    && self.scope.as_ref().is_none_or(|scope| scope.is_visible(&*rows, &mut parts))
                {
                    update(child, &*rows, &mut parts);
                }
            }
        }
    }
}

fn describe_child(id: JobId, outcome: Option<&ChildOutcome>) -> ChildSummary {
    let Some(outcome) = outcome else { return ChildSummary { id, ..ChildSummary::default() } };
    ChildSummary {
        id,
        // An outcome is a final status, which belongs to only one state.
        state: JobState::ALL.into_iter().find(|state| state.statuses().contains(&outcome.status)).map(Into::into),
        status: Some(outcome.status.into()),
        run_ms: outcome.run_ms,
        result_preview: outcome.result.as_ref().map(preview_json),
        fail_reason: outcome.fail_reason.as_deref().map(str::to_owned),
        error: outcome.error.as_deref().map(preview),
        ..ChildSummary::default()
    }
}

/// A child without a status is counted with its step, so that the counts reveal nothing about hidden jobs.
fn child_state(child: &ChildSummary, step: StepStatus) -> JobState {
    let unknown = if step == StepStatus::Waiting { JobState::Waiting } else { JobState::Canceled };
    child.state.as_ref().and_then(MaybeKnown::known).unwrap_or(unknown)
}

fn count(states: impl Iterator<Item = JobState>) -> GroupCountsView {
    let mut counts = GroupCountsView::default();
    for state in states {
        *match state {
            JobState::Failed => &mut counts.failed,
            JobState::OnHold => &mut counts.on_hold,
            JobState::Canceled => &mut counts.canceled,
            JobState::Running => &mut counts.running,
            JobState::Waiting | JobState::Scheduled | JobState::Retrying => &mut counts.waiting,
            JobState::Succeeded => &mut counts.succeeded,
        } += 1;
    }
    counts
}

fn preview_json(json: &Json) -> String {
    preview(&json.0)
}

fn preview(text: &str) -> String {
    truncate_text(text, PREVIEW_BYTES_MAX).into_owned()
}

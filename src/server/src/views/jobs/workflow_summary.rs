//! Selects the steps and children that matter most to a person, so that the CLI and the web UI need one small response.

use std::{collections::BTreeMap, sync::Arc};

use raftq_api::{
    ChildSummary, Field, GroupCountsView, JobParts, MaybeKnown, RunningStepStatus, RunningStepSummary, StepStatus,
    StepSummary, StepType, StoredSignalSummary, WorkflowSummary,
};
use raftq_core::rows::{
    RowReader, TypedRows, keys,
    workflow::{StepId, scan_children, scan_steps, scan_stored_signals},
};
use raftq_raft::StateView;
use raftq_types::{
    ids::JobId,
    job::{Job, JobState, Json, Status},
    limits::truncate_text,
    workflow::{ChildOutcome, Step, undone_name},
};
use serde::Deserialize;
use serde_json::value::RawValue;

use super::{
    read,
    step_history::{describe_final_run, unread_waits},
    steps::undo_status,
};
use crate::views::read_scope::ReadScope;

const STEPS_LISTED_MAX: usize = 100;
const CHILDREN_LISTED_MAX: usize = 20;
const SIGNALS_LISTED_MAX: usize = 100;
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
    pub fn summarize(&self, workflow: &Job) -> WorkflowSummary {
        let job = workflow.id;
        let running = describe_running_steps(workflow);
        // The first entry is the least relevant step.
        let mut listed = BTreeMap::new();
        let mut omitted = 0;
        scan_steps(self.rows, StepId { job, position: 0 }, |position, step| {
            if step.status == StepStatus::Started && running.iter().any(|listed| listed.name == *step.name) {
                return true;
            }
            let children = if step.is_discarded { 0 } else { step.children };
            let needs_attention = !matches!(step.status, StepStatus::Success | StepStatus::Abandoned);
            listed.insert((needs_attention, position), (self.describe_step(workflow, &step), children));
            if listed.len() > STEPS_LISTED_MAX {
                listed.pop_first();
                omitted += 1;
            }
            true
        });

        let in_order: BTreeMap<u32, _> = listed.into_iter().map(|((_, position), step)| (position, step)).collect();
        let steps = in_order
            .into_iter()
            .map(|(position, (step, children))| self.add_children(StepId { job, position }, step, children));
        WorkflowSummary {
            steps: steps.collect(),
            omitted,
            running,
            final_run: workflow.final_run().map(describe_final_run),
            compensating: workflow.is_compensating(),
            diverged: workflow.divergence().map(Into::into),
            pending_undos: workflow.pending_undos(),
            undoing: workflow.is_undoing(),
            first_undone: workflow.first_undone().map(|(_, name)| name.to_string()),
            signals: unread_signals(self.rows, workflow),
            stored_failure: stored_failure(self.rows, workflow),
        }
    }

    fn describe_step(&self, job: &Job, step: &Step) -> StepSummary {
        let deadline = step.deadline.filter(|_| step.status == StepStatus::Waiting);
        StepSummary {
            op: step.op,
            name: step.name.to_string(),
            step_type: step.step_type,
            status: step.status,
            undo: undo_status(job, step),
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

    fn add_children(&self, id: StepId, step: StepSummary, count_max: u32) -> StepSummary {
        if step.step_type != StepType::Children {
            return step;
        }

        let mut children = Vec::new();
        scan_children(self.rows, (id, 0), |(position, index), child, outcome| {
            let is_own = position == id.position && index < count_max;
            if is_own {
                children.push(describe_child(child.id, outcome.as_deref()));
            }
            is_own
        });

        let without_outcome = children.iter_mut().filter(|child| child.status.is_none());
        self.for_each_visible(without_outcome.collect(), |child, _, parts| {
            child.status = Some(parts.job.status().into());
            child.suspended = parts.job.wait.suspension;
            child.state = Some(parts.job.state().into());
        });

        // The counts include the children that the list omits.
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
        update: impl Fn(&mut ChildSummary, &dyn RowReader, &mut JobParts),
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

/// Counts the signals that no handler has received, by name.
pub fn unread_signals(rows: &dyn RowReader, job: &Job) -> Vec<StoredSignalSummary> {
    let mut counts = BTreeMap::new();
    let mut add = |name: Arc<str>, count: u32| {
        *counts.entry(name).or_insert(0) += count;
        counts.len() < SIGNALS_LISTED_MAX
    };

    scan_stored_signals(rows, job.id, &mut add);
    if let Some(mailbox) = job.mailbox().filter(|mailbox| mailbox.queued > 0) {
        let queues = rows.scan_prefix(keys::MailboxQueue(mailbox.id, "".into()));
        queues.visit_while(|keys::MailboxQueue(_, name), slots| add(name, slots.count));
    }
    for name in unread_waits(rows, job).filter_map(|step| step.signal) {
        add(name, 1);
    }

    let listed = counts.into_iter().take(SIGNALS_LISTED_MAX);
    listed.map(|(name, count)| StoredSignalSummary { name: name.to_string(), count }).collect()
}

/// Returns the failed step of a stopped job, if a retry would replay that failure and find nothing else to run again. Of
/// several steps, it is the latest, from which a retry repeats the least work.
pub fn stored_failure(rows: &dyn RowReader, job: &Job) -> Option<String> {
    let workflow = job.workflow().filter(|_| job.has_failed() || job.status() == Status::Canceled)?;
    if !workflow.failed_steps.is_empty()
        || !job.running_steps().is_empty()
        || job.is_winding_down()
        || job.first_undone().is_some()
    {
        return None;
    }

    let mut latest = None;
    let mut has_unfinished_step = false;
    scan_steps(rows, StepId { job: job.id, position: workflow.first_step }, |position, step| {
        has_unfinished_step |= matches!(step.status, StepStatus::Waiting | StepStatus::Canceled);
        // Handlers expect most timeouts, so any error is the likelier cause.
        let rank = (step.status == StepStatus::Error, position, step.name);
        latest = latest.take().max(step.status.is_failure().then_some(rank));
        true
    });

    // A canceled job continues with the wait at which it was stopped.
    latest.filter(|_| job.has_failed() || !has_unfinished_step).map(|(_, _, name)| name.to_string())
}

/// Lists the announced steps, and the steps in backoff, which a short or suspended run has not announced.
fn describe_running_steps(job: &Job) -> Vec<RunningStepSummary> {
    let has_stopped = job.status().is_final() || job.has_failed() || job.final_run().is_some();
    let between_attempts = |name: &str| {
        let is_over = has_stopped || (job.is_undoing() && undone_name(name).is_none());
        if is_over { RunningStepStatus::Interrupted } else { RunningStepStatus::Retrying }
    };

    let mut steps = Vec::new();
    for step in job.running_steps() {
        let is_running = job.lease().is_some_and(|lease| lease.id == step.lease);
        let status = if is_running { RunningStepStatus::Running } else { between_attempts(&step.name) };
        let name = step.name.to_string();
        steps.push(RunningStepSummary { name, status, started_at: step.started_at, retries: step.retries });
    }

    for backoff in job.step_backoffs() {
        if job.running_steps().iter().all(|step| step.name != backoff.name) {
            let name = backoff.name.to_string();
            steps.push(RunningStepSummary {
                name,
                status: between_attempts(&backoff.name),
                started_at: backoff.failed_at,
                retries: None,
            });
        }
    }
    steps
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
        summary: raftq_api::child_error_line(outcome).as_deref().map(preview),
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

/// The form in which the Python client stores a result that it has converted to JSON.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct MarkedResult<'a> {
    #[serde(rename = "$raftq")]
    mark: &'a str,
    #[serde(borrow)]
    value: &'a RawValue,
}

fn preview_json(json: &Json) -> String {
    let marked = json.0.starts_with('{').then(|| serde_json::from_str::<MarkedResult<'_>>(&json.0).ok()).flatten();
    preview(marked.filter(|marked| marked.mark == "typed").map_or(&json.0, |marked| marked.value.get()))
}

fn preview(text: &str) -> String {
    truncate_text(text, PREVIEW_BYTES_MAX).into_owned()
}

//! The steps and children of a workflow in `raftq show`.

use raftq_api::{
    ChildSummary, GroupCountsView, JobState, JobStatus, MaybeKnown, RunningStepStatus, RunningStepSummary, StepStatus,
    StepSummary, StepType, UndoStatus, WorkflowSummary, spec::exec_args::format_command_line,
};
use serde_json::json;

use crate::{
    output::{
        self,
        format::{Cell, ColumnWidth, RenderContext, Style, pluralize, relative_time, render_columns, sanitize},
        humanize, restarts,
        vocabulary::{describe_error, state_cell},
    },
    requests::job_json::JobJson,
};

const COLUMNS: [(&str, ColumnWidth); 5] = [
    ("STEP", ColumnWidth::Fill),
    ("TYPE", ColumnWidth::Content),
    ("STATE", ColumnWidth::Content),
    ("TIME", ColumnWidth::Content),
    ("RESULT", ColumnWidth::Fill),
];

/// Renders one row for each step, followed by the step's children.
pub fn render(job: &JobJson, workflow: &WorkflowSummary, context: RenderContext) -> String {
    let id = job.id();
    let has_several_ops = workflow.steps.iter().any(|step| step.op > 0);
    let mut rows = Vec::new();
    for step in &workflow.steps {
        let name = if has_several_ops { format!("op {}: {}", step.op, step.name) } else { step.name.clone() };
        rows.push(step_row(name, step, context.now));
        rows.extend(step.children.iter().map(child_row));
        if let unlisted @ 1.. = count_unlisted(step) {
            rows.push(vec![Cell::new(format!("  {unlisted} more"), Style::Dim)]);
        }
    }
    rows.extend(workflow.running.iter().map(|step| running_row(step, context.now)));

    let mut text = "\n".to_owned();
    if !rows.is_empty() {
        text += &render_columns(&COLUMNS, &rows, context);
    }
    if workflow.omitted > 0 {
        let steps = pluralize(workflow.omitted.into(), "earlier step");
        text +=
            &format!("{steps} not shown. To see all steps and their full results, run `raftq show {id} --steps`.\n");
    }

    let heading = if job.status.is_final() { "Never read" } else { "Unread" };
    for signal in &workflow.signals {
        text += &format!("{heading}: {} {}.\n", pluralize(signal.count.into(), "signal"), sanitize(&signal.name));
    }

    let has_failed = job.state() == Some(JobState::Failed);
    let is_undoing = workflow.undoing || workflow.compensating;
    if let Some(divergence) = &workflow.diverged {
        text += &format!("Diverged: {}\n", sanitize(&divergence.message));
    } else if is_undoing && has_failed {
        text += &format!(
            "An undo has failed. Continue with `raftq retry {id}`, or give up with `raftq cancel --force {id}`.\n"
        );
    } else if is_undoing {
        text += "The job ends once it has undone its steps.\n";
    } else if let Some(cause) = &workflow.final_run {
        text += &format!("Final run, in which the unfinished step fails: {}\n", sanitize(&cause.error));
    }
    if has_failed && !is_undoing && workflow.pending_undos > 0 {
        text += &format!("To undo {}, run `raftq cancel {id}`.\n", pluralize(workflow.pending_undos.into(), "step"));
    }
    if workflow.steps.iter().any(|step| count_unlisted(step) > 0) {
        text += &format!("To list all children, run `raftq list --filter 'parent = {id}'`.\n");
    }
    if (has_failed || workflow.stored_failure.is_some() || workflow.first_undone.is_some()) && !is_undoing {
        text += &render_restarts(job, workflow, context);
    }
    text
}

/// Offers every step up to the first that was undone.
fn render_restarts(job: &JobJson, workflow: &WorkflowSummary, context: RenderContext) -> String {
    let current_op = job.ops.iter().find(|op| op.status != JobStatus::Success).map(|op| op.index);
    let mut steps = restarts::restart_points(workflow);
    if let Some(undone) = steps.iter().position(|step| Some(*step) == workflow.first_undone.as_deref()) {
        steps.truncate(undone + 1);
    }
    if steps.is_empty() || workflow.steps.last().map(|step| step.op) != current_op {
        return String::new();
    }

    let mut rows = Vec::new();
    for step in steps {
        let command = format!("raftq retry {} --from {}", job.id(), format_command_line([step]));
        rows.push(vec![command.into(), restarts::describe_discarded(workflow, step).unwrap_or_default().into()]);
    }
    let columns = [("RESTART", ColumnWidth::Content), ("DISCARDS, WITHOUT UNDOING", ColumnWidth::Fill)];
    format!("\n{}", render_columns(&columns, &rows, context))
}

/// Returns the fields for a pipe, which use the API's names: `step resize: children, error, 12 ms, 1 failed`.
pub fn record(workflow: &WorkflowSummary) -> Vec<(&'static str, String)> {
    let name = |value| output::format_cell("", &value);
    let line = |subject: String, parts: Vec<Option<String>>| {
        format!("{subject}: {}", parts.into_iter().flatten().collect::<Vec<_>>().join(", "))
    };

    let mut record = Vec::new();
    if workflow.omitted > 0 {
        record.push(("steps_omitted", workflow.omitted.to_string()));
    }
    for step in &workflow.steps {
        let time = step.ended_at.map(|end| humanize::duration(end.0.saturating_sub(step.started_at.0)));
        let state = match step.status {
            StepStatus::Success => JobState::Succeeded.name().to_owned(),
            StepStatus::Error => JobState::Failed.name().to_owned(),
            _ => name(json!(step.status)),
        };
        let undo = step.undo.map(|undo| format!("undo {}", name(json!(undo))));
        let parts = vec![Some(name(json!(step.step_type))), Some(state), time, step_outcome(step), undo];
        record.push(("step", line(step.name.clone(), parts)));

        for child in &step.children {
            let parts = vec![
                Some(name(json!(child.state))),
                child.run_ms.map(humanize::duration),
                child_outcome(child, child.error.as_deref()),
            ];
            record.push(("child", line(child.id.to_string(), parts)));
        }
        let unlisted = count_unlisted(step);
        if unlisted > 0 {
            record.push(("children_omitted", unlisted.to_string()));
        }
    }

    for step in &workflow.running {
        let parts = vec![Some("run".to_owned()), Some(name(json!(step.status)))];
        record.push(("step", line(step.name.clone(), parts)));
    }
    for signal in &workflow.signals {
        record.push(("stored_signal", format!("{}: {}", signal.name, signal.count)));
    }
    record.extend(workflow.final_run.iter().map(|cause| ("final_run", format!("{}: {}", cause.reason, cause.error))));
    if workflow.compensating {
        record.push(("compensating", true.to_string()));
    }
    if workflow.undoing {
        record.push(("undoing", true.to_string()));
    }
    if workflow.pending_undos > 0 {
        record.push(("pending_undos", workflow.pending_undos.to_string()));
    }
    record.extend(workflow.diverged.iter().map(|divergence| ("diverged", divergence.message.to_string())));
    record
}

fn running_row(step: &RunningStepSummary, now: u64) -> Vec<Cell> {
    let (state, style) = match step.status {
        RunningStepStatus::Running => (JobState::Running.label(), Style::for_state(Some(JobState::Running))),
        RunningStepStatus::Retrying => (JobState::Retrying.label(), Style::Plain),
        RunningStepStatus::Interrupted => ("interrupted", Style::Bad),
    };
    let ms = (step.status == RunningStepStatus::Running).then(|| now.saturating_sub(step.started_at.0));
    let time = ms.map_or_default(humanize::duration);
    vec![step.name.clone().into(), "run".to_owned().into(), Cell::new(state, style), time.into()]
}

fn step_row(name: String, step: &StepSummary, now: u64) -> Vec<Cell> {
    let (state, style) = match step.status {
        _ if step.undo == Some(UndoStatus::Done) => ("undone", Style::Dim),
        StepStatus::Started => ("started", Style::Plain),
        StepStatus::Success => (JobState::Succeeded.label(), Style::Good),
        StepStatus::Error => (JobState::Failed.label(), Style::Bad),
        StepStatus::Timeout => ("timed out", Style::Bad),
        StepStatus::Canceled => (JobState::Canceled.label(), Style::Dim),
        StepStatus::Abandoned => ("abandoned", Style::Dim),
        StepStatus::Reopened => (JobState::Retrying.label(), Style::Plain),
        _ => (JobState::Waiting.label(), Style::Plain),
    };
    let ms = step.ended_at.map_or(now, |end| end.0).saturating_sub(step.started_at.0);
    let event = if step.step_type == StepType::Sleep { "ends" } else { "times out" };
    let deadline = step.until.map(|at| format!("{event} {}", relative_time(at.0, now)));
    vec![
        name.into(),
        output::format_cell("", &json!(step.step_type)).into(),
        Cell::new(state, style),
        humanize::duration(ms).into(),
        deadline.or_else(|| step_outcome(step)).unwrap_or_default().into(),
    ]
}

fn child_row(child: &ChildSummary) -> Vec<Cell> {
    let state = child.state.as_ref().and_then(MaybeKnown::known);
    vec![
        format!("  {} {}", child.id, child.name.as_deref().unwrap_or_default()).into(),
        Cell::new("job", Style::Dim),
        state_cell(state),
        child.run_ms.map_or_default(humanize::duration).into(),
        child_outcome(child, child.summary.as_deref().or(child.error.as_deref())).unwrap_or_default().into(),
    ]
}

fn step_outcome(step: &StepSummary) -> Option<String> {
    let Some(counts) = step.counts.as_ref().filter(|_| step.error.is_none()) else {
        return step.error.clone().or_else(|| step.result_preview.clone());
    };
    let counts = by_state(counts).into_iter().filter(|(count, _)| *count > 0);
    Some(counts.map(|(count, state)| format!("{count} {}", state.label())).collect::<Vec<_>>().join(", "))
}

fn child_outcome(child: &ChildSummary, error: Option<&str>) -> Option<String> {
    match child.status {
        Some(JobStatus::Success) => child.result_preview.clone(),
        _ => describe_error(child.fail_reason.as_deref(), error),
    }
}

fn count_unlisted(step: &StepSummary) -> u64 {
    let total: u64 = step.counts.iter().flat_map(by_state).map(|(count, _)| count).sum();
    total.saturating_sub(step.children.len() as u64)
}

fn by_state(counts: &GroupCountsView) -> [(u64, JobState); 6] {
    [
        (counts.failed, JobState::Failed),
        (counts.on_hold, JobState::OnHold),
        (counts.canceled, JobState::Canceled),
        (counts.running, JobState::Running),
        (counts.waiting, JobState::Waiting),
        (counts.succeeded, JobState::Succeeded),
    ]
}

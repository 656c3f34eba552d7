//! Describes what `raftq retry --from` discards.

use raftq_api::{StepStatus, StepSummary, WorkflowSummary};

const NAMES_LISTED_MAX: usize = 8;

/// Returns the steps of the latest op, in order, without those that a retry has already discarded.
pub fn restart_points(workflow: &WorkflowSummary) -> Vec<&str> {
    let op = workflow.steps.last().map(|step| step.op);
    let is_recorded = |step: &&StepSummary| Some(step.op) == op && step.status != StepStatus::Reopened;
    workflow.steps.iter().filter(is_recorded).map(|step| step.name.as_str()).collect()
}

/// Lists the steps that a restart from `step` discards. Returns `None` if the summary lacks that step.
pub fn describe_discarded(workflow: &WorkflowSummary, step: &str) -> Option<String> {
    let points = restart_points(workflow);
    let discarded = &points[points.iter().position(|name| *name == step)?..];
    Some(match discarded.len().saturating_sub(NAMES_LISTED_MAX) {
        // The omitted steps can lie between the listed ones.
        _ if workflow.omitted > 0 => format!("{step} and all later steps"),
        0 => discarded.join(", "),
        more => format!("{} and {more} more", discarded[..NAMES_LISTED_MAX].join(", ")),
    })
}

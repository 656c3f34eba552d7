//! Reports the workflows that need an operator: those whose code has diverged, and those whose undo has failed.

use std::{collections::BTreeSet, sync::Arc};

use raftq_api::HealthProblemView;
use raftq_core::State;
use raftq_types::ids::JobId;

use super::queues::largest_problems;
use crate::views::read_scope::ReadScope;

pub fn workflow_problems(state: &State, scope: Option<&ReadScope>) -> Vec<HealthProblemView> {
    let diverged = problems_by_queue(state.diverged_jobs(), scope, "diverged", |subject, first| {
        // A scoped token can see a queue without seeing the jobs of other users.
        let steps = state.job(first).and_then(|job| job.divergence()).filter(|_| scope.is_none());
        let steps = steps.map(|divergence| divergence.steps.join(", ")).filter(|steps| !steps.is_empty());
        let place = steps.map_or_default(|steps| format!(" at {steps}"));
        format!("The code of {subject} has diverged from the stored steps{place}. See `raftq why {first}`.")
    });
    let failed = problems_by_queue(state.failed_undos(), scope, "undo_failed", |subject, first| {
        format!("An undo of {subject} has failed. See `raftq why {first}`.")
    });

    let mut problems = largest_problems(diverged, "queues have diverged workflows");
    problems.extend(largest_problems(failed, "queues have failed undos"));
    problems
}

/// `describe` receives the words for the queue's affected jobs, and the oldest of them.
fn problems_by_queue<'a>(
    queues: impl Iterator<Item = (&'a Arc<str>, &'a BTreeSet<JobId>)>,
    scope: Option<&ReadScope>,
    code: &str,
    describe: impl Fn(&str, JobId) -> String,
) -> Vec<(usize, HealthProblemView)> {
    let visible = queues.filter(|(queue, _)| scope.is_none_or(|scope| scope.includes_queue(queue)));
    let problems = visible.filter_map(|(queue, jobs)| {
        let first = *jobs.first()?;
        let subject = match jobs.len() {
            1 => format!("1 workflow in queue {queue}"),
            count => format!("{count} workflows in queue {queue}"),
        };
        let problem = HealthProblemView::warning(code, describe(&subject, first));
        Some((jobs.len(), HealthProblemView { queue: Some(queue.to_string()), job: Some(first), ..problem }))
    });
    problems.collect()
}

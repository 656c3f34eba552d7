//! The children of workflow steps are canceled if and only if no step needs them.

use std::collections::{BTreeMap, BTreeSet};

use raftq_types::{ids::JobId, job::Status, workflow::StepStatus};

use super::{Fault, Observation, Property, Violation};
use crate::properties::api::{Api, StepChild};

/// The children of each live job's steps.
type Children = BTreeMap<JobId, Vec<StepChild>>;

/// No job is granted after the step that created it was canceled, unless another step waits for the job.
#[derive(Default)]
pub struct OrphansDoNotStart {
    before: Children,
    /// The jobs whose cancellation is due.
    orphans: BTreeSet<JobId>,
}

/// While a step waits for a job, only a user, a dependency or a final run cancels that job, and a replacement takes its
/// place.
#[derive(Default)]
pub struct AwaitedJobsSurvive {
    before: Children,
}

impl Property for OrphansDoNotStart {
    fn check(&mut self, entry: &Observation, violations: &mut Vec<Violation>) {
        let now = read_children(entry.api);
        for (parent, before) in &self.before {
            let after = entry.api.children(*parent);
            for (position, child) in before.iter().enumerate().filter(|(_, child)| child.is_owned && child.is_awaited())
            {
                if after
                    .get(position)
                    .is_none_or(|child| matches!(child.step_status, StepStatus::Canceled | StepStatus::Abandoned))
                {
                    self.orphans.insert(child.id);
                }
            }
        }
        for child in now.values().flatten().filter(|child| child.is_awaited()) {
            self.orphans.remove(&child.id);
        }

        for grant in entry.exchanges.iter().flat_map(|exchange| exchange.grants()) {
            let compensates = entry.api.job(grant.job).is_some_and(|job| job.is_compensating());
            if self.orphans.remove(&grant.job) && !compensates {
                violations.push(Fault::OrphanGranted.because(format!("job {} was granted", grant.job)));
            }
        }

        // Once an orphan has ended, a user can retry it.
        self.orphans.retain(|id| entry.api.job(*id).is_some_and(|job| !job.status().is_final() && !job.has_failed()));
        self.before = now;
    }
}

impl Property for AwaitedJobsSurvive {
    fn check(&mut self, entry: &Observation, violations: &mut Vec<Violation>) {
        let now = read_children(entry.api);
        for (parent, after) in &now {
            let before = self.before.get(parent).into_iter().flatten();
            for (_, child) in before.zip(after).filter(|(old, new)| old.is_awaited() && old.id == new.id) {
                if child.outcome == Some(Status::Canceled)
                    && child.step_status != StepStatus::Canceled
                    && !has_final_run(entry, *parent)
                {
                    let details = format!("job {parent} received the cancellation of job {}", child.id);
                    violations.extend(judge_cancellation(entry, child.id).map(|fault| fault.because(details)));
                }
            }
        }
        self.before = now;
    }
}

fn has_final_run(entry: &Observation, id: JobId) -> bool {
    entry.api.job(id).is_some_and(|job| job.final_run().is_some())
}

fn judge_cancellation(entry: &Observation, id: JobId) -> Option<Fault> {
    let job = &entry.history.jobs[&id];
    let Some(successor) = job.replaced_by else {
        return (!job.was_stopped && !job.has_dependencies()).then_some(Fault::AwaitedJobCanceled);
    };
    // A step cannot follow a job that is gone, that is hidden from its user, or that could wait for the step's own job.
    let new = &entry.history.jobs[&successor];
    let can_follow = entry.api.job(successor).is_some_and(|job| !job.has_steps())
        && new.replaced_by.is_none()
        && !new.has_dependencies()
        && !entry.requires_tokens;
    can_follow.then_some(Fault::StepIgnoresReplacement)
}

fn read_children(api: Api) -> Children {
    api.live_jobs().filter(|job| job.has_steps()).map(|job| (job.id, api.children(job.id))).collect()
}

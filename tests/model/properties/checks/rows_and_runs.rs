//! A batch has one current job per row, and a run owns its batch.
//!
//! With tokens, a group's name can mean the batches of several users, so both properties apply only without tokens.

use std::collections::{BTreeMap, BTreeSet};

use raftq_types::{
    applied::CommandResponse,
    command::Command,
    ids::JobId,
    job::{Origin, Status},
};

use super::{Fault, Observation, Property, Violation};

/// The results never list a rerun together with its original.
pub struct RerunsTakePlaces;

/// A new batch is empty, and the results of a run never list the jobs of another.
#[derive(Default)]
pub struct RunsOwnBatches {
    /// The run that submitted each job without a unique key. A key can make a job a member of further batches.
    runs: BTreeMap<JobId, JobId>,
}

impl Property for RerunsTakePlaces {
    fn check(&mut self, entry: &Observation, violations: &mut Vec<Violation>) {
        for exchange in entry.exchanges.iter().filter(|_| !entry.requires_tokens) {
            for (spec, copy) in exchange.submitted().into_iter().filter(|(_, copy)| !copy.existed()) {
                let Some(Origin::Rerun(original)) = spec.origin else { continue };
                for group in &spec.groups {
                    let jobs = entry.api.results(group, exchange.user).jobs;
                    if original < copy.id && jobs.contains(&original) && jobs.contains(&copy.id) {
                        let details = format!("{group} lists job {original} and its rerun {}", copy.id);
                        violations.push(Fault::RowListedTwice.because(details));
                    }
                }
            }
        }
    }
}

impl Property for RunsOwnBatches {
    fn check(&mut self, entry: &Observation, violations: &mut Vec<Violation>) {
        for exchange in entry.exchanges.iter().filter(|_| !entry.requires_tokens) {
            match (exchange.command, exchange.response) {
                (Command::StartBatch { group, sender: None, only_for_run: false }, CommandResponse::Done) => {
                    let counts = entry.api.group(group, exchange.user);
                    if counts.total() > 0 {
                        violations
                            .push(Fault::RunsAreMixed.because(format!("the new batch of {group} has {counts:?}")));
                    }
                }
                // An edit can move a job to another batch.
                (Command::Edit { id, .. } | Command::EditNeeds { id, .. }, _) => drop(self.runs.remove(id)),
                _ => {}
            }

            for (spec, submitted) in exchange.submitted().into_iter().filter(|(spec, _)| spec.unique.is_none()) {
                let Some(Origin::RunningJob(run)) = spec.origin.filter(|_| is_run(entry, spec.origin)) else {
                    continue;
                };
                self.runs.insert(submitted.id, run);
                for group in &spec.groups {
                    let jobs = entry.api.results(&format!("{group}@{run}").into(), exchange.user).jobs;
                    let runs: BTreeSet<&JobId> = jobs.iter().filter_map(|id| self.runs.get(id)).collect();
                    if runs.len() > 1 {
                        violations
                            .push(Fault::RunsAreMixed.because(format!("{group} lists jobs of the runs {runs:?}")));
                    }
                }
            }
        }
    }
}

/// Returns whether the origin is a running job of a schedule, and belongs to no group itself.
fn is_run(entry: &Observation, origin: Option<Origin>) -> bool {
    let Some(Origin::RunningJob(id)) = origin else { return false };
    let job = entry.history.jobs.get(&id);
    job.is_some_and(|job| job.status == Status::Running && job.spec.schedule.is_some() && job.spec.groups.is_empty())
}

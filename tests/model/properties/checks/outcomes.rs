//! Every step ends with an outcome that all replays agree on.

use std::collections::{BTreeMap, BTreeSet};

use raftq_types::{
    command::{CancelHow, Command},
    ids::JobId,
    job::{LeasePhase, Status},
    workflow::{Compensation, StepStatus, StepType},
};

use super::{Fault, Observation, Property, Violation};

/// Each signal is stored or is the result of a wait, so an abandoned wait consumes none.
#[derive(Default)]
pub struct SignalsAreConserved {
    /// A retry from a step discards the signals that the later steps had consumed.
    retried: BTreeSet<JobId>,
}

/// No two outcomes share an order. For a worker with step outcomes, each new outcome follows all earlier ones.
#[derive(Default)]
pub struct OrdersAreTotal {
    before: BTreeMap<JobId, BTreeSet<u64>>,
    /// The jobs that such a worker had before this entry, which can end one run and begin another.
    with_outcome_worker: BTreeSet<JobId>,
}

/// A lost worker fails a workflow only after a final run, and a workflow that compensates is not canceled at once.
#[derive(Default)]
pub struct FinalRunsHappen {
    had_final_run: BTreeSet<JobId>,
    /// The workflows that a worker with step outcomes was running before this entry.
    running: BTreeSet<JobId>,
    /// The waiting workflows that compensate on cancellation.
    compensable: BTreeSet<JobId>,
}

impl Property for SignalsAreConserved {
    fn check(&mut self, entry: &Observation, violations: &mut Vec<Violation>) {
        for exchange in entry.exchanges {
            if let Command::RetryFrom { id, .. } = exchange.command {
                self.retried.insert(*id);
            }
        }
        for job in entry.api.live_jobs().filter(|job| job.step_state().is_some() && !self.retried.contains(&job.id)) {
            let accepted = job.workflow().map_or(0, |workflow| workflow.signals);
            let steps = entry.api.steps(job.id);
            let consumers =
                steps.iter().filter(|step| step.step_type == StepType::Signal && step.status == StepStatus::Success);
            let found = consumers.count() as u32 + entry.api.stored_signals(job.id);
            if found != accepted {
                violations.push(Fault::SignalLost.because(format!("job {} has {found} of {accepted} signals", job.id)));
            }
        }
    }
}

impl Property for OrdersAreTotal {
    fn check(&mut self, entry: &Observation, violations: &mut Vec<Violation>) {
        for job in entry.api.live_jobs().filter(|job| job.has_steps()) {
            let listed: Vec<u64> = entry.api.steps(job.id).iter().filter_map(|step| step.order).collect();
            let orders: BTreeSet<u64> = listed.iter().copied().collect();
            let before = self.before.entry(job.id).or_default();
            let is_early = orders.difference(before).any(|new| before.last().is_some_and(|last| new < last));
            if orders.len() < listed.len() || (is_early && self.with_outcome_worker.contains(&job.id)) {
                let details = format!("job {} has the orders {listed:?} after {before:?}", job.id);
                violations.push(Fault::OutcomeOutOfOrder.because(details));
            }
            *before = orders;
        }
        self.with_outcome_worker =
            entry.api.live_jobs().filter(|job| job.has_outcome_worker()).map(|job| job.id).collect();
    }
}

impl Property for FinalRunsHappen {
    fn check(&mut self, entry: &Observation, violations: &mut Vec<Violation>) {
        let status = |id: &JobId| entry.api.job(*id).map(|job| job.status());
        let has_failed = |id: &&JobId| entry.api.job(**id).is_some_and(|job| job.has_failed());
        for exchange in entry.exchanges {
            let skipped = match exchange.command {
                // This policy fails a job that no worker can run, even if its final run is due.
                Command::Tick { .. } if entry.api.holds_impossible_jobs() => None,
                Command::Tick { .. } => self.running.difference(&self.had_final_run).find(has_failed),
                Command::Cancel { ids, how, .. } if *how != CancelHow::Force => {
                    let is_skipped =
                        |id: &&JobId| self.compensable.contains(id) && status(id) == Some(Status::Canceled);
                    ids.iter().find(is_skipped)
                }
                _ => None,
            };
            violations.extend(skipped.map(|id| Fault::FinalRunSkipped.because(format!("job {id} has ended"))));
        }

        self.running.clear();
        self.compensable.clear();
        for job in entry.api.live_jobs() {
            let has_steps = job.workflow().is_some_and(|workflow| workflow.has_steps());
            let has_outcome_worker = job.lease().is_some_and(|lease| lease.holder.step_outcomes && !lease.cancel_after);
            if has_steps && has_outcome_worker && job.lease_phase() == Some(LeasePhase::Running) {
                self.running.insert(job.id);
            }
            if job.compensation() == Compensation::OnCancel && !job.has_failed() && !job.extras().waits {
                self.compensable.insert(job.id);
            }
            if job.final_run().is_some() {
                self.had_final_run.insert(job.id);
            }
        }
    }
}

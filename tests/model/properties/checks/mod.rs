//! The properties that must hold after every entry. [`super::completion`] checks the end of the log.

mod batches;
mod cost;
mod failure_limits;
mod outcomes;
mod rows_and_runs;
mod steps;

use raftq_core::testing::EntryCost;
use raftq_types::{applied::Effect, command::QueueEntry};

use super::{
    api::Api,
    history::{Exchange, History},
};

pub trait Property {
    fn check(&mut self, entry: &Observation, violations: &mut Vec<Violation>);
}

/// Everything that clients can observe about one entry.
pub struct Observation<'a> {
    pub entry: &'a QueueEntry,
    pub exchanges: &'a [Exchange<'a>],
    pub events: &'a [Effect],
    pub cost: EntryCost,
    /// Includes this entry.
    pub history: &'a History,
    /// Reads the state after this entry.
    pub api: Api<'a>,
    pub requires_tokens: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fault {
    /// A success callback ran, or a group reported success, although a submitted job had not succeeded.
    SuccessBeforeMember,
    /// The same, for a job that was replaced.
    SuccessBeforeReplacement,
    MemberNotListed,
    CountsDifferFromResults,
    /// A group's results list both a job and its rerun.
    RowListedTwice,
    /// A batch that was just started lists a job, or a batch lists the jobs of two runs.
    RunsAreMixed,
    FailureLimitIgnored,
    /// A job was granted after the step that created it was canceled.
    OrphanGranted,
    /// A job that no user stopped was canceled while a step waited for it.
    AwaitedJobCanceled,
    StepIgnoresReplacement,
    /// A signal is neither stored nor the result of a wait.
    SignalLost,
    /// An outcome is not ordered after the outcomes that committed before it.
    OutcomeOutOfOrder,
    FinalRunSkipped,
    JobNeverFinishes,
    UnboundedEntry,
    DryRunDiffers,
}

pub struct Violation {
    pub fault: Fault,
    pub details: String,
}

pub fn all() -> Vec<Box<dyn Property>> {
    vec![
        Box::new(batches::SubmittedJobsAreMembers::default()),
        Box::new(rows_and_runs::RerunsTakePlaces),
        Box::new(rows_and_runs::RunsOwnBatches::default()),
        Box::new(failure_limits::NewMembersAreHeld),
        Box::new(steps::OrphansDoNotStart::default()),
        Box::new(steps::AwaitedJobsSurvive::default()),
        Box::new(outcomes::SignalsAreConserved::default()),
        Box::new(outcomes::OrdersAreTotal::default()),
        Box::new(outcomes::FinalRunsHappen::default()),
        Box::new(cost::EntriesAreBounded),
    ]
}

impl Fault {
    pub fn because(self, details: String) -> Violation {
        Violation { fault: self, details }
    }
}

impl std::fmt::Display for Violation {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:?}: {}", self.fault, self.details)
    }
}

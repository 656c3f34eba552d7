//! Evaluates the dependencies of an op.

use std::sync::Arc;

use crate::{
    feature_level::Rules,
    ids::JobId,
    job::{Dependency, FinalStatuses, JobRef, Spec, Status},
};

/// The combined state of an op's dependencies.
pub enum DependencyState<'a> {
    Satisfied,
    Pending,
    /// This dependency finished with a status that the op does not accept.
    Failed(&'a Dependency),
}

/// Evaluates the op's dependencies. The first failed dependency takes precedence over pending dependencies.
pub fn evaluate(deps: &[Dependency], op: usize) -> DependencyState<'_> {
    let mut verdict = DependencyState::Satisfied;
    for dep in deps.iter().filter(|dep| dep.op as usize == op) {
        match dep.outcome {
            None => verdict = DependencyState::Pending,
            Some(outcome) if !dep.accepts(outcome) => return DependencyState::Failed(dep),
            Some(_) => {}
        }
    }
    verdict
}

/// Returns the first dependency that finished with an unacceptable status, which prevents the op from ever running.
pub fn first_failed(deps: &[Dependency], op: usize) -> Option<&Dependency> {
    match evaluate(deps, op) {
        DependencyState::Failed(dep) => Some(dep),
        DependencyState::Satisfied | DependencyState::Pending => None,
    }
}

/// Returns whether all dependencies of the op are satisfied.
pub fn are_met(deps: &[Dependency], op: usize) -> bool {
    matches!(evaluate(deps, op), DependencyState::Satisfied)
}

impl FinalStatuses {
    /// Returns the outcome to record for a group whose members have finished. An empty list accepts any outcome.
    pub fn group_outcome(self, actual: impl FnOnce() -> Status) -> Status {
        if self.is_empty() { Status::Success } else { actual() }
    }

    /// Returns the names of the accepted statuses.
    pub fn names(self) -> Vec<&'static str> {
        let statuses = [Status::Success, Status::Error, Status::Canceled].into_iter();
        statuses.filter(|status| self.allows(*status)).map(Status::name).collect()
    }

    /// Describes an outcome that is not accepted.
    pub fn describe_mismatch(self, subject: &str, outcome: Status) -> String {
        let accepted = [Status::Success, Status::Error, Status::Canceled].into_iter();
        let accepted: Vec<_> = accepted.filter(|status| self.allows(*status)).map(Status::outcome_name).collect();
        format!(
            "{subject} finished as {}, but the dependency requires {}",
            outcome.outcome_name(),
            accepted.join(" or ")
        )
    }

    /// An empty list accepts success and error.
    pub fn allows(self, outcome: Status) -> bool {
        match outcome {
            Status::Success => self.success || self.is_empty(),
            Status::Error => self.error || self.is_empty(),
            Status::Canceled => self.canceled,
            Status::Queued
            | Status::Delayed
            | Status::Blocked
            | Status::Suspended
            | Status::Reserved
            | Status::Running
            | Status::Canceling => panic!("an outcome is final"),
        }
    }
}

impl Dependency {
    pub fn accepts(&self, outcome: Status) -> bool {
        self.accept.allows(outcome)
    }

    /// Describes why the dependent cannot run. Panics if the outcome is not known yet.
    pub fn failure_message(&self, rules: &Rules) -> String {
        let outcome = self.outcome.expect("a failed dependency has an outcome");
        let subject = self.group_position().map_or_else(|| format!("job {}", self.on), |_| "the group".to_owned());
        if rules.messages_name_states {
            return self.accept.describe_mismatch(&subject, outcome);
        }
        format!("{subject} ended as {}, required was {}", outcome.name(), self.accept.names().join(" or "))
    }

    /// Returns whether the outcome is still unknown.
    pub fn is_pending(&self) -> bool {
        self.outcome.is_none()
    }
}

/// Marks a group dependency, which stores its own position instead of a job ID. No job ID has this bit set.
const GROUP_BIT: u64 = 1 << 62;

impl Dependency {
    pub fn group_marker(position: usize) -> JobId {
        JobId(GROUP_BIT | position as u64)
    }

    /// For a group dependency, returns its position in the job's dependency list.
    pub fn group_position(&self) -> Option<u32> {
        (self.on.0 & GROUP_BIT != 0).then_some((self.on.0 & !GROUP_BIT) as u32)
    }
}

/// Returns the groups that a job's ops depend on, each with the position of the dependency.
pub fn group_dependencies(spec: &Spec) -> impl Iterator<Item = (u32, Arc<str>)> {
    let depends = spec.ops.iter().flat_map(|op| &op.depends);
    (0..).zip(depends).filter_map(|(position, depend)| match &depend.on {
        JobRef::Group(name) => Some((position, name.clone())),
        JobRef::Id(_) | JobRef::Back(_) | JobRef::Named(_) => None,
    })
}

impl Spec {
    /// Returns whether the job depends on a group, in which case loading the state requires its spec.
    pub fn names_a_group(&self) -> bool {
        group_dependencies(self).next().is_some()
    }
}

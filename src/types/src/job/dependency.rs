//! What a dependency says by itself, and whether those of an op are met.

use std::sync::Arc;

use crate::{
    ids::JobId,
    job::{Dep, FinalStatuses, JobRef, Spec, Status},
};

/// Whether an op may run, as far as its dependencies go.
pub enum Verdict<'a> {
    Met,
    Open,
    /// This dependency ended in a way that the op does not accept.
    Failed(&'a Dep),
}

/// The first failed dependency decides, or else an open one.
pub fn verdict(deps: &[Dep], op: usize) -> Verdict<'_> {
    let mut verdict = Verdict::Met;
    for dep in deps.iter().filter(|dep| dep.op as usize == op) {
        match dep.outcome {
            None => verdict = Verdict::Open,
            Some(outcome) if !dep.accepts(outcome) => return Verdict::Failed(dep),
            Some(_) => {}
        }
    }
    verdict
}

/// The first dependency of the op that ended in a way that it does not accept, so that it can never run.
pub fn failed(deps: &[Dep], op: usize) -> Option<&Dep> {
    match verdict(deps, op) {
        Verdict::Failed(dep) => Some(dep),
        Verdict::Met | Verdict::Open => None,
    }
}

/// Whether the op may run, as far as its dependencies go.
pub fn are_met(deps: &[Dep], op: usize) -> bool {
    matches!(verdict(deps, op), Verdict::Met)
}

impl FinalStatuses {
    /// An empty list accepts success and error.
    pub fn allows(self, outcome: Status) -> bool {
        match outcome {
            Status::Success => self.success || self.is_empty(),
            Status::Error => self.error || self.is_empty(),
            Status::Canceled => self.canceled,
            Status::Queued
            | Status::Delayed
            | Status::Blocked
            | Status::Buried
            | Status::Reserved
            | Status::Running
            | Status::Canceling => panic!("an outcome is final"),
        }
    }
}

impl Dep {
    pub fn accepts(&self, outcome: Status) -> bool {
        self.accept.allows(outcome)
    }

    /// Why nothing that waits for it can run. Only for one whose outcome is known.
    pub fn failure(&self) -> String {
        let outcome = self.outcome.expect("a failed dependency has an outcome");
        format!("job {} ended as {}, required was {}", self.on, outcome.name(), self.required())
    }

    fn required(&self) -> String {
        let named =
            [Status::Success, Status::Error, Status::Canceled].into_iter().filter(|status| self.accepts(*status));
        named.map(Status::name).collect::<Vec<_>>().join(" or ")
    }

    /// Whether the outcome is not known yet.
    pub fn is_open(&self) -> bool {
        self.outcome.is_none()
    }
}

/// A dependency on a group names no job, but its own position. No job has such an id.
const GROUP: u64 = 1 << 62;

impl Dep {
    pub fn on_group(position: usize) -> JobId {
        JobId(GROUP | position as u64)
    }

    /// The position of this dependency among those of its job, if it is on a group.
    pub fn group(&self) -> Option<u32> {
        (self.on.0 & GROUP != 0).then_some((self.on.0 & !GROUP) as u32)
    }
}

/// The groups that a job's ops wait for, each with the position of the dependency.
pub fn named_groups(spec: &Spec) -> impl Iterator<Item = (u32, Arc<str>)> {
    let depends = spec.ops.iter().flat_map(|op| &op.depends);
    (0..).zip(depends).filter_map(|(position, depend)| match &depend.on {
        JobRef::Group(name) => Some((position, name.clone())),
        JobRef::Id(_) | JobRef::Back(_) | JobRef::Named(_) => None,
    })
}

impl Spec {
    /// Whether the job may wait for a group. Then its spec is needed to load the state.
    pub fn names_a_group(&self) -> bool {
        named_groups(self).next().is_some()
    }
}

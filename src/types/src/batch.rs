//! Resolves references between the jobs of one request.

use std::collections::BTreeMap;

use crate::{
    command::BatchItem,
    ids::JobId,
    job::JobRef,
    refusal::{Constraint, FieldCause, Refusal},
};

/// The job that a dependency refers to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DependencyTarget {
    Job(JobId),
    /// Another job of the same batch.
    Member(usize),
    /// The previously submitted jobs of a group.
    Group,
}

impl DependencyTarget {
    pub fn id(&self, members: &[Option<JobId>]) -> JobId {
        match self {
            DependencyTarget::Job(id) => *id,
            DependencyTarget::Member(at) => members[*at].expect("a job that waits for a refused one is refused"),
            // This ID is a placeholder. The spec still refers to the group by name.
            DependencyTarget::Group => JobId(0),
        }
    }
}

/// For each job in the batch, either the targets of its dependencies in op order or the reason for its rejection.
pub type BatchDependencies = Vec<Result<Vec<DependencyTarget>, Refusal>>;

pub type BatchNames<'a> = BTreeMap<&'a str, usize>;

/// Maps each batch-local name to the position of the first job with that name.
pub fn index_names(jobs: &[BatchItem]) -> BatchNames<'_> {
    let mut names = BatchNames::new();
    for (at, job) in jobs.iter().enumerate() {
        if let Some(name) = job.as_ref().ok().and_then(|spec| spec.batch_name.as_deref()) {
            names.entry(name).or_insert(at);
        }
    }
    names
}

pub fn resolve_reference(on: &JobRef, at: usize, names: &BatchNames) -> Result<DependencyTarget, FieldCause> {
    match (on, resolve_position(on, at, names)) {
        (JobRef::Id(id), _) => Ok(DependencyTarget::Job(*id)),
        (JobRef::Group(_), _) => Ok(DependencyTarget::Group),
        (_, Some(member)) if member == at => Err(FieldCause::NotAllowed { kind: Constraint::SelfDependency }),
        (_, Some(member)) => Ok(DependencyTarget::Member(member)),
        (JobRef::Back(distance), None) => Err(FieldCause::BeforeBatch { distance: u64::from(*distance) }),
        (JobRef::Named(name), None) => Err(FieldCause::UnknownBatchName { name: (&**name).into() }),
    }
}

/// Returns the position of the job that a reference means, if that job is in the same list. Unlike
/// [`resolve_reference`], this accepts a job's own position.
pub fn resolve_position(on: &JobRef, at: usize, names: &BatchNames) -> Option<usize> {
    match on {
        JobRef::Back(distance) => at.checked_sub(*distance as usize),
        JobRef::Named(name) => names.get(&**name).copied(),
        JobRef::Id(_) | JobRef::Group(_) => None,
    }
}

/// Returns the error for a job that depends on the rejected job at position `at` of its batch.
pub fn rejected_dependency_error(at: usize) -> Refusal {
    FieldCause::DependencyRejected { position: at as u64 + 1 }.at("depends")
}

pub fn batch_targets(link: &Result<Vec<DependencyTarget>, Refusal>) -> impl Iterator<Item = usize> {
    link.iter().flatten().filter_map(|target| match target {
        DependencyTarget::Member(member) => Some(*member),
        DependencyTarget::Job(_) | DependencyTarget::Group => None,
    })
}

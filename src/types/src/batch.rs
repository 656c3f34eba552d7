//! Resolves references between the jobs of one request.

use std::collections::BTreeMap;

use crate::{command::Member, ids::JobId, job::JobRef, refusal::Refusal};

/// The job that a dependency refers to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    Job(JobId),
    /// Another job of the same batch.
    Member(usize),
    /// The previously submitted jobs of a group.
    Group,
}

impl Target {
    pub fn id(&self, members: &[Option<JobId>]) -> JobId {
        match self {
            Target::Job(id) => *id,
            Target::Member(at) => members[*at].expect("a job that waits for a refused one is refused"),
            // This ID is a placeholder. The spec still refers to the group by name.
            Target::Group => JobId(0),
        }
    }
}

/// For each job in the batch, either the targets of its dependencies in op order or the reason for its rejection.
pub type Links = Vec<Result<Vec<Target>, Refusal>>;

pub type Names<'a> = BTreeMap<&'a str, usize>;

/// Maps each batch-local name to the position of the first job with that name.
pub fn names(jobs: &[Member]) -> Names<'_> {
    let mut names = Names::new();
    for (at, job) in jobs.iter().enumerate() {
        if let Some(name) = job.as_ref().ok().and_then(|spec| spec.batch_name.as_deref()) {
            names.entry(name).or_insert(at);
        }
    }
    names
}

pub fn target_in_batch(on: &JobRef, at: usize, names: &Names) -> Result<Target, String> {
    match on {
        JobRef::Id(id) => Ok(Target::Job(*id)),
        JobRef::Back(0) => Err("a job cannot wait for itself".to_owned()),
        JobRef::Back(distance) => match at.checked_sub(*distance as usize) {
            Some(member) => Ok(Target::Member(member)),
            None => Err(format!("-{distance} points before the first job of this batch")),
        },
        JobRef::Named(name) => match names.get(&**name) {
            Some(member) if *member == at => Err("a job cannot wait for itself".to_owned()),
            Some(member) => Ok(Target::Member(*member)),
            None => Err(format!("no job of this batch says \"as\": \"{name}\"")),
        },
        JobRef::Group(_) => Ok(Target::Group),
    }
}

/// Returns the error for a job that depends on the rejected job at position `at` of its batch.
pub fn waits_for_refused(at: usize) -> Refusal {
    Refusal::invalid("depends", format!("job {} of the batch, for which it waits, is refused", at + 1))
}

pub fn members(link: &Result<Vec<Target>, Refusal>) -> impl Iterator<Item = usize> {
    link.iter().flatten().filter_map(|target| match target {
        Target::Member(member) => Some(*member),
        Target::Job(_) | Target::Group => None,
    })
}

//! Resolves dependencies on jobs in earlier batches of the same file.
//!
//! The cluster resolves `-1` and `"@name"` only within a batch, so this module replaces references to earlier batches
//! with IDs. Each request also carries the highest ID from earlier batches that the request depends on.

use std::{collections::BTreeMap, sync::Arc};

use raftq_api::{Depends, ErrorBody, JobId, JobRef, Spec, SubmitResult};
use raftq_types::{
    batch::{BatchNames, resolve_position},
    error_code::ErrorCode,
};

use super::job_reader::ParsedJob;

#[derive(Default)]
pub struct DependencyResolver {
    /// The IDs of all jobs in earlier batches, in order. A rejected job is `None`.
    ids: Vec<Option<JobId>>,
    /// The job index for each name. If several jobs share a name, the last job wins.
    names: BTreeMap<Box<str>, usize>,
    /// The number of jobs so far, including this batch.
    jobs: usize,
    /// The highest id of each group in earlier batches.
    newest: BTreeMap<Arc<str>, JobId>,
    /// The groups of this batch, with the index of each member.
    members: Vec<(usize, Arc<str>)>,
    /// The jobs in this batch that depend on a rejected job in an earlier batch.
    dependents_of_rejected: Vec<usize>,
    /// The highest ID in earlier batches that this batch depends on, directly or through a group.
    pub earlier: Option<JobId>,
}

impl DependencyResolver {
    /// The spec with its dependencies resolved. `position` is the job's index in its batch.
    pub fn resolve(&self, spec: &Spec, position: usize) -> Spec {
        let mut spec = spec.clone();
        let ops = spec.ops.iter_mut().flatten().flat_map(|op| &mut op.depends);
        for depends in spec.depends.iter_mut().chain(ops) {
            if let Some(id) = self.id_of(&depends.on, position) {
                depends.on = JobRef::Id(id);
            }
        }
        spec
    }

    fn id_of(&self, on: &JobRef, position: usize) -> Option<JobId> {
        self.ids[self.earlier_job(on, position)?]
    }

    /// Returns the index of the referenced job if it is in an earlier batch.
    fn earlier_job(&self, on: &JobRef, position: usize) -> Option<usize> {
        let job = match on {
            JobRef::Named(name) => *self.names.get(&**name)?,
            _ => resolve_position(on, self.ids.len() + position, &BatchNames::new())?,
        };
        (job < self.ids.len()).then_some(job)
    }

    /// Adds one more job of this batch.
    pub fn add(&mut self, parsed: &ParsedJob) {
        if let ParsedJob::Spec(spec) = parsed {
            self.members.extend(spec.groups.iter().map(|group| (self.jobs, Arc::clone(group))));
            let position = self.jobs - self.ids.len();
            let waits_for_rejected_job = depends(spec)
                .filter_map(|depends| self.earlier_job(&depends.on, position))
                .any(|job| self.ids[job].is_none());
            if waits_for_rejected_job {
                self.dependents_of_rejected.push(position);
            }

            let awaited = depends(spec).map(|depends| match &depends.on {
                JobRef::Group(group) => self.newest.get(group).copied(),
                on => self.id_of(on, position),
            });
            self.earlier = self.earlier.max(awaited.max().flatten());
            self.record_name(spec);
        }
        self.jobs += 1;
    }

    fn record_name(&mut self, spec: &Spec) {
        if let Some(name) = &spec.batch_name {
            self.names.insert(name.clone(), self.jobs);
        }
    }

    /// Records the results of this batch. Clarifies errors about rejected dependencies, which the cluster can only
    /// report as not found.
    pub fn record_results(&mut self, results: &mut [SubmitResult]) {
        for position in self.dependents_of_rejected.drain(..) {
            if let Some(error) = results.get_mut(position).and_then(|result| result.error.as_mut()) {
                "depends: a line that this job depends on was rejected".clone_into(&mut error.message);
            }
        }
        self.ids.extend(results.iter().map(|result| result.id));
        self.earlier = None;
        for (job, group) in self.members.drain(..) {
            let newest = self.newest.entry(group).or_default();
            *newest = self.ids.get(job).copied().flatten().unwrap_or_default().max(*newest);
        }
    }

    /// Checks that the next job's dependencies exist, before anything is submitted.
    pub fn check(&mut self, spec: &Spec) -> Result<(), ErrorBody> {
        let position = self.jobs;
        self.jobs += 1;

        for depends in depends(spec) {
            if let JobRef::Back(distance) = depends.on
                && resolve_position(&depends.on, position, &BatchNames::new()).is_none()
            {
                let message = format!("depends: -{distance} points before the first job of the file");
                return Err(ErrorBody::new(ErrorCode::Invalid.as_str(), message).with("field", "depends"));
            }
        }
        Ok(())
    }
}

pub fn depends(spec: &Spec) -> impl Iterator<Item = &Depends> {
    spec.depends.iter().chain(spec.ops.iter().flatten().flat_map(|op| &op.depends))
}

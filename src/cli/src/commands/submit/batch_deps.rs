//! Resolves dependencies on jobs in earlier batches of the same file.
//!
//! The cluster resolves `-1` and `"@name"` only within a batch, so this module replaces references to earlier batches
//! with IDs. Each request also carries the highest ID from earlier batches that the request depends on.

use std::{collections::BTreeMap, sync::Arc};

use raftq_api::{Depends, ErrorBody, JobId, JobRef, JobSpec, Spec, SubmitResult};
use raftq_types::batch::{BatchNames, resolve_position};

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
    behind_refused: Vec<usize>,
    /// The highest ID in earlier batches that this batch depends on, directly or through a group.
    pub earlier: Option<JobId>,
}

impl DependencyResolver {
    /// The spec with its dependencies resolved. `at` is the job's index in its batch.
    pub fn resolve(&self, spec: &JobSpec, at: usize) -> JobSpec {
        let mut spec = spec.clone();
        let ops = spec.base.ops.iter_mut().flatten().flat_map(|op| &mut op.depends);
        for depends in spec.base.depends.iter_mut().chain(ops) {
            if let Some(id) = self.id_of(&depends.on, at) {
                depends.on = JobRef::Id(id);
            }
        }
        spec
    }

    fn id_of(&self, on: &JobRef, at: usize) -> Option<JobId> {
        self.ids[self.earlier_job(on, at)?]
    }

    /// Returns the index of the referenced job if it is in an earlier batch.
    fn earlier_job(&self, on: &JobRef, at: usize) -> Option<usize> {
        let job = match on {
            JobRef::Named(name) => *self.names.get(&**name)?,
            _ => resolve_position(on, self.ids.len() + at, &BatchNames::new())?,
        };
        (job < self.ids.len()).then_some(job)
    }

    /// Adds one more job of this batch.
    pub fn add(&mut self, what: &ParsedJob) {
        if let ParsedJob::Spec(spec) = what {
            self.members.extend(spec.groups.iter().map(|group| (self.jobs, Arc::clone(group))));
            let at = self.jobs - self.ids.len();
            if depends(spec).filter_map(|depends| self.earlier_job(&depends.on, at)).any(|job| self.ids[job].is_none())
            {
                self.behind_refused.push(at);
            }

            let awaited = depends(spec).map(|depends| match &depends.on {
                JobRef::Group(group) => self.newest.get(group).copied(),
                on => self.id_of(on, at),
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
        for at in self.behind_refused.drain(..) {
            if let Some(error) = results.get_mut(at).and_then(|result| result.error.as_mut()) {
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
        let too_far =
            |depends: &&Depends| matches!(depends.on, JobRef::Back(distance) if distance as usize > self.jobs);
        let wrong = depends(spec).find(too_far).map(|depends| depends.on.clone());
        self.jobs += 1;
        match wrong {
            Some(JobRef::Back(distance)) => {
                let message = format!("depends: -{distance} points before the first job of the file");
                Err(ErrorBody::new("invalid", message).with("field", "depends"))
            }
            _ => Ok(()),
        }
    }
}

pub fn depends(spec: &Spec) -> impl Iterator<Item = &Depends> {
    spec.depends.iter().chain(spec.ops.iter().flatten().flat_map(|op| &op.depends))
}

//! Translates the dependencies among jobs that are rerun together into dependencies among their copies.
//!
//! Dependencies on other jobs are dropped, because a rerun does not repeat those jobs. The exceptions provide the
//! copy's inputs: a callback's batch, and a job that has succeeded, has replaced an input or was deleted.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use raftq_raft::StateView;
use raftq_types::{
    ids::JobId,
    job::{Depends, FinalStatuses, JobRef, OpSpec, Spec},
};

/// The original jobs of one rerun.
#[derive(Default)]
pub struct RerunSet {
    specs: BTreeMap<JobId, Arc<Spec>>,
    members: BTreeMap<Arc<str>, BTreeSet<JobId>>,
}

/// Returns the name by which other jobs of the submission refer to the copy of a job.
pub fn batch_name(original: JobId) -> Box<str> {
    format!("copy-of-{original}").into()
}

/// Returns what remains of a dependency of job `id` that refers to no other job of the rerun.
pub fn retained_dependency(view: &StateView, id: JobId, original: &Spec, depends: &Depends) -> Option<Depends> {
    let JobRef::Group(group) = &depends.on else { return None };
    let counts = view.query(|reading| {
        reading.state().awaited_group(&**reading.rows(), group, id, original.submitted_by.as_deref()).counts
    });

    // The user wants the copy to run, so an outcome that can no longer change must not cancel it.
    let is_ruled_out = counts.live() == 0 && !depends.accept.allows(counts.worst_status());
    Some(Depends { on: depends.on.clone(), accept: if is_ruled_out { FinalStatuses::ANY } else { depends.accept } })
}

impl RerunSet {
    pub fn insert(&mut self, id: JobId, spec: &Arc<Spec>) {
        self.specs.insert(id, Arc::clone(spec));
        for group in &spec.groups {
            self.members.entry(Arc::clone(group)).or_default().insert(id);
        }
    }

    /// Returns the positions of `ids` in the order of submission. Each job follows its dependencies, because a job waits
    /// only for the members of a group that precede it.
    pub fn order(&self, ids: &[JobId]) -> Vec<usize> {
        let first_positions: BTreeMap<JobId, usize> = ids.iter().enumerate().rev().map(|(at, id)| (*id, at)).collect();
        let mut order = Vec::with_capacity(ids.len());
        let mut visited = BTreeSet::new();
        for (at, id) in ids.iter().enumerate() {
            if first_positions[id] != at {
                order.push(at);
            }

            // The search keeps its own stack, because a chain can have thousands of jobs.
            let mut path = Vec::from_iter(visited.insert(*id).then(|| (*id, self.dependencies(*id))));
            while let Some((current, dependencies)) = path.last_mut() {
                if let Some(next) = dependencies.find(|on| visited.insert(*on)) {
                    path.push((next, self.dependencies(next)));
                } else {
                    order.push(first_positions[&*current]);
                    path.pop();
                }
            }
        }
        order
    }

    /// Returns the jobs of the set that job `id` waits for.
    pub fn dependencies(&self, id: JobId) -> impl Iterator<Item = JobId> {
        self.specs.get(&id).into_iter().flat_map(|spec| spec.awaited()).flat_map(move |on| self.targets(id, on))
    }

    /// Returns the jobs of the set that job `id` waits for through this dependency.
    fn targets(&self, id: JobId, on: &JobRef) -> impl Iterator<Item = JobId> {
        let (job, members) = match on {
            JobRef::Id(on) => (self.specs.get_key_value(on).map(|(id, _)| id), None),
            JobRef::Group(group) => (None, self.members.get(group)),
            // A stored spec refers to the other jobs of its batch by ID.
            JobRef::Back(_) | JobRef::Named(_) => (None, None),
        };
        job.into_iter().chain(members.into_iter().flat_map(move |members| members.range(..id))).copied()
    }

    /// Returns the dependencies for the copy of an op of job `id`.
    /// `retain` decides about the dependencies that refer to no job of the set.
    pub fn translate(&self, id: JobId, op: &OpSpec, retain: impl Fn(&Depends) -> Option<Depends>) -> Vec<Depends> {
        let translate_one = |depends: &Depends| match (&depends.on, self.targets(id, &depends.on).next()) {
            (_, None) => retain(depends),
            // The copies take the places of their originals in the group.
            (JobRef::Group(_), Some(_)) => Some(depends.clone()),
            (_, Some(target)) => Some(Depends { on: JobRef::Named(batch_name(target)), accept: depends.accept }),
        };
        op.depends.iter().filter_map(translate_one).collect()
    }
}

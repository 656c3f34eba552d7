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
    feature_level::Rules,
    ids::JobId,
    job::{Depends, FinalStatuses, JobRef, OpSpec, Spec, Status},
    limits::DEPENDS_MAX,
};

use crate::views::jobs::read;

const ONLY_SUCCESS: FinalStatuses = FinalStatuses { success: true, error: false, canceled: false };

/// The original jobs of one rerun.
#[derive(Default)]
pub struct RerunSet {
    specs: BTreeMap<JobId, Arc<Spec>>,
    members: BTreeMap<Arc<str>, BTreeSet<JobId>>,
    /// Whether copies take the places of their originals, so that a dependency on a group needs no translation.
    copies_take_places: bool,
}

/// Returns the name by which other jobs of the submission refer to the copy of a job.
pub fn batch_name(original: JobId) -> Box<str> {
    format!("copy-of-{original}").into()
}

/// Returns what remains of a dependency of job `id` that refers to no other job of the rerun.
pub fn retained_dependency(
    view: &StateView,
    user: &str,
    id: JobId,
    original: &Spec,
    depends: &Depends,
) -> Option<Depends> {
    let JobRef::Group(group) = &depends.on else { return None };
    let counts = view.query(|reading| {
        let state = reading.state();
        let rows = &**reading.rows();
        let is_bound = state.level().rules().successors_take_places;
        is_bound.then(|| state.awaited_group(rows, group, id, original.submitted_by.as_deref()).counts)
    });
    let Some(counts) = counts else {
        return is_still_satisfied(view, user, id, original, depends).then(|| depends.clone());
    };
    // The user wants the copy to run, so an outcome that can no longer change must not cancel it.
    let is_ruled_out = counts.live() == 0 && !depends.accept.allows(counts.worst_status());
    Some(Depends { on: depends.on.clone(), accept: if is_ruled_out { FinalStatuses::ANY } else { depends.accept } })
}

/// Returns whether a copy of job `id` that `user` submits with this dependency would be bound to the same batch as the
/// original, and would be able to start immediately. Applies below feature level 13.
fn is_still_satisfied(view: &StateView, user: &str, id: JobId, original: &Spec, depends: &Depends) -> bool {
    let JobRef::Group(group) = &depends.on else { return false };
    view.query(|reading| {
        let state = reading.state();
        let rows = &**reading.rows();
        let awaited = state.awaited_members(rows, group, id, original.submitted_by.as_deref());
        let is_same_batch = awaited.first == state.group_members(rows, group, Some(user)).first;
        let summary = state.group_for(rows, group, Some(user), |_| true);
        let Some(summary) = summary.filter(|_| is_same_batch && state.level().rules().batches) else { return false };
        let mut counts = summary.counts;

        // The copy supersedes the callback's own failure.
        let job = state.job(id).cloned().or_else(|| Some(read::read_finished_job(rows, id)?.parts.job));
        match job.filter(|job| original.groups.contains(group) && !read::is_superseded(rows, job)) {
            Some(job) if job.awaits_retry() => counts.failed = counts.failed.saturating_sub(1),
            Some(job) if job.status() == Status::Error => counts.errors = counts.errors.saturating_sub(1),
            _ => {}
        }

        let accept = depends.accept;
        let outcome = counts.outcome().filter(|_| counts.live() == 0 || accept.wants_failure());
        outcome.is_some_and(|outcome| accept.is_empty() || accept.allows(outcome))
    })
}

impl RerunSet {
    pub fn new(rules: &Rules) -> Self {
        Self { copies_take_places: rules.successors_take_places, ..Self::default() }
    }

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
        let mut targets = op.depends.iter().flat_map(|depends| self.targets(id, &depends.on));
        let can_list_all = targets.nth(DEPENDS_MAX).is_none();
        let mut translated = Vec::new();
        for depends in &op.depends {
            let mut copies = self.targets(id, &depends.on).map(|target| JobRef::Named(batch_name(target)));
            // A group can contain other failures, so its copies are listed individually where possible.
            let accept = match depends.on {
                JobRef::Group(_) if self.copies_take_places => None,
                JobRef::Group(_) => member_statuses(depends.accept).filter(|_| can_list_all),
                _ => Some(depends.accept),
            };

            match accept {
                _ if self.targets(id, &depends.on).next().is_none() => {
                    translated.extend(retain(depends));
                }
                Some(accept) => translated.extend(copies.map(|on| Depends { on, accept })),
                None => translated.extend(copies.next().map(|_| depends.clone())),
            }
        }
        translated
    }
}

/// Returns the statuses that each member must have for a group to have an accepted outcome. Returns `None` if the
/// outcome cannot be expressed per member, such as "at least one member failed".
fn member_statuses(outcomes: FinalStatuses) -> Option<FinalStatuses> {
    let accepts_any = outcomes.is_empty() || outcomes == FinalStatuses::ANY;
    accepts_any.then_some(FinalStatuses::ANY).or((outcomes == ONLY_SUCCESS).then_some(ONLY_SUCCESS))
}

//! Every job that a submission returned is a member of the submitter's batch. A success callback and a successful
//! `wait --group` therefore imply that each of these jobs has succeeded, or that its replacement has.
//!
//! The check forgets a batch whenever a deletion or a run could have ended it, so it requires a subset of the actual members.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use raftq_types::{
    applied::{Effect, Submitted},
    command::Command,
    ids::JobId,
    job::{FinalStatuses, JobRef, Origin, Spec, Status},
};

use super::{Fault, Observation, Property, Violation};
use crate::properties::history::{Exchange, History};

const ONLY_SUCCESS: FinalStatuses = FinalStatuses { success: true, error: false, canceled: false };

/// A group and a user. Without tokens, all users share the empty name.
type BatchName = (Arc<str>, Arc<str>);

#[derive(Default)]
pub struct SubmittedJobsAreMembers {
    batches: BTreeMap<BatchName, BTreeSet<JobId>>,
    /// The jobs that each success callback must wait for.
    callbacks: BTreeMap<JobId, BTreeSet<JobId>>,
}

impl Property for SubmittedJobsAreMembers {
    fn check(&mut self, entry: &Observation, violations: &mut Vec<Violation>) {
        entry.exchanges.iter().for_each(|exchange| self.record(entry, exchange));
        self.batches.retain(|_, batch| batch.iter().any(|id| entry.api.job(*id).is_some()));
        self.check_callbacks(entry, violations);
        for (name, batch) in &self.batches {
            check_views(entry, name, batch, violations);
        }
    }
}

impl SubmittedJobsAreMembers {
    fn record(&mut self, entry: &Observation, exchange: &Exchange) {
        let owner: Arc<str> = if entry.requires_tokens { exchange.user.clone() } else { "".into() };
        for (spec, submitted) in exchange.submitted() {
            if matches!(spec.origin, Some(Origin::RunningJob(id)) if is_run(entry.history, id)) {
                self.batches.retain(|(group, _), _| !spec.groups.contains(group) && !spec.names_a_group());
            }
            // The rerun of a callback waits for the batch of its original.
            if !matches!(spec.origin, Some(Origin::Rerun(_))) {
                self.record_callback(&owner, spec, submitted);
            }
            // A rerun or a descendant can belong to an older batch.
            for group in spec.groups.iter().filter(|_| spec.origin.is_none()) {
                let batch = self.batches.entry((group.clone(), owner.clone())).or_default();
                batch.insert(submitted.id);
            }
        }

        match exchange.command {
            Command::EndBatch { group } => self.batches.retain(|(name, _), _| name != group),
            Command::StartBatch { group, .. } => drop(self.batches.remove(&(group.clone(), owner))),
            // A child of a run can start a batch even if its key finds an existing job.
            Command::Leases { items, .. } if items.iter().any(|item| is_run(entry.history, item.job)) => {
                self.batches.clear();
            }
            Command::ReplaceMembers { replacements, .. } => {
                replacements.iter().for_each(|replacement| self.forget_edited(entry.history, replacement.old));
            }
            Command::Edit { id, .. } | Command::EditNeeds { id, .. } => self.forget_edited(entry.history, *id),
            _ => {}
        }

        // A run of a schedule can start a batch with any job that it submits.
        for event in entry.events {
            let Effect::Posted { job, .. } = event else { continue };
            let spec = &entry.history.jobs[job].spec;
            if spec.parent.is_some_and(|parent| is_run(entry.history, parent)) {
                self.batches.retain(|(group, _), _| !spec.groups.contains(group) && !spec.names_a_group());
            }
        }
    }

    fn record_callback(&mut self, owner: &Arc<str>, spec: &Spec, submitted: &Submitted) {
        for depends in
            spec.ops[0].depends.iter().filter(|depends| depends.accept == ONLY_SUCCESS && !submitted.existed())
        {
            if let JobRef::Group(group) = &depends.on
                && let Some(batch) = self.batches.get(&(group.clone(), owner.clone()))
            {
                self.callbacks.entry(submitted.id).or_default().extend(batch);
            }
        }
    }

    /// An edit can remove a job from its groups, and with it the jobs that it has replaced.
    fn forget_edited(&mut self, history: &History, edited: JobId) {
        let batches = self.batches.values_mut();
        for members in batches.chain(self.callbacks.values_mut()) {
            members.retain(|id| !with_replacements(history, *id).contains(&edited));
        }
    }

    fn check_callbacks(&mut self, entry: &Observation, violations: &mut Vec<Violation>) {
        for event in entry.events {
            if let Effect::Changed { job, status: Status::Queued | Status::Reserved | Status::Running, .. } = event
                && let Some(members) = self.callbacks.remove(job)
            {
                violations.extend(check_success(entry.history, &members, &format!("callback {job} runs")));
            }
        }
    }
}

fn check_views(entry: &Observation, name: &BatchName, members: &BTreeSet<JobId>, violations: &mut Vec<Violation>) {
    let (group, user) = name;
    let counts = entry.api.group(group, user);
    if counts.outcome() == Some(Status::Success) {
        violations.extend(check_success(entry.history, members, &format!("{name:?} has succeeded")));
    }

    let results = entry.api.results(group, user);
    for id in members.iter().filter(|id| !results.jobs.contains(id) && entry.api.job(**id).is_some()) {
        let job = &entry.history.jobs[id];
        if !job.was_unsuccessful && !job.has_dependencies() && entry.history.replacements(*id).next().is_none() {
            violations.push(Fault::MemberNotListed.because(format!("the results of {name:?} lack job {id}")));
        }
    }

    // The counts also include deleted members, and the callbacks in the group.
    let is_callback = |spec: &Spec| spec.awaited().any(|on| *on == JobRef::Group(group.clone()));
    let callbacks = entry.history.jobs.values().filter(|job| is_callback(&job.spec)).count() as u64;
    let listed = results.jobs.len() as u64 + results.deleted;
    // If the current batches have no jobs, the counts are those of an earlier batch.
    if listed > 0 && !(listed..=listed + callbacks).contains(&counts.total()) {
        let details = format!("{name:?} has {counts:?}, but lists {:?} and {} deleted", results.jobs, results.deleted);
        violations.push(Fault::CountsDifferFromResults.because(details));
    }
}

fn check_success(history: &History, members: &BTreeSet<JobId>, claim: &str) -> Option<Violation> {
    let id = members.iter().find(|id| !is_done(history, **id))?;
    let job = &history.jobs[id];
    let fault = if job.replaced_by.is_some() { Fault::SuccessBeforeReplacement } else { Fault::SuccessBeforeMember };
    Some(fault.because(format!("{claim}, but job {id} is {}", job.status.name())))
}

/// Returns whether a job's work has succeeded, or is exempt. A canceled job with dependencies can be a callback that
/// was not needed, and a replacement with dependencies can wait for the callback itself.
fn is_done(history: &History, id: JobId) -> bool {
    with_replacements(history, id).into_iter().any(|other| {
        let job = &history.jobs[&other];
        job.status == Status::Success || (job.has_dependencies() && (other != id || job.was_unsuccessful))
    })
}

/// Returns whether the job is a run of a schedule, or can belong to one.
fn is_run(history: &History, id: JobId) -> bool {
    history.jobs.get(&id).is_some_and(|job| {
        let sources = [job.spec.parent, job.sender, job.rerun_of];
        job.spec.schedule.is_some() || sources.into_iter().flatten().any(|other| other < id && is_run(history, other))
    })
}

fn with_replacements(history: &History, id: JobId) -> BTreeSet<JobId> {
    let mut found = BTreeSet::new();
    let mut unvisited = vec![id];
    while let Some(id) = unvisited.pop() {
        if found.insert(id) {
            unvisited.extend(history.replacements(id));
        }
    }
    found
}

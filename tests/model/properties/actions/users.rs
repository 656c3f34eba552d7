//! Users submit jobs to shared groups under shared keys, and change those jobs.

use std::sync::Arc;

use raftq_types::{
    command::{BatchItem, CancelHow, Command},
    ids::JobId,
    job::{Depends, FinalStatuses, Job, JobRef, OnConflict, Origin, Spec},
    workflow::Signal,
};
use rand::{RngExt, seq::IndexedRandom};

use super::{choose_live_job, choose_recent_job, specs};
use crate::{
    harness::{log::spec, random::pick},
    properties::run::Run,
};

/// `ops` may change every job, and the others only their own.
pub const USERS: [&str; 3] = ["ann", "bob", "ops"];
pub const SIGNAL: &str = "approval";

#[derive(Clone)]
pub struct SubmittedList {
    user: &'static str,
    jobs: Vec<Spec>,
}

pub fn any_user(run: &mut Run) -> &'static str {
    pick(&mut run.random, &["ann", "ann", "ann", "bob", "bob", "ops"])
}

pub fn submit_list(run: &mut Run) {
    let mut jobs = vec![specs::member(run)];
    while run.random.random_bool(0.3) {
        let mut next = specs::member(run);
        if run.random.random_bool(0.4) {
            next.ops[0].depends.push(Depends { on: JobRef::Back(1), accept: FinalStatuses::default() });
        }
        jobs.push(next);
    }
    let user = any_user(run);
    run.clients.lists.push(SubmittedList { user, jobs: jobs.clone() });
    submit(run, user, jobs);
}

/// Submits a recent list again, possibly with a corrected line or under another group's name.
pub fn resubmit_list(run: &mut Run) {
    let recent = &run.clients.lists[run.clients.lists.len().saturating_sub(4)..];
    let Some(SubmittedList { user, mut jobs }) = recent.choose(&mut run.random).cloned() else { return };
    if run.random.random_bool(0.4) {
        jobs[0] = specs::member(run);
    }
    if run.random.random_bool(0.3) {
        let group = specs::group(run);
        jobs.iter_mut().for_each(|job| job.groups = [group.clone()].into());
    }
    run.send(user, Command::SubmitAgain { jobs: items(jobs), atomic: false, earlier: JobId(0) });
}

pub fn submit_callback(run: &mut Run) {
    let group = specs::group(run);
    let success = run.random.random_bool(0.8);
    let accept = FinalStatuses { success, error: !success, canceled: false };
    let mut callback = spec();
    callback.ops[0].depends.push(Depends { on: JobRef::Group(group.clone()), accept });
    if run.random.random_bool(0.15) {
        callback.groups.insert(group);
    }
    let user = any_user(run);
    submit(run, user, vec![callback]);
}

pub fn submit_key_of_live_job(run: &mut Run) {
    let Some(id) = choose_live_job(run, has_key) else { return };
    let unique = run.history.jobs[&id].spec.unique.clone();
    let job = Spec { unique, on_conflict: None, ..specs::member(run) };
    let user = any_user(run);
    submit(run, user, vec![job]);
}

pub fn debounce_running_job(run: &mut Run) {
    let Some(id) = choose_live_job(run, |job| has_key(job) && job.lease().is_some()) else { return };
    let job = Spec { on_conflict: Some(OnConflict::Replace), ..copy_of(run, id) };
    let user = owner_or_other(run, id);
    submit(run, user, vec![job]);
}

pub fn rerun(run: &mut Run) {
    let Some(id) = choose_recent_job(run) else { return };
    let job = Spec { origin: Some(Origin::Rerun(id)), unique: None, ..copy_of(run, id) };
    let user = owner_or_other(run, id);
    submit(run, user, vec![job]);
}

pub fn cancel(run: &mut Run) {
    let wants_workflow = run.random.random_bool(0.6);
    let Some(id) = choose_live_job(run, |job| job.has_steps() == wants_workflow) else { return };
    let how = pick(&mut run.random, &[CancelHow::Waiting, CancelHow::AfterOp, CancelHow::Kill]);
    change(run, id, Command::Cancel { ids: vec![id], how, reason: None });
}

pub fn retry(run: &mut Run) {
    let unsuccessful = run.history.jobs.iter().rev().filter(|(_, job)| job.was_unsuccessful);
    let recent: Vec<JobId> = unsuccessful.take(4).map(|(id, _)| *id).collect();
    let Some(&id) = recent.choose(&mut run.random) else { return };
    change(run, id, Command::Requeue { ids: vec![id] });
}

pub fn hold(run: &mut Run) {
    let Some(id) = choose_live_job(run, |_| true) else { return };
    change(run, id, Command::Hold { ids: vec![id], reason: None });
}

pub fn delete(run: &mut Run) {
    let Some(id) = choose_recent_job(run) else { return };
    change(run, id, Command::Delete { ids: vec![id] });
}

pub fn send_signal(run: &mut Run) {
    let Some(id) = choose_live_job(run, Job::has_steps) else { return };
    change(run, id, approval(id));
}

pub fn end_batch(run: &mut Run) {
    let group = specs::group(run);
    let user = any_user(run);
    run.send(user, Command::EndBatch { group });
}

/// A long-lived group soon has a failure, after which no success is left to check.
pub fn move_to_next_group(run: &mut Run) {
    run.clients.group = (run.clients.group + 1) % 8;
}

pub fn approval(id: JobId) -> Command {
    Command::Signal { id, signal: Signal { name: SIGNAL.into(), value: None, key: None } }
}

pub fn items(jobs: Vec<Spec>) -> Vec<BatchItem> {
    jobs.into_iter().map(|spec| Ok(Arc::new(spec))).collect()
}

fn submit(run: &mut Run, user: &str, jobs: Vec<Spec>) {
    run.send(user, Command::Submit { jobs: items(jobs), atomic: false });
}

pub(super) fn change(run: &mut Run, id: JobId, command: Command) {
    let user = owner_or_other(run, id);
    run.send(user, command);
}

fn owner_or_other(run: &mut Run, id: JobId) -> &'static str {
    let submitter = run.history.jobs[&id].spec.submitted_by.as_deref();
    let owner = USERS.into_iter().find(|user| Some(*user) == submitter);
    owner.filter(|_| run.random.random_bool(0.8)).unwrap_or_else(|| any_user(run))
}

/// Returns a job's spec as a user would submit it again.
fn copy_of(run: &Run, id: JobId) -> Spec {
    let mut spec =
        Spec { submitted_by: None, parent: None, revision: None, ..Spec::clone(&run.history.jobs[&id].spec) };
    spec.ops.iter_mut().for_each(|op| op.depends.clear());
    spec
}

fn has_key(job: &Job) -> bool {
    job.extras().unique.is_some()
}

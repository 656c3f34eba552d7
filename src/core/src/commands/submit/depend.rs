//! Resolves the dependencies of a batch, by id, by distance and by name, and refuses those that can never be met
//! (docs/jobs.md, Dependencies).

use std::sync::Arc;

use raftq_types::{
    batch::{Links, Names, Target, members, names, target_in_batch},
    command::Member,
    cycles,
    feature_level::FeatureLevel,
    ids::JobId,
    job::{FinalStatuses, Hold, Job, JobRef, Spec, Status},
    refusal::Refusal,
};

use crate::{commands::submit::environment, step::Step};

/// Looks up every dependency of a batch. It refuses jobs that are unknown or out of range, and jobs that wait for
/// themselves or in a circle.
pub fn resolve(step: &Step, jobs: &[Member]) -> Links {
    let names = names(jobs);
    let mut links: Links = jobs
        .iter()
        .enumerate()
        .map(|(at, job)| {
            let spec = job.as_ref().map_err(Refusal::clone)?;
            spec.check()?;
            environment::check(step, spec)?;
            check_name(spec, at, &names)?;
            targets(step, spec, at, &names)
        })
        .collect();
    refuse_groups_beside_later_jobs(&mut links);
    cycles::refuse(jobs, &mut links, step.state.level);
    links
}

/// A job that waits for a group waits for jobs with lower ids. So that none of these can wait for it in turn, no job of
/// its batch may wait for a later one.
fn refuse_groups_beside_later_jobs(links: &mut Links) {
    if !links.iter().enumerate().any(|(at, link)| members(link).any(|member| member > at)) {
        return;
    }
    for link in links.iter_mut().filter(|link| link.iter().flatten().any(|target| *target == Target::Group)) {
        let message = "a job that waits for a group needs a request in which no job waits for a later one";
        *link = Err(Refusal::invalid("depends", message));
    }
}

fn check_name(spec: &Spec, at: usize, names: &Names) -> Result<(), Refusal> {
    match spec.batch_name.as_deref() {
        Some(name) if names.get(name) != Some(&at) => Err(Refusal::invalid("as", "another member has this name")),
        _ => Ok(()),
    }
}

fn targets(step: &Step, spec: &Spec, at: usize, names: &Names) -> Result<Vec<Target>, Refusal> {
    let mut targets = Vec::new();
    for (op, depends) in spec.ops.iter().enumerate() {
        for (position, depend) in depends.depends.iter().enumerate() {
            let target = target(step, &depend.on, at, names);
            let field = || format!("ops[{op}].depends[{position}]");
            targets.push(target.map_err(|message| Refusal::invalid(field(), message))?);
        }
    }
    Ok(targets)
}

fn target(step: &Step, on: &JobRef, at: usize, names: &Names) -> Result<Target, String> {
    match target_in_batch(on, at, names)? {
        Target::Job(id) if !step.sees(id) => Err(format!("there is no job {id}")),
        target => Ok(target),
    }
}

/// The spec with every dependency as a job id.
pub fn with_ids(mut spec: Arc<Spec>, ids: &[JobId]) -> Arc<Spec> {
    if ids.is_empty() {
        return spec;
    }
    let depends = Arc::make_mut(&mut spec).ops.iter_mut().flat_map(|op| &mut op.depends);
    for (depend, id) in depends.zip(ids).filter(|(depend, _)| !matches!(depend.on, JobRef::Group(_))) {
        depend.on = JobRef::Id(*id);
    }
    spec
}

/// Whether all jobs of the group that were submitted before this one have ended.
pub fn outcome_of_group(step: &Step, group: &Arc<str>, id: JobId) -> Option<Status> {
    (!step.state.dependencies.groups.holds(group, id)).then_some(Status::Success)
}

/// What a job that waits for this one knows of it. If it waits for a failure, a buried job is one. From feature level 7 on.
pub fn known_outcome(step: &Step, on: JobId, accept: FinalStatuses) -> Option<Status> {
    let has_failed = |job: &Job| job.hold == Hold::Buried && job.status() == Status::Buried;
    match step.live(on) {
        Some(job) if accept.wants_failure() && has_failed(job) && step.state.level >= FeatureLevel(7) => {
            Some(Status::Error)
        }
        _ => outcome(step, on),
    }
}

/// How the job ended, if it has. A job of this batch that does not exist yet has not.
pub fn outcome(step: &Step, on: JobId) -> Option<Status> {
    match step.live(on) {
        Some(_) => None,
        None => step.ended(on).map(|job| job.status()),
    }
}

//! The `kick` command, which requeues a buried, delayed, failed or canceled job. The job becomes ready immediately,
//! unless it finished before its scheduled time.
//!
//! A kicked job waits again for any dependencies that are live. Jobs in one request are kicked in dependency order, so
//! they run in that order regardless of how the request lists them.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use raftq_types::{
    applied::{CommandResponse, JobBrief},
    command::panic_record,
    feature_level::FeatureLevel,
    ids::{JobId, OptionalWallMs},
    job::{Dependency, Hold, Job, OpStatus, StartTime, Status, dependency},
    limits,
    refusal::Refusal,
};

use crate::{
    commands::submit::{cardinality, depend},
    query::{deferred_children, resubmitted_list},
    rows::{Row, RowKey},
    step::{
        ApplyContext,
        authorized_job::{AuthorizedJob, FoundJob},
        brief, counts,
    },
};

pub fn kick(step: &mut ApplyContext, ids: &[JobId]) -> CommandResponse {
    if step.state.level < FeatureLevel(7) {
        return super::apply_to_each(step, ids, None, kick_one);
    }
    if let Err(refusal) = limits::check_count("ids", ids.len(), limits::JOBS_PER_REQUEST_MAX) {
        return CommandResponse::Refused(refusal);
    }
    let kicked = kick_in_order(step, ids);
    CommandResponse::Jobs(ids.iter().map(|id| kicked[id].clone()).collect())
}

type KickResults = BTreeMap<JobId, Result<JobBrief, Refusal>>;

/// Kicks the jobs in dependency order.
fn kick_in_order(step: &mut ApplyContext, ids: &[JobId]) -> KickResults {
    let (together, mut seen, mut kicked) =
        (ids.iter().copied().collect::<BTreeSet<_>>(), BTreeSet::new(), KickResults::new());
    for id in &together {
        let mut path = vec![*id];
        while let Some(id) = path.pop() {
            if seen.insert(id) {
                path.push(id);
                path.extend(dependency_ids(step, id).rev().filter(|on| together.contains(on) && !seen.contains(on)));
            } else {
                let kick =
                    || step.run_unit(|step| kick_one(step, id)).unwrap_or_else(|| Err(panic_record::panic_rejection()));
                kicked.entry(id).or_insert_with(kick);
            }
        }
    }
    kicked
}

fn dependency_ids(step: &ApplyContext, id: JobId) -> impl DoubleEndedIterator<Item = JobId> + use<> {
    let deps = match step.read(&RowKey::Dependencies(id)) {
        Some(Row::Dependencies(deps)) => deps.into_vec(),
        _ => Vec::new(),
    };
    deps.into_iter().filter(|dep| dep.group_position().is_none()).map(|dep| dep.on)
}

fn kick_one(step: &mut ApplyContext, id: JobId) -> Result<JobBrief, Refusal> {
    let is_together = step.state.level >= FeatureLevel(7);
    let found = step.find_authorized(id)?;
    let named = found.authorized();
    let job = match found {
        FoundJob::Live(job) if matches!(job.status(), Status::Buried | Status::Delayed) => {
            kick_live(step, named)?;
            return Ok(step.brief(id, true));
        }
        FoundJob::Live(job) => return Ok(brief(job, false)),
        FoundJob::Ended(job) if job.status() == Status::Success || (job.archived && !is_together) => {
            return Ok(brief(&job, false));
        }
        FoundJob::Ended(job) => job,
    };
    check_revival(step, &job)?;
    let deps = match is_together {
        true => satisfiable_deps(step, &job)?,
        false => legacy_refreshed_deps(step, &job),
    };
    if step.state.level >= FeatureLevel(8) {
        cardinality::recreate_limit_groups(step, &job)?;
    }
    let hold = original_hold(step, &job);
    step.revive(job, deps, |job| {
        reset(job);
        job.hold = hold;
    });
    counts::update(step, id, |counts| counts.kicks += 1);
    Ok(step.brief(id, true))
}

/// Returns the hold for a revived job. Since feature level 9, a job that was never leased waits for its original start
/// time again: a job that was scheduled for tomorrow must not run today.
fn original_hold(step: &ApplyContext, job: &Job) -> Hold {
    if step.state.level < FeatureLevel(9) || job.had_leases() {
        return Hold::None;
    }
    let (spec, submitted_at) = step.spec(job.id).expect("each job has a spec");
    match spec.when {
        StartTime::Delay(ms) if submitted_at.clocks.cluster.after(ms) > step.now() => {
            Hold::Delayed(submitted_at.clocks.cluster.after(ms))
        }
        StartTime::RunAt(at) if at > step.wall() => Hold::RunAt(at),
        StartTime::Now | StartTime::Delay(_) | StartTime::RunAt(_) => Hold::None,
    }
}

fn kick_live(step: &mut ApplyContext, named: AuthorizedJob) -> Result<(), Refusal> {
    let id = named.id();
    let job = step.live_job(id).expect("the caller has found it");
    check_key(step, job)?;
    if step.state.level >= FeatureLevel(7) && job.extras().waits {
        let deps = satisfiable_deps(step, job)?;
        step.replace_dependencies(id, deps);
    }
    step.change(named, |job, _| reset(job));
    counts::update(step, id, |counts| counts.kicks += 1);
    Ok(())
}

/// Kicks a buried job if it can run. The caller must have authorized the request.
pub fn kick_buried(step: &mut ApplyContext, id: JobId) {
    kick_live(step, AuthorizedJob::system(id)).ok();
}

/// Returns the refreshed dependencies, or an error if a failed dependency would immediately terminate the job again.
fn satisfiable_deps(step: &ApplyContext, job: &Job) -> Result<Box<[Dependency]>, Refusal> {
    let deps = refreshed_deps(step, job);
    let Some(failed) = dependency::first_failed(&deps, job.current()) else { return Ok(deps) };
    let message = match step.can_disclose(failed.on) {
        true => format!("{}; it would end again: kick both, or submit it anew", failed.failure_message()),
        false => "what it waits for did not end as required; it would end again: submit it anew".to_owned(),
    };
    Err(Refusal::Conflict { message: message.into() })
}

/// Refreshes the dependencies of a kicked job. The job waits again for live dependencies. A finished dependency retains
/// its recorded outcome if the job accepted that outcome, and otherwise uses its current outcome. A dependency that was
/// deleted before its outcome was recorded is dropped.
fn refreshed_deps(step: &ApplyContext, job: &Job) -> Box<[Dependency]> {
    let (deps, groups) = stored_deps(step, job);
    let look = |dep: &Dependency| {
        let outcome = match dep.group_position() {
            _ if (dep.op as usize) < job.current() => return Some(*dep),
            Some(position) => depend::group_outcome(step, &groups[&position], job.id),
            None if step.live_job(dep.on).is_some() => depend::known_outcome(step, dep.on, dep.accept),
            None => {
                let accepted = dep.outcome.filter(|outcome| dep.accepts(*outcome));
                Some(accepted.or_else(|| depend::outcome(step, dep.on)).or(dep.outcome)?)
            }
        };
        Some(Dependency { outcome, ..*dep })
    };
    deps.iter().filter_map(look).collect()
}

/// Returns a job's stored dependencies and the names of the groups among them.
fn stored_deps(step: &ApplyContext, job: &Job) -> (Box<[Dependency]>, BTreeMap<u32, Arc<str>>) {
    let Some(Row::Dependencies(deps)) = step.read(&RowKey::Dependencies(job.id)) else {
        return (Box::default(), BTreeMap::new());
    };
    let groups = match step.spec(job.id) {
        Some((spec, _)) if deps.iter().any(|dep| dep.group_position().is_some()) => {
            dependency::group_dependencies(&spec).collect()
        }
        _ => BTreeMap::new(),
    };
    (deps, groups)
}

/// Refreshes dependencies before feature level 7, where an accepted outcome is retained even if the dependency is
/// running again.
fn legacy_refreshed_deps(step: &ApplyContext, job: &Job) -> Box<[Dependency]> {
    let (deps, groups) = stored_deps(step, job);
    let look = |dep: &Dependency| match dep.group_position() {
        Some(position) if dep.is_pending() => {
            Some(Dependency { outcome: depend::group_outcome(step, &groups[&position], job.id), ..*dep })
        }
        Some(_) => Some(*dep),
        None => refreshed(step, *dep),
    };
    deps.iter().filter_map(look).collect()
}

fn refreshed(step: &ApplyContext, dep: Dependency) -> Option<Dependency> {
    if dep.outcome.is_some_and(|outcome| dep.accepts(outcome)) || step.live_job(dep.on).is_some() {
        let outcome = dep.outcome.filter(|outcome| dep.accepts(*outcome));
        return Some(Dependency { outcome, ..dep });
    }
    let outcome = depend::outcome(step, dep.on)?;
    Some(Dependency { outcome: Some(outcome), ..dep })
}

/// Checks that no other job has acquired this job's unique key.
fn check_key(step: &ApplyContext, job: &Job) -> Result<(), Refusal> {
    let holder = job.extras().unique.as_ref().and_then(|unique| step.state.indexes.job_with_unique_key(unique));
    match holder.filter(|holder| *holder != job.id) {
        None => Ok(()),
        Some(other) if !step.can_disclose(other) => Err(Refusal::unique_key_taken()),
        Some(other) => {
            let message = format!("its unique key is now that of job {other}; cancel or wait for that one first");
            Err(Refusal::Conflict { message: message.into() })
        }
    }
}

fn check_revival(step: &ApplyContext, job: &Job) -> Result<(), Refusal> {
    step.authorize_new_job(&job.shape.queue, job.extras().unique.as_deref())?;
    if step.state.level >= FeatureLevel(10)
        && let Some(reason) = resubmitted_list::stored_replacement_reason(job, |key| step.read(key))
    {
        let message = format!("{reason}; kick or rerun that one instead");
        return Err(Refusal::Conflict { message: message.into() });
    }
    check_key(step, job)?;
    if step.state.dependencies.is_waking(job.id) {
        let message = "jobs that wait for it are still being told how it ended; repeat in a moment";
        return Err(Refusal::Busy { message: message.into() });
    }
    let limit = step.state.settings.live_jobs_max;
    if step.state.live.len() as u64 + deferred_children::reserved_capacity(step.state) >= limit {
        return Err(Refusal::QueueFull { limit });
    }
    Ok(())
}

/// Requeues all unsuccessful ops and restores their retries. Successful ops are unchanged.
fn reset(job: &mut Job) {
    job.hold = Hold::None;
    job.ended_at = OptionalWallMs::NONE;
    for op in job.ops.iter_mut().filter(|op| op.status != OpStatus::Success) {
        op.status = OpStatus::Queued;
        if let Some(runs) = &mut op.runs {
            (runs.retries_used, runs.lost, runs.start_failures) = (0, 0, 0);
        }
    }
}

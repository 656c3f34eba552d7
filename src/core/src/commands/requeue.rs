//! Serves both `retry` and `unhold`, and requeues a held, delayed, failed or canceled job. A delayed job becomes ready
//! immediately. Any other job keeps a start time that is still in the future.
//!
//! A requeued job waits again for any dependencies that are live. Jobs in one request are requeued in dependency order,
//! so they run in that order regardless of how the request lists them.

use std::{
    cell::LazyCell,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use raftq_types::{
    applied::{CommandResponse, JobBrief},
    ids::{JobId, OptionalWallMs},
    job::{Dependency, Job, NotBefore, OpStatus, StartTime, Status, WaitState, dependency},
    limits,
    refusal::{Refusal, StateCause},
    remainder::POSTPONED,
};

use crate::{
    commands::{
        failure_job,
        lease::touch::current_lease,
        run_job_unit,
        submit::{cardinality, depend},
        workflow::{reopen, undo},
    },
    context::{
        ApplyContext,
        authorized_job::{AuthorizedJob, FoundJob},
        brief, counts, successors,
        view::RequestView,
    },
    migrate::replay,
    query::{deferred_children, waiters::Waiters},
    rows::{SubmittedSpec, keys},
};

/// What a requeue does with one job.
pub enum RequeueAction {
    Nothing(JobBrief),
    /// The job is prefetched, and would be put on hold when its worker returns it.
    WithdrawHold,
    /// Lets a live job run, with new dependencies if its own are outdated.
    Requeue(Option<Box<[Dependency]>>),
    /// Makes a finished job live again, with these dependencies.
    Revive(Box<Job>, Box<[Dependency]>),
}

pub fn requeue(context: &mut ApplyContext, ids: &[JobId]) -> CommandResponse {
    if !context.state.rules().retry_in_dependency_order {
        return super::apply_to_each(context, ids, None, requeue_one);
    }
    if let Err(refusal) = limits::check_count("ids", ids.len(), limits::JOBS_PER_REQUEST_MAX) {
        return CommandResponse::Refused(refusal);
    }
    let mut requeued = BTreeMap::new();
    for id in dependency_order(context.view(), ids) {
        let must_wait = !requeued.is_empty() && !context.has_budget();
        let result = if must_wait { Err(POSTPONED) } else { run_job_unit(context, |context| requeue_one(context, id)) };
        requeued.insert(id, result);
    }
    CommandResponse::Jobs(ids.iter().map(|id| requeued[id].clone()).collect())
}

/// Requeues all jobs, regardless of the budget, as a part of another command.
pub fn requeue_all(context: &mut ApplyContext, ids: &[JobId]) {
    for id in dependency_order(context.view(), ids) {
        drop(run_job_unit(context, |context| requeue_one(context, id)));
    }
}

/// Returns each job once, after those of its dependencies that are among the jobs.
pub fn dependency_order(view: RequestView, ids: &[JobId]) -> Vec<JobId> {
    let requested: BTreeSet<JobId> = ids.iter().copied().collect();
    let mut visited = BTreeSet::new();
    let mut unplaced = requested.clone();
    let mut order = Vec::with_capacity(requested.len());

    // This is a depth-first search. A job is popped once to push its dependencies, and again to be placed after them.
    for id in &requested {
        let mut path = vec![*id];
        while let Some(id) = path.pop() {
            if visited.insert(id) {
                path.push(id);
                path.extend(
                    dependency_ids(view, id).rev().filter(|on| requested.contains(on) && !visited.contains(on)),
                );
            } else if unplaced.remove(&id) {
                order.push(id);
            }
        }
    }
    order
}

fn dependency_ids(view: RequestView, id: JobId) -> impl DoubleEndedIterator<Item = JobId> + use<> {
    let deps = if view.live_job(id).is_some() {
        view.state.dependencies.for_job(id).to_vec()
    } else if let Some(deps) = view.read(keys::Dependencies(id)) {
        deps.into_vec()
    } else {
        Vec::new()
    };
    deps.into_iter().filter(|dep| dep.group_position().is_none()).map(|dep| dep.on)
}

pub fn check(view: RequestView, id: JobId) -> Result<(AuthorizedJob, RequeueAction), Refusal> {
    let found = view.find_current(id)?;
    if let Some(name) = found.job().undone_step() {
        return Err(StateCause::StepUndone { name: (&**name).into() }.into());
    }
    choose_action(view, found)
}

/// Like [`check`], for a workflow that discards the steps that it has undone.
pub fn check_restart(view: RequestView, id: JobId) -> Result<(AuthorizedJob, RequeueAction), Refusal> {
    choose_action(view, view.find_current(id)?)
}

fn choose_action(view: RequestView, found: FoundJob) -> Result<(AuthorizedJob, RequeueAction), Refusal> {
    let rules = view.state.rules();
    let target = found.authorized();
    if let Some(id) = undo::undone_ancestor(view, found.job()) {
        return Err(StateCause::ParentUndone { id }.into());
    }

    let action = match found {
        FoundJob::Live(job) if is_held_back(view, job) => RequeueAction::Requeue(check_requeue(view, job)?),
        FoundJob::Live(job) if job.lease().is_some_and(|lease| lease.hold_after) => RequeueAction::WithdrawHold,
        FoundJob::Live(job) => RequeueAction::Nothing(brief(job, false)),
        FoundJob::Ended(job)
            if job.status() == Status::Success || (job.archived && !rules.retry_in_dependency_order) =>
        {
            RequeueAction::Nothing(brief(&job, false))
        }
        FoundJob::Ended(job) => {
            let deps = check_revival(view, &job)?;
            cardinality::check_revived_limits(view, &job)?;
            RequeueAction::Revive(job, deps)
        }
    };
    Ok((target, action))
}

pub(super) fn requeue_one(context: &mut ApplyContext, id: JobId) -> Result<JobBrief, Refusal> {
    let (target, action) = check(context.view(), id)?;
    carry_out(context, target, action)
}

pub(super) fn carry_out(
    context: &mut ApplyContext,
    target: AuthorizedJob,
    action: RequeueAction,
) -> Result<JobBrief, Refusal> {
    match action {
        RequeueAction::Nothing(unchanged) => return Ok(unchanged),
        RequeueAction::WithdrawHold => context.change(target, |job, _| current_lease(job).hold_after = false),
        RequeueAction::Requeue(deps) => requeue_live(context, target, deps),
        RequeueAction::Revive(job, deps) => revive(context, job, deps)?,
    }
    Ok(context.brief(target.id(), true))
}

fn revive(context: &mut ApplyContext, job: Box<Job>, deps: Box<[Dependency]>) -> Result<(), Refusal> {
    let id = job.id;
    if context.state.rules().unused_groups_are_evicted {
        cardinality::recreate_limit_groups(context, &job)?;
    }

    let not_before = original_start_time(context, &job);
    context.record_current_inputs(id, &deps);
    let now = context.wall();
    context.revive(job, deps, |job| {
        job.restart_deadlines(now);
        reset(job);
        job.wait = WaitState::until(not_before);
    });

    reopen::reopen_failed_steps(context, id);
    counts::update(context, id, |counts| counts.requeues += 1);
    failure_job::withdraw(context, id);
    Ok(())
}

/// Returns whether a requeue changes a live job. A ready job can still be held back by its excluded workers.
fn is_held_back(view: RequestView, job: &Job) -> bool {
    match job.status() {
        Status::Suspended | Status::Delayed => true,
        Status::Queued if job.divergence().is_some() => true,
        Status::Queued => view.state.rules().lasting_exclusions && !job.excluded_workers().is_empty(),
        _ => false,
    }
}

/// Returns the start time of a revived job. A job that was scheduled for tomorrow and never leased must not run today.
fn original_start_time(context: &ApplyContext, job: &Job) -> Option<NotBefore> {
    if !context.state.rules().revival_keeps_start_time || job.had_leases() {
        return None;
    }
    let SubmittedSpec { spec, submitted_at } = context.read(keys::Spec(job.id)).expect("each job has a spec");
    let not_before = match spec.when {
        StartTime::RunAt(at) => Some(NotBefore::Wall(at)),
        when => submitted_at.not_before(when),
    };
    not_before.filter(|time| is_future(context, *time))
}

fn is_future(context: &ApplyContext, time: NotBefore) -> bool {
    match time {
        NotBefore::Cluster(at) => at > context.now(),
        NotBefore::Wall(at) => at > context.wall(),
    }
}

/// Returns the new dependencies of a live job that can be requeued, unless it keeps its own.
fn check_requeue(view: RequestView, job: &Job) -> Result<Option<Box<[Dependency]>>, Refusal> {
    let rules = view.state.rules();
    if let Some(id) = job.extras().superseded_by.filter(|_| job.awaits_retry() && !job.has_steps()) {
        return Err(StateCause::Replaced { id }.into());
    }

    // A job that has not failed already shares its key with any newer job, for example after `unique_until_start`.
    if job.awaits_retry() || !rules.conflict_policies {
        check_key(view, job)?;
    }

    let needs_refresh = rules.retry_in_dependency_order && job.extras().waits && !has_current_deps(view, job);
    needs_refresh.then(|| satisfiable_deps(view, job)).transpose()
}

fn requeue_live(context: &mut ApplyContext, target: AuthorizedJob, deps: Option<Box<[Dependency]>>) {
    let id = target.id();
    let job = context.live_job(id).expect("the caller has found it");
    let not_before = job.wait.not_before.filter(|time| job.wait.suspension.is_some() && is_future(context, *time));

    if let Some(deps) = deps {
        context.record_current_inputs(id, &deps);
        context.replace_dependencies(id, deps);
    }
    context.batches().requeue_job(id);

    context.change(target, |job, writer| {
        // Only a retry requests the work again. Lifting a hold must not run a job that has gone stale.
        if job.awaits_retry() {
            job.restart_deadlines(writer.clocks.wall);
        }
        reset(job);
        job.wait = WaitState::until(not_before);
    });

    reopen::reopen_failed_steps(context, id);
    counts::update(context, id, |counts| counts.requeues += 1);
    failure_job::withdraw(context, id);
}

/// Returns whether refreshing the job's dependencies would change nothing. A job on hold keeps receiving outcomes, so
/// only an outcome that it has already received can be outdated.
fn has_current_deps(view: RequestView, job: &Job) -> bool {
    view.state.rules().entry_budget
        && job.is_on_hold()
        && view.state.dependencies.for_job(job.id).iter().all(Dependency::is_pending)
}

/// Requeues a suspended job and returns whether the job can run. The caller must have authorized the request.
pub fn requeue_suspended(context: &mut ApplyContext, id: JobId) -> bool {
    let Ok(deps) = check_requeue(context.view(), &context.state.live[&id]) else { return false };
    requeue_live(context, AuthorizedJob::system(id), deps);
    true
}

/// Returns the refreshed dependencies, or an error if a failed dependency would immediately terminate the job again.
fn satisfiable_deps(view: RequestView, job: &Job) -> Result<Box<[Dependency]>, Refusal> {
    let deps = refreshed_deps(view, job);
    let Some(failed) = dependency::first_failed(&deps, job.current()) else { return Ok(deps) };
    let status = failed.outcome.expect("a failed dependency has an outcome");
    let required = failed.accept;
    Err(Refusal::State(match failed.group_position() {
        _ if !view.can_disclose(failed.on) => StateCause::HiddenDependencyFailed,
        Some(_) => StateCause::GroupFailed { status, required },
        None => StateCause::DependencyFailed { id: failed.on, status, required },
    }))
}

/// Refreshes the dependencies of a requeued job. The job waits again for live dependencies. A finished dependency
/// retains its recorded outcome if the job accepted that outcome, and otherwise uses its current outcome. A dependency
/// that was deleted before its outcome was recorded is dropped.
fn refreshed_deps(view: RequestView, job: &Job) -> Box<[Dependency]> {
    let (deps, groups) = stored_deps(view, job);
    let spec = LazyCell::new(|| view.spec(job.id).expect("each job has a spec"));

    let check_dependency = |dep: &Dependency| {
        let dep = &with_current_input(view, job, dep);
        let on =
            if dep.group_position().is_some() { dep.on } else { view.state.follow_continuations(view.rows, dep.on) };
        let dep = &Dependency { on, ..*dep };

        let outcome = match dep.group_position() {
            _ if (dep.op as usize) < job.current() => return Some(*dep),
            Some(position) if view.predicts_retry_in(&groups[&position], job.id) => None,
            None if view.predicted.jobs.contains(&dep.on) => None,
            Some(position) => depend::group_outcome(view, &groups[&position], job.id, &spec, dep.accept),
            None if view.live_job(dep.on).is_some() => depend::known_outcome(view, dep.on, dep.accept),
            None => {
                let accepted = dep.outcome.filter(|outcome| dep.accepts(*outcome));
                Some(accepted.or_else(|| depend::outcome(view, dep.on)).or(dep.outcome)?)
            }
        };
        Some(Dependency { outcome, ..*dep })
    };

    deps.iter().filter_map(check_dependency).collect()
}

/// Follows an input that was replaced while the job was running or finished. A cleanup keeps its failure.
fn with_current_input(view: RequestView, job: &Job, dep: &Dependency) -> Dependency {
    if dep.group_position().is_some() || !successors::can_move(job, dep) {
        return *dep;
    }

    let on = view.current_input(dep.on);
    let would_wait_for_itself = || view.live_job(on).is_some() && Waiters::of(view.state, job.id).jobs.contains(&on);
    if on == dep.on || on == job.id || view.shares_key(job, dep.on) || would_wait_for_itself() {
        return *dep;
    }
    Dependency { on, outcome: None, ..*dep }
}

/// Returns a job's stored dependencies and the names of the groups among them.
pub fn stored_deps(view: RequestView, job: &Job) -> (Box<[Dependency]>, BTreeMap<u32, Arc<str>>) {
    let Some(deps) = view.read(keys::Dependencies(job.id)) else {
        return (Box::default(), BTreeMap::new());
    };
    let groups = match view.spec(job.id) {
        Some(spec) if deps.iter().any(|dep| dep.group_position().is_some()) => {
            dependency::group_dependencies(&spec).collect()
        }
        _ => BTreeMap::new(),
    };
    (deps, groups)
}

/// Checks that no other job has acquired this job's unique key.
fn check_key(view: RequestView, job: &Job) -> Result<(), Refusal> {
    let holder = job.extras().unique.as_ref().and_then(|unique| view.key_holder(unique));
    match holder.filter(|holder| *holder != job.id) {
        None => Ok(()),
        Some(other) if !view.can_disclose(other) => Err(StateCause::UniqueKeyTaken.into()),
        Some(other) => Err(StateCause::OwnKeyTaken { id: other }.into()),
    }
}

/// Returns the new dependencies of a finished job that can be requeued.
fn check_revival(view: RequestView, job: &Job) -> Result<Box<[Dependency]>, Refusal> {
    view.authorize_new_job(&job.shape.queue, job.extras().unique.as_deref())?;

    // The successor has taken over the work, so a requeue would run the work twice.
    // An old revision of a row would also overwrite the files of the current one, which a resubmission then keeps.
    let is_keyed_row =
        || view.state.rules().keyed_rows && view.spec(job.id).is_some_and(|spec| spec.revision.is_some());
    if let Some(id) = job.extras().replaced_by.or(job.extras().place_taken_by.filter(|_| is_keyed_row())) {
        return Err(StateCause::Replaced { id }.into());
    }
    // A canceled job can have handed its mailbox over.
    if let Some(id) = job.successor() {
        return Err(StateCause::Replaced { id }.into());
    }
    replay::requeue::check_not_replaced(view, job)?;

    check_key(view, job)?;
    if view.state.dependencies.is_waking(job.id) {
        return Err(StateCause::DependentsPending.into());
    }

    let limit = view.state.live_jobs_limit();
    let live = view.state.live.len() as u64 + view.predicted.revived;
    if live + deferred_children::reserved_capacity(view.state) >= limit {
        return Err(Refusal::QueueFull { limit });
    }

    if view.state.rules().retry_in_dependency_order {
        satisfiable_deps(view, job)
    } else {
        Ok(replay::requeue::refreshed_deps(view, job))
    }
}

/// Requeues all unsuccessful ops and restores their retries. Successful ops are unchanged.
fn reset(job: &mut Job) {
    job.ended_at = OptionalWallMs::NONE;
    for op in job.ops.iter_mut().filter(|op| op.status != OpStatus::Success) {
        op.status = OpStatus::Queued;
        if let Some(runs) = &mut op.runs {
            runs.retries_used = 0;
            runs.lost = 0;
            runs.start_failures = 0;
        }
    }
}

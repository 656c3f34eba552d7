//! The `submit` command, which validates and creates jobs. Each job has a separate result, unless the batch is atomic.
//!
//! All jobs are planned before any job is created. The order of the passes determines which error a job receives:
//!
//! 1. [`check_request`] rejects the entire request if the cluster is draining, there are too many jobs, or an
//!    environment is missing.
//! 2. [`depend::resolve`] checks the fields, then the dependencies, then cycles.
//! 3. [`BatchPlanner::plan`] checks access to the queue and the unique key, then capacity. A job whose key is in use is not
//!    created.
//! 4. Cycles that result from merging jobs with the same unique key are rejected.
//! 5. Jobs that depend on a rejected job are rejected.

pub mod cardinality;
pub mod children;
mod conflict;
pub mod deferred_children;
pub mod depend;
pub mod environment;
pub mod resubmit;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use raftq_types::{
    applied::{CommandResponse, SubmitOutcome, Submitted},
    batch::{self, DependencyTarget},
    command::BatchItem,
    cycles,
    feature_level::FeatureLevel,
    ids::JobId,
    job::{Dependency, JobRef, OnConflict, Origin, Spec},
    limits,
    refusal::Refusal,
    template::JobTemplate,
};

use crate::{
    commands::submit::{cardinality::NewNames, resubmit::Replacements},
    context::{ApplyContext, attempt, authorized_job::AuthorizedJob},
    query::resubmitted_list::{self, LineOutcome},
};
use crate::{
    query::deferred_children::reserved_capacity,
    rows::{FinishedPlace, GroupEntry, keys},
};

/// Submits a batch. `default_policy` applies to the jobs that do not specify `on_conflict`.
pub fn submit(
    context: &mut ApplyContext,
    jobs: &[BatchItem],
    atomic: bool,
    default_policy: OnConflict,
) -> CommandResponse {
    if let Err(refusal) = check_request(context, jobs) {
        return CommandResponse::Refused(refusal);
    }
    cardinality::evict_unused_groups(context, jobs);
    let mut plans = plan(context, jobs, reserved_capacity(context.state), default_policy);
    let retried: BTreeSet<JobId> = plans.iter().flatten().filter_map(|plan| retried_job(context, plan)).collect();
    let mut replacements = Replacements::default();
    if !retried.is_empty() {
        // A failed job cannot take new dependencies, so a new job replaces it.
        let lines: Vec<LineOutcome> = plans.iter().map(line).collect();
        let outdated =
            resubmitted_list::outdated_jobs(context.state, jobs, &lines, JobId(0), |id| retried.contains(&id));
        plans = plan_without(context, jobs, reserved_capacity(context.state), default_policy, &outdated);
        if !is_aborted(&plans, atomic) {
            replacements = replace_outdated(context, &plans, &lines, outdated);
        }
    }
    let results = execute_unless_aborted(context, plans, atomic, default_policy);
    replacements.finish(context);
    CommandResponse::Submitted(results)
}

/// Submits a list that may have been submitted before. Only accepted lines change the existing jobs with their keys.
pub fn resubmit(context: &mut ApplyContext, jobs: &[BatchItem], atomic: bool, earlier: JobId) -> CommandResponse {
    if let Err(refusal) = check_request(context, jobs) {
        return CommandResponse::Refused(refusal);
    }
    cardinality::evict_unused_groups(context, jobs);
    let reserved = reserved_capacity(context.state);
    let default_policy = OnConflict::SkipSucceeded;
    let mut plans = plan(context, jobs, reserved, default_policy);
    let lines: Vec<LineOutcome> = plans.iter().map(line).collect();
    let mut outdated =
        resubmitted_list::outdated_jobs(context.state, jobs, &lines, earlier, |id| context.can_change(id));
    if !outdated.is_empty() {
        plans = plan_without(context, jobs, reserved, default_policy, &outdated);
    }
    let is_accepted = !is_aborted(&plans, atomic);
    let mut renewed = BTreeSet::new();
    let mut replacements = Replacements::default();
    for ((plan, line), new) in plans.iter().zip(lines).zip(assign_ids(context, &plans)).filter(|_| is_accepted) {
        match (plan, line, new) {
            (Ok(JobPlan::Existing(spec, id)), ..) if renewed.insert(*id) => {
                resubmit::update_settings(context, *id, spec);
            }
            (Ok(_), LineOutcome::Job(id), Some(new)) if outdated.remove(&id) => replacements.add(context, id, new),
            _ => {}
        }
    }
    let results = execute_unless_aborted(context, plans, atomic, default_policy);
    replacements.finish(context);
    CommandResponse::Submitted(results)
}

/// Returns the failed job that a plan with `retry_failed` would retry.
fn retried_job(context: &ApplyContext, plan: &JobPlan) -> Option<JobId> {
    let JobPlan::Existing(spec, id) = plan else { return None };
    let policy = spec.on_conflict.filter(|policy| *policy == OnConflict::RetryFailed)?;
    conflict::would_retry(context, context.live_job(*id)?, policy).then_some(*id)
}

fn replace_outdated(
    context: &mut ApplyContext,
    plans: &JobPlans,
    lines: &[LineOutcome],
    mut outdated: BTreeSet<JobId>,
) -> Replacements {
    let mut replacements = Replacements::default();
    for (line, new) in lines.iter().zip(assign_ids(context, plans)) {
        if let (LineOutcome::Job(id), Some(new)) = (*line, new)
            && outdated.remove(&id)
        {
            replacements.add(context, id, new);
        }
    }
    replacements
}

fn is_aborted(plans: &JobPlans, atomic: bool) -> bool {
    atomic && plans.iter().any(Result::is_err)
}

fn check_request(context: &ApplyContext, jobs: &[BatchItem]) -> Result<(), Refusal> {
    if let Some(refusal) = context.state.drain.refusal() {
        return Err(refusal);
    }
    limits::check_count("jobs", jobs.len(), limits::JOBS_PER_REQUEST_MAX)?;
    let lacks_environment = |job: &Arc<Spec>| environment::check(context, job).is_err();
    if context.state.rules().missing_environment_rejects_request && jobs.iter().flatten().any(lacks_environment) {
        return Err(Refusal::EnvironmentGone);
    }
    Ok(())
}

/// The planned outcome for one job in a batch.
#[derive(Clone, Debug)]
enum JobPlan {
    /// The last field is the job that the new job supersedes.
    New(Arc<Spec>, Vec<DependencyTarget>, Arc<JobTemplate>, Option<JobId>),
    /// A live job has the same unique key.
    Existing(Arc<Spec>, JobId),
    /// An earlier job in the batch has the same unique key.
    Duplicate(Arc<Spec>, usize),
    /// A finished job with the same unique key succeeded, or may have succeeded.
    Done(Arc<Spec>, JobId),
}

type JobPlans = Vec<Result<JobPlan, Refusal>>;

fn line(plan: &Result<JobPlan, Refusal>) -> LineOutcome {
    match plan {
        Err(_) => LineOutcome::Rejected,
        Ok(JobPlan::New(..) | JobPlan::Duplicate(..)) => LineOutcome::New,
        Ok(JobPlan::Existing(_, id) | JobPlan::Done(_, id)) => LineOutcome::Job(*id),
    }
}

/// Submits a batch. All jobs are planned before anything changes, so that an atomic batch can still be rejected
/// entirely.
pub fn submit_batch(context: &mut ApplyContext, jobs: &[BatchItem], atomic: bool) -> Vec<Result<Submitted, Refusal>> {
    cardinality::evict_unused_groups(context, jobs);
    let plans = plan(context, jobs, reserved_capacity(context.state), OnConflict::Keep);
    execute_unless_aborted(context, plans, atomic, OnConflict::Keep)
}

fn execute_unless_aborted(
    context: &mut ApplyContext,
    plans: JobPlans,
    atomic: bool,
    default_policy: OnConflict,
) -> Vec<Result<Submitted, Refusal>> {
    if is_aborted(&plans, atomic) {
        return plans.into_iter().map(|plan| Err(plan.err().unwrap_or(Refusal::Aborted))).collect();
    }
    execute_plans(context, plans, default_policy)
}

/// Submits a schedule's job. One failure must not stop a schedule, so a failed job does not hold its unique key here.
pub fn submit_scheduled(context: &mut ApplyContext, job: Arc<Spec>) -> Result<Submitted, Refusal> {
    let default_policy =
        if context.state.rules().schedules_ignore_failed_jobs { OnConflict::AddIfFailed } else { OnConflict::Keep };
    let jobs = [Ok(job)];
    cardinality::evict_unused_groups(context, &jobs);
    let plans = plan(context, &jobs, reserved_capacity(context.state), default_policy);
    execute_plans(context, plans, default_policy).remove(0)
}

/// Submits deferred jobs, which can use the capacity that is reserved for them.
pub fn submit_deferred(context: &mut ApplyContext, jobs: &[BatchItem]) -> Vec<Result<Submitted, Refusal>> {
    cardinality::evict_unused_groups(context, jobs);
    let plans = plan(context, jobs, 0, OnConflict::Keep);
    execute_plans(context, plans, OnConflict::Keep)
}

/// Returns the positions and errors of the jobs in a batch that would be rejected now.
pub fn find_rejections(context: &mut ApplyContext, jobs: &[BatchItem]) -> Vec<(usize, Refusal)> {
    cardinality::evict_unused_groups(context, jobs);
    plan(context, jobs, reserved_capacity(context.state), OnConflict::Keep)
        .into_iter()
        .enumerate()
        .filter_map(|(at, plan)| Some((at, plan.err()?)))
        .collect()
}

fn plan(context: &ApplyContext, jobs: &[BatchItem], reserved: u64, default_policy: OnConflict) -> JobPlans {
    plan_without(context, jobs, reserved, default_policy, &BTreeSet::new())
}

/// Plans the batch as if the `replaced` jobs had finished.
fn plan_without(
    context: &ApplyContext,
    jobs: &[BatchItem],
    reserved: u64,
    default_policy: OnConflict,
    replaced: &BTreeSet<JobId>,
) -> JobPlans {
    let links = depend::resolve(context, jobs);
    let last = context.last.clone();
    let (unique, kinds) = (BTreeMap::new(), NewNames::default());
    let mut planner = BatchPlanner { context, reserved, default_policy, replaced, new: 0, unique, kinds, last };
    let mut plans = JobPlans::with_capacity(jobs.len());
    for (at, (job, link)) in jobs.iter().zip(links).enumerate() {
        let plan = link.and_then(|targets| planner.plan(at, job.as_ref().map_err(Refusal::clone)?, targets));
        plans.push(plan);
    }
    reject_unique_key_cycles(jobs, &mut plans, context.state.level);
    reject_dependents(&mut plans);
    plans
}

/// Rejects cycles that appear only after jobs with the same unique key are merged.
fn reject_unique_key_cycles(jobs: &[BatchItem], plans: &mut JobPlans, level: FeatureLevel) {
    if !plans.iter().any(|plan| matches!(plan, Ok(JobPlan::Duplicate(..)))) {
        return;
    }
    let mut links: batch::BatchDependencies = plans.iter().map(link).collect();
    cycles::reject_cycles(jobs, &mut links, level);
    for (plan, link) in plans.iter_mut().zip(links) {
        if let Err(refusal) = link {
            *plan = Err(refusal);
        }
    }
}

/// Returns the targets that a planned job depends on. A job with the same unique key as an earlier job is merged into
/// that job, so it is treated as a dependent.
fn link(plan: &Result<JobPlan, Refusal>) -> Result<Vec<DependencyTarget>, Refusal> {
    match plan {
        Err(refusal) => Err(refusal.clone()),
        Ok(JobPlan::New(_, targets, ..)) => Ok(targets.clone()),
        Ok(JobPlan::Existing(..) | JobPlan::Done(..)) => Ok(Vec::new()),
        Ok(JobPlan::Duplicate(_, earlier)) => Ok(vec![DependencyTarget::Member(*earlier)]),
    }
}

/// Rejects every job that depends on a rejected job, directly or transitively. This includes jobs that share a unique
/// key with a rejected job.
fn reject_dependents(plans: &mut JobPlans) {
    let mut waiters: BTreeMap<usize, Vec<usize>> = BTreeMap::new();
    for (at, plan) in plans.iter().enumerate() {
        for target in link(plan).into_iter().flatten() {
            if let DependencyTarget::Member(member) = target {
                waiters.entry(member).or_default().push(at);
            }
        }
    }
    let mut refused: Vec<usize> = waiters.keys().copied().filter(|at| plans[*at].is_err()).collect();
    while let Some(at) = refused.pop() {
        for waiter in waiters.remove(&at).unwrap_or_default() {
            if plans[waiter].is_ok() {
                plans[waiter] = Err(batch::rejected_dependency_error(at));
                refused.push(waiter);
            }
        }
    }
}

struct BatchPlanner<'a, 's> {
    context: &'a ApplyContext<'s>,
    /// The capacity that is reserved for deferred jobs.
    reserved: u64,
    default_policy: OnConflict,
    /// Jobs that pass their unique key and their share of the capacity to a new job.
    replaced: &'a BTreeSet<JobId>,
    /// The number of live jobs that the batch has added so far.
    new: u64,
    /// The position and spec of each planned job that has a unique key.
    unique: BTreeMap<&'a str, (usize, &'a Spec)>,
    kinds: NewNames,
    /// The template of the most recently planned job. Initially, this is the template of the last created job.
    last: Option<Arc<JobTemplate>>,
}

impl<'a> BatchPlanner<'a, '_> {
    /// Checks the unique key and then the capacity. The fields are already validated.
    fn plan(&mut self, at: usize, spec: &'a Arc<Spec>, targets: Vec<DependencyTarget>) -> Result<JobPlan, Refusal> {
        self.context.authorize_new_job(&spec.queue, spec.unique.as_deref())?;
        let holder = spec.unique.as_ref().and_then(|unique| self.context.state.indexes.job_with_unique_key(unique));
        let replaces = holder.is_some_and(|id| self.replaced.contains(&id));
        let mut superseded = None;
        if let Some(unique) = &spec.unique {
            let policy = spec.on_conflict.unwrap_or(self.default_policy);
            let holder = holder.filter(|_| !replaces).and_then(|id| self.context.live_job(id));
            if let Some(holder) = holder.filter(|holder| conflict::holds_key(self.context, holder, spec, policy)) {
                self.context.check_batch_count(holder.id, spec)?;
                conflict::check(self.context, holder, spec, policy)?;
                self.plan_replacement(spec, None)?;
                return Ok(JobPlan::Existing(spec.clone(), holder.id));
            }
            if let Some(&(earlier, first)) = self.unique.get(&**unique) {
                self.plan_replacement(spec, Some(first))?;
                return Ok(JobPlan::Duplicate(spec.clone(), earlier));
            }
            superseded =
                holder.filter(|holder| conflict::supersedes(self.context, holder, spec)).map(|holder| holder.id);
            superseded.map_or(Ok(()), |id| self.context.check_batch_count(id, spec))?;
            if policy == OnConflict::SkipSucceeded
                && let Some(id) = conflict::completed_job(self.context, spec)
            {
                self.context.check_key_holder(self.context.finished_job(id).as_deref())?;
                return Ok(JobPlan::Done(spec.clone(), id));
            }
        }
        let stored = stored_form(self.context, spec.clone());
        let template = self.template(&stored);
        if !replaces {
            self.check_capacity()?;
        }
        self.kinds.add(self.context.state, spec, &template.shape)?;
        self.new += u64::from(!replaces);
        if let Some(unique) = &spec.unique {
            self.unique.insert(unique, (at, spec));
        }
        Ok(JobPlan::New(stored, targets, template, superseded))
    }

    /// Checks what the other jobs of the batch add to a replacement, so that executing it cannot fail. `first` is the
    /// earlier spec that it replaces, if the batch also creates the job.
    fn plan_replacement(&mut self, spec: &Spec, first: Option<&Spec>) -> Result<(), Refusal> {
        if spec.on_conflict != Some(OnConflict::Replace) || !self.context.state.rules().replacements_are_planned {
            return Ok(());
        }
        first.map_or(Ok(()), |first| conflict::check_duplicate(first, spec))?;
        self.kinds.add(self.context.state, spec, &self.context.state.shared.template(spec).shape)
    }

    fn template(&mut self, spec: &Spec) -> Arc<JobTemplate> {
        let last = self.last.take().filter(|last| last.matches(spec));
        let template = last.unwrap_or_else(|| Arc::new(self.context.state.shared.template(spec)));
        self.last = Some(Arc::clone(&template));
        template
    }

    fn check_capacity(&self) -> Result<(), Refusal> {
        let state = &self.context.state;
        let max = state.settings.live_jobs_max;
        if state.live.len() as u64 + self.reserved + self.new >= max {
            return Err(Refusal::QueueFull { limit: max });
        }
        Ok(())
    }
}

fn execute_plans(
    context: &mut ApplyContext,
    plans: JobPlans,
    default_policy: OnConflict,
) -> Vec<Result<Submitted, Refusal>> {
    let ids = assign_ids(context, &plans);
    let mut results: Vec<Result<Submitted, Refusal>> = Vec::with_capacity(plans.len());
    let mut skipped = Vec::new();
    for plan in plans {
        let result = match plan {
            Err(refusal) => Err(refusal),
            Ok(JobPlan::New(spec, targets, template, superseded)) => {
                let id = ids[results.len()].expect("a new job has an ID");
                let on: Vec<JobId> = targets.iter().map(|target| target.id(&ids)).collect();
                conflict::create_successor(context, superseded, id, |context| create(context, spec, template, &on));
                Ok(Submitted { id, outcome: SubmitOutcome::Created })
            }
            Ok(JobPlan::Existing(spec, id)) => {
                merge_groups(context, &spec, id);
                conflict::resolve(context, id, &spec, spec.on_conflict.unwrap_or(default_policy))
            }
            Ok(JobPlan::Done(spec, id)) => {
                if context.state.rules().skipped_jobs_merge_groups {
                    merge_groups(context, &spec, id);
                }
                skipped.push((id, spec));
                Ok(Submitted { id, outcome: SubmitOutcome::Existing })
            }
            Ok(JobPlan::Duplicate(spec, earlier)) => results[earlier].clone().and_then(|first| {
                merge_groups(context, &spec, first.id);
                let policy = spec.on_conflict.filter(|policy| *policy == OnConflict::Replace);
                conflict::resolve(context, first.id, &spec, policy.unwrap_or(OnConflict::Keep))
            }),
        };
        results.push(result);
    }
    // A later job of the list may have started a new batch, which must include the results of the entire list.
    skipped.iter().for_each(|(id, spec)| context.join_batches_by_key(*id, spec));
    results
}

/// Computes each job's ID in advance, because a job can depend on a later job in the batch.
fn assign_ids(context: &ApplyContext, plans: &JobPlans) -> Vec<Option<JobId>> {
    let mut last = context.state.counters.last_job.0;
    let mut ids: Vec<Option<JobId>> = Vec::with_capacity(plans.len());
    for plan in plans {
        ids.push(match plan {
            Ok(JobPlan::New(..)) => {
                last += 1;
                Some(JobId(last))
            }
            Ok(JobPlan::Existing(_, id) | JobPlan::Done(_, id)) => Some(*id),
            Ok(JobPlan::Duplicate(_, earlier)) => ids[*earlier],
            Err(_) => None,
        });
    }
    ids
}

/// Adds the job that has the unique key of a duplicate submission to the groups of that submission.
fn merge_groups(context: &mut ApplyContext, spec: &Spec, id: JobId) {
    if !context.state.rules().batches || context.can_change(id) {
        extend_groups(context, spec, id);
    }
    context.join_batches_by_key(id, spec);
}

/// Adds the groups to the job's spec, if they fit the size limits.
fn extend_groups(context: &mut ApplyContext, spec: &Spec, id: JobId) {
    let (mut stored, submitted_at) = context.spec(id).expect("each job has a spec");
    let added: Vec<Arc<str>> = spec.groups.difference(&stored.groups).cloned().collect();
    if added.is_empty() {
        return;
    }
    Arc::make_mut(&mut stored).groups.extend(added.iter().cloned());
    let (bytes, groups) = (stored.bytes(), stored.groups.len());
    let has_capacity = match context.live_job(id) {
        Some(job) => attempt::spec_fits_size_limit(job, bytes),
        None => context.finished_job(id).is_some_and(|job| attempt::spec_fits_size_limit(&job, bytes)),
    };
    if groups > limits::GROUPS_MAX || bytes > limits::JOB_BYTES_MAX || !has_capacity {
        return;
    }
    context.restart_idle_groups(&added);
    added.iter().for_each(|group| context.state.changes.put(keys::Group(group.clone(), id), GroupEntry::Listed));
    if context.live_job(id).is_some() {
        context.join_groups(id, &added);
    } else if let Some(job) = context.finished_job(id) {
        added.iter().for_each(|group| context.count_finished(group, &job));
    }
    context.put_spec(id, stored, submitted_at);
    // The job now needs a separate row, because the stored spec differs from the spec that the job was created from.
    set_spec_size(context, id, bytes);
}

/// Updates the size of a job's spec. The job may be finished, possibly since its submission because of a failed
/// dependency.
fn set_spec_size(context: &mut ApplyContext, id: JobId, spec_bytes: usize) {
    if context.live_job(id).is_some() {
        return context
            .change(AuthorizedJob::system(id), |job, writer| attempt::set_spec_bytes(job, writer, spec_bytes));
    }
    let mut ended = context.finished_row(id).expect("a job that is not live has ended");
    ended.job.spec_bytes = u32::try_from(spec_bytes).expect("the size of a spec was checked");
    context.state.changes.put(FinishedPlace::of(&ended.job).key_of(id), ended);
}

fn create(context: &mut ApplyContext, spec: Arc<Spec>, template: Arc<JobTemplate>, on: &[JobId]) {
    let id = context.next_job_id();
    let mut spec = depend::with_ids(spec, on);
    let origin = spec.origin.and_then(|_| Arc::make_mut(&mut spec).origin.take());
    cardinality::create_groups(context, &spec);
    if let Some(digest) = spec.environment {
        context.state.environments.add_use(&mut context.state.changes, digest);
    }
    for group in &spec.groups {
        context.state.changes.put(keys::Group(group.clone(), id), GroupEntry::Listed);
    }
    context.index_name(id, spec.name.as_deref());
    context.report_name(id, spec.name.as_deref());
    let submitted_at = context.submitted_at();
    let mut job = submitted_at.build_job_from_template(id, &spec, &template);
    job.wait.not_before = context.not_before(spec.when);
    context.last = Some(template);
    let places = context.prepare_batches(id, &spec, origin);
    let deps = deps(context, id, &spec);
    context.restart_idle_groups(&spec.groups);
    context.bind_batches(id, &spec, &deps);
    context.join_batches(id, &spec, origin, places);
    context.join_groups(id, &spec.groups);
    if !deps.is_empty() {
        job.extras_mut().waits = true;
    }
    context.put_first_spec(id, spec, submitted_at);
    context.admit(Box::new(job), deps);
    if let Some(Origin::Rerun(original)) = origin {
        context.hand_over_steps(original);
    }
}

/// Returns the dependencies of all ops, with the outcomes that are already known.
fn deps(context: &ApplyContext, id: JobId, spec: &Spec) -> Box<[Dependency]> {
    let mut deps: Vec<Dependency> = Vec::new();
    for (op, depends) in spec.ops.iter().enumerate() {
        for depend in &depends.depends {
            let accept = depend::stored_statuses(context, depend);
            let (on, outcome) = match &depend.on {
                JobRef::Id(on) => (*on, depend::known_outcome(context, *on, accept)),
                JobRef::Group(group) => {
                    (Dependency::group_marker(deps.len()), depend::group_outcome(context, group, (id, spec), accept))
                }
                JobRef::Back(_) | JobRef::Named(_) => panic!("a stored spec names jobs by their ids"),
            };
            deps.push(Dependency { op: op as u32, on, accept, outcome });
        }
    }
    deps.into()
}

/// Returns the spec as a new job stores it: with its submitter and tenant, and without the options of the submission.
fn stored_form(context: &ApplyContext, spec: Arc<Spec>) -> Arc<Spec> {
    let mut spec = with_submitter(spec, &context.principal);
    context.apply_token_tenant(&mut spec);
    let lacks_tenant = context.state.rules().tenants && spec.tenant.is_none() && spec.submitted_by.is_some();
    if lacks_tenant || spec.on_conflict.is_some() || spec.unique_until_start {
        let stored = Arc::make_mut(&mut spec);
        stored.set_default_tenant();
        (stored.on_conflict, stored.unique_until_start) = (None, false);
    }
    spec
}

/// Sets the submitter to `principal` unless the API has already set a submitter.
pub fn with_submitter(mut spec: Arc<Spec>, principal: &Arc<str>) -> Arc<Spec> {
    if spec.submitted_by.is_none() && !principal.is_empty() {
        Arc::make_mut(&mut spec).submitted_by = Some((&**principal).into());
    }
    spec
}

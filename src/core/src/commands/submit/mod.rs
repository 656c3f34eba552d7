//! The `submit` command, which validates and creates jobs. Each job has a separate result, unless the batch is atomic.
//!
//! All jobs are planned before any job is created. The order of the passes determines which error a job receives:
//!
//! 1. [`check_request`] rejects the entire request if the cluster is draining, there are too many jobs, or an
//!    environment is missing.
//! 2. [`depend::resolve`] checks the fields, then the dependencies, then cycles.
//! 3. [`Planner::plan`] checks access to the queue and the unique key, then capacity. A job whose key is in use is not
//!    created.
//! 4. Cycles that result from merging jobs with the same unique key are rejected.
//! 5. Jobs that depend on a rejected job are rejected.

pub mod cardinality;
pub mod children;
pub mod deferred_children;
pub mod depend;
pub mod environment;
pub mod resubmit;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use raftq_types::{
    applied::{Answer, Submitted},
    batch::{self, Target},
    command::Member,
    cycles,
    feature_level::FeatureLevel,
    ids::{JobId, WallMs},
    job::{Dep, Hold, Job, JobRef, Spec, Status, When},
    limits,
    refusal::Refusal,
    template::JobTemplate,
};

use crate::query::deferred_children::reserved;
use crate::{
    commands::{kick, submit::cardinality::Kinds},
    query::{
        once,
        resubmitted_list::{self, Line},
    },
    rows::{Row, RowKey},
    step::{Step, attempt, authorized_job::Named},
};

/// Determines which earlier jobs with the same unique key prevent a new job from being created.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Succeeded {
    /// Only live jobs hold their keys, so a job that succeeded runs again.
    RunAgain,
    /// Only live jobs hold their keys, except for jobs that were buried after a failure.
    FailedToo,
    /// A job that succeeded holds its key until it is deleted, even if it is archived. The submitter wants everything
    /// else to run, so a buried job is kicked.
    AreDone,
}

pub fn submit(step: &mut Step, jobs: &[Member], atomic: bool, succeeded: Succeeded) -> Answer {
    if let Err(refusal) = check_request(step, jobs) {
        return Answer::Refused(refusal);
    }
    cardinality::make_room(step, jobs);
    let plans = plan(step, jobs, reserved(step.state), succeeded);
    Answer::Submitted(carry_out_if(step, plans, atomic, succeeded))
}

/// Submits a list that may have been submitted before. Only accepted lines change the existing jobs with their keys.
pub fn submit_again(step: &mut Step, jobs: &[Member], atomic: bool, earlier: JobId) -> Answer {
    if let Err(refusal) = check_request(step, jobs) {
        return Answer::Refused(refusal);
    }
    cardinality::make_room(step, jobs);
    let (reserved, succeeded) = (reserved(step.state), Succeeded::AreDone);
    let mut plans = plan(step, jobs, reserved, succeeded);
    let lines: Vec<Line> = plans.iter().map(line).collect();
    let mut outdated = resubmitted_list::outdated(step.state, jobs, &lines, earlier, |id| step.may_change(id));
    if !outdated.is_empty() {
        plans = plan_without(step, jobs, reserved, succeeded, &outdated);
    }
    let is_aborted = atomic && plans.iter().any(Result::is_err);
    let mut renewed = BTreeSet::new();
    for ((plan, line), new) in plans.iter().zip(lines).zip(ids(step, &plans)).filter(|_| !is_aborted) {
        match (plan, line, new) {
            (Ok(Plan::Existing(spec, id)), ..) if renewed.insert(*id) => resubmit::renew(step, *id, spec),
            (Ok(_), Line::Job(id), Some(new)) if outdated.remove(&id) => resubmit::replace(step, id, new),
            _ => {}
        }
    }
    Answer::Submitted(carry_out_if(step, plans, atomic, succeeded))
}

fn check_request(step: &Step, jobs: &[Member]) -> Result<(), Refusal> {
    if let Some(refusal) = step.state.drain.refusal() {
        return Err(refusal);
    }
    limits::check_count("jobs", jobs.len(), limits::JOBS_PER_REQUEST_MAX)?;
    let lacks_environment = |job: &Arc<Spec>| environment::check(step, job).is_err();
    if step.state.level >= FeatureLevel(2) && jobs.iter().flatten().any(lacks_environment) {
        return Err(Refusal::EnvironmentGone);
    }
    Ok(())
}

/// The planned outcome for one job in a batch.
#[derive(Clone, Debug)]
enum Plan {
    New(Arc<Spec>, Vec<Target>, Arc<JobTemplate>),
    /// A live job has the same unique key.
    Existing(Arc<Spec>, JobId),
    /// An earlier job in the batch has the same unique key.
    Same(Arc<Spec>, usize),
    /// A finished job with the same unique key succeeded, or may have succeeded.
    Done(Arc<Spec>, JobId),
}

type Plans = Vec<Result<Plan, Refusal>>;

fn line(plan: &Result<Plan, Refusal>) -> Line {
    match plan {
        Err(_) => Line::Refused,
        Ok(Plan::New(..) | Plan::Same(..)) => Line::New,
        Ok(Plan::Existing(_, id) | Plan::Done(_, id)) => Line::Job(*id),
    }
}

/// Submits a batch. All jobs are planned before anything changes, so that an atomic batch can still be rejected
/// entirely.
pub fn submit_batch(step: &mut Step, jobs: &[Member], atomic: bool) -> Vec<Result<Submitted, Refusal>> {
    cardinality::make_room(step, jobs);
    let plans = plan(step, jobs, reserved(step.state), Succeeded::RunAgain);
    carry_out_if(step, plans, atomic, Succeeded::RunAgain)
}

fn carry_out_if(step: &mut Step, plans: Plans, atomic: bool, succeeded: Succeeded) -> Vec<Result<Submitted, Refusal>> {
    if atomic && plans.iter().any(Result::is_err) {
        return plans.into_iter().map(|plan| Err(plan.err().unwrap_or(Refusal::Aborted))).collect();
    }
    carry_out(step, plans, succeeded)
}

/// Submits a schedule's job. One failure must not stop a schedule, so a failed job does not hold its unique key here.
pub fn submit_scheduled(step: &mut Step, job: Arc<Spec>) -> Result<Submitted, Refusal> {
    let succeeded = if step.state.level >= FeatureLevel(7) { Succeeded::FailedToo } else { Succeeded::RunAgain };
    let jobs = [Ok(job)];
    cardinality::make_room(step, &jobs);
    let plans = plan(step, &jobs, reserved(step.state), succeeded);
    carry_out(step, plans, succeeded).remove(0)
}

/// Submits deferred jobs, which can use the capacity that is reserved for them.
pub fn submit_kept(step: &mut Step, jobs: &[Member]) -> Vec<Result<Submitted, Refusal>> {
    cardinality::make_room(step, jobs);
    let plans = plan(step, jobs, 0, Succeeded::RunAgain);
    carry_out(step, plans, Succeeded::RunAgain)
}

/// Returns the positions and errors of the jobs in a batch that would be rejected now.
pub fn faults(step: &mut Step, jobs: &[Member]) -> Vec<(usize, Refusal)> {
    cardinality::make_room(step, jobs);
    plan(step, jobs, reserved(step.state), Succeeded::RunAgain)
        .into_iter()
        .enumerate()
        .filter_map(|(at, plan)| Some((at, plan.err()?)))
        .collect()
}

fn plan(step: &Step, jobs: &[Member], reserved: u64, succeeded: Succeeded) -> Plans {
    plan_without(step, jobs, reserved, succeeded, &BTreeSet::new())
}

/// Plans the batch as if the `replaced` jobs had finished.
fn plan_without(
    step: &Step,
    jobs: &[Member],
    reserved: u64,
    succeeded: Succeeded,
    replaced: &BTreeSet<JobId>,
) -> Plans {
    let links = depend::resolve(step, jobs);
    let last = step.last.clone();
    let (unique, kinds) = (BTreeMap::new(), Kinds::default());
    let mut planner = Planner { step, reserved, succeeded, replaced, new: 0, unique, kinds, last };
    let mut plans = Plans::with_capacity(jobs.len());
    for (at, (job, link)) in jobs.iter().zip(links).enumerate() {
        let plan = link.and_then(|targets| planner.plan(at, job.as_ref().map_err(Refusal::clone)?, targets));
        plans.push(plan);
    }
    refuse_circles_by_unique_key(jobs, &mut plans, step.state.level);
    refuse_waiters(&mut plans);
    plans
}

/// Rejects cycles that appear only after jobs with the same unique key are merged.
fn refuse_circles_by_unique_key(jobs: &[Member], plans: &mut Plans, level: FeatureLevel) {
    if !plans.iter().any(|plan| matches!(plan, Ok(Plan::Same(..)))) {
        return;
    }
    let mut links: batch::Links = plans.iter().map(link).collect();
    cycles::refuse(jobs, &mut links, level);
    for (plan, link) in plans.iter_mut().zip(links) {
        if let Err(refusal) = link {
            *plan = Err(refusal);
        }
    }
}

/// Returns the targets that a planned job depends on. A job with the same unique key as an earlier job is merged into
/// that job, so it is treated as a dependent.
fn link(plan: &Result<Plan, Refusal>) -> Result<Vec<Target>, Refusal> {
    match plan {
        Err(refusal) => Err(refusal.clone()),
        Ok(Plan::New(_, targets, _)) => Ok(targets.clone()),
        Ok(Plan::Existing(..) | Plan::Done(..)) => Ok(Vec::new()),
        Ok(Plan::Same(_, earlier)) => Ok(vec![Target::Member(*earlier)]),
    }
}

/// Rejects every job that depends on a rejected job, directly or transitively. This includes jobs that share a unique
/// key with a rejected job.
fn refuse_waiters(plans: &mut Plans) {
    let mut waiters: BTreeMap<usize, Vec<usize>> = BTreeMap::new();
    for (at, plan) in plans.iter().enumerate() {
        for target in link(plan).into_iter().flatten() {
            if let Target::Member(member) = target {
                waiters.entry(member).or_default().push(at);
            }
        }
    }
    let mut refused: Vec<usize> = waiters.keys().copied().filter(|at| plans[*at].is_err()).collect();
    while let Some(at) = refused.pop() {
        for waiter in waiters.remove(&at).unwrap_or_default() {
            if plans[waiter].is_ok() {
                plans[waiter] = Err(batch::waits_for_refused(at));
                refused.push(waiter);
            }
        }
    }
}

struct Planner<'a, 's> {
    step: &'a Step<'s>,
    /// The capacity that is reserved for deferred jobs.
    reserved: u64,
    succeeded: Succeeded,
    /// Jobs that pass their unique key and their share of the capacity to a new job.
    replaced: &'a BTreeSet<JobId>,
    /// The number of live jobs that the batch has added so far.
    new: u64,
    /// The unique keys of the jobs planned so far.
    unique: BTreeMap<&'a str, usize>,
    kinds: Kinds,
    /// The template of the most recently planned job. Initially, this is the template of the last created job.
    last: Option<Arc<JobTemplate>>,
}

impl<'a> Planner<'a, '_> {
    /// Checks the unique key and then the capacity. The fields are already validated.
    fn plan(&mut self, at: usize, spec: &'a Arc<Spec>, targets: Vec<Target>) -> Result<Plan, Refusal> {
        self.step.check_new(&spec.queue, spec.unique.as_deref())?;
        let holder = spec.unique.as_ref().and_then(|unique| self.step.state.indexes.unique(unique));
        let replaces = holder.is_some_and(|id| self.replaced.contains(&id));
        if let Some(unique) = &spec.unique {
            let is_free = |id: &JobId| self.succeeded == Succeeded::FailedToo && has_failed(self.step, *id);
            if let Some(id) = holder.filter(|id| !replaces && !is_free(id)) {
                return Ok(Plan::Existing(spec.clone(), id));
            }
            if let Some(earlier) = self.unique.get(&**unique) {
                return Ok(Plan::Same(spec.clone(), *earlier));
            }
            let done = || once::done(&self.step.state.changes, self.step.rows, self.step.state.level, spec);
            if self.succeeded == Succeeded::AreDone
                && let Some(id) = done()
            {
                self.step.check_key_holder(self.step.ended(id).as_deref())?;
                return Ok(Plan::Done(spec.clone(), id));
            }
        }
        let template = self.template(spec);
        if !replaces {
            self.check_room()?;
        }
        self.kinds.add(self.step.state, spec, &template.shape)?;
        self.new += u64::from(!replaces);
        if let Some(unique) = &spec.unique {
            self.unique.insert(unique, at);
        }
        Ok(Plan::New(spec.clone(), targets, template))
    }

    fn template(&mut self, spec: &Spec) -> Arc<JobTemplate> {
        let last = self.last.take().filter(|last| last.is_of(spec));
        let template = last.unwrap_or_else(|| Arc::new(self.step.state.shared.template(spec)));
        self.last = Some(Arc::clone(&template));
        template
    }

    fn check_room(&self) -> Result<(), Refusal> {
        let state = &self.step.state;
        let max = state.settings.live_jobs_max;
        if state.live.len() as u64 + self.reserved + self.new >= max {
            return Err(Refusal::QueueFull { limit: max });
        }
        Ok(())
    }
}

fn carry_out(step: &mut Step, plans: Plans, succeeded: Succeeded) -> Vec<Result<Submitted, Refusal>> {
    let ids = ids(step, &plans);
    let mut results: Vec<Result<Submitted, Refusal>> = Vec::with_capacity(plans.len());
    for plan in plans {
        let result = match plan {
            Err(refusal) => Err(refusal),
            Ok(Plan::New(spec, targets, template)) => {
                let on: Vec<JobId> = targets.iter().map(|target| target.id(&ids)).collect();
                Ok(Submitted { id: create(step, spec, template, &on), existed: false })
            }
            Ok(Plan::Existing(spec, id)) => {
                let existed = join(step, &spec, id);
                if succeeded == Succeeded::AreDone && step.may_change(id) && has_failed(step, id) {
                    kick::kick_buried(step, id);
                }
                Ok(existed)
            }
            Ok(Plan::Done(_, id)) if step.state.level < FeatureLevel(7) => Ok(Submitted { id, existed: true }),
            Ok(Plan::Done(spec, id)) => Ok(join(step, &spec, id)),
            Ok(Plan::Same(spec, earlier)) => results[earlier].clone().map(|first| join(step, &spec, first.id)),
        };
        results.push(result);
    }
    results
}

/// Returns whether a live job is buried because it failed. Since feature level 8, this excludes a job that must not run
/// twice and whose outcome is unknown.
fn has_failed(step: &Step, id: JobId) -> bool {
    let is_in_doubt = |job: &Job| step.state.level >= FeatureLevel(8) && job.is_in_doubt();
    step.live(id).is_some_and(|job| job.status() == Status::Buried && job.hold == Hold::Buried && !is_in_doubt(job))
}

/// Computes each job's ID in advance, because a job can depend on a later job in the batch.
fn ids(step: &Step, plans: &Plans) -> Vec<Option<JobId>> {
    let mut last = step.state.counters.last_job.0;
    let mut ids: Vec<Option<JobId>> = Vec::with_capacity(plans.len());
    for plan in plans {
        ids.push(match plan {
            Ok(Plan::New(..)) => {
                last += 1;
                Some(JobId(last))
            }
            Ok(Plan::Existing(_, id) | Plan::Done(_, id)) => Some(*id),
            Ok(Plan::Same(_, earlier)) => ids[*earlier],
            Err(_) => None,
        });
    }
    ids
}

/// Merges a duplicate submission into the job that has its unique key. The duplicate's groups are added if they fit the
/// size limits.
fn join(step: &mut Step, spec: &Spec, id: JobId) -> Submitted {
    let existed = Submitted { id, existed: true };
    let (mut stored, submitted_at) = step.spec(id).expect("each job has a spec");
    let added: Vec<Arc<str>> = spec.groups.difference(&stored.groups).cloned().collect();
    if added.is_empty() {
        return existed;
    }
    Arc::make_mut(&mut stored).groups.extend(added.iter().cloned());
    let (bytes, groups) = (stored.bytes(), stored.groups.len());
    let has_room = match step.live(id) {
        Some(job) => attempt::has_room_for_spec(job, bytes),
        None => step.ended(id).is_some_and(|job| attempt::has_room_for_spec(&job, bytes)),
    };
    if groups > limits::GROUPS_MAX || bytes > limits::JOB_BYTES_MAX || !has_room {
        return existed;
    }
    if step.live(id).is_some() {
        step.join_groups(id, &added);
    }
    for group in added {
        step.state.changes.put(RowKey::Group(group, id), Row::Mark);
    }
    step.state.changes.put(RowKey::Spec(id), Row::Born(stored, submitted_at));
    // The job now needs a separate row, because the stored spec differs from the spec that the job was created from.
    set_spec_size(step, id, bytes);
    existed
}

/// Updates the size of a job's spec. The job may be finished, possibly since its submission because of a failed
/// dependency.
fn set_spec_size(step: &mut Step, id: JobId, spec_bytes: usize) {
    if step.live(id).is_some() {
        return step.change(Named::by_queue(id), |job, writer| attempt::count_spec(job, writer, spec_bytes));
    }
    let mut ended = step.ended_whole(id).expect("a job that is not live has ended");
    ended.job.spec_bytes = u32::try_from(spec_bytes).expect("the size of a spec was checked");
    let key = if ended.job.archived { RowKey::Archived(id) } else { RowKey::Ended(id) };
    step.state.changes.put(key, ended.into());
}

fn create(step: &mut Step, spec: Arc<Spec>, template: Arc<JobTemplate>, on: &[JobId]) -> JobId {
    let id = step.next_job_id();
    let spec = depend::with_ids(signed(spec, &step.principal), on);
    cardinality::create(step, &spec);
    if let Some(digest) = spec.environment {
        step.state.environments.add_use(&mut step.state.changes, digest);
    }
    for group in &spec.groups {
        step.state.changes.put(RowKey::Group(group.clone(), id), Row::Mark);
    }
    let submitted_at = step.submitted_at();
    let mut job = submitted_at.template(id, &spec, &template);
    if let (When::RunAt(at), true) = (spec.when, step.state.level >= FeatureLevel(2)) {
        // Only a tick knows whether the leader's clock is trustworthy, so a tick decides when the job is due. A time of
        // 0 means immediately.
        job.hold = if at == WallMs(0) { Hold::None } else { Hold::RunAt(at) };
    }
    step.last = Some(template);
    let deps = deps(step, id, &spec);
    step.join_groups(id, &spec.groups);
    if !deps.is_empty() {
        job.extras_mut().waits = true;
    }
    step.state.changes.put(RowKey::Spec(id), Row::Born(spec, submitted_at));
    step.admit(Box::new(job), deps);
    id
}

/// Returns the dependencies of all ops, with the outcomes that are already known.
fn deps(step: &Step, id: JobId, spec: &Spec) -> Box<[Dep]> {
    let mut deps: Vec<Dep> = Vec::new();
    for (op, depends) in spec.ops.iter().enumerate() {
        for depend in &depends.depends {
            let (on, outcome) = match &depend.on {
                JobRef::Id(on) => (*on, depend::known_outcome(step, *on, depend.accept)),
                JobRef::Group(group) => (Dep::on_group(deps.len()), depend::outcome_of_group(step, group, id)),
                JobRef::Back(_) | JobRef::Named(_) => panic!("a stored spec names jobs by their ids"),
            };
            deps.push(Dep { op: op as u32, on, accept: depend.accept, outcome });
        }
    }
    deps.into()
}

/// Sets the submitter to `principal` unless the API has already set a submitter.
pub fn signed(mut spec: Arc<Spec>, principal: &Arc<str>) -> Arc<Spec> {
    if spec.submitted_by.is_none() && !principal.is_empty() {
        Arc::make_mut(&mut spec).submitted_by = Some((&**principal).into());
    }
    spec
}

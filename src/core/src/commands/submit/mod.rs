//! submit: checks and creates new jobs. Each gets its own answer, or an atomic batch is accepted or refused as a whole.
//!
//! All jobs are planned before any is created. The order of the passes decides which refusal a job gets:
//!
//! 1. [`check_request`]: submissions are closed, there are too many jobs, or an environment is gone. That refuses all.
//! 2. [`depend::resolve`]: the fields, then the jobs that it waits for, then circles among these.
//! 3. [`Planner::plan`]: the rights to queue and unique key, then room. A job whose key is taken is not created.
//! 4. Circles that arise because jobs with the same unique key are one.
//! 5. Jobs that wait for a refused one.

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

use crate::{
    commands::{
        kick,
        submit::{
            cardinality::{self as kinds, Kinds},
            resubmit as again,
        },
    },
    query::{
        deferred_children as kept_jobs, once,
        resubmit::{self as list, Line},
    },
    rows::{Row, RowKey},
    step::{Step, attempt, authorized_job::Named},
};

/// What becomes of a job whose unique key has succeeded before.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Succeeded {
    /// Only live jobs hold their keys.
    RunAgain,
    /// Nor do jobs that have failed.
    FailedToo,
    /// It is answered with the job that succeeded, archived or not, until that is deleted. So the submitter wants all
    /// that has not succeeded to run, and a buried job is kicked.
    AreDone,
}

pub fn submit(step: &mut Step, jobs: &[Member], atomic: bool, succeeded: Succeeded) -> Answer {
    if let Err(refusal) = check_request(step, jobs) {
        return Answer::Refused(refusal);
    }
    kinds::make_room(step, jobs);
    let plans = plan(step, jobs, kept_jobs::reserved(step.state), succeeded);
    Answer::Submitted(carry_out_if(step, plans, atomic, succeeded))
}

/// Submits a list that may have been given before. Only lines that are accepted change the jobs that have their keys.
pub fn submit_again(step: &mut Step, jobs: &[Member], atomic: bool, earlier: JobId) -> Answer {
    if let Err(refusal) = check_request(step, jobs) {
        return Answer::Refused(refusal);
    }
    kinds::make_room(step, jobs);
    let (reserved, succeeded) = (kept_jobs::reserved(step.state), Succeeded::AreDone);
    let mut plans = plan(step, jobs, reserved, succeeded);
    let lines: Vec<Line> = plans.iter().map(line).collect();
    let mut outdated = list::outdated(step.state, jobs, &lines, earlier, |id| step.may_change(id));
    if !outdated.is_empty() {
        plans = plan_without(step, jobs, reserved, succeeded, &outdated);
    }
    let is_aborted = atomic && plans.iter().any(Result::is_err);
    let mut renewed = BTreeSet::new();
    for ((plan, line), new) in plans.iter().zip(lines).zip(ids(step, &plans)).filter(|_| !is_aborted) {
        match (plan, line, new) {
            (Ok(Plan::Existing(spec, id)), ..) if renewed.insert(*id) => again::renew(step, *id, spec),
            (Ok(_), Line::Job(id), Some(new)) if outdated.remove(&id) => again::replace(step, id, new),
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

/// What will happen to a job of a batch.
#[derive(Clone, Debug)]
enum Plan {
    New(Arc<Spec>, Vec<Target>, Arc<JobTemplate>),
    /// A live job has its unique key.
    Existing(Arc<Spec>, JobId),
    /// An earlier job of the batch has its unique key.
    Same(Arc<Spec>, usize),
    /// This job has succeeded with its unique key, or may have.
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

/// Plans all jobs before it changes anything, so that an atomic batch can still be refused as a whole.
pub fn submit_batch(step: &mut Step, jobs: &[Member], atomic: bool) -> Vec<Result<Submitted, Refusal>> {
    kinds::make_room(step, jobs);
    let plans = plan(step, jobs, kept_jobs::reserved(step.state), Succeeded::RunAgain);
    carry_out_if(step, plans, atomic, Succeeded::RunAgain)
}

fn carry_out_if(step: &mut Step, plans: Plans, atomic: bool, succeeded: Succeeded) -> Vec<Result<Submitted, Refusal>> {
    if atomic && plans.iter().any(Result::is_err) {
        return plans.into_iter().map(|plan| Err(plan.err().unwrap_or(Refusal::Aborted))).collect();
    }
    carry_out(step, plans, succeeded)
}

/// Submits the job of a schedule. One failure must not stop a schedule, so a failed job does not keep its key from it.
pub fn submit_scheduled(step: &mut Step, job: Arc<Spec>) -> Result<Submitted, Refusal> {
    let succeeded = if step.state.level >= FeatureLevel(7) { Succeeded::FailedToo } else { Succeeded::RunAgain };
    let jobs = [Ok(job)];
    kinds::make_room(step, &jobs);
    let plans = plan(step, &jobs, kept_jobs::reserved(step.state), succeeded);
    carry_out(step, plans, succeeded).remove(0)
}

/// Submits jobs that were kept. They may take the places that are reserved for kept jobs.
pub fn submit_kept(step: &mut Step, jobs: &[Member]) -> Vec<Result<Submitted, Refusal>> {
    kinds::make_room(step, jobs);
    let plans = plan(step, jobs, 0, Succeeded::RunAgain);
    carry_out(step, plans, Succeeded::RunAgain)
}

/// Which jobs of a batch would be refused now, and why.
pub fn faults(step: &mut Step, jobs: &[Member]) -> Vec<(usize, Refusal)> {
    kinds::make_room(step, jobs);
    plan(step, jobs, kept_jobs::reserved(step.state), Succeeded::RunAgain)
        .into_iter()
        .enumerate()
        .filter_map(|(at, plan)| Some((at, plan.err()?)))
        .collect()
}

fn plan(step: &Step, jobs: &[Member], reserved: u64, succeeded: Succeeded) -> Plans {
    plan_without(step, jobs, reserved, succeeded, &BTreeSet::new())
}

/// Plans as if the jobs that are `replaced` had ended.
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

/// Jobs of a batch with the same unique key become one job. So a circle may arise that was not in the batch.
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

/// The jobs of the batch that this one waits for. A job with the unique key of an earlier one becomes that job, so it
/// is treated as waiting for it.
fn link(plan: &Result<Plan, Refusal>) -> Result<Vec<Target>, Refusal> {
    match plan {
        Err(refusal) => Err(refusal.clone()),
        Ok(Plan::New(_, targets, _)) => Ok(targets.clone()),
        Ok(Plan::Existing(..) | Plan::Done(..)) => Ok(Vec::new()),
        Ok(Plan::Same(_, earlier)) => Ok(vec![Target::Member(*earlier)]),
    }
}

/// Refuses every job that waits for a refused one, directly or not. This includes a job with the unique key of a
/// refused one.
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
    /// Places of the queue that kept jobs will take.
    reserved: u64,
    succeeded: Succeeded,
    /// Each leaves its key and its place in the queue to a new job.
    replaced: &'a BTreeSet<JobId>,
    /// How many more places are taken.
    new: u64,
    /// The unique keys of the jobs planned so far.
    unique: BTreeMap<&'a str, usize>,
    kinds: Kinds,
    /// The template of the job planned last; at first that of the newest job.
    last: Option<Arc<JobTemplate>>,
}

impl<'a> Planner<'a, '_> {
    /// Checks the unique key, then room. The fields were checked before.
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

/// Whether a live job is buried because it has failed. From feature level 8 on, one that must not run twice has not
/// if nobody knows how it ended.
fn has_failed(step: &Step, id: JobId) -> bool {
    let is_in_doubt = |job: &Job| step.state.level >= FeatureLevel(8) && job.is_in_doubt();
    step.live(id).is_some_and(|job| job.status() == Status::Buried && job.hold == Hold::Buried && !is_in_doubt(job))
}

/// The id that each job will have, because jobs may wait for later ones of the batch.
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

/// For a job whose unique key another has: adds its groups to that one, as long as there is room.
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
    // The job gets a row of its own now, because its stored spec is no longer the one that it was made from.
    set_spec_size(step, id, bytes);
    existed
}

/// Sets the size of a job's spec. The job may have ended, perhaps at its submission, because of a dependency.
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
    kinds::create(step, &spec);
    if let Some(digest) = spec.environment {
        step.state.environments.add_use(&mut step.state.changes, digest);
    }
    for group in &spec.groups {
        step.state.changes.put(RowKey::Group(group.clone(), id), Row::Mark);
    }
    let submitted_at = step.submitted_at();
    let mut job = submitted_at.template(id, &spec, &template);
    if let (When::RunAt(at), true) = (spec.when, step.state.level >= FeatureLevel(2)) {
        // A tick decides whether the time has come, because only a tick knows whether the leader's clock is right. 0
        // means at once.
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

/// The dependencies of all ops, with the outcomes that are known already.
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

/// Sets the submitter's name, if the API has not.
pub fn signed(mut spec: Arc<Spec>, principal: &Arc<str>) -> Arc<Spec> {
    if spec.submitted_by.is_none() && !principal.is_empty() {
        Arc::make_mut(&mut spec).submitted_by = Some((&**principal).into());
    }
    spec
}

//! Decides what a submission does with each of its jobs, without changing the state.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use raftq_types::{
    batch::{self, DependencyTarget},
    command::BatchItem,
    cycles,
    feature_level::FeatureLevel,
    ids::JobId,
    job::{Job, OnConflict, Origin, Spec},
    refusal::Refusal,
    template::JobTemplate,
};

use crate::{
    commands::{
        edit::runs_same_work,
        failure_job,
        submit::{ambiguity, cardinality::NewNames, conflict, depend, other_work, revision::Predecessors},
    },
    context::ApplyContext,
    query::{deferred_children::reserved_capacity, resubmitted_list::LineOutcome},
};

/// The plan or the rejection of each job, in request order.
pub type JobPlans = Vec<Result<JobPlan, Refusal>>;

/// The planned outcome for one job in a batch.
#[derive(Debug)]
pub enum JobPlan {
    New(NewJob),
    /// A live job has the same unique key.
    Existing {
        spec: Arc<Spec>,
        id: JobId,
    },
    /// An earlier job in the batch has the same unique key.
    Duplicate {
        spec: Arc<Spec>,
        first_position: usize,
    },
    /// A finished job with the same unique key succeeded, or may have succeeded.
    Completed {
        spec: Arc<Spec>,
        id: JobId,
    },
}

#[derive(Debug)]
pub struct NewJob {
    pub spec: Arc<Spec>,
    pub targets: Vec<DependencyTarget>,
    pub template: Arc<JobTemplate>,
    /// The started job from which this job takes over the unique key.
    pub superseded: Option<JobId>,
    /// Whether a resubmitted list replaces the live job that has the unique key.
    pub is_replacement: bool,
}

/// The jobs of a submission, and the terms under which they are planned.
pub struct Submission<'a> {
    pub jobs: &'a [BatchItem],
    /// Applies to the jobs that do not specify `on_conflict`.
    pub default_policy: OnConflict,
    /// The part of the live job limit that is set aside for deferred jobs.
    pub reserved_capacity: u64,
    /// Whether the only job is the spec of a signal.
    pub is_for_signal: bool,
}

/// Tracks what the earlier jobs of a batch will use, because the state does not contain them yet.
struct BatchPlanner<'a, 's> {
    context: &'a ApplyContext<'s>,
    submission: &'a Submission<'a>,
    /// Jobs that pass their unique key and their share of the capacity to a new job.
    replaced: &'a BTreeSet<JobId>,
    added_jobs: u64,
    /// The position and spec of each planned job that has a unique key.
    by_unique_key: BTreeMap<&'a str, (usize, &'a Spec)>,
    new_names: NewNames,
    last_template: Option<Arc<JobTemplate>>,
}

enum KeyStatus {
    /// Another job does the work, as this plan describes.
    Taken(JobPlan),
    Available {
        superseded: Option<JobId>,
    },
}

impl<'a> Submission<'a> {
    pub fn new(context: &ApplyContext, jobs: &'a [BatchItem], default_policy: OnConflict) -> Self {
        Self { jobs, default_policy, reserved_capacity: reserved_capacity(context.state), is_for_signal: false }
    }

    pub fn plan(&self, context: &ApplyContext) -> JobPlans {
        self.plan_without(context, &BTreeSet::new())
    }

    /// Plans the batch as if the `replaced` jobs had finished.
    pub fn plan_without(&self, context: &ApplyContext, replaced: &BTreeSet<JobId>) -> JobPlans {
        let dependencies = depend::resolve(context.view(), self.jobs);

        let mut planner = BatchPlanner {
            context,
            submission: self,
            replaced,
            added_jobs: 0,
            by_unique_key: BTreeMap::new(),
            new_names: NewNames::default(),
            last_template: context.last_template.clone(),
        };
        let mut plans = JobPlans::with_capacity(self.jobs.len());
        for (position, (job, targets)) in self.jobs.iter().zip(dependencies).enumerate() {
            plans.push(
                targets.and_then(|targets| planner.plan(position, job.as_ref().map_err(Refusal::clone)?, targets)),
            );
        }

        // A job can depend on a later job, so these checks need all plans.
        reject_unique_key_cycles(self.jobs, &mut plans, context.state.level);
        ambiguity::reject_callbacks(context, &mut plans, self.default_policy);
        reject_dependents(&mut plans);
        plans
    }
}

/// Computes each job's ID in advance, because a job can depend on a later job in the batch.
pub fn assign_ids(context: &ApplyContext, plans: &JobPlans) -> Vec<Option<JobId>> {
    let mut last_id = context.state.counters.last_job;
    let mut ids: Vec<Option<JobId>> = Vec::with_capacity(plans.len());
    for plan in plans {
        ids.push(match plan {
            Ok(JobPlan::New(_)) => {
                last_id.0 += 1;
                Some(last_id)
            }
            Ok(JobPlan::Existing { id, .. } | JobPlan::Completed { id, .. }) => Some(*id),
            Ok(JobPlan::Duplicate { first_position, .. }) => ids[*first_position],
            Err(_) => None,
        });
    }
    ids
}

pub fn line_outcome(plan: &Result<JobPlan, Refusal>) -> LineOutcome {
    match plan {
        Err(_) => LineOutcome::Rejected,
        Ok(JobPlan::New(_) | JobPlan::Duplicate { .. }) => LineOutcome::New,
        Ok(JobPlan::Existing { id, .. } | JobPlan::Completed { id, .. }) => LineOutcome::Job(*id),
    }
}

/// Sets the submitter to `principal` unless the API has already set a submitter.
pub fn with_submitter(mut spec: Arc<Spec>, principal: &Arc<str>) -> Arc<Spec> {
    if spec.submitted_by.is_none() && !principal.is_empty() {
        Arc::make_mut(&mut spec).submitted_by = Some((&**principal).into());
    }
    spec
}

impl<'a> BatchPlanner<'a, '_> {
    /// Plans a job whose fields are already validated.
    fn plan(
        &mut self,
        position: usize,
        spec: &'a Arc<Spec>,
        targets: Vec<DependencyTarget>,
    ) -> Result<JobPlan, Refusal> {
        let context = self.context;
        context.view().authorize_new_job(&spec.queue, spec.unique.as_deref())?;
        failure_job::check(context.view(), spec)?;
        check_rerun(context, spec)?;

        // The key is checked before the capacity, so that a full cluster still accepts a job that it already has.
        let policy = spec.on_conflict.unwrap_or(self.submission.default_policy);
        let holder = other_work::newest_of_kind(context, spec, policy);
        context.check_key_holder(holder)?;
        let replaces_holder = holder.is_some_and(|job| self.replaced.contains(&job.id));
        let holder = holder.filter(|_| !replaces_holder);
        let superseded = match self.check_unique_key(spec, holder)? {
            KeyStatus::Taken(plan) => return Ok(plan),
            KeyStatus::Available { superseded } => superseded,
        };

        Predecessors::of(context, spec).check(context, spec)?;

        let stored_spec = stored_form(context, spec.clone());
        let template = self.template(&stored_spec);
        if !replaces_holder {
            self.check_capacity()?;
        }
        self.new_names.add(context.state, spec, &template.shape)?;

        // Only a job that has passed these checks takes capacity and its key from the later jobs.
        self.added_jobs += u64::from(!replaces_holder);
        if let Some(unique) = &spec.unique {
            self.by_unique_key.insert(unique, (position, spec));
        }
        let is_replacement = replaces_holder && self.submission.default_policy == OnConflict::SkipSucceeded;
        Ok(JobPlan::New(NewJob { spec: stored_spec, targets, template, superseded, is_replacement }))
    }

    /// Looks for the spec's key among the live jobs, then in this batch, and then among the finished jobs. `holder` is
    /// the newest live job with the key.
    fn check_unique_key(&mut self, spec: &Arc<Spec>, holder: Option<&Job>) -> Result<KeyStatus, Refusal> {
        let Some(unique) = &spec.unique else { return Ok(KeyStatus::Available { superseded: None }) };
        let context = self.context;
        let policy = spec.on_conflict.unwrap_or(self.submission.default_policy);

        if let Some(holder) = holder.filter(|holder| conflict::holds_key(context, holder, spec, policy)) {
            self.check_same_work(holder, spec, policy)?;
            context.batch_queries().check_batch_count(holder.id, spec)?;
            conflict::check(context, holder, spec, policy)?;
            self.plan_replacement(spec, None)?;
            return Ok(KeyStatus::Taken(JobPlan::Existing { spec: spec.clone(), id: holder.id }));
        }
        holder.map_or(Ok(()), |holder| conflict::check_entity(context, holder, spec))?;

        if let Some(&(first_position, first_spec)) = self.by_unique_key.get(&**unique) {
            other_work::check_duplicate(context, first_spec, spec)?;
            self.plan_replacement(spec, Some(first_spec))?;
            return Ok(KeyStatus::Taken(JobPlan::Duplicate { spec: spec.clone(), first_position }));
        }

        // A successor also inherits the old job's batches, which count toward the limit along with its own.
        let superseded = holder.filter(|holder| conflict::supersedes(context, holder, spec));
        if let Some(holder) = superseded {
            self.check_same_work(holder, spec, policy)?;
            context.batch_queries().check_batch_count(holder.id, spec)?;
        }

        if policy == OnConflict::SkipSucceeded
            && let Some(id) = conflict::completed_job(context, spec)
            && !self.is_outdated(unique, id)
        {
            let completed = context.finished_job(id);
            context.check_key_holder(completed.as_deref())?;
            completed.map_or(Ok(()), |job| self.check_same_work(&job, spec, policy))?;
            return Ok(KeyStatus::Taken(JobPlan::Completed { spec: spec.clone(), id }));
        }
        Ok(KeyStatus::Available { superseded: superseded.map(|holder| holder.id) })
    }

    fn check_same_work(&self, holder: &Job, spec: &Spec, policy: OnConflict) -> Result<(), Refusal> {
        other_work::check_tenant(self.context, holder.id, Some(spec))?;
        if self.submission.is_for_signal {
            Ok(())
        } else {
            other_work::check_holder(self.context, holder, spec, policy)
        }
    }

    /// Returns whether the list repeats the work of a completed job, because that job or a later one has other inputs.
    fn is_outdated(&self, unique: &str, completed: JobId) -> bool {
        let state = &*self.context.state;
        let newest = state.indexes.job_with_unique_key(unique).unwrap_or(completed);
        state.rules().dependencies_follow_repairs
            && (self.replaced.contains(&newest) || self.replaced.contains(&completed))
    }

    /// Checks what the other jobs of the batch add to a replacement, so that executing it cannot fail. `first_spec` is
    /// the earlier spec that it replaces, if the batch also creates the job.
    fn plan_replacement(&mut self, spec: &Spec, first_spec: Option<&Spec>) -> Result<(), Refusal> {
        let state = &*self.context.state;
        if spec.on_conflict != Some(OnConflict::Replace) || !state.rules().replacements_are_planned {
            return Ok(());
        }

        if let Some(first_spec) = first_spec {
            conflict::check_duplicate(first_spec, spec)?;
        }
        self.new_names.add(state, spec, &state.shared.template(spec).shape)
    }

    /// Consecutive jobs usually differ only in their arguments, and then share one template.
    fn template(&mut self, spec: &Spec) -> Arc<JobTemplate> {
        let reusable = self.last_template.take().filter(|template| template.matches(spec));
        let template = reusable.unwrap_or_else(|| Arc::new(self.context.state.shared.template(spec)));
        self.last_template = Some(Arc::clone(&template));
        template
    }

    fn check_capacity(&self) -> Result<(), Refusal> {
        let state = &self.context.state;
        let limit = state.live_jobs_limit();
        if state.live.len() as u64 + self.submission.reserved_capacity + self.added_jobs >= limit {
            return Err(Refusal::QueueFull { limit });
        }
        Ok(())
    }
}

/// A rerun has the grant of its original, so changing what it runs is an edit of that job.
fn check_rerun(context: &ApplyContext, copy: &Spec) -> Result<(), Refusal> {
    let Some(Origin::Rerun(id)) = copy.origin else { return Ok(()) };
    if context.rights.is_none() || !context.state.rules().jobs_store_grants {
        return Ok(());
    }

    context.view().check_relation(id)?;
    let original = context.spec(id).ok_or(Refusal::NotFound { id })?;
    if original.ops.len() == copy.ops.len() && runs_same_work(&original, copy) {
        return Ok(());
    }
    context.view().check_author(&original, original.submitted_by.as_deref())
}

/// Returns the spec as a new job stores it: with its submitter and tenant, and without the options of the submission.
fn stored_form(context: &ApplyContext, mut spec: Arc<Spec>) -> Arc<Spec> {
    // A rerun and a schedule's run take nothing from whoever asks for them.
    let is_copy = spec.schedule.is_some() || matches!(spec.origin, Some(Origin::Rerun(_)));
    if !(is_copy && spec.submitted_by.is_some() && context.state.rules().jobs_store_grants) {
        spec = with_submitter(spec, &context.principal);
        context.apply_token_tenant(&mut spec);
    }

    // The log entry shares the spec, so a write would copy it even if nothing changed.
    let lacks_tenant = context.state.rules().tenants && spec.tenant.is_none() && spec.submitted_by.is_some();
    if lacks_tenant || spec.on_conflict.is_some() || spec.unique_until_start {
        let stored = Arc::make_mut(&mut spec);
        stored.set_default_tenant();
        stored.on_conflict = None;
        stored.unique_until_start = false;
    }
    spec
}

/// Rejects cycles that appear only after jobs with the same unique key are merged.
fn reject_unique_key_cycles(jobs: &[BatchItem], plans: &mut JobPlans, level: FeatureLevel) {
    if !plans.iter().any(|plan| matches!(plan, Ok(JobPlan::Duplicate { .. }))) {
        return;
    }

    let mut dependencies: batch::BatchDependencies = plans.iter().map(planned_targets).collect();
    cycles::reject_cycles(jobs, &mut dependencies, level);
    for (plan, targets) in plans.iter_mut().zip(dependencies) {
        if let Err(refusal) = targets {
            *plan = Err(refusal);
        }
    }
}

/// Rejects every job that depends on a rejected job, directly or transitively. This includes jobs that share a unique
/// key with a rejected job.
fn reject_dependents(plans: &mut JobPlans) {
    let mut dependents: BTreeMap<usize, Vec<usize>> = BTreeMap::new();
    for (position, plan) in plans.iter().enumerate() {
        for target in planned_targets(plan).into_iter().flatten() {
            if let DependencyTarget::Member(member) = target {
                dependents.entry(member).or_default().push(position);
            }
        }
    }

    let mut rejected: Vec<usize> = dependents.keys().copied().filter(|position| plans[*position].is_err()).collect();
    while let Some(position) = rejected.pop() {
        for dependent in dependents.remove(&position).unwrap_or_default() {
            if plans[dependent].is_ok() {
                plans[dependent] = Err(batch::rejected_dependency_error(position));
                rejected.push(dependent);
            }
        }
    }
}

/// Returns the targets that a planned job depends on. A job with the same unique key as an earlier job is merged into
/// that job, so it is treated as a dependent.
fn planned_targets(plan: &Result<JobPlan, Refusal>) -> Result<Vec<DependencyTarget>, Refusal> {
    match plan {
        Err(refusal) => Err(refusal.clone()),
        Ok(JobPlan::New(job)) => Ok(job.targets.clone()),
        Ok(JobPlan::Existing { .. } | JobPlan::Completed { .. }) => Ok(Vec::new()),
        Ok(JobPlan::Duplicate { first_position, .. }) => Ok(vec![DependencyTarget::Member(*first_position)]),
    }
}

//! Limits the number of distinct queues and resource groups that submissions create. Each uses memory and appears in
//! list results. Before feature level 11, shapes and limit groups are limited too.

use std::{collections::BTreeSet, sync::Arc};

use raftq_types::{
    command::BatchItem,
    job::{Job, JobShape, Spec},
    limits,
    needs::LearnedUsage,
    refusal::{ClusterLimit, Refusal, StateCause},
};

use crate::{
    commands::{admin::limit, legacy},
    context::ApplyContext,
    rows::keys,
    state::State,
};

/// The queues, shapes and groups that one batch would create.
#[derive(Default)]
pub struct NewNames {
    queues: BTreeSet<Arc<str>>,
    shapes: BTreeSet<Arc<JobShape>>,
    limits: BTreeSet<Arc<str>>,
    resource_groups: BTreeSet<Arc<str>>,
}

impl NewNames {
    /// Adds the names that a job would create, or rejects the job if that would exceed a limit.
    pub fn add(&mut self, state: &State, spec: &Spec, shape: &Arc<JobShape>) -> Result<(), Refusal> {
        let introduced = Self::introduced_by(state, spec, shape);
        if introduced.is_empty() {
            return Ok(());
        }

        let existing = state.indexes.queues().len();
        let max = limits::QUEUES_MAX;
        CardinalityLimit { existing, max, kind: ClusterLimit::Queues }.check(&self.queues, &introduced.queues)?;

        let existing = state.shared.shapes.all().count();
        let max = legacy::cardinality::SHAPES_MAX;
        CardinalityLimit { existing, max, kind: ClusterLimit::Shapes }.check(&self.shapes, &introduced.shapes)?;

        check_limits(state, &self.limits, &introduced.limits)?;

        let existing = state.learned.len();
        let max = limits::RESOURCE_GROUPS_MAX;
        CardinalityLimit { existing, max, kind: ClusterLimit::ResourceGroups }
            .check(&self.resource_groups, &introduced.resource_groups)?;

        // A job that fails any check must not use up room for the rest of the batch.
        self.extend(introduced);
        Ok(())
    }

    fn introduced_by(state: &State, spec: &Spec, shape: &Arc<JobShape>) -> Self {
        let mut introduced = Self::default();
        if state.indexes.queue_index(&spec.queue).is_none() {
            introduced.queues.insert(spec.queue.clone());
        }
        introduced.limits = new_limits(state, spec);
        let group = shape.resource_group.iter().filter(|group| !state.learned.contains_key(*group));
        introduced.resource_groups.extend(group.cloned());
        if !state.rules().unbounded_classes && !state.shared.shapes.all().contains(shape) {
            introduced.shapes.insert(Arc::clone(shape));
        }
        introduced
    }

    fn is_empty(&self) -> bool {
        let Self { queues, shapes, limits, resource_groups } = self;
        queues.is_empty() && shapes.is_empty() && limits.is_empty() && resource_groups.is_empty()
    }

    fn extend(&mut self, introduced: Self) {
        self.queues.extend(introduced.queues);
        self.shapes.extend(introduced.shapes);
        self.limits.extend(introduced.limits);
        self.resource_groups.extend(introduced.resource_groups);
    }
}

/// Checks that the queue, shape and groups of the spec fit within the limits.
pub fn check_cardinality(context: &ApplyContext, spec: &Spec) -> Result<(), Refusal> {
    NewNames::default().add(context.state, spec, &context.state.shared.template(spec).shape)
}

/// The current and maximum number of names of one kind.
struct CardinalityLimit {
    existing: usize,
    max: usize,
    kind: ClusterLimit,
}

impl CardinalityLimit {
    /// Checks that `added` fits in addition to the names that the batch has added so far.
    fn check<T: Ord>(&self, planned: &BTreeSet<T>, added: &BTreeSet<T>) -> Result<(), Refusal> {
        let new = added.difference(planned).count();
        if new == 0 || self.existing + planned.len() + new <= self.max {
            return Ok(());
        }
        Err(StateCause::LimitReached { kind: self.kind, max: self.max as u64 }.into())
    }
}

/// Returns the new limit groups that count toward the cap.
fn new_limits(state: &State, spec: &Spec) -> BTreeSet<Arc<str>> {
    if state.rules().unbounded_classes {
        return BTreeSet::new();
    }
    let ceilings = spec.limits.iter().filter(|(name, max)| max.is_some() && state.limits.get(name).is_none());
    let mut names = BTreeSet::new();
    names.extend(ceilings.map(|(name, _)| name.clone()));
    names
}

fn check_limits(state: &State, planned: &BTreeSet<Arc<str>>, added: &BTreeSet<Arc<str>>) -> Result<(), Refusal> {
    let existing = state.limits.all().len();
    let max = limits::LIMIT_GROUPS_MAX;
    CardinalityLimit { existing, max, kind: ClusterLimit::LimitGroups }.check(planned, added)
}

/// Evicts unused groups if the groups of these jobs would not fit. If all groups have live jobs, every submission with
/// a new group repeats an unsuccessful search, so each search is charged to the entry's budget.
pub fn evict_unused_groups(context: &mut ApplyContext, jobs: &[BatchItem]) {
    evict_limit_groups(context, jobs);
    evict_resource_groups(context, jobs);
}

fn evict_limit_groups(context: &mut ApplyContext, jobs: &[BatchItem]) {
    let limit_groups = context.state.limits.all().len();
    let may_fill = limit_groups + jobs.len() * limits::LIMITS_PER_JOB_MAX > limits::LIMIT_GROUPS_MAX;
    if !context.state.rules().unbounded_classes && context.can_search_groups() && may_fill {
        let needed_groups = jobs.iter().flatten().flat_map(|spec| &spec.limits).map(|(name, _)| name);
        if legacy::cardinality::evict_limit_groups(context.state, &needed_groups.collect::<BTreeSet<_>>()) {
            context.count_group_search(limit_groups);
        }
    }
}

fn evict_resource_groups(context: &mut ApplyContext, jobs: &[BatchItem]) {
    let resource_groups = context.state.learned.len();
    if context.can_search_groups() && resource_groups + jobs.len() > limits::RESOURCE_GROUPS_MAX {
        let needed_groups = jobs.iter().flatten().filter_map(|spec| spec.policy.resource_group.as_ref());
        if context.state.evict_resource_groups(&needed_groups.collect::<BTreeSet<_>>()) {
            context.count_group_search(resource_groups);
        }
    }
}

/// Recreates the limit groups of a finished job that is revived. The groups may have been evicted since the job
/// finished.
pub fn recreate_limit_groups(context: &mut ApplyContext, job: &Job) -> Result<(), Refusal> {
    if job.limits().is_empty() {
        return Ok(());
    }
    let Some(spec) = context.spec(job.id) else { return Ok(()) };

    evict_unused_groups(context, &[Ok(Arc::clone(&spec))]);
    check_limits(context.state, &BTreeSet::new(), &new_limits(context.state, &spec))?;
    limit::create_for_spec(context.state, &spec);
    Ok(())
}

/// Creates the limit groups (`"etl:5"`) and the resource group that a spec refers to. Creating them with the first job
/// ensures that they cannot be rejected later, when there is something to count or learn.
pub fn create_groups(context: &mut ApplyContext, spec: &Spec) {
    limit::create_for_spec(context.state, spec);
    if let Some(group) = spec.policy.resource_group.as_ref().filter(|group| !context.state.learned.contains_key(*group))
    {
        context.state.learned.insert(group.clone(), LearnedUsage::default());
        context.state.changes.put(keys::Learned(group.clone()), LearnedUsage::default());
    }
}

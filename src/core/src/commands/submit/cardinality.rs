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
    commands::admin::limit,
    context::{ApplyContext, view::RequestView},
    migrate::replay,
    rows::keys,
    state::State,
};

/// The queues, shapes and groups that one batch would create.
#[derive(Default)]
pub struct NewNames {
    queues: BTreeSet<Arc<str>>,
    shapes: BTreeSet<Arc<JobShape>>,
    limits: BTreeSet<Arc<str>>,
    /// The limit groups that later jobs can name without a limit.
    declared_limits: BTreeSet<Arc<str>>,
    resource_groups: BTreeSet<Arc<str>>,
}

impl NewNames {
    /// Adds the names that a job would create, or rejects the job if that would exceed a limit or if the job names an
    /// undefined limit group.
    pub fn add(&mut self, state: &State, spec: &Spec, shape: &Arc<JobShape>) -> Result<(), Refusal> {
        let queue = state.indexes.queue_index(&spec.queue).is_none().then_some(&spec.queue);
        let existing = state.indexes.queues().len();
        let max = limits::QUEUES_MAX;
        CardinalityLimit { existing, max, kind: ClusterLimit::Queues }.check(&self.queues, queue)?;

        let shapes = state.shared.shapes.all();
        let new_shape = (!state.rules().unbounded_classes && !shapes.contains(shape)).then_some(shape);
        let max = replay::cardinality::SHAPES_MAX;
        CardinalityLimit { existing: shapes.count(), max, kind: ClusterLimit::Shapes }
            .check(&self.shapes, new_shape)?;

        let limit_groups = new_limits(state, spec);
        check_limits(state, &self.limits, &limit_groups)?;
        limit::check_defined(state, spec, &self.declared_limits)?;
        limit::check_scope(state, spec)?;

        let group = shape.resource_group.as_ref().filter(|group| !state.learned.contains_key(*group));
        let existing = state.learned.len();
        let max = limits::RESOURCE_GROUPS_MAX;
        CardinalityLimit { existing, max, kind: ClusterLimit::ResourceGroups }.check(&self.resource_groups, group)?;

        // A job that fails any check must not use up room for the rest of the batch.
        self.queues.extend(queue.cloned());
        self.shapes.extend(new_shape.cloned());
        self.limits.extend(limit_groups);
        self.declared_limits.extend(limit::declared_groups(spec).cloned());
        self.resource_groups.extend(group.cloned());
        Ok(())
    }
}

/// Checks that the queue, shape and groups of the spec fit within the limits.
pub fn check_cardinality(state: &State, spec: &Spec) -> Result<(), Refusal> {
    NewNames::default().add(state, spec, &state.shared.template(spec).shape)
}

/// The current and maximum number of names of one kind.
struct CardinalityLimit {
    existing: usize,
    max: usize,
    kind: ClusterLimit,
}

impl CardinalityLimit {
    /// Checks that the distinct names in `added` fit in addition to the names that the batch has added so far.
    fn check<'a, T: Ord + 'a>(
        &self,
        planned: &BTreeSet<T>,
        added: impl IntoIterator<Item = &'a T>,
    ) -> Result<(), Refusal> {
        let new = added.into_iter().filter(|name| !planned.contains(*name)).count();
        if new == 0 || self.existing + planned.len() + new <= self.max {
            return Ok(());
        }
        Err(StateCause::LimitReached { kind: self.kind, max: self.max as u64 }.into())
    }
}

/// Returns the new limit groups that count toward the cap.
fn new_limits(state: &State, spec: &Spec) -> Vec<Arc<str>> {
    if state.rules().unbounded_classes {
        return Vec::new();
    }
    let ceilings = spec.limits.iter().filter(|(name, max)| max.is_some() && state.limits.get(name).is_none());
    let names: BTreeSet<Arc<str>> = ceilings.map(|(name, _)| name.clone()).collect();
    names.into_iter().collect()
}

fn check_limits(state: &State, planned: &BTreeSet<Arc<str>>, added: &[Arc<str>]) -> Result<(), Refusal> {
    let existing = state.limits.all().len();
    let max = limits::LIMIT_GROUPS_MAX;
    CardinalityLimit { existing, max, kind: ClusterLimit::LimitGroups }.check(planned, added)
}

/// Evicts unused groups if the groups of these jobs would not fit. If all groups have live jobs, every submission with
/// a new group repeats an unsuccessful search, so each search is charged to the entry's budget.
pub fn evict_unused_groups(context: &mut ApplyContext, jobs: &[BatchItem]) {
    if !context.state.rules().unbounded_classes {
        replay::cardinality::evict_for_jobs(context, jobs);
    }
    evict_resource_groups(context, jobs);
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

/// Rejects the revival of a finished job that relies on a limit group that has been removed since.
pub fn check_revived_limits(view: RequestView, job: &Job) -> Result<(), Refusal> {
    if job.limits().is_empty() || !view.state.rules().jobs_keep_their_limits {
        return Ok(());
    }
    view.spec(job.id).map_or(Ok(()), |spec| limit::check_defined(view.state, &spec, &BTreeSet::new()))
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

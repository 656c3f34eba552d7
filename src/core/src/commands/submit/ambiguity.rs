//! Rejects a callback that could mean several sets of jobs (docs/reference/batches.md, Callbacks). Applies since feature
//! level 16.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use raftq_types::{
    job::{OnConflict, Origin, Spec, dependency::group_dependencies},
    refusal::{Refusal, StateCause},
};

use super::plan::{JobPlan, JobPlans};
use crate::{
    context::{ApplyContext, batches::is_callback_of},
    rows::batches::{Batch, BatchId, Lineage},
};

/// Follows a submission's lines in order, because a callback also receives the earlier lines of its own request.
struct Lines<'a, 's> {
    context: &'a ApplyContext<'s>,
    default_policy: OnConflict,
    /// The lineage that the lines inherit, with the origin for which it was read.
    lineage: Option<(Option<Origin>, Lineage)>,
    /// The batch that the lines have joined, by group and owner. It is `None` if they have started it.
    joined: BTreeMap<(Arc<str>, Arc<str>), Option<Batch>>,
    /// The batches that have gained a job without a key after a callback.
    extended: BTreeSet<BatchId>,
}

/// Call this before the dependents of rejected jobs are rejected.
pub fn reject_callbacks(context: &ApplyContext, plans: &mut JobPlans, default_policy: OnConflict) {
    let is_callback = |plan: &JobPlan| matches!(plan, JobPlan::New(job) if job.spec.names_a_group());
    if !context.state.rules().explicit_batches || !plans.iter().flatten().any(is_callback) {
        return;
    }

    let mut lines = Lines::new(context, default_policy);
    for plan in plans {
        if let Ok(JobPlan::New(job)) = plan
            && let Err(refusal) = lines.check(&job.spec)
        {
            *plan = Err(refusal);
        }
        plan.iter().for_each(|plan| lines.add(plan));
    }
}

/// Call this before the plans are carried out.
pub fn record_unkeyed_jobs(context: &mut ApplyContext, plans: &JobPlans, default_policy: OnConflict) {
    if !context.state.rules().explicit_batches {
        return;
    }

    let mut lines = Lines::new(context, default_policy);
    plans.iter().flatten().for_each(|plan| lines.add(plan));
    for id in lines.extended {
        context.batches().mark_ambiguous(id);
    }
}

impl<'a, 's> Lines<'a, 's> {
    fn new(context: &'a ApplyContext<'s>, default_policy: OnConflict) -> Self {
        Self { context, default_policy, lineage: None, joined: BTreeMap::new(), extended: BTreeSet::new() }
    }

    /// A rerun keeps the batches of its original, and so states what it means.
    fn check(&mut self, spec: &Spec) -> Result<(), Refusal> {
        if matches!(spec.origin, Some(Origin::Rerun(_))) {
            return Ok(());
        }

        let ApplyContext { state, rows, .. } = self.context;
        for (_, group) in group_dependencies(spec).filter(|(_, group)| is_callback_of(spec, group)) {
            let batches = self.awaited_batches(spec, &group);
            if batches.iter().filter(|batch| state.run_of(*rows, batch.id).is_some()).count() > 1 {
                return Err(StateCause::SeveralRuns { group: (&*group).into() }.into());
            }
            if let Some(batch) = batches.iter().find(|batch| batch.is_ambiguous || self.extended.contains(&batch.id)) {
                let earlier = batch.last_callback.filter(|id| self.context.view().is_visible(*id));
                return Err(StateCause::AmbiguousCallback { group: (&*group).into(), earlier }.into());
            }
        }
        Ok(())
    }

    fn awaited_batches(&mut self, spec: &Spec, group: &Arc<str>) -> Vec<Batch> {
        let ApplyContext { state, rows, .. } = self.context;
        let owner = self.context.batch_queries().owner_of(spec);
        if let Some(batch) = self.joined.get(&(group.clone(), owner.clone())) {
            return Vec::from_iter(batch.clone());
        }

        match &self.lineage(spec).run {
            Some(run) if state.is_filled_by(*rows, group, &owner, &run.schedule) => {
                Vec::from_iter(state.run_batch(*rows, run.job, group, &owner))
            }
            _ => state.batches_for(*rows, group, Some(&owner)),
        }
    }

    fn add(&mut self, plan: &JobPlan) {
        let (spec, found) = match plan {
            JobPlan::New(job) => (&job.spec, None),
            JobPlan::Existing { spec, id } | JobPlan::Completed { spec, id } => (spec, Some(*id)),
            JobPlan::Duplicate { spec, .. } => (spec, None),
        };
        // A rerun takes the places of its original, and a schedule's own job starts a batch.
        if spec.groups.is_empty() || spec.schedule.is_some() || matches!(spec.origin, Some(Origin::Rerun(_))) {
            return;
        }

        let context = self.context;
        let owner = context.batch_queries().owner_of(spec);
        let policy = spec.on_conflict.unwrap_or(self.default_policy);
        let lineage = self.lineage(spec);
        let (run, is_keyed) =
            (lineage.run.as_ref().map(|run| run.job), spec.revision.is_some() || lineage.owner.is_some());

        for group in spec.groups.iter().filter(|group| !is_callback_of(spec, group)) {
            let batch = self.joined.entry((group.clone(), owner.clone())).or_insert_with(|| match run {
                Some(run) => context.state.run_batch(context.rows, run, group, &owner),
                None => context.state.batch_by_hand(context.rows, group, &owner),
            });

            if let Some(batch) = batch.as_ref().filter(|batch| batch.has_had_callback() && !batch.is_ambiguous)
                && !is_keyed
                && !self.extended.contains(&batch.id)
                && !context.batch_queries().continues_work(batch, spec, found, policy)
            {
                self.extended.insert(batch.id);
            }
        }
    }

    fn lineage(&mut self, spec: &Spec) -> &Lineage {
        let context = self.context;
        self.lineage.take_if(|(origin, _)| *origin != spec.origin);
        let (_, lineage) = self.lineage.get_or_insert_with(|| {
            let sender = context.sender(spec.origin);
            (spec.origin, sender.map_or_default(|id| context.state.lineage_of_children(context.rows, id)))
        });
        lineage
    }
}

//! Compares the dependencies of a resubmitted line with those of its existing job (docs/reference/jobs.md, Replaced
//! jobs). Submissions and dry runs share these rules.

use std::{collections::BTreeSet, sync::Arc};

use raftq_types::{
    feature_level::Rules,
    ids::JobId,
    job::{Dependency, Job, JobRef, Spec, Status, dependency::group_dependencies},
    spec::derived_key::is_derived,
};

use crate::{
    rows::{
        RowReader,
        batches::{Batch, BatchRole},
        keys,
    },
    state::State,
};

/// Usually, a callback has no later members at all, or one of them has already outdated it.
const LATER_MEMBERS_EXAMINED_MAX: usize = 32;
/// A script retries all failures of a batch, so the first ones stand for the rest.
const FAILURES_EXAMINED_MAX: usize = 32;

/// The dependencies of a resubmitted line.
pub struct DeclaredInputs<'a> {
    /// Groups, and the IDs of current jobs.
    pub inputs: BTreeSet<JobRef>,
    /// A keyed line describes its job completely. Any other line can omit its dependencies, and still reuse its job.
    pub is_keyed: bool,
    /// The user whose batches the groups refer to.
    pub owner: &'a str,
    /// The running job that submits the line.
    pub sender: Option<JobId>,
}

/// What makes a resubmitted line the same work as an existing job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LineIdentity {
    /// Only a key that the user wrote. Many dependencies merely set an order, and must not send an invoice twice.
    Key,
    /// A derived key, together with the inputs.
    WorkAndInputs,
    /// The same with a revision. Such a line describes its job completely.
    Revision,
}

impl LineIdentity {
    pub fn new<R>(key: &str, revision: Option<&R>) -> Self {
        match revision {
            Some(_) => Self::Revision,
            None if is_derived(key) => Self::WorkAndInputs,
            None => Self::Key,
        }
    }

    pub fn of(line: &Spec) -> Self {
        Self::new(line.unique.as_deref().unwrap_or_default(), line.revision.as_ref())
    }
}

/// Returns whether the job's key allows only one run, and a replacement could be the second.
pub fn has_had_its_run(job: &Job, line: LineIdentity, rules: &Rules) -> bool {
    let has_run = job.status().is_final() || job.lease().is_some() || job.current() > 0 || job.chain().is_some();
    rules.written_keys_run_once && line == LineIdentity::Key && has_run
}

/// Returns whether a change of inputs replaces this job. Only a user can release a hold, discard a workflow's steps or
/// repeat a job that must not run twice. The successor of a keyed job takes over its hold.
pub fn is_repeatable(job: &Job, line: LineIdentity, rules: &Rules) -> bool {
    if has_had_its_run(job, line, rules) {
        return false;
    }
    if job.status().is_final() {
        return job.status() == Status::Success;
    }

    let passes_hold_on = line == LineIdentity::Revision && rules.keyed_work_converges;
    (passes_hold_on || !job.is_on_hold()) && !job.has_steps() && !job.is_unrepeatable(rules)
}

/// Returns the dependencies through which a job has received, and accepted, an outcome other than a success.
pub fn received_failures(state: &State, rows: &dyn RowReader, id: JobId) -> Vec<Dependency> {
    let mut deps = state.changes.read(rows, keys::Dependencies(id)).unwrap_or_default().into_vec();
    deps.retain(|dep| dep.outcome.is_some_and(|outcome| outcome != Status::Success && dep.accepts(outcome)));
    deps
}

impl DeclaredInputs<'_> {
    /// Returns whether the line accepts a job with any inputs.
    pub fn are_omitted(&self) -> bool {
        self.inputs.is_empty() && !self.is_keyed
    }

    /// Returns whether a new job for the line would have other inputs than this job.
    pub fn differ_from(&self, state: &State, rows: &dyn RowReader, job: &Job) -> bool {
        // A script that depends on the last job that it submitted can pass the job's own ID, which is not a change.
        if self.are_omitted() || self.inputs.contains(&JobRef::Id(job.id)) {
            return false;
        }

        // Only the first job of a chain of continuations has dependencies. If it was deleted, they are unknown.
        let first = job.chain().unwrap_or(job.id);
        let Some(submitted) = state.changes.read(rows, keys::Spec(first)) else { return !self.inputs.is_empty() };
        let stored: BTreeSet<JobRef> = submitted.spec.awaited().cloned().collect();
        if stored != self.inputs
            && last_continuations(state, rows, &stored) != last_continuations(state, rows, &self.inputs)
        {
            return true;
        }

        let has_other_members = self.inputs.iter().any(|on| match on {
            JobRef::Group(group) => self.has_other_members(state, rows, group, first, &submitted.spec),
            _ => false,
        });
        has_other_members || self.has_retried_input(state, rows, job, &submitted.spec)
    }

    /// Returns whether a failure that the job has received is no longer its input's outcome. A retry keeps the input's ID,
    /// so only the times can tell a second failure from the first.
    fn has_retried_input(&self, state: &State, rows: &dyn RowReader, job: &Job, spec: &Spec) -> bool {
        if !self.is_keyed || self.inputs.is_empty() || !state.rules().keyed_work_converges {
            return false;
        }

        let first = job.first_of_chain();
        let was_retried =
            |input: JobId| state.live_or_finished(rows, input).is_some_and(|input| !failed_before(&input, job));
        let has_retried_member = |position: u32| {
            let group = group_dependencies(spec).find(|(other, _)| *other == position).map(|(_, group)| group);
            let batches = state.bindings(rows, first).into_iter().filter(|(bound, _)| Some(bound) == group.as_ref());
            let failures: Option<Vec<Vec<JobId>>> =
                batches.map(|(_, batch)| state.settled_failures(rows, batch, first, FAILURES_EXAMINED_MAX)).collect();
            failures.map(|ids| ids.concat()).is_none_or(|ids| ids.is_empty() || ids.into_iter().any(was_retried))
        };

        // A job also waits for its predecessor, which is not an input.
        let inputs = last_continuations(state, rows, &self.inputs);
        received_failures(state, rows, first).iter().any(|dep| match dep.group_position() {
            Some(position) => dep.outcome == Some(Status::Error) && has_retried_member(position),
            None => inputs.contains(&JobRef::Id(dep.on)) && was_retried(dep.on),
        })
    }

    /// Returns whether a new job would receive other members of the group than job `id`, which has this spec.
    fn has_other_members(&self, state: &State, rows: &dyn RowReader, group: &Arc<str>, id: JobId, spec: &Spec) -> bool {
        let run_batch = self.sender.and_then(|run| state.run_batch(rows, run, group, self.owner));
        let batches = run_batch.map_or_else(|| state.batches_for(rows, group, Some(self.owner)), |batch| vec![batch]);

        let bindings = state.bindings(rows, id);
        batches.iter().any(|batch| {
            if bindings.iter().any(|(_, bound)| *bound == batch.id) {
                state.changes.read(rows, keys::OutdatedCallbacks(batch.id)).is_some_and(|last| id.0 <= last)
                    || self.has_missed_callback(state, rows, batch, id)
            } else {
                !self.has_started_batch(state, rows, batch, id, spec)
            }
        })
    }

    /// Returns whether job `id` depends on its own group, and has nothing to wait for in the batch that it has started.
    fn has_started_batch(&self, state: &State, rows: &dyn RowReader, batch: &Batch, id: JobId, spec: &Spec) -> bool {
        let is_first = batch.first_member == id && spec.groups.contains(&batch.group);
        if !is_first || !state.rules().keyed_work_converges {
            return is_first;
        }

        // The first member is only a lower bound, which an empty batch also has.
        state.membership(rows, id, batch.id).is_some() && !(self.is_keyed && batch.last_member > Some(id))
    }

    /// Returns whether a member that is itself a callback, and that precedes job `id`, has been replaced since. The batch
    /// cannot record this for all of its callbacks, because the successor would then be outdated too.
    fn has_missed_callback(&self, state: &State, rows: &dyn RowReader, batch: &Batch, id: JobId) -> bool {
        if !self.is_keyed || !state.rules().keyed_work_converges {
            return false;
        }

        let rank = state.membership(rows, id, batch.id).map_or(id, |membership| membership.rank(id));
        let (later, _) = state.later_members(rows, batch, id, LATER_MEMBERS_EXAMINED_MAX);
        later
            .into_iter()
            .any(|(other, membership)| membership.role == BatchRole::Callback && membership.rank(other) < rank)
    }
}

/// Returns whether the input has failed or was canceled, and did so before the job began.
fn failed_before(input: &Job, job: &Job) -> bool {
    let canceled_at = input.ended_at.time().filter(|_| input.status() == Status::Canceled);
    input.failed_at().or(canceled_at).is_some_and(|at| job.started_at.time().is_none_or(|began| at <= began))
}

/// Replaces each job with its last continuation, because a chain of continuations counts as one input.
fn last_continuations(state: &State, rows: &dyn RowReader, inputs: &BTreeSet<JobRef>) -> BTreeSet<JobRef> {
    let latest = inputs.iter().map(|on| match on {
        JobRef::Id(id) => JobRef::Id(state.follow_continuations(rows, *id)),
        _ => on.clone(),
    });
    latest.collect()
}

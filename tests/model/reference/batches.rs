//! Which jobs belong to which batch (docs/reference/batches.md). Without tokens, all users share their batches.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use raftq_types::{
    applied::CommandResponse,
    ids::{JobId, WallMs},
    job::{JobRef, Origin, Spec, Status},
    refusal::StateCause,
};

use super::{Model, job::Job};

/// A batch without live jobs ends after this much time.
const IDLE_MS: u64 = 6 * 3_600_000;
/// How long a batch with failures outlives its jobs.
const FAILURES_KEPT_MS: u64 = 30 * 86_400_000;

#[derive(Clone, Debug, Default)]
pub struct Batches {
    /// Every batch that has ever started.
    pub all: Vec<Batch>,
    pub current: BTreeMap<Arc<str>, usize>,
    /// The batch that each dependency on a group waits for.
    bindings: BTreeMap<(JobId, Arc<str>), usize>,
    /// The newest finished failure with each group and unique key.
    failed_keys: BTreeMap<(Arc<str>, Arc<str>), (usize, JobId)>,
    /// The positions that replaced jobs leave to their successors.
    bequests: BTreeMap<JobId, Vec<(usize, Participant)>>,
    /// The positions of the job whose children are being submitted.
    pub(super) parent: Option<Vec<Position>>,
    /// The jobs that have begun to wait, and the batches that had a failure, in this request.
    pub(super) arrivals: BTreeSet<JobId>,
    pub(super) halting: BTreeSet<usize>,
}

#[derive(Clone, Debug, Default)]
pub struct Batch {
    pub group: Arc<str>,
    participants: Vec<Participant>,
    /// The parents of deferred children, with their ranks.
    pub(super) deferred: BTreeSet<(JobId, JobId)>,
    last_finished_at: WallMs,
    last_member: Option<JobId>,
    has_ended: bool,
    is_reset: bool,
}

/// A batch and a rank.
type Position = (usize, JobId);

#[derive(Clone, Debug)]
pub struct Participant {
    pub job: JobId,
    pub rank: JobId,
    pub role: Role,
    /// The final status and the queue.
    pub outcome: Option<(Status, Arc<str>)>,
    pub awaited_callbacks: Vec<JobId>,
    /// Superseded, or not needed.
    is_dropped: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    Member,
    Callback,
    Outsider,
}

impl Batch {
    pub fn counted(&self) -> impl Iterator<Item = &Participant> {
        self.participants.iter().filter(|it| !it.is_dropped)
    }

    fn is_live(&self) -> bool {
        !self.deferred.is_empty() || self.counted().any(|it| it.outcome.is_none())
    }

    fn add(&mut self, job: JobId, rank: JobId, spec: &Spec) {
        let role = role(spec, &self.group);
        self.participants.push(Participant {
            job,
            rank,
            role,
            outcome: None,
            awaited_callbacks: vec![],
            is_dropped: false,
        });
    }

    fn find(&mut self, id: JobId) -> Option<&mut Participant> {
        self.participants.iter_mut().find(|it| it.job == id)
    }
}

impl Participant {
    pub fn is_in_group(&self) -> bool {
        self.role != Role::Outsider
    }
}

impl Model {
    /// Returns the counted positions of a job.
    pub(super) fn positions(&self, id: JobId) -> Vec<Position> {
        let batches = self.batches.all.iter().enumerate();
        batches.filter_map(|(at, batch)| Some((at, batch.counted().find(|it| it.job == id)?.rank))).collect()
    }

    pub(super) fn awaited_batch(&self, group: &str, id: JobId) -> Option<usize> {
        self.batches.bindings.get(&(id, group.into())).or(self.batches.current.get(group)).copied()
    }

    /// Call this when a job is submitted or retried, before it joins its groups.
    pub(super) fn bind(&mut self, job: &Job) {
        for dependency in job.depends.iter().flatten() {
            let Some(group) = &dependency.group else { continue };
            let Some(batch) = self.awaited_batch(group, job.id) else { continue };
            self.batches.bindings.insert((job.id, group.clone()), batch);
            if !dependency.accept.is_empty() && dependency.outcome.is_some() {
                self.note_delivery(batch, job.id);
            }
        }
    }

    pub(super) fn note_delivery(&mut self, batch: usize, callback: JobId) {
        let batch = &mut self.batches.all[batch];
        batch.has_ended |= batch.last_member < Some(callback);
    }

    pub(super) fn end_batch(&mut self, group: &str) -> CommandResponse {
        let Some(batch) = self.batches.current.get(group) else {
            return CommandResponse::Refused(StateCause::NoBatch { group: group.into() }.into());
        };
        let batch = &mut self.batches.all[*batch];
        (batch.has_ended, batch.is_reset) = (true, true);
        CommandResponse::Done
    }

    /// Call this before the job exists.
    pub(super) fn join_batches(&mut self, id: JobId, spec: &Spec, origin: Option<Origin>) {
        let is_in_group = |model: &Self, batch: usize| spec.groups.contains(&model.batches.all[batch].group);
        let mut positions = match (self.batches.parent.clone(), origin) {
            (Some(positions), _) => positions,
            (None, Some(Origin::RunningJob(other))) if self.jobs.get(&other).is_some_and(|it| it.held().is_some()) => {
                self.positions(other).into_iter().filter(|(batch, _)| is_in_group(self, *batch)).collect()
            }
            _ => Vec::new(),
        };
        for (batch, old) in self.batches.bequests.remove(&id).unwrap_or_default() {
            positions.extend((!old.is_in_group() || is_in_group(self, batch)).then_some((batch, old.rank)));
        }
        if let Some(Origin::Rerun(original)) = origin
            && let Some(job) = self.jobs.get(&original)
            && (job.has_failed() || matches!(job.status(), Status::Error | Status::Canceled))
        {
            positions.extend(self.positions(original).into_iter().map(|(batch, _)| self.supersede(batch, original)));
        }
        for group in &spec.groups {
            positions.extend(self.failure_with_key(group, spec).map(|(batch, failed)| self.supersede(batch, failed)));
        }
        positions.sort_unstable();
        positions.dedup_by_key(|(batch, _)| *batch);
        positions.into_iter().for_each(|(batch, rank)| self.batches.all[batch].add(id, rank, spec));
        self.join_other_groups(id, spec);
    }

    fn failure_with_key(&self, group: &Arc<str>, spec: &Spec) -> Option<(usize, JobId)> {
        let (batch, key) = (*self.batches.current.get(group)?, spec.unique.as_ref()?);
        let is_member = |id: &JobId| self.batches.all[batch].counted().any(|it| it.job == *id && it.is_in_group());
        let live = self.holder_of(Some(key)).filter(|id| self.jobs[id].has_failed()).filter(is_member);
        let finished = self.batches.failed_keys.get(&(group.clone(), key.clone())).copied();
        live.map(|id| (batch, id)).or(finished.filter(|(of, _)| *of == batch))
    }

    fn supersede(&mut self, batch: usize, id: JobId) -> Position {
        self.batches.failed_keys.retain(|_, failure| *failure != (batch, id));
        let participant = self.batches.all[batch].find(id).expect("the job is in the batch");
        participant.is_dropped = true;
        (batch, participant.rank)
    }

    /// Updates the job's roles, and adds the job to the groups in which it has no batch.
    fn join_other_groups(&mut self, id: JobId, spec: &Spec) {
        let mut missing = spec.groups.clone();
        for batch in &mut self.batches.all {
            let group = batch.group.clone();
            if let Some(participant) = batch.find(id) {
                participant.role = role(spec, &group);
                missing.remove(&group);
            }
        }
        missing.iter().for_each(|group| _ = self.join_current_batch(id, spec, group));
        self.batches.arrivals.insert(id);
    }

    /// A callback continues a batch that has ended, unless the batch is idle.
    fn is_open_for(&self, batch: &Batch, spec: &Spec) -> bool {
        let is_idle = self.now.wall.0.saturating_sub(batch.last_finished_at.0) >= IDLE_MS;
        batch.is_live() || (!is_idle && (!batch.has_ended || awaits_outcome(spec, &batch.group)))
    }

    fn join_current_batch(&mut self, id: JobId, spec: &Spec, group: &Arc<str>) -> usize {
        let is_open = self.batches.current.get(group).is_some_and(|at| self.is_open_for(&self.batches.all[*at], spec));
        let (batches, now) = (&mut self.batches, self.now.wall);
        if !is_open {
            batches.current.insert(group.clone(), batches.all.len());
            batches.all.push(Batch { group: group.clone(), last_finished_at: now, ..Batch::default() });
        }
        let batch = &mut batches.all[batches.current[group]];
        if !awaits_outcome(spec, group) {
            (batch.last_member, batch.has_ended, batch.is_reset) = (batch.last_member.max(Some(id)), false, false);
        }
        batch.add(id, id, spec);
        batches.current[group]
    }

    /// Adds the job that has a submission's unique key to the current batches of the submission's groups.
    pub(super) fn join_batches_by_key(&mut self, id: JobId, submitted: &Spec) {
        let (spec, status) = (self.jobs[&id].spec.clone(), self.jobs[&id].status());
        for group in &submitted.groups {
            let is_abandoned = |batch: &Batch| status.is_final() && batch.is_reset && !self.is_open_for(batch, &spec);
            let current = self.batches.current.get(group).map(|at| &self.batches.all[*at]);
            if current.is_some_and(|batch| batch.participants.iter().any(|it| it.job == id) && !is_abandoned(batch)) {
                continue;
            }
            let batch = self.join_current_batch(id, &spec, group);
            if status.is_final() {
                let older = self.batches.all[..batch].iter_mut().filter(|it| it.group == *group);
                // The outcome stays in the older batches, as if the job had been deleted.
                older.filter_map(|it| it.find(id)).for_each(|it| it.job = JobId(0));
                self.record_outcome(batch, id, status);
                continue;
            }
            self.batches.arrivals.insert(id);
            if self.jobs[&id].has_failed() {
                self.note_failure(id);
            }
        }
    }

    pub(super) fn change_groups(&mut self, id: JobId, new: &Spec) {
        self.batches.arrivals.insert(id);
        if self.jobs[&id].spec.groups == new.groups {
            return;
        }
        for batch in self.batches.all.iter_mut().filter(|batch| !new.groups.contains(&batch.group)) {
            batch.participants.retain(|it| it.job != id || !it.is_in_group());
        }
        self.join_other_groups(id, new);
    }

    /// A job that has finished or failed counts again in all of its batches when it is retried.
    pub(super) fn rejoin_batches(&mut self, id: JobId) {
        self.batches.failed_keys.retain(|_, (_, failed)| *failed != id);
        let mut has_changed = false;
        for participant in self.batches.all.iter_mut().filter_map(|batch| batch.find(id)) {
            has_changed |= std::mem::take(&mut participant.is_dropped) | participant.outcome.take().is_some();
        }
        if has_changed {
            let spec = self.jobs[&id].spec.clone();
            self.join_other_groups(id, &spec);
        }
    }

    /// Called when a job finishes, or is deleted before that. A replaced job is represented by its successor.
    pub(super) fn finish_in_batches(&mut self, id: JobId, status: Status) {
        if status == Status::Error {
            self.note_failure(id);
        }
        for batch in 0..self.batches.all.len() {
            let Some(participant) = self.batches.all[batch].find(id).cloned() else { continue };
            let Some(successor) = self.jobs[&id].replaced_by else {
                self.record_outcome(batch, id, status);
                continue;
            };
            self.batches.all[batch].participants.retain(|it| it.job != id);
            let bequest = (!participant.is_dropped).then_some((batch, participant));
            self.batches.bequests.entry(successor).or_default().extend(bequest);
        }
    }

    fn record_outcome(&mut self, at: usize, id: JobId, status: Status) {
        let ((callbacks, is_unneeded), spec) = (self.causes(id), self.jobs[&id].spec.clone());
        let batch = &mut self.batches.all[at];
        batch.last_finished_at = batch.last_finished_at.max(self.now.wall);
        let group = batch.group.clone();
        let participant = batch.find(id).expect("the job is in the batch");
        (participant.outcome, participant.awaited_callbacks) = (Some((status, spec.queue.clone())), callbacks);
        participant.is_dropped |= status == Status::Canceled && is_unneeded;
        if status != Status::Success && !participant.is_dropped && participant.is_in_group() {
            self.batches.failed_keys.extend(spec.unique.clone().map(|key| ((group, key), (at, id))));
        }
    }

    /// Removes the batches from their groups to which no job has referred for long enough.
    pub(super) fn expire_batches(&mut self) {
        let Batches { all, current, bindings, .. } = &mut self.batches;
        current.retain(|_, at| {
            let batch = &all[*at];
            let mut outcomes = batch.counted().filter_map(|it| it.outcome.as_ref());
            let kept_ms =
                if outcomes.all(|(status, _)| *status == Status::Success) { IDLE_MS } else { FAILURES_KEPT_MS };
            self.now.wall.0 < batch.last_finished_at.0 + kept_ms
                || !batch.deferred.is_empty()
                || batch.participants.iter().any(|it| self.jobs.contains_key(&it.job))
                || bindings.iter().any(|((job, _), bound)| bound == at && self.jobs.contains_key(job))
        });
    }
}

fn awaits_outcome(spec: &Spec, group: &Arc<str>) -> bool {
    spec.ops.iter().flat_map(|op| &op.depends).any(|it| it.on == JobRef::Group(group.clone()) && !it.accept.is_empty())
}

fn role(spec: &Spec, group: &Arc<str>) -> Role {
    match (spec.groups.contains(group), spec.awaited().any(|on| *on == JobRef::Group(group.clone()))) {
        (false, _) => Role::Outsider,
        (true, false) => Role::Member,
        (true, true) => Role::Callback,
    }
}

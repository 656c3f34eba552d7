//! The open waits of live jobs, indexed by what can end them: a deadline, a signal or a child.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    sync::Arc,
};

use raftq_types::{
    command::CancelHow,
    feature_level::Rules,
    ids::{ClusterMs, JobId},
    job::{Job, Status},
    workflow::{Child, WaitRole},
};

use crate::rows::{
    RowChanges, RowReader, TypedRows, keys,
    workflow::{OpenWait, PendingOutcome, StepId},
};

/// A step and the index of one of its children.
pub type ChildSlot = (StepId, u32);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WaitIndex {
    waits: BTreeMap<StepId, OpenWait>,
    deadlines: BTreeSet<(ClusterMs, StepId)>,
    /// The waits for signals, by job, signal name and position.
    listeners: BTreeSet<(JobId, Arc<str>, u32)>,
    /// The children that have not ended.
    children: BTreeMap<ChildSlot, Child>,
    /// `children`, indexed by the child's ID. The steps that only wait for a child to stop are listed separately.
    parents: BTreeSet<(JobId, ChildSlot)>,
    stopping_parents: BTreeSet<(JobId, ChildSlot)>,
    /// The children that must be canceled because their parent has ended.
    orphans: BTreeMap<JobId, CancelHow>,
    /// The subset of `orphans` that no step needs.
    unawaited_orphans: BTreeSet<JobId>,
    /// The work list of children whose outcome some steps have not received yet.
    outcomes: BTreeMap<JobId, PendingOutcome>,
}

impl WaitIndex {
    pub fn load(rows: &dyn RowReader) -> Self {
        let mut index = Self::default();
        rows.scan_all().for_each(|keys::OpenWait(job, position), wait| {
            index.insert_wait(StepId { job, position }, *wait);
        });
        rows.scan_all().for_each(|keys::AwaitedChild(job, position, child_index), child| {
            index.insert_child((StepId { job, position }, child_index), child);
        });
        rows.scan_all().for_each(|keys::Orphan(id), how| index.insert_orphan(id, how));
        rows.scan_all().for_each(|keys::PendingOutcome(id), pending| {
            index.outcomes.insert(id, *pending);
        });
        index
    }

    /// Adds a wait, or updates its counts.
    pub fn put(&mut self, changes: &mut RowChanges, id: StepId, wait: OpenWait) {
        changes.put(keys::OpenWait(id.job, id.position), Box::new(wait.clone()));
        self.insert_wait(id, wait);
    }

    fn insert_wait(&mut self, id: StepId, wait: OpenWait) {
        self.deadlines.extend(wait.deadline.map(|deadline| (deadline, id)));
        self.listeners.extend(wait.signal.clone().map(|signal| (id.job, signal, id.position)));
        self.waits.insert(id, wait);
    }

    /// Removes a wait, and returns the children that it still waited for.
    pub fn remove(&mut self, changes: &mut RowChanges, id: StepId) -> Vec<Child> {
        let wait = self.waits.remove(&id).expect("only an open wait ends");
        changes.delete(keys::OpenWait(id.job, id.position));
        if let Some(deadline) = wait.deadline {
            self.deadlines.remove(&(deadline, id));
        }
        if let Some(signal) = wait.signal {
            self.listeners.remove(&(id.job, signal, id.position));
        }
        let slots: Vec<ChildSlot> = self.children_of_step(id).map(|(slot, _)| slot).collect();
        slots.into_iter().map(|slot| self.remove_child(changes, slot)).collect()
    }

    /// Makes orphans of the children that a step has created, but keeps its wait open until all children have ended.
    pub fn stop_children(&mut self, changes: &mut RowChanges, id: StepId, how: CancelHow) {
        self.put(changes, id, OpenWait { role: WaitRole::Stopping, ..self.waits[&id].clone() });

        let children: Vec<_> = self.children_of_step(id).collect();
        for (slot, child) in children {
            self.parents.remove(&(child.id, slot));
            self.stopping_parents.insert((child.id, slot));
            if child.is_owned {
                self.add_orphan(changes, child.id, how);
            }
            self.note_if_due(child.id);
        }
    }

    pub fn has_wait_with_role(&self, job: JobId, role: WaitRole) -> bool {
        self.of_job(job).any(|(_, wait)| wait.role == role)
    }

    pub fn children_of_step(&self, id: StepId) -> impl Iterator<Item = (ChildSlot, Child)> {
        self.children.range((id, 0)..=(id, u32::MAX)).map(|(slot, child)| (*slot, *child))
    }

    pub fn get(&self, id: StepId) -> Option<&OpenWait> {
        self.waits.get(&id)
    }

    /// Returns a job's open waits, oldest first.
    pub fn of_job(&self, job: JobId) -> impl Iterator<Item = (StepId, &OpenWait)> {
        let all = StepId { job, position: 0 }..=StepId { job, position: u32::MAX };
        self.waits.range(all).map(|(id, wait)| (*id, wait))
    }

    /// Returns the jobs in this range that have open waits, once for each wait.
    pub fn jobs_in(&self, ids: Range<JobId>) -> impl Iterator<Item = JobId> {
        let steps = StepId { job: ids.start, position: 0 }..StepId { job: ids.end, position: 0 };
        self.waits.range(steps).map(|(id, _)| id.job)
    }

    /// Returns the waits that have a deadline, earliest first.
    pub fn deadlines(&self) -> impl Iterator<Item = (ClusterMs, StepId)> {
        self.deadlines.iter().copied()
    }

    /// Returns the job's oldest wait for this signal.
    pub fn listener(&self, job: JobId, signal: &Arc<str>) -> Option<StepId> {
        let mut listeners = self.listeners.range((job, signal.clone(), 0)..=(job, signal.clone(), u32::MAX));
        listeners.next().map(|(_, _, position)| StepId { job, position: *position })
    }

    pub fn add_child(&mut self, changes: &mut RowChanges, slot @ (step, child_index): ChildSlot, child: Child) {
        changes.put(keys::AwaitedChild(step.job, step.position, child_index), child);
        self.insert_child(slot, child);
    }

    fn insert_child(&mut self, slot: ChildSlot, child: Child) {
        self.children.insert(slot, child);
        if self.waits.get(&slot.0).is_some_and(|wait| wait.role == WaitRole::Stopping) {
            self.stopping_parents.insert((child.id, slot));
        } else {
            self.parents.insert((child.id, slot));
            self.unawaited_orphans.remove(&child.id);
        }
    }

    pub fn remove_child(&mut self, changes: &mut RowChanges, slot @ (step, child_index): ChildSlot) -> Child {
        let child = self.children.remove(&slot).expect("only an awaited child ends");
        self.parents.remove(&(child.id, slot));
        self.stopping_parents.remove(&(child.id, slot));
        self.note_if_due(child.id);
        changes.delete(keys::AwaitedChild(step.job, step.position, child_index));
        child
    }

    pub fn child(&self, slot: ChildSlot) -> Child {
        self.children[&slot]
    }

    /// Returns the places at which steps wait for this job.
    pub fn slots_of(&self, child: JobId) -> impl Iterator<Item = ChildSlot> {
        self.needing_slots_of(child).chain(slots_in(&self.stopping_parents, child))
    }

    /// Like [`Self::slots_of`], without the steps that only wait for the job to stop.
    pub fn needing_slots_of(&self, child: JobId) -> impl Iterator<Item = ChildSlot> {
        slots_in(&self.parents, child)
    }

    pub fn is_awaited(&self, child: JobId) -> bool {
        self.slots_of(child).next().is_some()
    }

    /// Returns whether a step created the job, as far as the open waits and the orphans tell.
    pub fn is_step_child(&self, id: JobId) -> bool {
        self.orphans.contains_key(&id) || self.slots_of(id).any(|slot| self.children[&slot].is_owned)
    }

    /// Returns the unfinished children of a job's steps.
    pub fn children_of(&self, job: JobId) -> impl Iterator<Item = Child> {
        let children = self.children.range((StepId { job, position: 0 }, 0)..);
        children.take_while(move |((step, _), _)| step.job == job).map(|(_, child)| *child)
    }

    pub fn add_orphan(&mut self, changes: &mut RowChanges, id: JobId, how: CancelHow) {
        changes.put(keys::Orphan(id), how);
        self.insert_orphan(id, how);
    }

    fn insert_orphan(&mut self, id: JobId, how: CancelHow) {
        self.orphans.insert(id, how);
        self.note_if_due(id);
    }

    fn note_if_due(&mut self, id: JobId) {
        if self.orphans.contains_key(&id) && self.needing_slots_of(id).next().is_none() {
            self.unawaited_orphans.insert(id);
        }
    }

    pub fn remove_orphan(&mut self, changes: &mut RowChanges, id: JobId) {
        if self.orphans.remove(&id).is_some() {
            self.unawaited_orphans.remove(&id);
            changes.delete(keys::Orphan(id));
        }
    }

    /// Returns how the job is canceled, if it is an orphan.
    pub fn orphan(&self, id: JobId) -> Option<CancelHow> {
        self.orphans.get(&id).copied()
    }

    /// Returns the first orphan whose cancellation is due.
    pub fn first_orphan(&self, rules: &Rules) -> Option<(JobId, CancelHow)> {
        let id = if rules.settles_before_claims { self.unawaited_orphans.first() } else { self.orphans.keys().next() }?;
        Some((*id, self.orphans[id]))
    }

    /// Returns the outcome that the new one replaces.
    pub fn put_outcome(&mut self, changes: &mut RowChanges, id: JobId, new: PendingOutcome) -> Option<PendingOutcome> {
        changes.put(keys::PendingOutcome(id), Box::new(new.clone()));
        self.outcomes.insert(id, new)
    }

    pub fn remove_outcome(&mut self, changes: &mut RowChanges, id: JobId) -> Option<PendingOutcome> {
        let pending = self.outcomes.remove(&id)?;
        changes.delete(keys::PendingOutcome(id));
        Some(pending)
    }

    pub fn outcome(&self, id: JobId) -> Option<&PendingOutcome> {
        self.outcomes.get(&id)
    }

    /// Returns the children that have a pending outcome.
    pub fn ended_children(&self) -> impl Iterator<Item = JobId> {
        self.outcomes.keys().copied()
    }

    /// Checks that every wait can end, and that every suspended job has a wait.
    pub(super) fn check(&self, live: &BTreeMap<JobId, Box<Job>>) {
        for (id, wait) in &self.waits {
            assert!(live.contains_key(&id.job), "job {} has ended and has an open wait", id.job);
            let pending = self.children.range((*id, 0)..=(*id, u32::MAX)).count();
            assert_eq!(wait.pending as usize, pending, "job {} counts its unfinished children", id.job);
            assert!(pending > 0 || wait.deadline.is_some() || wait.signal.is_some(), "a wait of {} never ends", id.job);
        }

        for Child { id, .. } in self.children.values() {
            let has_ended = live.get(id).is_none_or(|job| job.awaits_retry());
            assert!(!has_ended || self.outcomes.contains_key(id), "job {id} has ended and is awaited");
        }

        for job in live.values().filter(|job| job.awaits_steps()) {
            assert!(self.of_job(job.id).next().is_some(), "job {} is suspended without a wait", job.id);
            assert!(
                job.lease().is_none() && job.wait.status() != Status::Queued,
                "job {} runs while suspended",
                job.id
            );
        }
    }
}

fn slots_in(parents: &BTreeSet<(JobId, ChildSlot)>, child: JobId) -> impl Iterator<Item = ChildSlot> {
    let first = (child, (StepId { job: JobId(0), position: 0 }, 0));
    parents.range(first..).take_while(move |(id, _)| *id == child).map(|(_, slot)| *slot)
}

//! Lists and counts the members of batches.

use std::{borrow::Cow, collections::BTreeSet, sync::Arc};

use raftq_types::{
    access::{AuthMode, Role},
    ids::{Index, JobId},
    job::Job,
};

use crate::{
    migrate::rows::user_tokens,
    query::grants::GrantUse,
    rows::{
        GroupEntry, RowChanges, RowReader, TypedRows,
        batches::{Batch, BatchId, Membership, SHARED_OWNER, read_memberships},
        keys,
    },
    state::{State, group_counts::GroupCounts},
};

/// The members whose results a group or a dependency on a group lists.
#[derive(Clone, Debug)]
pub struct ResultMembers {
    /// No member has a lower ID.
    pub first: JobId,
    /// The number of members that were deleted.
    pub deleted: u64,
    group: Arc<str>,
    /// Sorted, because a group can have a batch for each of many runs.
    batches: Vec<BatchId>,
    /// The values in the rows of the members that finished before feature level 12.
    counted_in: Vec<Index>,
    /// Members have a lower rank.
    end: JobId,
}

/// A job of a group, with the facts that decide whether it is among some [`ResultMembers`].
#[derive(Clone, Debug)]
pub struct Candidate {
    id: JobId,
    is_live: bool,
    memberships: Vec<Membership>,
}

impl Candidate {
    pub fn read(rows: &dyn RowReader, id: JobId, is_live: bool) -> Self {
        Self { id, is_live, memberships: read_memberships(rows, id) }
    }
}

impl ResultMembers {
    /// Returns the next `limit` jobs that can be members, in the order of their IDs. [`Self::contains`] decides.
    pub fn candidates_after(&self, rows: &dyn RowReader, after: JobId, limit: usize) -> Vec<JobId> {
        let from = self.first.max(JobId(after.0.saturating_add(1)));
        let members =
            rows.scan_prefix(keys::Group(self.group.clone(), from)).map_first(limit, |keys::Group(_, id), _| id);
        let mut ids: BTreeSet<JobId> = members.into_iter().collect();
        for batch in &self.batches {
            ids.extend(read_guests(&RowChanges::default(), rows, *batch, from, limit));
        }
        ids.into_iter().take(limit).collect()
    }

    pub fn group(&self) -> &Arc<str> {
        &self.group
    }

    pub fn has_batch(&self, batch: BatchId) -> bool {
        self.batches.binary_search(&batch).is_ok()
    }

    /// Returns the batches whose guests are among the candidates.
    pub fn batches(&self) -> &[BatchId] {
        &self.batches
    }

    /// Like [`Self::contains`], but also accepts the members that have no result, such as callbacks.
    pub fn lists(&self, rows: &dyn RowReader, job: &Job) -> bool {
        let is_current = |membership: &Membership| {
            self.has_batch(membership.batch) && membership.is_in_group() && !membership.is_superseded(job)
        };
        read_memberships(rows, job.id).iter().any(is_current) || self.contains(rows, job.id, !job.status().is_final())
    }

    /// Returns whether a job of the group is one of these members.
    pub fn contains(&self, rows: &dyn RowReader, id: JobId, is_live: bool) -> bool {
        self.includes(rows, &Candidate::read(rows, id, is_live))
    }

    /// Like [`Self::contains`], for a job that was already read.
    pub fn includes(&self, rows: &dyn RowReader, candidate: &Candidate) -> bool {
        let Candidate { id, is_live, ref memberships } = *candidate;
        let is_member = memberships.iter().any(|membership| {
            membership.is_counted()
                && membership.has_result()
                && self.has_batch(membership.batch)
                && membership.rank(id) < self.end
        });
        let is_legacy_member = || match rows.read(keys::Group(self.group.clone(), id)) {
            Some(GroupEntry::CountedIn(batch)) => self.counted_in.contains(&batch),
            _ => is_live && self.batches.is_empty(),
        };
        is_member || (id < self.end && is_legacy_member())
    }
}

impl State {
    /// Returns the members of the batches that the group's name means to `user`.
    pub fn group_members(&self, rows: &dyn RowReader, group: &Arc<str>, user: Option<&str>) -> ResultMembers {
        self.named_group(rows, group, user, None).members(self, rows)
    }

    pub(crate) fn run_batch(&self, rows: &dyn RowReader, run: JobId, group: &Arc<str>, owner: &str) -> Option<Batch> {
        let run = self.first_job_of_run(rows, run);
        self.changes.read(rows, keys::RunBatch(run, group.clone(), owner.into())).map(|batch| self.batch(rows, batch))
    }

    /// Returns the members that job `id` of `user` waits for, or has waited for.
    pub fn awaited_members(
        &self,
        rows: &dyn RowReader,
        group: &Arc<str>,
        id: JobId,
        user: Option<&str>,
    ) -> ResultMembers {
        self.result_members(rows, group, &self.awaited_batches(rows, group, id, user), id)
    }

    pub(super) fn result_members(
        &self,
        rows: &dyn RowReader,
        group: &Arc<str>,
        batches: &[Batch],
        end: JobId,
    ) -> ResultMembers {
        let has_gaps = |batch: &&Batch| batch.first_deleted.is_some_and(|rank| rank < end);
        let legacy = batches.iter().filter_map(|batch| Some(batch.legacy?.counted_in));
        ResultMembers {
            first: batches.iter().map(|batch| batch.first_member).min().unwrap_or_default(),
            deleted: batches.iter().filter(has_gaps).map(|batch| batch.deleted).sum(),
            group: group.clone(),
            batches: batches.iter().map(|batch| batch.id).collect::<BTreeSet<_>>().into_iter().collect(),
            counted_in: legacy.chain(self.group_totals(rows, group).map(|totals| totals.batch)).collect(),
            end,
        }
    }

    /// Returns the batches to which a job's dependency on the group is bound, or else would be bound now.
    pub(crate) fn awaited_batches(
        &self,
        rows: &dyn RowReader,
        group: &Arc<str>,
        id: JobId,
        user: Option<&str>,
    ) -> Vec<Batch> {
        let bound = self.bindings(rows, id).into_iter().filter(|(bound_group, _)| bound_group == group);
        let bound: Vec<Batch> = bound.map(|(_, batch)| self.batch(rows, batch)).collect();
        if bound.is_empty() { self.batches_for(rows, group, user) } else { bound }
    }

    pub(crate) fn bindings(&self, rows: &dyn RowReader, id: JobId) -> Vec<(Arc<str>, BatchId)> {
        self.changes.read(rows, keys::AwaitedBatches(id)).unwrap_or_default()
    }

    pub(crate) fn batch(&self, rows: &dyn RowReader, id: BatchId) -> Batch {
        match self.changes.read(rows, keys::Batch(id)) {
            Some(batch) => *batch,
            None => panic!("batch {id} was deleted although something refers to it"),
        }
    }

    /// Returns the owner of the batches that this user's jobs start. Without required tokens, anyone can claim to be
    /// any user and can change any job, so all users share their batches.
    pub fn batch_owner<'u>(&self, user: Option<&'u str>) -> &'u str {
        user.filter(|_| self.access.mode == AuthMode::Require).unwrap_or(SHARED_OWNER)
    }

    /// Returns whether the user's job `job` has the right to change all jobs of the batch.
    pub(crate) fn may_change_batch(&self, rows: &dyn RowReader, user: &str, job: Option<JobId>, batch: &Batch) -> bool {
        if self.batch_owner(Some(user)) == SHARED_OWNER || *batch.owner == *user {
            return true;
        }

        let rights = if self.rules().jobs_store_grants {
            let Some(stored) = job.and_then(|id| self.changes.read(rows, keys::Spec(id))) else { return false };
            Some(self.current_grant(rows, &stored.spec, GrantUse::Submitter).to_token(user))
        } else {
            user_tokens::combined_token(&self.access.tokens, user).map(|(_, token)| token)
        };
        rights.is_none_or(|token| {
            token.roles.allows(Role::Operate) && self.batch_queues(batch).all(|queue| token.reaches(queue))
        })
    }

    pub(crate) fn batch_queues<'a>(&'a self, batch: &'a Batch) -> impl Iterator<Item = &'a Arc<str>> {
        batch.finished.keys().chain(self.dependencies.batches.live_counts(batch.id).map(|(queue, _)| queue))
    }

    /// Corrects the sum of several batches' counts, so that a job that they share is counted once. The cost grows only
    /// with the number of guests.
    pub(crate) fn uncount_duplicates(
        &self,
        rows: &dyn RowReader,
        batches: &[Batch],
        in_scope: impl Fn(&str) -> bool,
        counts: &mut GroupCounts,
    ) {
        if batches.len() < 2 {
            return;
        }

        let ids: BTreeSet<BatchId> = batches.iter().map(|batch| batch.id).collect();
        let guests = batches.iter().flat_map(|batch| read_guests(&self.changes, rows, batch.id, JobId(0), usize::MAX));
        for id in guests.collect::<BTreeSet<JobId>>() {
            let Some((job, memberships)) = self.read_member(rows, id) else { continue };
            let counted = memberships.iter().filter(|membership| membership.is_counted() && membership.is_in_group());
            let copies = counted.filter(|membership| ids.contains(&membership.batch)).count() as u64;
            if copies > 1 && in_scope(&job.shape.queue) {
                counts.update(&job, |count| *count -= copies - 1);
            }
        }
    }

    pub(crate) fn membership(&self, rows: &dyn RowReader, id: JobId, batch: BatchId) -> Option<Membership> {
        self.places_of(rows, id).into_iter().find(|membership| membership.batch == batch)
    }

    /// Returns the memberships of a live or finished job.
    pub(crate) fn places_of(&self, rows: &dyn RowReader, id: JobId) -> Vec<Membership> {
        match self.job(id) {
            Some(_) => self.dependencies.batches.memberships(id),
            None => self.changes.read(rows, keys::Memberships(id)).unwrap_or_default(),
        }
    }

    /// Returns the current members among the next `limit` jobs of the group and its guests, and whether no job follows.
    pub(crate) fn later_members(
        &self,
        rows: &dyn RowReader,
        batch: &Batch,
        after: JobId,
        limit: usize,
    ) -> (Vec<(JobId, Membership)>, bool) {
        let from = JobId(after.0 + 1);
        let listed = self.changes.scan_prefix(rows, keys::Group(batch.group.clone(), from));
        let mut ids = listed.map_first(limit, |keys::Group(_, id), _| id);
        ids.extend(read_guests(&self.changes, rows, batch.id, from, limit));

        let is_complete = ids.len() < limit;
        let members = ids.into_iter().filter_map(|id| Some((id, self.membership(rows, id, batch.id)?)));
        (members.filter(|(_, membership)| membership.is_counted()).collect(), is_complete)
    }

    fn read_member(&self, rows: &dyn RowReader, id: JobId) -> Option<(Cow<'_, Job>, Vec<Membership>)> {
        if let Some(job) = self.job(id) {
            return Some((Cow::Borrowed(job), self.dependencies.batches.memberships(id)));
        }
        let finished = self.changes.read_finished(rows, id)?;
        let memberships = self.changes.read(rows, keys::Memberships(id))?;
        Some((Cow::Owned(*finished.job), memberships))
    }

    /// Counts the batch's members in the queues that `in_scope` accepts.
    pub fn batch_counts(&self, batch: &Batch, in_scope: impl Fn(&str) -> bool) -> GroupCounts {
        let mut counts = GroupCounts::default();
        let live = self.dependencies.batches.live_counts(batch.id);
        live.filter(|(queue, _)| in_scope(queue)).for_each(|(_, live)| counts.add_live(live));
        batch.finished.iter().filter(|(queue, _)| in_scope(queue)).for_each(|(_, ends)| counts.add_finished(ends));
        counts
    }
}

fn read_guests(changes: &RowChanges, rows: &dyn RowReader, batch: BatchId, from: JobId, limit: usize) -> Vec<JobId> {
    changes.scan_prefix(rows, keys::Guest(batch, from)).map_first(limit, |keys::Guest(_, id), ()| id)
}

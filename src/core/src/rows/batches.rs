//! The stored form of batches (docs/reference/batches.md). A batch is one round of a group by one user or run.

use std::{collections::BTreeMap, sync::Arc};

use raftq_types::{
    codec::extension::extended_layout,
    id_bitmap,
    ids::{Index, JobId, WallMs},
    job::{Job, Status},
    totals::Ends,
};
use serde::{Deserialize, Serialize};

use crate::rows::{Row, RowChanges, RowKey, RowReader, TypedRows, keys};

pub type BatchId = u64;

/// The owner of the batches that all users share, because they started while tokens were not required.
pub const SHARED_OWNER: &str = "";

/// The group of the batch in which a run of a schedule counts the jobs that none of its other batches has.
pub const NO_GROUP: &str = "";

/// Starts the name under which a run's batch is current. It sorts after every user's name.
pub const RUN_KEY_PREFIX: &str = "\u{10FFFF}";

/// Starts the name of a group that a client adds to the jobs of one submission, so that its handle covers exactly those.
pub const SUBMISSION_GROUP_PREFIX: &str = "raftq.map.";

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Batch {
    pub id: BatchId,
    pub group: Arc<str>,
    pub owner: Arc<str>,
    /// The finished members, including deleted ones. They are counted per queue, because a token may have access to
    /// only some queues.
    pub finished: BTreeMap<Arc<str>, Ends>,
    /// The number of [`BatchFailure`] rows.
    pub failures: u64,
    pub started_at: Option<WallMs>,
    /// When a job last finished or was resubmitted, or else when the batch was created.
    pub last_finished_at: WallMs,
    /// No member has a lower ID.
    pub first_member: JobId,
    /// The newest member that is neither a callback nor a descendant.
    pub last_member: Option<JobId>,
    /// Whether a callback has received the outcome, or the batch was reset.
    pub has_ended: bool,
    /// Whether a user has ended the batch before feature level 16, so that the next job starts a new batch.
    pub is_reset: bool,
    /// Whether only the owner sees this batch. Ignored since feature level 16.
    pub is_outdated: bool,
    /// Whether the batch is no longer the current batch of its user or run.
    pub is_replaced: bool,
    /// The number of deleted members whose results would otherwise be listed, and their lowest rank.
    pub deleted: u64,
    pub first_deleted: Option<JobId>,
    /// The number of finished jobs, dependents and other batches whose rows refer to this batch.
    pub references: u64,
    /// The time in the key of the batch's [`keys::BatchExpiry`] row.
    pub expires_at: Option<WallMs>,
    pub legacy: Option<LegacyMembers>,
    /// The newest callback that has received the outcome. Requires feature level 16, as do the next two fields.
    pub last_callback: Option<JobId>,
    /// Whether jobs without a key have joined since.
    pub is_ambiguous: bool,
    /// For the batch of a run, the name that takes the owner's place in its [`keys::CurrentBatch`] row.
    pub run_key: Option<Arc<str>>,
}

extended_layout!(Batch {
    id, group, owner, finished, failures, started_at, last_finished_at, first_member, last_member, has_ended, is_reset,
    is_outdated, is_replaced, deleted, first_deleted, references, expires_at, [legacy]
} adds { (last_callback, is_ambiguous, run_key) });

/// The members that finished before feature level 12, and that have no [`Membership`] yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LegacyMembers {
    /// The value in their [`super::GroupEntry::CountedIn`] rows.
    pub counted_in: Index,
    pub ends: Ends,
}

/// A job's place in a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Membership {
    pub batch: BatchId,
    /// The rank of the ancestor or of the superseded job.
    pub inherited_rank: Option<JobId>,
    pub role: BatchRole,
    pub standing: Standing,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum BatchRole {
    Member,
    /// A member that also depends on the group.
    Callback,
    /// A job outside the group, such as a member's child. It affects callbacks, but not the group's counts.
    Outsider,
    /// A member whose spec does not name the group, or that another user's batch of the group also counts. A
    /// [`keys::Guest`] row lets views list it, and count it only once. Requires feature level 13.
    Guest,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Standing {
    Counted,
    /// A callback that was not needed, or a superseded failure at feature level 12. The job counts again if it is
    /// retried.
    Dropped,
    /// The child of a step, which counts only through its parent.
    Exempt,
    /// Represents the job's deferred children, which have no IDs yet.
    Deferred,
    /// Another job has taken this job's place, even if this job is retried. Requires feature level 13.
    Replaced,
}

/// A job that failed or was canceled, and that nothing has superseded. The row outlives the job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BatchFailure {
    pub queue: Arc<str>,
    pub unique: Option<Arc<str>>,
    /// The callbacks that the job was waiting for, which this failure therefore does not affect.
    pub awaited_callbacks: Vec<JobId>,
}

/// The job of one run of a schedule.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScheduleRun {
    pub job: JobId,
    pub schedule: Arc<str>,
}

/// The work that a job belongs to, because other jobs have submitted it. Requires feature level 15.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lineage {
    /// The run from which the job descends, at any depth, and that run's scheduled time.
    pub run: Option<ScheduleRun>,
    pub slot: Option<WallMs>,
    pub owner: Option<KeyedAncestor>,
    /// Set once a second submitter has used the job's key.
    pub sharing: Option<Sharing>,
    /// Whether a backfill of the run has pruned the job, which nevertheless stays in that run's batches.
    pub is_pruned: bool,
}

/// Some of the keyed jobs that have submitted members of a batch. Only feature level 15 writes it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BatchOwners {
    pub first: Option<JobId>,
    pub last: Option<JobId>,
    /// An owner that has no group in common with the next one, so it might belong to another project.
    pub unrelated: Option<JobId>,
    /// Owners whose jobs the batch lacks, because another submission has replaced them, pruned them or left them behind.
    pub overridden: [Option<JobId>; 2],
    /// Whether a keyed callback collects the jobs of all owners.
    pub is_merged: bool,
}

/// The submitters that rely on a keyed job.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sharing {
    /// The number of keyed jobs that have submitted the key, and were neither replaced nor pruned since.
    pub owners: u64,
    /// Whether the key was also submitted from outside any keyed job, as from a terminal.
    pub is_direct: bool,
}

/// The nearest ancestor that has a revision. Its key is stored too, because retention can delete it first.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyedAncestor {
    pub job: JobId,
    pub key: Arc<str>,
}

impl ScheduleRun {
    /// A backfill has the key of the run that it repeats. A run without a scheduled time has its own.
    pub fn key(&self, slot: Option<WallMs>, owner: &str) -> Arc<str> {
        let time = slot.map_or_else(|| format!("job {}", self.job), |slot| slot.0.to_string());
        format!("{}{time}\n{owner}", Self::key_prefix(&self.schedule)).into()
    }

    pub fn key_prefix(schedule: &str) -> String {
        format!("{RUN_KEY_PREFIX}{schedule}\n")
    }
}

impl Lineage {
    pub fn owner_key(&self) -> Option<&str> {
        self.owner.as_ref().map(|owner| &*owner.key)
    }

    /// Returns whether the job belongs to an earlier run for the submitter's scheduled time.
    pub fn is_repeated_by(&self, submitter: &Self) -> bool {
        let (Some(earlier), Some(run)) = (&self.run, &submitter.run) else { return false };
        earlier.job < run.job && earlier.schedule == run.schedule && self.slot.is_some() && self.slot == submitter.slot
    }

    /// Returns whether the submitter must repeat this job, whose files other jobs may have overwritten.
    pub fn is_outdated_for(&self, submitter: &Self) -> bool {
        if self.is_pruned {
            return true;
        }

        let Some(new_owner) = &submitter.owner else { return false };
        match self.sharing {
            Some(sharing) => sharing.owners == 0,
            None => self.owner.as_ref().is_some_and(|owner| owner.key == new_owner.key && owner.job < new_owner.job),
        }
    }
}

impl Batch {
    pub fn current_key(&self) -> keys::CurrentBatch {
        keys::CurrentBatch(self.group.clone(), self.run_key.as_ref().unwrap_or(&self.owner).clone())
    }

    pub fn has_had_callback(&self) -> bool {
        self.has_ended && !self.is_reset
    }

    pub fn legacy_ends(&self) -> Ends {
        self.legacy.map_or_default(|legacy| legacy.ends)
    }
}

impl Membership {
    pub fn new(batch: BatchId, role: BatchRole) -> Self {
        Self { batch, inherited_rank: None, role, standing: Standing::Counted }
    }

    /// Returns the position of job `id` in the batch. A callback waits for the jobs whose rank is below its own ID.
    pub fn rank(self, id: JobId) -> JobId {
        self.inherited_rank.unwrap_or(id)
    }

    /// Returns the membership of a job that takes the position of job `id`.
    pub fn inherited_from(self, id: JobId) -> Self {
        Self { inherited_rank: Some(self.rank(id)), standing: Standing::Counted, ..self }
    }

    pub fn is_counted(self) -> bool {
        self.standing == Standing::Counted
    }

    /// Returns whether another job has taken the place of this job.
    pub fn is_superseded(self, job: &Job) -> bool {
        self.standing == Standing::Replaced || (self.standing == Standing::Dropped && job.has_failed())
    }

    pub fn is_in_group(self) -> bool {
        self.role != BatchRole::Outsider
    }

    /// Returns whether the batch's results list the job.
    pub fn has_result(self) -> bool {
        matches!(self.role, BatchRole::Member | BatchRole::Guest)
    }

    pub fn failure_key(self, id: JobId, status: Status) -> keys::BatchFailure {
        failure_key(self.batch, status, self.rank(id), id)
    }
}

pub fn failure_key(batch: BatchId, status: Status, rank: JobId, id: JobId) -> keys::BatchFailure {
    keys::BatchFailure(batch, u32::from(status == Status::Canceled), rank, id)
}

/// Reads the memberships of a live or finished job.
pub fn read_memberships(rows: &dyn RowReader, id: JobId) -> Vec<Membership> {
    if let Some(memberships) = rows.read(keys::Memberships(id)) {
        return memberships;
    }
    let (span, bit) = id_bitmap::span_and_bit(id);
    let Some(all) = rows.read(keys::BatchSpan(span)) else { return Vec::new() };
    all.into_iter().filter(|(_, bits)| bits & bit != 0).map(|(membership, _)| membership).collect()
}

/// A change that can affect a group's counts although no member has changed.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum GroupChange {
    /// A batch of this group has changed, or the name now means other batches.
    Batches(Arc<str>),
    /// The memberships of live jobs in this span of IDs have changed.
    Memberships(u64),
}

impl RowChanges {
    pub fn group_changes(&self) -> impl Iterator<Item = GroupChange> {
        let rows = self.rows.range(RowKey::Batch(0)..=RowKey::BatchSpan(u64::MAX));
        rows.filter_map(|row| match row {
            (_, Some(Row::Batch(batch))) => Some(GroupChange::Batches(batch.group.clone())),
            (RowKey::CurrentBatch(group, _), _) => Some(GroupChange::Batches(group.clone())),
            (RowKey::BatchSpan(span), _) => Some(GroupChange::Memberships(*span)),
            _ => None,
        })
    }
}

//! Decides which batches a group's name means (docs/reference/batches.md, What a name means).
//!
//! A group has one current batch for each user, and one for each scheduled time of each schedule that fills it. Their
//! [`keys::CurrentBatch`] rows are adjacent, and those of the runs come last.

use std::sync::Arc;

use raftq_types::ids::JobId;

use crate::{
    query::batches::ResultMembers,
    rows::{
        RowReader, TypedRows,
        batches::{Batch, BatchId, RUN_KEY_PREFIX, SHARED_OWNER, ScheduleRun, read_memberships},
        keys,
    },
    state::State,
};

/// Separates a group's name from a user, a schedule or the ID of a run's job.
pub const QUALIFIER_SEPARATOR: char = '@';

/// What the name in a request stands for.
pub struct NamedGroup {
    /// The name without its qualifier.
    pub group: Arc<str>,
    pub submitters: Submitters,
    /// Their current batches.
    pub batches: Vec<Batch>,
}

/// Whose jobs a name covers, in their current and earlier batches.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Submitters {
    All,
    /// This user, outside any run.
    ByHand(Arc<str>),
    Run(JobId),
    /// The user or the schedule with this name.
    Named(Arc<str>),
}

impl Submitters {
    /// Returns whether the name covers a job that names the group. Any user can select a job from before batches existed.
    pub fn have_job(&self, rows: &dyn RowReader, group: &str, id: JobId) -> bool {
        if *self == Self::All {
            return true;
        }
        let batches = read_memberships(rows, id).into_iter().filter_map(|place| rows.read(keys::Batch(place.batch)));
        let mut batches = batches.filter(|batch| *batch.group == *group).peekable();
        batches.peek().is_none()
            || batches.any(|batch| self.own(&batch, rows.read(keys::DeclaredBatch(batch.id)).flatten()))
    }

    fn own(&self, batch: &Batch, run: Option<ScheduleRun>) -> bool {
        match self {
            Self::All => true,
            Self::ByHand(user) => run.is_none() && (batch.owner == *user || *batch.owner == *SHARED_OWNER),
            Self::Run(job) => run.is_some_and(|run| run.job == *job),
            Self::Named(name) => batch.owner == *name || run.is_some_and(|run| run.schedule == *name),
        }
    }
}

impl NamedGroup {
    pub fn members(&self, state: &State, rows: &dyn RowReader) -> ResultMembers {
        state.result_members(rows, &self.group, &self.batches, JobId(u64::MAX))
    }
}

impl State {
    /// Resolves a name for `user`. `sender` is the running job that sends the request.
    pub fn named_group(
        &self,
        rows: &dyn RowReader,
        name: &str,
        user: Option<&str>,
        sender: Option<JobId>,
    ) -> NamedGroup {
        let group: Arc<str> = name.into();
        let owner = self.batch_owner(user);
        let run_batch = sender.and_then(|sender| self.run_batch(rows, sender, &group, owner));
        if !self.rules().explicit_batches {
            let batches = run_batch.map_or_else(|| self.batches_for(rows, &group, user), |batch| vec![batch]);
            return NamedGroup { group, submitters: Submitters::All, batches };
        }

        if let Some((batch, sender)) = run_batch.zip(sender) {
            let submitters = Submitters::Run(self.first_job_of_run(rows, sender));
            return NamedGroup { group, submitters, batches: vec![batch] };
        }
        if let Some(batch) = self.batch_with_members(rows, &group, owner) {
            // Checking each job's submitter takes several reads, which a group with one batch doesn't need.
            let is_only_one = owner == SHARED_OWNER && self.current_batch_ids(rows, &group, "", 2).len() == 1;
            let submitters = if is_only_one { Submitters::All } else { Submitters::ByHand(owner.into()) };
            return NamedGroup { group, submitters, batches: vec![batch] };
        }

        let batches = self.current_batches(rows, &group);
        let qualified = batches.is_empty().then(|| self.qualified_group(rows, name)).flatten();
        qualified.unwrap_or(NamedGroup { group, submitters: Submitters::All, batches })
    }

    /// Both parts can contain the separator, so the group is the shortest prefix that has a batch.
    fn qualified_group(&self, rows: &dyn RowReader, name: &str) -> Option<NamedGroup> {
        let parts = name.match_indices(QUALIFIER_SEPARATOR).map(|(at, _)| (Arc::from(&name[..at]), &name[at + 1..]));
        let (group, qualifier) = parts
            .filter(|(_, qualifier)| !qualifier.is_empty())
            .find(|(group, _)| !self.current_batch_ids(rows, group, "", 1).is_empty())?;

        if let Ok(job) = qualifier.parse().map(JobId) {
            let key = |owner: &str| keys::RunBatch(job, group.clone(), owner.into());
            let ids = self.changes.scan_from(rows, key("")).before(key(RUN_KEY_PREFIX)).map_all(|_, id| id);
            if !ids.is_empty() {
                let batches = ids.into_iter().map(|id| self.batch(rows, id)).collect();
                return Some(NamedGroup { group, submitters: Submitters::Run(job), batches });
            }
        }

        let submitters = Submitters::Named(qualifier.into());
        let mut batches = self.current_batches(rows, &group);
        batches.retain(|batch| submitters.own(batch, self.run_of(rows, batch.id)));
        (!batches.is_empty()).then_some(NamedGroup { group, submitters, batches })
    }

    /// Returns the batches that a callback from outside a run would wait for. For a user without members, these are the
    /// batches of all users, so that hiding members never satisfies a dependency. Two runs stand for any number,
    /// because such a callback is rejected.
    pub(crate) fn batches_for(&self, rows: &dyn RowReader, group: &Arc<str>, user: Option<&str>) -> Vec<Batch> {
        if !self.rules().explicit_batches {
            return self.recent_batches_for(rows, group, user);
        }
        if let Some(batch) = self.batch_with_members(rows, group, self.batch_owner(user)) {
            return vec![batch];
        }

        let mut batches = self.batches_of_users(rows, group);
        batches
            .extend(self.current_batch_ids(rows, group, RUN_KEY_PREFIX, 2).into_iter().map(|id| self.batch(rows, id)));
        batches
    }

    /// Returns the batch that the owner's submissions join outside any run.
    pub(crate) fn batch_by_hand(&self, rows: &dyn RowReader, group: &Arc<str>, owner: &str) -> Option<Batch> {
        let id = self.changes.read(rows, keys::CurrentBatch(group.clone(), owner.into()))?;

        // Before feature level 16, a run's batch was stored as its user's.
        let is_of_run = self.rules().explicit_batches && self.run_of(rows, id).is_some();
        (!is_of_run).then(|| self.batch(rows, id))
    }

    /// A batch that has only callbacks does not hide the jobs that they wait for.
    fn batch_with_members(&self, rows: &dyn RowReader, group: &Arc<str>, owner: &str) -> Option<Batch> {
        self.batch_by_hand(rows, group, owner).filter(|batch| batch.last_member.is_some())
    }

    /// Returns whether some run of the schedule has a current batch in the group.
    pub(crate) fn is_filled_by(&self, rows: &dyn RowReader, group: &Arc<str>, owner: &str, schedule: &str) -> bool {
        let stored_as_user = self.changes.read(rows, keys::CurrentBatch(group.clone(), owner.into()));
        let first = self.current_batch_ids(rows, group, &ScheduleRun::key_prefix(schedule), 1);
        first
            .into_iter()
            .chain(stored_as_user)
            .any(|id| self.run_of(rows, id).is_some_and(|run| *run.schedule == *schedule))
    }

    pub(crate) fn run_of(&self, rows: &dyn RowReader, batch: BatchId) -> Option<ScheduleRun> {
        self.changes.read(rows, keys::DeclaredBatch(batch)).flatten()
    }

    /// Returns the current batch of each user and of each run.
    pub(crate) fn current_batches(&self, rows: &dyn RowReader, group: &Arc<str>) -> Vec<Batch> {
        self.current_batch_ids(rows, group, "", usize::MAX).into_iter().map(|id| self.batch(rows, id)).collect()
    }

    pub(crate) fn batches_of_users(&self, rows: &dyn RowReader, group: &Arc<str>) -> Vec<Batch> {
        let key = |owner: &str| keys::CurrentBatch(group.clone(), owner.into());
        let ids = self.changes.scan_prefix(rows, key("")).before(key(RUN_KEY_PREFIX)).map_all(|_, id| id);
        ids.into_iter().map(|id| self.batch(rows, id)).collect()
    }

    fn current_batch_ids(&self, rows: &dyn RowReader, group: &Arc<str>, from: &str, limit: usize) -> Vec<BatchId> {
        self.changes.scan_prefix(rows, keys::CurrentBatch(group.clone(), from.into())).map_first(limit, |_, id| id)
    }
}

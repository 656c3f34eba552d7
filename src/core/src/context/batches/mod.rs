//! Maintains batches (docs/reference/batches.md). Applies since feature level 12.
//!
//! | Module | Decides |
//! |---|---|
//! | `join` | Which batches a job joins, and when a new batch starts |
//! | `enroll` | How a job that already exists becomes a member |
//! | `runs` | Which batches a request or a run of a schedule starts |
//! | `succession` | How a job takes the place of another job |
//! | `descendants` | Which jobs follow a member into and out of a batch |
//! | `lineage` | Which run and which keyed job a job belongs to, whatever its groups are |
//! | `sharing` | How long a keyed job with several submitters stays |
//! | `failed_keys` | Which failures a resubmission supersedes |
//! | `finish` | What a job leaves behind when it finishes, and what a retry or a deletion changes about that |
//! | `callbacks` | Which batches a dependency waits for |
//! | `outdated_callbacks` | Which callbacks have missed a change of their batch |
//! | `halt` | Which jobs `max_fails` puts on hold |
//! | `inputs` | Which members retention spares for a callback |
//! | `expiry` | When the rows of a batch are deleted |

mod callbacks;
mod descendants;
mod enroll;
mod expiry;
mod failed_keys;
mod finish;
mod halt;
mod inputs;
mod join;
mod lineage;
mod outdated_callbacks;
mod repeated_runs;
mod runs;
mod sharing;
mod succession;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use raftq_types::{access::Role, ids::JobId};

pub use self::callbacks::is_callback_of;
pub use self::descendants::DisplacedJob;
pub use self::join::{Arrival, arrival, keep_lowest_ranks, role};
use crate::{
    context::ApplyContext,
    migrate::replay::implicit_batches::by_spec::InheritedPlaces,
    query::group_names::{NamedGroup, Submitters},
    rows::{
        batches::{Batch, BatchId, BatchRole, Lineage, Membership, SHARED_OWNER},
        keys,
    },
};

/// The job whose children are being submitted.
#[derive(Clone, Copy, Debug)]
pub enum Parent {
    Finishing(JobId),
    /// The only child is the job's continuation.
    Continuing(JobId),
    /// The job finished earlier, and its children were deferred.
    Deferred(JobId),
    /// A step of the job waits for the children.
    Step(JobId),
}

/// What batches need to remember during one request.
#[derive(Default)]
pub struct BatchContext {
    parent: Option<Parent>,
    /// The newest job that existed before the list that is being resubmitted.
    last_job_before_list: Option<JobId>,
    pub inherited_places: InheritedPlaces,
    /// Jobs with a failure limit that have begun to wait.
    arrivals: BTreeSet<JobId>,
    /// The batches of the run that submits the current job, by group.
    pub run_batches: BTreeMap<Arc<str>, BatchId>,
    /// Whether retention is deleting jobs.
    is_retention: bool,
    /// The last job that submitted jobs and its schedule, so that its spec is read only once.
    last_sender: Option<(JobId, Option<Arc<str>>)>,
    /// The same for the lineage that it passes on.
    last_lineage: Option<(JobId, Lineage)>,
}

impl ApplyContext<'_> {
    /// Runs `submit`, and treats the jobs that it creates as the children of `parent`.
    pub fn with_parent<T>(&mut self, parent: Parent, submit: impl FnOnce(&mut Self) -> T) -> T {
        let outer = self.batches.parent.replace(parent);
        let result = submit(self);
        self.batches.parent = outer;
        result
    }

    /// Runs `delete`, and lets each batch go with its last job.
    pub fn as_retention(&mut self, delete: impl FnOnce(&mut Self)) {
        self.batches.is_retention = self.state.rules().explicit_batches;
        delete(self);
        self.batches.is_retention = false;
    }

    /// Lets the group's next job start a new batch, unless a member is live. Returns whether the name means a batch that
    /// the request may end.
    pub fn end_batches(&mut self, name: &Arc<str>) -> bool {
        self.adopt_legacy_totals(name);
        if !self.state.rules().explicit_batches {
            return self.reset_batches(name);
        }

        let NamedGroup { submitters, mut batches, .. } =
            self.state.named_group(self.rows, name, Some(&self.principal), None);
        let owner = self.state.batch_owner(Some(&self.principal));
        let is_own = |batch: &Batch| owner == SHARED_OWNER || [owner, SHARED_OWNER].contains(&&*batch.owner);
        batches.retain(|batch| (submitters != Submitters::All || is_own(batch)) && self.can_change_batch(batch));

        for batch in &batches {
            if !self.state.dependencies.batches.is_live(batch.id) {
                self.retire_batch(batch.id);
            }
        }
        !batches.is_empty()
    }

    /// Returns whether the request may take a member out of this batch.
    fn can_remove_member(&self, batch: &Batch) -> bool {
        *batch.owner == *SHARED_OWNER || self.can_change_batch(batch)
    }

    pub fn can_change_batch(&self, batch: &Batch) -> bool {
        let Some(rights) = self.rights.as_ref().filter(|rights| rights.observed.is_none()) else { return true };
        let token = &rights.token;
        let user = if token.speaks_for_others { &self.principal } else { &token.user };
        (token.roles.allows(Role::Operate) || *user == batch.owner)
            && self.state.batch_queues(batch).all(|queue| token.reaches(queue))
    }

    pub fn batch(&self, id: BatchId) -> Batch {
        self.state.batch(self.rows, id)
    }

    pub fn save_batch(&mut self, batch: Batch) {
        self.state.changes.put(keys::Batch(batch.id), Box::new(batch));
    }

    pub fn edit_batch(&mut self, id: BatchId, edit: impl FnOnce(&mut Batch)) {
        let mut batch = self.batch(id);
        edit(&mut batch);
        self.save_batch(batch);
    }

    /// Replaces the memberships of a job that is live or about to become live.
    pub fn set_memberships(&mut self, id: JobId, new: &[Membership]) {
        let index = &mut self.state.dependencies.batches;
        let old = index.memberships(id);
        if old == new {
            return;
        }
        let job = self.state.live.get(&id);
        job.inspect(|job| index.uncount(job));
        old.iter().for_each(|membership| index.remove(id, *membership));
        new.iter().for_each(|membership| index.add(id, *membership));
        job.inspect(|job| index.count(job));
        self.index_guests(id, &old, new);
    }

    /// Keeps a [`keys::Guest`] row for each of a job's memberships with that role.
    fn index_guests(&mut self, id: JobId, old: &[Membership], new: &[Membership]) {
        let old = guest_batches(old);
        let new = guest_batches(new);
        old.difference(&new).for_each(|batch| self.state.changes.delete(keys::Guest(*batch, id)));
        new.difference(&old).for_each(|batch| self.state.changes.mark(keys::Guest(*batch, id)));
    }
}

fn guest_batches(memberships: &[Membership]) -> BTreeSet<BatchId> {
    let guests = memberships.iter().filter(|membership| membership.role == BatchRole::Guest);
    guests.map(|membership| membership.batch).collect()
}

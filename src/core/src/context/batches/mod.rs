//! Maintains batches (docs/reference/batches.md). Applies since feature level 12.
//!
//! The rest of the core reports events to [`Batches`], and checks plans with [`BatchQueries`]. Their `pub` methods are the
//! whole interface:
//!
//! | Event | Methods |
//! |---|---|
//! | A job is created | `prepare_job`, `bind`, `add_job` |
//! | A unique key finds a job | `add_found_job`, `join_by_key`, `resume_callback` |
//! | A list is submitted | `is_of_other_run`, `postpone_earlier_callbacks`, `mark_ambiguous` |
//! | A job changes | `edit_job`, `requeue_job`, `revive_job`, `note_arrival`, `note_waiting_again` |
//! | A job is replaced | `pass_to`, `pass_to_successor`, `pass_row_to`, `pass_submitters_to` |
//! | A job ends | `finish_job`, `ignores_failure`, `reserve_for_deferred_children`, `release_deferred_children` |
//! | A command names a group | `start`, `end`, `replace_member`, `prune_from_earlier_run`, `recheck_outdated_callbacks` |
//! | Pending work is done | `recheck_callbacks`, `resolve_next_callback`, `move_next_descendants`, `enforce_failure_limits`, `hold_if_due` |
//! | Rows are deleted | `readers_of`, `delete_jobs`, `retire_run_batches`, `expire` |
//! | Old groups are converted | `adopt_live_groups`, `adopt_counted_member`, `adopt_uncounted_member` |
//!
//! | Module | Decides |
//! |---|---|
//! | `scope` | On whose behalf a part of a request runs |
//! | `join` | Which batches a job joins, and when a new batch starts |
//! | `enroll` | How a job that already exists becomes a member |
//! | `runs` | Which batches a request or a run of a schedule starts |
//! | `succession` | How a job takes the place of another job |
//! | `descendants` | Which jobs follow a member into and out of a batch |
//! | `lineage` | Which run and which keyed job a job belongs to, whatever its groups are |
//! | `repeated_runs` | What a backfill does to the callbacks and jobs of the run that it repeats |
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
mod scope;
mod sharing;
mod succession;

// These belong to `migrate`, and must never be corrected. Declaring them here lets the methods that they call be private.
#[path = "../../migrate/replay/implicit_batches/mod.rs"]
mod implicit_batches;
#[path = "../../migrate/rows/batches.rs"]
mod legacy_groups;

use std::{collections::BTreeSet, sync::Arc};

use raftq_types::{access::Role, feature_level::Rules, ids::JobId};

use self::join::{Arrival, arrival, keep_lowest_ranks, role};
pub use self::{
    callbacks::is_callback_of,
    descendants::DisplacedJob,
    scope::{BatchScope, Parent},
};
use crate::{
    context::ApplyContext,
    query::group_names::{NamedGroup, Submitters},
    rows::{
        RowReader,
        batches::{Batch, BatchId, BatchRole, Membership, SHARED_OWNER},
        keys,
    },
    state::batches::BatchIndex,
};

/// Changes the batches on behalf of the context's current request.
pub struct Batches<'c, 'a> {
    context: &'c mut ApplyContext<'a>,
    rows: &'a dyn RowReader,
    rules: &'static Rules,
}

/// Answers the questions of a planner, which may not change anything.
pub struct BatchQueries<'c, 'a> {
    context: &'c ApplyContext<'a>,
}

impl<'a> ApplyContext<'a> {
    #[inline]
    pub fn batches(&mut self) -> Batches<'_, 'a> {
        Batches { rows: self.rows, rules: self.state.rules(), context: self }
    }

    pub fn batch_queries(&self) -> BatchQueries<'_, 'a> {
        BatchQueries { context: self }
    }
}

impl Batches<'_, '_> {
    /// Lets the group's next job start a new batch, unless a member is live. Returns whether the name means a batch that
    /// the request may end.
    pub fn end(&mut self, name: &Arc<str>) -> bool {
        self.adopt_legacy_totals(name);
        if !self.rules.explicit_batches {
            return self.reset_batches(name);
        }

        let NamedGroup { submitters, mut batches, .. } =
            self.context.state.named_group(self.rows, name, Some(&self.context.principal), None);
        let owner = self.context.state.batch_owner(Some(&self.context.principal));
        let is_own = |batch: &Batch| owner == SHARED_OWNER || [owner, SHARED_OWNER].contains(&&*batch.owner);
        batches
            .retain(|batch| (submitters != Submitters::All || is_own(batch)) && self.queries().can_change_batch(batch));

        for batch in &batches {
            if !self.index().is_live(batch.id) {
                self.retire_batch(batch.id);
            }
        }
        !batches.is_empty()
    }

    /// Returns whether the request may take a member out of this batch.
    fn can_remove_member(&self, batch: &Batch) -> bool {
        *batch.owner == *SHARED_OWNER || self.queries().can_change_batch(batch)
    }

    fn batch(&self, id: BatchId) -> Batch {
        self.queries().batch(id)
    }

    fn save_batch(&mut self, batch: Batch) {
        self.context.state.changes.put(keys::Batch(batch.id), Box::new(batch));
    }

    fn edit_batch(&mut self, id: BatchId, edit: impl FnOnce(&mut Batch)) {
        let mut batch = self.batch(id);
        edit(&mut batch);
        self.save_batch(batch);
    }

    /// Replaces the memberships of a job that is live or about to become live.
    fn set_memberships(&mut self, id: JobId, new: &[Membership]) {
        let index = &mut self.context.state.dependencies.batches;
        let old = index.memberships(id);
        if old == new {
            return;
        }
        let job = self.context.state.live.get(&id);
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
        old.difference(&new).for_each(|batch| self.context.state.changes.delete(keys::Guest(*batch, id)));
        new.difference(&old).for_each(|batch| self.context.state.changes.mark(keys::Guest(*batch, id)));
    }

    /// Returns the owner of the batches that the request's user starts.
    fn requesting_owner(&self) -> Arc<str> {
        self.context.state.batch_owner(Some(&self.context.principal)).into()
    }

    fn queries(&self) -> BatchQueries<'_, '_> {
        self.context.batch_queries()
    }

    fn index(&self) -> &BatchIndex {
        &self.context.state.dependencies.batches
    }

    fn index_mut(&mut self) -> &mut BatchIndex {
        &mut self.context.state.dependencies.batches
    }
}

impl BatchQueries<'_, '_> {
    fn can_change_batch(&self, batch: &Batch) -> bool {
        let Some(rights) = self.context.rights.as_ref().filter(|rights| rights.observed.is_none()) else { return true };
        let token = &rights.token;
        let user = if token.speaks_for_others { &self.context.principal } else { &token.user };
        (token.roles.allows(Role::Operate) || *user == batch.owner)
            && self.context.state.batch_queues(batch).all(|queue| token.reaches(queue))
    }

    fn batch(&self, id: BatchId) -> Batch {
        self.context.state.batch(self.context.rows, id)
    }
}

fn guest_batches(memberships: &[Membership]) -> BTreeSet<BatchId> {
    let guests = memberships.iter().filter(|membership| membership.role == BatchRole::Guest);
    guests.map(|membership| membership.batch).collect()
}

//! Deletes batches to which no job refers. Only retention deletes a batch with its last job, because deleting a job by
//! hand or on success must not change an outcome.

use raftq_types::{
    ids::{JobId, WallMs},
    job::Status,
    limits,
    totals::Ends,
};

use super::Batches;
use crate::{
    migrate::replay::group_totals::GROUP_IDLE_MS,
    rows::{
        batches::{Batch, BatchId, failure_key},
        keys,
    },
};

/// How long a batch that only a live run needs is kept before the next check.
const LIVE_RUN_RECHECK_MS: u64 = 60_000;

impl Batches<'_, '_> {
    /// Call this when something stops referring to a batch. New references leave the row alone, because
    /// [`Self::expire`] checks again.
    pub(super) fn schedule_expiry(&mut self, id: BatchId) {
        let batch = self.batch(id);
        if self.context.batch_scope.is_retention
            && !batch.is_replaced
            && self.expiry(&batch).is_some()
            && !self.has_live_run(id)
        {
            return self.retire_batch(id);
        }

        let Some(at) = self.expiry(&batch).filter(|at| batch.expires_at.is_none_or(|old| *at < old)) else { return };
        batch.expires_at.inspect(|old| self.context.state.changes.delete(keys::BatchExpiry(*old, id)));
        self.context.state.changes.mark(keys::BatchExpiry(at, id));
        let start = &mut self.index_mut().expiries_from.0;
        *start = at.min(*start);
        self.save_batch(Batch { expires_at: Some(at), ..batch });
    }

    /// Deletes the batches that are due, up to one tick's budget. They do not cause a tick, because they are small.
    pub fn expire(&mut self) {
        if self.index().last_id == 0 {
            return;
        }

        let now = self.context.wall();
        let start = now.min(self.index().expiries_from.0);
        let expiries = self.context.state.changes.scan_from(self.rows, keys::BatchExpiry(start, 0));
        let end = keys::BatchExpiry(WallMs(now.0.saturating_add(1)), 0);
        let due = expiries.before(end).map_first(limits::TICK_CHUNK, |keys::BatchExpiry(at, id), ()| (at, id));
        self.index_mut().expiries_from.0 = due.first().map_or(now, |(at, _)| *at);

        let mut budget = limits::TICK_CHUNK;
        for (at, id) in due {
            let mut batch = self.batch(id);
            let is_due = self.expiry(&batch).is_some_and(|at| at <= now);
            if is_due {
                self.context.keep_batch_outcome(&batch);
            }
            if is_due && !self.delete_failures(&mut batch, &mut budget) {
                return self.save_batch(batch);
            }

            self.context.state.changes.delete(keys::BatchExpiry(at, id));
            if is_due {
                self.context.state.changes.delete(keys::Batch(id));
                self.forget_declaration(&batch);
                self.forget_owners(id);
                self.stop_watching(id);
            } else {
                self.save_batch(Batch { expires_at: None, ..batch });
                self.schedule_expiry(id);
            }
        }
    }

    fn expiry(&self, batch: &Batch) -> Option<WallMs> {
        let has_legacy_members = !batch.is_replaced && batch.legacy_ends() != Ends::default();
        if batch.references > 0 || has_legacy_members || self.index().is_referenced(batch.id) {
            return None;
        }

        let kept_ms = match batch.failures {
            _ if batch.is_replaced => 0,
            0 if !self.rules.explicit_batches => GROUP_IDLE_MS,
            _ => limits::EMPTY_BATCH_KEPT_MS,
        };
        let at = WallMs(batch.last_finished_at.0.saturating_add(kept_ms));

        // Without its batch, a run that has submitted nothing would read the results of another run.
        if at <= self.context.wall() && self.has_live_run(batch.id) {
            return Some(WallMs(self.context.wall().0.saturating_add(LIVE_RUN_RECHECK_MS)));
        }
        Some(at)
    }

    pub(super) fn has_live_run(&self, batch: BatchId) -> bool {
        if !self.rules.live_runs_keep_batches {
            return false;
        }
        let run = self.context.state.run_of(self.rows, batch);
        run.is_some_and(|run| self.context.live_job(self.context.follow_continuations(run.job)).is_some())
    }

    /// Detaches the batch from its group, and returns whether the budget sufficed to delete all of its failures.
    fn delete_failures(&mut self, batch: &mut Batch, budget: &mut usize) -> bool {
        if !batch.is_replaced {
            batch.is_replaced = true;
            self.context.state.changes.delete(batch.current_key());
            self.discard_next_batch(batch.id);
        }

        let wanted = (*budget).min(batch.failures as usize);
        let first = failure_key(batch.id, Status::Error, JobId(0), JobId(0));
        let failures =
            self.context.state.changes.scan_from(self.rows, first).map_first(wanted, |key, failure| (key, failure));
        for (key, failure) in failures {
            self.delete_failure_rows(key, &failure, &batch.group);
        }

        *budget -= wanted;
        batch.failures -= wanted as u64;
        batch.failures == 0
    }
}

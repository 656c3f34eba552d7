//! Decides what a submission from outside a schedule's run does with that run's batch (docs/reference/tables.md, Runs of a
//! schedule).
//!
//! A run has its own keys, so its jobs would all look like leftovers, and its callbacks would receive the submitted jobs.
//! The submission therefore starts a new batch, except to repair a table that has failed.

use std::sync::Arc;

use raftq_api::{
    endpoints::{KeyKind, RowAction},
    full::PlanResponse,
};

use super::KeyedPlan;
use crate::{commands::submit::repair::list_ids, output::format::pluralize};

/// The run that owns a group's current batch.
pub(super) struct OtherRun {
    schedule: Arc<str>,
    /// Whether the run has an unsuccessful job of the submission's kind in the group.
    has_failed: bool,
}

impl KeyedPlan {
    /// Returns whether the group's batch belongs to a run that the submission must leave alone.
    pub(super) fn bypasses_run(&mut self, group: &Arc<str>, batch: &PlanResponse) -> bool {
        let Some(schedule) = batch.other_schedule.clone() else { return false };
        let run = OtherRun { schedule, has_failed: batch.listed.iter().any(|job| job.unsuccessful) };

        // A table's rows are in all of its groups, so the first group decides for the others.
        if self.repaired_run.as_ref().is_some_and(|repaired| repaired.schedule == run.schedule) {
            return false;
        }
        if self.list.kind == KeyKind::Table && *group == self.list.groups[0] {
            let is_idle = batch.listed.iter().all(|job| !job.running);
            let continues_repair = self.rows.iter().any(|row| row.member);
            if continues_repair || (self.prunes && run.has_failed && is_idle) {
                self.repaired_run = Some(run);
                return false;
            }
        }

        if !self.reads_run(group) {
            self.new_batches.insert(group.clone());
            self.bypassed_runs.insert(group.clone(), run);
        }
        true
    }

    /// Warns before the submission changes the results of a run.
    pub(super) fn repair_warning(&self) -> Option<String> {
        let run = self.repaired_run.as_ref()?;
        let changes_rows = !self.removed().is_empty() || (0..self.rows.len()).any(|row| self.actions.runs(row));

        changes_rows.then(|| {
            format!(
                "the table stands in for a run of schedule `{}`, whose callbacks and outcome now depend on these rows; \
                 for a table with other work, use --new-batch",
                run.schedule
            )
        })
    }

    pub(super) fn run_notes(&self) -> Vec<String> {
        let mut notes = Vec::new();
        for (group, run) in &self.bypassed_runs {
            let hint = if run.has_failed { "; to repair that run, use `raftq schedule backfill`" } else { "" };
            notes.push(format!(
                "starting a new batch in group `{group}`, because the current one belongs to a run of schedule `{}`{hint}",
                run.schedule
            ));
        }

        let older = self.kept_from_before_run();
        if !older.is_empty() {
            notes.push(format!(
                "keeping {} ({}) from before a scheduled run; if that run has written the same files, they are stale, so \
                 use `raftq rerun`",
                pluralize(older.len() as u64, "finished job"),
                list_ids(&older)
            ));
        }
        notes
    }

    /// A callback that precedes the submission's own members asks for the run's results.
    fn reads_run(&self, group: &Arc<str>) -> bool {
        let first_callback = self.list.first_callbacks.get(group);
        first_callback.is_some_and(|first| self.list.versions[..*first].iter().all(|line| !line.groups.contains(group)))
    }

    /// Only the user knows whether each run writes its own files, so these jobs are named instead of repeated.
    fn kept_from_before_run(&self) -> Vec<u64> {
        let follows_run = |position: &usize| {
            self.repaired_run.is_some()
                || self.list.versions[*position].groups.iter().any(|group| self.bypassed_runs.contains_key(group))
        };

        let kept = self.actions.positions(RowAction::Keep).filter(follows_run).map(|position| &self.rows[position]);
        kept.filter(|row| row.finished && !row.member).filter_map(|row| Some(row.id?.0)).collect()
    }
}

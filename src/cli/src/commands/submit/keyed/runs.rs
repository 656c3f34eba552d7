//! Decides what a submission from outside a schedule's run does with that run's batch (docs/reference/tables.md, Runs of a
//! schedule).
//!
//! A run has its own keys, so a script that corrects the run looks exactly like one that does another day's work. Only
//! the user knows which it is, so the submission continues the batch with a warning. A run that has succeeded needs no
//! correction, and keeps its outcome.

use std::sync::Arc;

use raftq_api::endpoints::{KeyKind, PlanResponse, RowAction};

use super::KeyedPlan;
use crate::{
    commands::submit::repair::list_ids,
    context::CliContext,
    error::CliError,
    output::{confirm, format::pluralize},
    parse::units,
};

impl KeyedPlan {
    /// Notes whether the group's batch belongs to a run. Returns true if the submission leaves that batch alone.
    pub(super) fn bypasses_run(&mut self, group: &Arc<str>, batch: &PlanResponse) -> bool {
        let Some(run) = describe_run(batch) else { return false };

        // Without --prune, a list can be an addition to the run's jobs.
        let stands_alone = self.prunes || self.list.kind == KeyKind::Job;
        if batch.run_has_succeeded != Some(true) || !stands_alone {
            self.joined_runs.insert(group.clone(), run);
            return false;
        }

        if !self.reads_run(group) {
            self.new_batches.insert(group.clone());
            self.bypassed_runs.insert(group.clone(), run);
        }
        true
    }

    /// A new job has no link to the run's job for the same row, which could overwrite the new job's files as it stops.
    pub(super) fn check_running_jobs_of_runs(&self) -> Result<(), CliError> {
        let is_all_new = !self.rows.is_empty() && self.rows.iter().all(|row| row.action == RowAction::Add);
        for (group, run) in self.joined_runs.iter().filter(|_| self.prunes && is_all_new) {
            let leftovers = self.leftovers.get(group).into_iter().flatten();
            let running: Vec<u64> = leftovers.filter(|job| job.running).map(|job| job.id.0).collect();
            if !running.is_empty() {
                return Err(CliError::usage(format!(
                    "cannot prune group `{group}`: {run} has running jobs there ({}); to correct that run, wait for \
                     them or stop them with `raftq cancel --kill`, and for other work, add --new-batch",
                    list_ids(&running)
                )));
            }
        }
        Ok(())
    }

    /// Warns before the submission changes the results of a run. Returns whether to proceed.
    pub(super) fn join_runs(&self, context: &CliContext) -> Result<bool, CliError> {
        let Some(warning) = self.joined_run_warning() else { return Ok(true) };
        context.output.note(&warning);

        let must_ask = !self.removed().is_empty() && confirm::is_interactive();
        Ok(!must_ask || confirm::confirm_prompt(context, "replace the jobs of that run")?)
    }

    pub(super) fn joined_run_warning(&self) -> Option<String> {
        let (group, run) = self.joined_runs.first_key_value()?;
        let changes_batch =
            !self.removed().is_empty() || self.rows.iter().any(|row| !row.member || row.action != RowAction::Keep);

        changes_batch.then(|| {
            format!(
                "this submission changes {run}, which owns the batch of group `{group}`, so that run's callbacks and \
                 outcome depend on these jobs; for other work, add --new-batch, and to repeat that or any other run, use \
                 `raftq schedule backfill`"
            )
        })
    }

    pub(super) fn run_notes(&self) -> Vec<String> {
        let mut notes = Vec::new();
        for (group, run) in &self.bypassed_runs {
            notes.push(format!(
                "starting a new batch in group `{group}`, because the current one belongs to {run}, which has \
                 succeeded; to repair another run, use `raftq schedule backfill`"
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
        if !self.follows_run {
            return Vec::new();
        }

        let kept = self.actions.positions(RowAction::Keep).map(|position| &self.rows[position]);
        kept.filter(|row| row.finished).filter_map(|row| Some(row.id?.0)).collect()
    }
}

/// The batch belongs to the run that submitted last, which need not be the one that the user means to correct.
fn describe_run(batch: &PlanResponse) -> Option<String> {
    let schedule = batch.other_schedule.as_ref()?;
    let time = batch.run_at.map(|at| format!(" ({})", units::format_time_with_zone(at)));
    Some(format!("a run of schedule `{schedule}`{}", time.unwrap_or_default()))
}

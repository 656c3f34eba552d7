//! Rejects a submission that may be other work instead of an edit (docs/reference/tables.md, Keys).

use raftq_api::{
    JobId,
    endpoints::{ExistingJob, KeyKind, ReplaceReason},
    spec::exec_args::format_command_line,
};

use super::KeyedPlan;
use crate::{
    commands::submit::plan::list_ids,
    context::{CliContext, running_job},
    error::CliError,
    output::format::pluralize,
};

/// A later submission of the script would leave the jobs of the earlier ones behind.
const START_OVER: &str = "to start over, add --new-batch to your first submission to the group";

impl KeyedPlan {
    /// `new_batch` is the flag of that name.
    pub(super) async fn check(&self, context: &CliContext, new_batch: bool) -> Result<(), CliError> {
        let lost = self.lost_dependencies(new_batch);
        if !lost.is_empty() {
            return Err(CliError::usage(format!(
                "cannot submit: this would replace or remove {} that it depends on ({}); give another stage its own \
                 group, or {START_OVER}",
                pluralize(lost.len() as u64, "job"),
                list_jobs(&lost)
            )));
        }
        if self.prunes { self.check_pruning(context).await } else { self.check_complete() }
    }

    /// A member that waits for its own group is an earlier version of such a line, and not its input.
    fn lost_dependencies(&self, new_batch: bool) -> Vec<&ExistingJob> {
        let list = &self.list;
        let rows = self.rows.iter().zip(&list.awaits_own_group);
        let changed = rows.filter(|(row, _)| row.reason == Some(ReplaceReason::Revision));
        let replaced = changed.filter_map(|(row, awaits)| Some((row.job.as_deref()?, *awaits && row.member)));

        // A file can have both a merge and the jobs that it no longer merges.
        let awaits_removed = list.kind != KeyKind::Pipeline && list.awaits_own_group.contains(&true);
        let removed = self.removed().into_iter().map(|job| (job, awaits_removed));

        let is_lost = |(job, is_awaited): &(&ExistingJob, bool)| {
            list.awaited_ids.contains(&job.id) || (*is_awaited && !new_batch && !job.awaits_own_group)
        };
        replaced.chain(removed).filter(is_lost).map(|(job, _)| job).collect()
    }

    fn check_complete(&self) -> Result<(), CliError> {
        // Several jobs can each add their part to one group.
        let sender = running_job().map(JobId);
        for (group, jobs) in &self.leftovers {
            let lacking: Vec<_> = jobs.iter().filter(|job| sender.is_none() || job.sender == sender).collect();
            if !lacking.is_empty() {
                let source = self.source();
                return Err(CliError::usage(format!(
                    "cannot submit: the {source} lacks {} of group `{group}` ({}); if the {source} is complete, add \
                     --prune, and otherwise submit all jobs together, or run `raftq group new-batch {}` and \
                     then give each {source} its own first group",
                    pluralize(lacking.len() as u64, "job"),
                    list_jobs(&lacking),
                    format_command_line([&**group])
                )));
            }
        }
        Ok(())
    }

    async fn check_pruning(&self, context: &CliContext) -> Result<(), CliError> {
        // A backfill is the way to correct a run, whatever that run has submitted.
        let has_key = |job: &&ExistingJob| {
            !job.of_earlier_run && job.unique.as_deref().is_some_and(|key| key.starts_with(self.list.kind.prefix()))
        };
        let removed: Vec<_> = self.removed().into_iter().filter(has_key).collect();
        if removed.is_empty() {
            return Ok(());
        }

        let group = &self.list.groups[0];
        if self.list.kind == KeyKind::Job {
            if self.renames_merge(context, &removed).await? {
                return Ok(());
            }
            return Err(CliError::usage(format!(
                "cannot prune: a single job would remove the other keys in group `{group}` ({}); omit --prune to keep \
                 them, or {START_OVER}",
                list_jobs(&removed)
            )));
        }
        if self.keeps_member {
            return Ok(());
        }
        Err(CliError::usage(format!(
            "cannot prune: the {} has none of the keys in group `{group}` ({}); give other work its own group, or \
             {START_OVER}",
            self.source(),
            list_jobs(&removed)
        )))
    }

    /// Returns whether a new merge takes the place of the only merge beside a table or a pipeline. In any other case,
    /// the removed jobs can be the other iterations of a loop.
    async fn renames_merge(&self, context: &CliContext, removed: &[&ExistingJob]) -> Result<bool, CliError> {
        let is_new_merge = !self.keeps_member && self.list.awaits_own_group.contains(&true);
        let removes_one_merge = matches!(removed, [job] if job.awaits_own_group);
        if !is_new_merge || !removes_one_merge {
            return Ok(false);
        }

        for kind in [KeyKind::Table, KeyKind::Pipeline] {
            if !self.list_members(context, &self.list.groups[0], kind).await?.is_empty() {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

fn list_jobs(jobs: &[&ExistingJob]) -> String {
    let mut jobs = jobs.to_vec();
    jobs.sort_by_key(|job| job.id);
    let label =
        |job: &&ExistingJob| job.key.as_ref().map_or_else(|| format!("job {}", job.id), |key| format!("`{key}`"));
    list_ids(&jobs.iter().map(label).collect::<Vec<_>>())
}

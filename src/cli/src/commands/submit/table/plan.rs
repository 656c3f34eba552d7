//! What a table with `--once`, but without a key, does to its group (docs/reference/tables.md, Without a key).

use std::{collections::HashSet, sync::Arc};

use raftq_api::{
    Field,
    endpoints::{PlanRequest, RowAction},
};

use super::{TableJobs, earlier::EARLIER_FIELDS};
use crate::{
    commands::submit::{
        keyed::Purpose,
        plan::{Actions, compare, version_of},
        repair::{self, Repair, list_ids},
        session_keys,
    },
    context::CliContext,
    error::CliError,
    output::format::pluralize,
    requests::job_json::JobJson,
};

#[derive(Default)]
pub struct TablePlan {
    pub actions: Actions,
    repair: Repair,
    group: Arc<str>,
    /// The members that the table lacks, and that stay in the batch.
    lacking: Vec<u64>,
}

impl TablePlan {
    /// Compares the table with its group, and assigns the rows' indexes. Changes nothing in the cluster.
    pub async fn read(
        context: &CliContext,
        jobs: &mut TableJobs,
        new_batch: bool,
        purpose: Purpose,
    ) -> Result<Self, CliError> {
        let mut plan =
            Self { group: jobs.template.spec.groups.first().cloned().unwrap_or_default(), ..Self::default() };
        let members = repair::read_members(context, &plan.group, &[], &EARLIER_FIELDS).await?;
        let mut earlier = jobs.earlier_rows(&members);
        jobs.read_owners(context, &plan.group, &mut earlier).await?;

        let (repair, lacking) = jobs.continue_batch(&members, &earlier);
        if !new_batch {
            plan.repair = repair;
            plan.lacking = lacking;
        }

        jobs.session_keys = session_keys::in_use(context, jobs.possible_session_keys()).await?;

        let mut versions = Vec::with_capacity(jobs.count());
        for position in 0..jobs.count() {
            let spec = jobs.spec(position).map_err(CliError::usage)?;
            let mut version = version_of(spec.unique.unwrap_or_default());
            version.tenant = spec.tenant;
            version.depends.extend(spec.depends.into_iter().filter(|_| purpose == Purpose::DryRun));
            versions.push(version);
        }
        let rows = compare(context, &plan.group, &versions, PlanRequest::default()).await?.rows;
        let mut actions: Vec<RowAction> = rows.iter().map(|row| row.action).collect();

        for position in plan.repair.replaced.iter().filter_map(|(_, position)| *position) {
            if actions[position] == RowAction::Add {
                actions[position] = RowAction::Replace;
            }
        }
        actions.into_iter().enumerate().for_each(|(position, action)| plan.actions.push(jobs.line(position), action));
        Ok(plan)
    }

    /// Removes the corrected rows. `ids` has the job of each row.
    pub async fn finish(&mut self, context: &CliContext, groups: &[Arc<str>], ids: &[u64]) -> Result<(), CliError> {
        for group in groups {
            repair::note_replaced(context, group, &self.repair.apply(context, group, ids).await?);
        }
        if self.lacking.is_empty() {
            return Ok(());
        }

        // If the submission has started a batch, the rows that the table lacks are no longer members.
        let members = repair::read_members(context, &self.group, &[], &[Field::Id]).await?;
        let members: HashSet<u64> = members.iter().map(JobJson::id).collect();
        let left: Vec<u64> = self.lacking.extract_if(.., |id| !members.contains(id)).collect();
        if !left.is_empty() {
            context.output.note(&format!(
                "the batch of group `{}` had ended, so its new batch omits {} ({}); to include such rows, submit their \
                 table again",
                self.group,
                pluralize(left.len() as u64, "earlier job"),
                list_ids(&left)
            ));
        }
        Ok(())
    }

    pub fn report(&self, context: &CliContext) {
        let is_removed =
            |line: Option<usize>| line.is_none_or(|at| self.actions.of_lines[at] != Some(RowAction::Replace));
        let removed: Vec<u64> =
            self.repair.replaced.iter().filter(|(_, line)| is_removed(*line)).map(|(id, _)| *id).collect();
        context.output.note(&format!("rows: {}", self.actions.summary("line", Some(&removed))));

        if !self.lacking.is_empty() {
            context.output.note(&format!(
                "group `{}` has {} that the table lacks ({}); if the table is complete, submit it with --key COLUMNS --prune",
                self.group,
                pluralize(self.lacking.len() as u64, "job"),
                list_ids(&self.lacking)
            ));
        }
    }
}

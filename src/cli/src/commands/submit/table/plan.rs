//! What a table with `--key` or `--once` does to its group. A dry run prints the plan, and a submission follows it.
//!
//! The cluster compares the rows with their jobs, and decides again when it applies each row. The summary of a submission
//! therefore comes from the results.

use std::{collections::HashSet, sync::Arc};

use futures::TryStreamExt;
use raftq_api::{
    ErrorBody, JobId, JobState, Release, SubmitOutcome, SubmitResult,
    endpoints::{JobListQuery, PlanRequest, PlanRows, RowAction, RowVersion},
    full::{Field, JobRecord, PlanResponse, RowPlan},
};
use raftq_types::applied::Submitted;

use super::{KeyArgs, TableJobs, earlier::EARLIER_FIELDS, jobs::KeyedRow};
use crate::{
    commands::submit::{
        legacy_keys,
        repair::{self, Repair, is_unsuccessful, list_ids},
    },
    context::{CliContext, running_job},
    error::CliError,
    output::format::pluralize,
    requests::{job_json::JobJson, legacy},
};

const ROWS_PER_REQUEST: usize = 2000;

#[derive(Default)]
pub struct TablePlan {
    pub repair: Repair,
    /// Whether the table needs a new batch, because the current batch was reset or would count deleted rows.
    pub starts_batch: bool,
    group: Arc<str>,
    is_keyed: bool,
    /// One action per row, or `None` if the row was rejected.
    actions: Vec<Option<RowAction>>,
    /// The members that the table lacks, and that stay in the batch.
    lacking: Vec<u64>,
    /// The number of deleted members that the batch still counts.
    deleted: u64,
    /// The number of rows that have a result.
    recorded: usize,
}

/// The batch that the user has chosen for the table.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum TargetBatch {
    Current,
    New,
}

impl TablePlan {
    /// Compares the table with its group, and assigns the rows' indexes. Changes nothing in the cluster.
    pub async fn read(
        context: &CliContext,
        jobs: &mut TableJobs,
        keys: &KeyArgs,
        target: TargetBatch,
    ) -> Result<Self, CliError> {
        let group = jobs.template.spec.groups.first().cloned().unwrap_or_default();
        let mut plan = Self { group, is_keyed: keys.is_keyed(), ..Self::default() };
        if keys.is_keyed() {
            plan.compare_keyed(context, jobs, keys, target).await?;
        } else {
            plan.compare_unkeyed(context, jobs, target).await?;
        }
        Ok(plan)
    }

    /// Compares the rows again, this time with their dependencies. A submission learns this from its results.
    pub async fn compare_inputs(&mut self, context: &CliContext, jobs: &TableJobs) -> Result<(), CliError> {
        if jobs.template.spec.depends.is_empty() {
            return Ok(());
        }

        let version = |position: usize| {
            let spec = jobs.spec(position).map_err(CliError::usage)?;
            let revision = jobs.keyed.get(position).map(|row| row.revision.clone());
            Ok(RowVersion {
                key: spec.unique.unwrap_or_default(),
                revision,
                is_unique_key: true,
                depends: spec.depends,
            })
        };
        let versions = (0..jobs.count()).map(version).collect::<Result<Vec<_>, CliError>>()?;
        for (action, row) in self.actions.iter_mut().zip(compare(context, &self.group, &versions).await?.rows) {
            if row.id.is_some() {
                *action = Some(row.action);
            }
        }
        Ok(())
    }

    /// Takes the results of the next request, and returns them with their lines, together with those of the skipped rows.
    pub fn record(&mut self, jobs: &TableJobs, results: Vec<SubmitResult>) -> (Vec<u64>, Vec<SubmitResult>) {
        let existing = |id: JobId| SubmitResult::from(Ok(Submitted { id, outcome: SubmitOutcome::Existing }));
        let mut submitted = results.into_iter();
        let mut rows = Vec::new();

        while let Some(action) = self.actions.get_mut(self.recorded)
            && let Some(result) = jobs.finished_job(self.recorded).map(existing).or_else(|| submitted.next())
        {
            *action = action_taken(*action, &result);
            rows.push((jobs.line(self.recorded), result));
            self.recorded += 1;
        }
        rows.into_iter().unzip()
    }

    /// Returns the positions of the rows that run.
    pub fn rows_to_run(&self) -> impl Iterator<Item = usize> {
        (0..self.actions.len()).filter(|position| self.actions[*position] != Some(RowAction::Keep))
    }

    /// Call this after the submission. If it has started a batch, the rows that the table lacks are no longer members.
    pub async fn note_rows_left_behind(&mut self, context: &CliContext) -> Result<(), CliError> {
        if self.is_keyed || self.lacking.is_empty() {
            return Ok(());
        }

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

    pub fn print_summary(&self, context: &CliContext, jobs: &TableJobs) {
        let lines = |wanted: RowAction| -> Vec<u64> {
            let positions = (0..jobs.count()).filter(|position| self.actions[*position] == Some(wanted));
            positions.map(|position| jobs.line(position)).collect()
        };
        let is_removed = |line: Option<usize>| line.is_none_or(|at| self.actions[at] != Some(RowAction::Replace));
        let removed: Vec<u64> =
            self.repair.replaced.iter().filter(|(_, line)| is_removed(*line)).map(|(id, _)| *id).collect();

        let mut parts = vec![
            format!("{} kept", lines(RowAction::Keep).len()),
            format!("{} new", lines(RowAction::Add).len()),
            describe("replaced", "line", &lines(RowAction::Replace)),
            describe("removed", "job", &removed),
        ];
        let retried = lines(RowAction::Retry);
        parts.extend((!retried.is_empty()).then(|| describe("retried", "line", &retried)));
        context.output.note(&format!("rows: {}", parts.join(", ")));

        let group = &self.group;
        let flags = if self.is_keyed { "--prune" } else { "--key COLUMNS --prune" };
        let hint = format!("if the table is complete, submit it with {flags}");
        if !self.lacking.is_empty() {
            let count = pluralize(self.lacking.len() as u64, "job");
            let ids = list_ids(&self.lacking);
            context.output.note(&format!("group `{group}` has {count} that the table lacks ({ids}); {hint}"));
        }
        if self.deleted > 0 {
            context
                .output
                .note(&format!("group `{group}` still counts {}; {hint}", pluralize(self.deleted, "deleted job")));
        }
    }

    async fn compare_keyed(
        &mut self,
        context: &CliContext,
        jobs: &mut TableJobs,
        keys: &KeyArgs,
        target: TargetBatch,
    ) -> Result<(), CliError> {
        let versions = jobs.keyed_versions(&keys.key)?;
        if !legacy::cluster_rules(context).await?.keyed_rows {
            let message = legacy::upgrade_message("use --key", Release(14));
            return Err(CliError::Rejected(ErrorBody::new("invalid", message)));
        }
        let response = compare(context, &self.group, &versions).await?;
        self.actions = response.rows.iter().map(|row| Some(row.action)).collect();
        self.starts_batch = response.reset || (keys.prune && response.deleted > 0);

        let continues_batch = target == TargetBatch::Current && !self.starts_batch;
        if target == TargetBatch::Current && keys.prune {
            self.prune(self.other_rows(context, &response).await?)?;
        } else if continues_batch {
            self.lacking = self.other_rows(context, &response).await?.iter().map(JobJson::id).collect();
            self.deleted = response.deleted;
        }
        self.assign_indexes(context, jobs, &response.rows).await?;

        // The comparison covers neither `depends`, nor other groups, nor the batches that a running job passes on.
        let spec = &jobs.template.spec;
        let can_skip = continues_batch && spec.depends.is_empty() && spec.groups.len() == 1 && running_job().is_none();
        for (position, (row, version)) in response.rows.into_iter().zip(versions).enumerate() {
            // The first row is always sent, so that the batch stays open for the script's next submission.
            let is_done = can_skip && position > 0 && row.action == RowAction::Keep && row.finished && row.member;
            let revision = version.revision.unwrap_or_default();
            jobs.keyed.push(KeyedRow { unique: row.unique, revision, finished_job: row.id.filter(|_| is_done) });
        }
        Ok(())
    }

    async fn compare_unkeyed(
        &mut self,
        context: &CliContext,
        jobs: &mut TableJobs,
        target: TargetBatch,
    ) -> Result<(), CliError> {
        let members = repair::read_members(context, &self.group, &[], &EARLIER_FIELDS).await?;
        let mut earlier = jobs.earlier_rows(&members);
        jobs.read_owners(context, &self.group, &mut earlier).await?;
        let (repair, lacking) = jobs.continue_batch(&members, &earlier);
        if target == TargetBatch::Current {
            self.repair = repair;
            self.lacking = lacking;
        }

        // An older cluster cannot compare the rows, so only the results show which of them were kept.
        self.actions = vec![Some(RowAction::Add); jobs.count()];
        if legacy::cluster_rules(context).await?.keyed_rows {
            jobs.legacy_keys = legacy_keys::in_use(context, jobs.possible_legacy_keys()).await?;

            let version = |position: usize| {
                let key = jobs.spec(position).map_err(CliError::usage)?.unique.clone().unwrap_or_default();
                Ok(RowVersion { key, ..RowVersion::default() })
            };
            let versions = (0..jobs.count()).map(version).collect::<Result<Vec<_>, CliError>>()?;
            self.actions =
                compare(context, &self.group, &versions).await?.rows.iter().map(|row| Some(row.action)).collect();
        }

        for position in self.repair.replaced.iter().filter_map(|(_, position)| *position) {
            if self.actions[position] == Some(RowAction::Add) {
                self.actions[position] = Some(RowAction::Replace);
            }
        }
        Ok(())
    }

    /// Returns the members that are rows of a table, but not of this table.
    async fn other_rows(&self, context: &CliContext, response: &PlanResponse) -> Result<Vec<JobJson>, CliError> {
        let matched: HashSet<&str> = response.rows.iter().filter(|row| row.member).map(|row| &*row.unique).collect();
        if matched.len() as u64 == response.members {
            return Ok(Vec::new());
        }

        let keys: HashSet<&str> = response.rows.iter().map(|row| &*row.unique).collect();
        let mut members = repair::read_members(context, &self.group, &[], &EARLIER_FIELDS).await?;
        members
            .retain(|job| job.raw["params"].is_object() && job.unique.as_deref().is_none_or(|key| !keys.contains(key)));
        Ok(members)
    }

    fn prune(&mut self, mut others: Vec<JobJson>) -> Result<(), CliError> {
        // A row whose key has changed has no link to its old job, which could overwrite the new job's files.
        let new: Vec<usize> =
            self.rows_to_run().filter(|position| self.actions[*position] == Some(RowAction::Add)).collect();
        let running: Vec<u64> =
            others.iter().filter(|job| job.state() == Some(JobState::Running)).map(JobJson::id).collect();
        if !running.is_empty() && !new.is_empty() && new.len() == self.actions.len() {
            return Err(CliError::usage(format!(
                "cannot prune group `{}`: it has none of the table's keys, and runs other rows ({}); wait for these jobs, \
                 or stop them with `raftq cancel --kill`",
                self.group,
                list_ids(&running)
            )));
        }

        // The failures hold back a waiting callback, so they leave last. Any new row can be a failed row's correction.
        others.sort_by_key(is_unsuccessful);
        let replaced = others.iter().map(|job| (job.id(), None)).collect();
        self.repair = Repair { replaced, added: if self.starts_batch { Vec::new() } else { new } };
        Ok(())
    }

    /// A new row gets an index that no job of the group has had, so that it overwrites no other row's files.
    async fn assign_indexes(
        &self,
        context: &CliContext,
        jobs: &mut TableJobs,
        rows: &[RowPlan],
    ) -> Result<(), CliError> {
        let mut highest = 0;
        if rows.iter().any(|row| row.index.is_none()) {
            let query = JobListQuery {
                group: Some(self.group.to_string()),
                archived: Some(true),
                fields: Some(Field::join(&[Field::Id, Field::Index])),
                ..JobListQuery::default()
            };
            let mut pages = Box::pin(context.list_jobs::<JobRecord>(query));
            while let Some(page) = pages.try_next().await? {
                highest = page.iter().filter_map(|job| job.index).fold(highest, i64::max);
            }
        }

        for (identity, row) in jobs.identities.iter_mut().zip(rows) {
            highest = i64::saturating_add(highest, i64::from(row.index.is_none()));
            identity.index = row.index.unwrap_or(highest).unsigned_abs();
        }
        Ok(())
    }
}

/// Returns what a submission has done with a row, or `None` if the row was rejected.
pub fn action_taken(planned: Option<RowAction>, result: &SubmitResult) -> Option<RowAction> {
    match result.existed {
        _ if result.id.is_none() => None,
        Some(true) if result.outcome == Some(SubmitOutcome::Retried) => Some(RowAction::Retry),
        Some(true) => Some(RowAction::Keep),
        _ if planned == Some(RowAction::Add) => planned,
        _ => Some(RowAction::Replace),
    }
}

pub async fn compare(context: &CliContext, group: &str, versions: &[RowVersion]) -> Result<PlanResponse, CliError> {
    let send = async |rows: &[RowVersion]| {
        let request = context.request(PlanRows(group.to_owned())).body(&PlanRequest { rows: rows.to_vec() });
        request.map_call(|call| call.map_call(|call| call.sent_by_job(running_job()))).send().await
    };

    // Even a table without rows needs the facts about the batch.
    let mut chunks = versions.chunks(ROWS_PER_REQUEST);
    let mut response = send(chunks.next().unwrap_or_default()).await?;
    for chunk in chunks {
        response.rows.extend(send(chunk).await?.rows);
    }
    Ok(response)
}

/// Returns a text such as `2 replaced (lines 3, 7)`.
pub fn describe(action: &str, noun: &str, numbers: &[u64]) -> String {
    match numbers {
        [] => format!("0 {action}"),
        [number] => format!("1 {action} ({noun} {number})"),
        _ if noun == "index" => format!("{} {action} (indexes {})", numbers.len(), list_ids(numbers)),
        _ => format!("{} {action} ({noun}s {})", numbers.len(), list_ids(numbers)),
    }
}

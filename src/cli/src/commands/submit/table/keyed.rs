//! `--key`: derives each row's identity, revision and index (docs/reference/tables.md, Keys).
//!
//! A revision covers all of a row's values, because the command can read any of them from its environment. It does not
//! depend on the row's spec, so the spec of an unchanged row is never built.

use std::collections::{BTreeSet, HashMap};

use futures::TryStreamExt;
use raftq_api::{
    Field, JobRecord,
    endpoints::{JobListQuery, RowAction},
    text_digest,
};

use super::{TableJobs, jobs::KeyedRow, json_rows};
use crate::{
    commands::submit::keyed::KeyedPlan,
    context::{CliContext, running_job},
    error::CliError,
    spec_args::placeholders,
};

impl TableJobs {
    /// Fails unless these columns identify every row.
    pub fn keys_and_revisions(&self, key: &[String]) -> Result<Vec<(String, String)>, CliError> {
        let key: BTreeSet<&str> = key.iter().map(|name| name.trim()).collect();
        let columns = &self.table.columns;
        if let Some(name) = key.iter().find(|name| columns.iter().all(|column| column != **name)) {
            let suggestion = placeholders::suggestion(name, columns);
            return Err(CliError::usage(format!("invalid --key: the table has no column `{name}`{suggestion}")));
        }

        let command = self.command_digest();
        let mut lines = HashMap::with_capacity(self.count());
        let mut versions = Vec::with_capacity(self.count());
        for row in &self.table.rows {
            let invalid = |cause: &str| CliError::usage(format!("line {}: {cause}; nothing was submitted", row.line));
            let values = self.table.values(row);
            let identity: Vec<&str> = key.iter().map(|name| values.get(name).copied().unwrap_or_default()).collect();
            if identity.iter().all(|value| value.trim().is_empty()) {
                return Err(invalid("the row's key is empty"));
            }

            versions.push((text_digest(&identity), text_digest(&(&command, &values))));
            if let Some(first) = lines.insert(identity, row.line) {
                return Err(invalid(&format!(
                    "line {first} has the same key, so remove a row or add a column to --key"
                )));
            }
        }
        Ok(versions)
    }

    /// Returns what people call a row: its values in the columns of `--key`, in that order.
    pub fn key_name(&self, position: usize, key: &[String]) -> String {
        let values = self.table.values(&self.table.rows[position]);
        key.iter().map(|name| values.get(name.trim()).copied().unwrap_or_default()).collect::<Vec<_>>().join(",")
    }

    /// Gives the rows their keys and indexes, and decides which of them need not be sent.
    pub async fn follow(&mut self, context: &CliContext, plan: &KeyedPlan, new_batch: bool) -> Result<(), CliError> {
        // A new row gets an index that no job of the group has had, so that it overwrites no other row's files.
        let mut highest = match plan.highest_index_of_run {
            None if plan.rows.iter().any(|row| row.index.is_none()) => self.highest_index(context).await?,
            highest => highest.unwrap_or(0),
        };
        for (identity, row) in self.identities.iter_mut().zip(&plan.rows) {
            highest = i64::saturating_add(highest, i64::from(row.index.is_none()));
            identity.index = row.index.unwrap_or(highest).unsigned_abs();
        }

        // The comparison covers neither `depends`, nor other groups, nor the batches that a running job passes on.
        let spec = &self.template.spec;
        let continues_batch = !new_batch && plan.new_batches.is_empty();
        let can_skip = continues_batch && spec.depends.is_empty() && spec.groups.len() == 1 && running_job().is_none();
        for (position, row) in plan.rows.iter().enumerate() {
            // The first row is always sent, so that the batch stays open for the script's next submission.
            let is_done = can_skip && position > 0 && row.action == RowAction::Keep && row.settled == Some(true);
            let is_done = is_done && plan.files().is_recorded(position);
            self.keyed.push(KeyedRow { unique: row.unique.clone(), finished_job: row.id.filter(|_| is_done) });
        }
        Ok(())
    }

    /// Returns the columns in which a row differs from the parameters of its earlier job.
    pub fn changed_columns(&self, position: usize, params: &str) -> Vec<String> {
        let Ok(earlier) = json_rows::parse(params) else { return Vec::new() };
        let old = earlier.rows.first().map_or_default(|row| earlier.values(row));
        let new = self.table.values(&self.table.rows[position]);

        let columns: BTreeSet<&str> = old.keys().chain(new.keys()).copied().collect();
        columns.into_iter().filter(|column| old.get(column) != new.get(column)).map(str::to_owned).collect()
    }

    async fn highest_index(&self, context: &CliContext) -> Result<i64, CliError> {
        let query = JobListQuery {
            group: self.template.spec.groups.first().map(ToString::to_string),
            archived: Some(true),
            fields: Some(Field::join(&[Field::Id, Field::Index])),
            ..JobListQuery::default()
        };

        let mut highest = 0;
        let mut pages = Box::pin(context.list_jobs::<JobRecord>(query));
        while let Some(page) = pages.try_next().await? {
            highest = page.iter().filter_map(|job| job.index).fold(highest, i64::max);
        }
        Ok(highest)
    }
}

//! `--key`: derives each row's identity and revision (docs/reference/tables.md, Keyed tables).
//!
//! A revision covers all of a row's values, because the command can read any of them from its environment. It does not
//! depend on the row's spec, so the spec of an unchanged row is never built.

use std::collections::{BTreeSet, HashMap};

use raftq_api::{endpoints::RowVersion, text_digest};

use super::TableJobs;
use crate::{error::CliError, spec_args::placeholders};

#[derive(Clone, Debug, Default, clap::Args)]
pub struct KeyArgs {
    /// Identify the table's rows by these columns, such as `sample,lane`. An unchanged row keeps its job, and a changed
    /// row replaces the group's job with the same key. With --file, `--key as` identifies jobs by their names.
    /// Implies --once [default: none]
    #[arg(
        help_heading = "Multiple jobs",
        long,
        value_name = "COLUMNS",
        value_delimiter = ',',
        requires = "many",
        conflicts_with_all = ["commands", "array", "on_conflict", "debounce", "until_start"]
    )]
    pub key: Vec<String>,
    /// Treat the table as complete: remove the group's other rows from the batch, and stop their jobs
    // clap waives a requirement that conflicts with another flag, so the conflicts of --key are repeated here.
    #[arg(
        help_heading = "Multiple jobs",
        long,
        requires = "key",
        conflicts_with_all = ["file", "commands", "array", "on_conflict", "debounce", "until_start"]
    )]
    pub prune: bool,
}

impl KeyArgs {
    pub fn is_keyed(&self) -> bool {
        !self.key.is_empty()
    }
}

impl TableJobs {
    /// Fails unless these columns identify every row.
    pub(super) fn keyed_versions(&self, key: &[String]) -> Result<Vec<RowVersion>, CliError> {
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

            let revision = Some(text_digest(&(&command, &values)));
            versions.push(RowVersion { key: text_digest(&identity).into(), revision, ..RowVersion::default() });
            if let Some(first) = lines.insert(identity, row.line) {
                return Err(invalid(&format!(
                    "line {first} has the same key, so remove a row or add a column to --key"
                )));
            }
        }
        Ok(versions)
    }
}

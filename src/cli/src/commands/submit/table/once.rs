//! `--once` without a key: lets a row keep the index of its job (docs/reference/tables.md, Without a key).
//!
//! Numbering the rows again would make a new row overwrite the files of an old row that does not run again.

use std::collections::{BTreeSet, HashMap};

use futures::TryStreamExt;
use raftq_api::{Field, endpoints::JobListQuery, json::big_numbers};

use super::{TableJobs, json_rows};
use crate::{
    commands::submit::session_keys,
    context::CliContext,
    error::CliError,
    parse::selector::{Members, SelectorArgs},
    requests::job_json::JobJson,
};

impl TableJobs {
    /// Gives the rows the indexes and keys that they had before. Changes nothing in the cluster.
    pub async fn find_earlier_jobs(&mut self, context: &CliContext) -> Result<(), CliError> {
        let group = self.template.spec.groups.first().map(ToString::to_string);
        let selection = SelectorArgs { group, ..SelectorArgs::default() }.with_members(Members::Batch);
        let fields = Some(Field::join(&[Field::Id, Field::Index, Field::Params]));
        let members: Vec<JobJson> =
            context.list_jobs(JobListQuery { fields, ..selection.properties() }).try_concat().await?;

        self.keep_indexes(&members);
        self.session_keys = session_keys::in_use(context, self.possible_session_keys()).await?;
        Ok(())
    }

    /// A table that has no row in common with the members keeps its row numbers.
    pub(super) fn keep_indexes(&mut self, members: &[JobJson]) {
        let rows = members.iter().filter(|job| job.raw["params"].is_object());
        let (indexes, lines): (Vec<u64>, Vec<String>) =
            rows.filter_map(|job| Some((u64::try_from(job.index?).ok()?, job.raw["params"].to_string()))).unzip();
        // Parameters that no table can have come from an application.
        let Ok(stored) = json_rows::parse(&big_numbers::restore_numbers(lines.join("\n"))) else { return };

        let mut earlier: HashMap<_, BTreeSet<u64>> = HashMap::new();
        for (row, index) in stored.rows.iter().zip(&indexes) {
            earlier.entry(stored.values(row)).or_default().insert(*index);
        }

        let rows = self.table.rows.iter();
        let kept: Vec<Option<u64>> = rows.map(|row| earlier.get_mut(&self.table.values(row))?.pop_first()).collect();
        if kept.iter().all(Option::is_none) {
            return;
        }

        let mut highest = indexes.into_iter().max().unwrap_or(0);
        for (identity, kept) in self.identities.iter_mut().zip(kept) {
            highest += u64::from(kept.is_none());
            identity.index = kept.unwrap_or(highest);
        }
    }
}

//! Selects the jobs of a command, by id or by properties.

use std::collections::HashSet;

use raftq_api::{JobStatus, endpoints::JobListQuery, statuses_meant};
use raftq_types::job::Status;

use super::units::IdRange;

/// The help heading. Each flag sets the heading individually, because a struct-level heading would also apply to the
/// command's own flags that follow.
const HELP_HEADING: &str = "Job selection";

const ON_HOLD: &str = "on-hold";

/// The selection that `raftq list` and the bulk commands share.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct SelectorArgs {
    /// Job IDs or ranges, such as `17 20-29`
    #[arg(value_name = "ID")]
    pub ids: Vec<IdRange>,
    /// Select jobs by status, separated by commas: waiting, running, succeeded, failed (including jobs on hold),
    /// on-hold or canceled. The API statuses queued, delayed, blocked, buried, reserved, canceling, success and error
    /// also work
    #[arg(help_heading = HELP_HEADING, long, value_name = "STATUS,...", hide_possible_values = true)]
    pub status: Option<String>,
    /// Select jobs in this queue
    #[arg(help_heading = HELP_HEADING, long, short)]
    pub queue: Option<String>,
    /// Select jobs in this group
    #[arg(help_heading = HELP_HEADING, long, short)]
    pub group: Option<String>,
    /// Select jobs with this name
    #[arg(help_heading = HELP_HEADING, long, short)]
    pub name: Option<String>,
    /// Select jobs that this worker has claimed
    #[arg(help_heading = HELP_HEADING, long)]
    pub worker: Option<String>,
    /// Select jobs with this unique key
    #[arg(help_heading = HELP_HEADING, long, value_name = "KEY")]
    pub unique: Option<String>,
    /// Select jobs that match an expression, such as `priority < 0 and name =~ "night"`. See `raftq list --help` for
    /// the syntax
    #[arg(help_heading = HELP_HEADING, long, value_name = "EXPRESSION")]
    pub filter: Option<String>,
}

impl SelectorArgs {
    /// The flags that select jobs by their properties.
    pub const PROPERTIES: [&str; 7] = ["status", "queue", "group", "name", "worker", "unique", "filter"];

    /// Returns the IDs without duplicates.
    pub fn ids(&self) -> Vec<u64> {
        let mut seen = HashSet::new();
        self.ids.iter().flat_map(|ids| ids.iter()).filter(|id| seen.insert(*id)).collect()
    }

    /// Whether jobs are selected by properties and not by id.
    pub fn is_by_property(&self) -> bool {
        self.property_count() > 0
    }

    /// Splits the IDs into comma-separated chunks of at most `most`. Returns a single `None` if there are no IDs.
    pub fn id_chunks(&self, most: usize) -> Vec<Option<String>> {
        match &*self.ids() {
            [] => vec![None],
            ids => ids.chunks(most).map(|ids| Some(join_ids(ids))).collect(),
        }
    }

    /// Returns the number of properties that the selection restricts.
    pub fn property_count(&self) -> usize {
        let Self { status, queue, group, name, worker, unique, filter, ids: _ } = self;
        [status, queue, group, name, worker, unique, filter].into_iter().flatten().count()
    }

    /// Returns the query for the selected properties, without the IDs.
    pub fn properties(&self) -> JobListQuery {
        let Self { status, queue, group, name, worker, unique, filter, ids: _ } = self.clone().with_api_statuses();
        JobListQuery { status, queue, group, name, worker, unique, filter, ..JobListQuery::default() }
    }

    /// Returns this selection with other statuses.
    pub fn with_statuses(&self, statuses: &[JobStatus]) -> Self {
        Self { status: Some(JobStatus::join(statuses)), ..self.clone() }
    }

    /// Translates `on-hold`. In the API, jobs on hold share the status `buried` with failed jobs.
    fn with_api_statuses(self) -> Self {
        let words: Vec<&str> = self.status.iter().flat_map(|status| status.split(',')).collect();
        if !words.contains(&ON_HOLD) {
            return self;
        }
        let includes_failed = words.iter().any(|word| statuses_meant(word).contains(&Status::Buried));
        let statuses: Vec<&str> =
            words.iter().map(|&word| if word == ON_HOLD { Status::Buried.name() } else { word }).collect();
        let status = Some(statuses.join(","));
        Self { status, ..self }.and_filter((!includes_failed).then(|| "not (suspended = failed)".to_owned()))
    }

    /// Narrows the selection to the jobs that also match all of `conditions`.
    pub fn and_filter(self, conditions: impl IntoIterator<Item = String>) -> Self {
        let existing = self.filter.iter().map(|filter| format!("({filter})"));
        let conditions: Vec<String> = existing.chain(conditions).collect();
        Self { filter: (!conditions.is_empty()).then(|| conditions.join(" and ")), ..self }
    }

    /// Returns the query for the whole selection.
    pub fn query(&self) -> JobListQuery {
        let ids = (!self.ids.is_empty()).then(|| join_ids(&self.ids()));
        JobListQuery { ids, ..self.properties() }
    }
}

/// Returns the `ids` parameter that selects these jobs.
pub fn join_ids<'a>(ids: impl IntoIterator<Item = &'a u64>) -> String {
    ids.into_iter().map(u64::to_string).collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn duplicate_ids_are_deduplicated() {
        let ids = ["5", "3-6", "5"].map(|ids| ids.parse().expect("ids")).to_vec();
        let selection = SelectorArgs { ids, ..SelectorArgs::default() };
        assert_eq!(selection.ids(), [5, 3, 4, 6]);
        assert_eq!(selection.id_chunks(3), [Some("5,3,4".to_owned()), Some("6".to_owned())]);
        assert_eq!(SelectorArgs::default().id_chunks(3), [None]);
    }
}

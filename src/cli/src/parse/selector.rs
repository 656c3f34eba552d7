//! Selects the jobs of a command, by id or by properties.

use std::collections::HashSet;

use raftq_api::{JobState, JobStatus, endpoints::JobListQuery, statuses_meant};

use super::units::{self, IdRange};

/// The help heading. Each flag sets the heading individually, because a struct-level heading would also apply to the
/// command's own flags that follow.
const HELP_HEADING: &str = "Job selection";

/// The selection that all commands for jobs share.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct SelectorArgs {
    /// Job IDs or ranges, such as `17 20-29`
    #[arg(value_name = "ID")]
    pub ids: Vec<IdRange>,
    /// Select jobs by state, separated by commas: waiting, scheduled, retrying, running, succeeded, failed, on-hold or
    /// canceled
    #[arg(help_heading = HELP_HEADING, long, value_name = "STATE,...", value_delimiter = ',')]
    #[arg(value_parser = parse_state)]
    pub state: Vec<JobState>,
    /// Select jobs in this queue
    #[arg(help_heading = HELP_HEADING, long, short)]
    pub queue: Option<String>,
    /// Select jobs in this group
    #[arg(help_heading = HELP_HEADING, long, short)]
    pub group: Option<String>,
    /// Select jobs with this name
    #[arg(help_heading = HELP_HEADING, long, short)]
    pub name: Option<String>,
    /// Select jobs by the key from `raftq submit --key`. A row's key is its values, such as `small,0.1`
    #[arg(help_heading = HELP_HEADING, long, value_name = "KEY", value_parser = parse_text)]
    pub key: Option<String>,
    /// Select the jobs of an array or a sweep by index, such as `1-5,7`
    #[arg(help_heading = HELP_HEADING, long, value_name = "INDEXES", value_parser = parse_indexes)]
    pub index: Option<String>,
    /// Select jobs that run on behalf of this tenant
    #[arg(help_heading = HELP_HEADING, long, value_name = "NAME", value_parser = parse_text)]
    pub tenant: Option<String>,
    /// Select jobs that contain all of these words, for example in their name, command or arguments
    #[arg(help_heading = HELP_HEADING, long, value_name = "WORDS", value_parser = parse_text)]
    #[arg(allow_hyphen_values = true)]
    pub search: Option<String>,
    /// Select jobs that this worker holds. With --state, also those that it ran last
    #[arg(help_heading = HELP_HEADING, long)]
    pub worker: Option<String>,
    /// Select jobs with this unique key
    #[arg(help_heading = HELP_HEADING, long, value_name = "KEY")]
    pub unique: Option<String>,
    /// Select jobs that match an expression, such as `priority < 0 and name =~ "night"`. See `raftq list --help` for
    /// the syntax
    #[arg(help_heading = HELP_HEADING, long, value_name = "EXPRESSION")]
    pub filter: Option<String>,
    /// Select unfinished jobs and jobs that finished since this time, including archived jobs. Accepts values such as
    /// today, yesterday, 06:10, 2h or 2026-12-24 [default: no limit]
    #[arg(help_heading = HELP_HEADING, long, value_name = "TIME", value_parser = units::parse_since)]
    pub since: Option<u64>,
    /// Select jobs submitted up to this time. Accepts the same values as --since [default: no limit]
    #[arg(help_heading = HELP_HEADING, long, value_name = "TIME", value_parser = units::parse_until)]
    pub until: Option<u64>,
    /// Include archived jobs
    #[arg(help_heading = HELP_HEADING, long)]
    pub archived: bool,
    /// The API statuses to which a command has narrowed the selection.
    #[arg(skip)]
    pub status: Option<String>,
    #[arg(skip)]
    pub period: Period,
    /// Only for commands that read jobs.
    #[arg(skip)]
    pub members: Option<Members>,
}

/// What must lie between `--since` and `--until`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Period {
    /// Any part of the job's life.
    #[default]
    Lifetime,
    /// The job's failure, for `retry`.
    Failure,
}

/// The members that `--group` selects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Members {
    /// The current jobs of the current batch.
    Batch,
    /// The current jobs of all batches.
    Current,
    /// Also the jobs that were replaced.
    All,
}

impl Members {
    fn name(self) -> &'static str {
        match self {
            Self::Batch => "batch",
            Self::Current => "current",
            Self::All => "all",
        }
    }
}

/// Lists the flags whose text becomes a query parameter, as `flag => parameter`.
macro_rules! text_properties {
    ($($flag:ident => $parameter:ident,)*) => {
        impl SelectorArgs {
            /// The flags that select jobs by their properties.
            pub const PROPERTIES: [&str; 13] = ["state", $(stringify!($flag),)* "since", "until"];

            /// Returns the values in the order of [`Self::PROPERTIES`].
            fn property_values(&self) -> [Option<String>; 13] {
                // Without `..`, the compiler rejects a new field that is neither in the list nor handled here.
                let Self { $($flag,)* since, until, state: _, status: _, ids: _, archived: _, period: _, members: _ } = self;
                let [since, until] = [*since, *until].map(|time| time.map(|at| at.to_string()));
                [self.state_names(), $($flag.clone(),)* since, until]
            }

            fn into_text_query(self) -> JobListQuery {
                JobListQuery { status: self.status, $($parameter: self.$flag,)* ..JobListQuery::default() }
            }
        }
    };
}

text_properties! {
    queue => queue,
    group => group,
    name => name,
    key => key,
    index => index,
    tenant => tenant,
    search => words,
    worker => worker,
    unique => unique,
    filter => filter,
}

impl SelectorArgs {
    /// Returns the IDs without duplicates.
    pub fn ids(&self) -> Vec<u64> {
        let mut seen = HashSet::new();
        self.ids.iter().flat_map(|ids| ids.iter()).filter(|id| seen.insert(*id)).collect()
    }

    /// Whether jobs are selected by properties and not by id.
    pub fn is_by_property(&self) -> bool {
        self.property_count() > 0
    }

    /// Splits the IDs into comma-separated chunks of at most `chunk_size`. Returns a single `None` if there are no IDs.
    pub fn id_chunks(&self, chunk_size: usize) -> Vec<Option<String>> {
        match &*self.ids() {
            [] => vec![None],
            ids => ids.chunks(chunk_size).map(|ids| Some(join_ids(ids))).collect(),
        }
    }

    /// Returns the number of properties that the selection restricts.
    pub fn property_count(&self) -> usize {
        self.flags().count() + usize::from(self.status.is_some())
    }

    /// Returns whether the selection specifies states or statuses, so that no default applies.
    pub fn restricts_state(&self) -> bool {
        !self.state.is_empty() || self.status.is_some()
    }

    /// Returns the arguments that repeat this selection in another command.
    pub fn arguments(&self) -> Vec<String> {
        // As a separate word, a value with a leading hyphen would be parsed as a flag.
        let flags = self.flags().flat_map(|(name, value)| {
            if value.starts_with('-') { vec![format!("--{name}={value}")] } else { vec![format!("--{name}"), value] }
        });
        let archived = self.archived.then(|| "--archived".to_owned());
        self.ids.iter().map(IdRange::to_string).chain(flags).chain(archived).collect()
    }

    /// Returns the name and value of each property flag that is set.
    pub fn flags(&self) -> impl Iterator<Item = (&'static str, String)> {
        Self::PROPERTIES.into_iter().zip(self.property_values()).filter_map(|(name, value)| Some((name, value?)))
    }

    fn state_names(&self) -> Option<String> {
        (!self.state.is_empty()).then(|| self.state.iter().map(|state| state.name()).collect::<Vec<_>>().join(","))
    }

    /// Returns the query for the selected properties, without the IDs.
    pub fn properties(&self) -> JobListQuery {
        JobListQuery {
            state: self.state_names(),
            members: self.members.map(|members| members.name().to_owned()),
            // A batch includes its archived members.
            archived: (self.includes_archived() || self.members == Some(Members::Batch)).then_some(true),
            ..self.clone().with_period_as_filter().into_text_query()
        }
    }

    /// A period can reach further back than the jobs that are not archived.
    pub fn includes_archived(&self) -> bool {
        self.archived || (self.since.is_some() && self.period == Period::Lifetime)
    }

    /// Makes `--group` select these members.
    pub fn with_members(&self, members: Members) -> Self {
        Self { members: self.group.is_some().then_some(members), ..self.clone() }
    }

    /// Returns this selection with other statuses.
    pub fn with_statuses(&self, statuses: &[JobStatus]) -> Self {
        Self { status: Some(JobStatus::join(statuses)), ..self.clone() }
    }

    fn with_period_as_filter(self) -> Self {
        let (since, until) = match self.period {
            Period::Lifetime => (
                self.since.map(|at| format!("not (ended_at < {at} or status = buried and changed_at < {at})")),
                self.until.map(|at| format!("received_at < {at}")),
            ),
            Period::Failure => {
                (self.since.map(|at| format!("ended_at >= {at}")), self.until.map(|at| format!("ended_at < {at}")))
            }
        };

        // Without a period, the filter stays as typed, so that the positions in a syntax error match.
        if since.is_none() && until.is_none() { self } else { self.and_filter(since.into_iter().chain(until)) }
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

pub fn parse_state(text: &str) -> Result<JobState, String> {
    JobState::parse(text.trim()).ok_or_else(|| {
        let hint =
            if statuses_meant(text).is_empty() { "" } else { "; for an API status, use `--filter 'status = STATUS'`" };
        format!("invalid state '{text}': expected one of {}{hint}", state_words())
    })
}

/// Leaves the syntax to the cluster, but accepts the spaces in `1, 2`.
pub fn parse_indexes(text: &str) -> Result<String, String> {
    parse_text(&text.split(',').map(str::trim).collect::<Vec<_>>().join(","))
}

/// Rejects a blank value, such as an unset shell variable, which could otherwise select every job.
fn parse_text(text: &str) -> Result<String, String> {
    if text.trim().is_empty() { Err("expected a value that is not blank".to_owned()) } else { Ok(text.to_owned()) }
}

fn state_words() -> String {
    JobState::ALL.map(|state| state.name().replace('_', "-")).join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parse_selector_with_wrong_flag_or_blank_value_is_rejected() {
        assert!(parse_state("buried").unwrap_err().contains("--filter"));
        assert!(parse_text(" ").is_err());
        assert!(parse_indexes("").is_err());
    }

    #[test]
    fn arguments_repeat_the_selection() {
        let state = vec![JobState::Failed, JobState::OnHold];
        let search = Some("-x".to_owned());
        let selection = SelectorArgs { ids: vec![IdRange::single(7)], state, search, ..SelectorArgs::default() };
        assert_eq!(selection.arguments(), ["7", "--state", "failed,on_hold", "--search=-x"]);
    }

    #[test]
    fn duplicate_ids_are_deduplicated() {
        let ids = ["5", "3-6", "5"].map(|ids| ids.parse().unwrap()).to_vec();
        let selection = SelectorArgs { ids, ..SelectorArgs::default() };
        assert_eq!(selection.ids(), [5, 3, 4, 6]);
        assert_eq!(selection.id_chunks(3), [Some("5,3,4".to_owned()), Some("6".to_owned())]);
        assert_eq!(SelectorArgs::default().id_chunks(3), [None]);
    }
}

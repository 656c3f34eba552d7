//! Parses the conditions that lists, bulk requests and failure groups share.

use std::{collections::BTreeSet, ops::RangeInclusive};

use raftq_api::{Filter, Times, Words, statuses_meant};
use raftq_core::rows::search::SearchTerm;
use raftq_types::{
    ids::JobId,
    job::{JobState, Status},
    refusal::Refusal,
};

use super::{JobSelector, MemberScope};

/// Each job is compared with each range.
const INDEX_RANGES_MAX: usize = 1_000;
const SAMPLED_INDEXES_MAX: usize = 200;

/// The conditions as text. A listing's query string and `select` of a bulk call have the same names.
#[derive(Clone, Debug, Default, serde::Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct SelectorParams {
    pub ids: Option<String>,
    pub among: Option<String>,
    pub state: Option<String>,
    pub status: Option<String>,
    pub queue: Option<String>,
    pub group: Option<String>,
    pub members: Option<String>,
    pub name: Option<String>,
    pub tenant: Option<String>,
    pub index: Option<String>,
    pub worker: Option<String>,
    pub unique: Option<String>,
    pub key: Option<String>,
    pub words: Option<String>,
    pub search: Option<String>,
    pub filter: Option<String>,
    pub archived: Option<bool>,
    pub unclaimed: Option<bool>,
}

/// The sweep indexes that `1-5,7,10-50:10` selects, as ranges with their steps.
#[derive(Clone, Debug)]
pub struct IndexSet(Vec<(RangeInclusive<i64>, u64)>);

impl SelectorParams {
    pub fn parse(mut self, times: Times<'_>) -> Result<JobSelector, Refusal> {
        self.resolve_search(times)?;

        let mut statuses = self.status.as_deref().map(parse_statuses).transpose()?.unwrap_or_default();
        if self.unclaimed == Some(true) {
            statuses = if statuses.is_empty() || statuses.contains(&Status::Queued) {
                BTreeSet::from([Status::Queued])
            } else {
                return Err(Refusal::invalid(
                    "unclaimed",
                    "cannot be combined with a status other than queued; omit `status`",
                ));
            };
        }

        let member_scope = self.members.as_deref().map(MemberScope::parse).transpose()?;
        if member_scope.is_some_and(|scope| scope != MemberScope::Current) && self.group.is_none() {
            return Err(Refusal::invalid("members", "requires `group`"));
        }

        Ok(JobSelector {
            includes_past_leases: self.state.is_some() || !statuses.is_empty(),
            member_scope,
            only_current: member_scope.is_some() && self.group.is_none(),
            states: self.state.as_deref().map(parse_states).transpose()?.unwrap_or_default(),
            statuses,
            queue: self.queue,
            group: self.group,
            name: self.name,
            tenant: self.tenant,
            indexes: self.index.as_deref().map(IndexSet::parse).transpose()?,
            worker: self.worker,
            unique: self.unique,
            key: self.key,
            words: self.words.as_deref().map(parse_words).transpose()?,
            filter: self.filter.as_deref().map(|text| parse_filter(text, times)).transpose()?,
            // Archiving never changes which jobs make up a batch.
            archived: self.archived.unwrap_or(member_scope == Some(MemberScope::Batch)),
            ..JobSelector::default()
        })
    }

    /// Adds `search` to the filter or to the words. Each part is parsed alone first, so that an error refers to the text
    /// as it was typed.
    fn resolve_search(&mut self, times: Times<'_>) -> Result<(), Refusal> {
        let Some(search) = self.search.take() else { return Ok(()) };
        if !Filter::is_meant_by(&search) {
            Words::parse(&search).map_err(|message| Refusal::invalid("search", message))?;
            self.words = Some(format!("{search} {}", self.words.as_deref().unwrap_or_default()));
            return Ok(());
        }

        Filter::parse_at(&search, times).map_err(|message| Refusal::invalid("search", message))?;
        self.filter = Some(match &self.filter {
            Some(filter) => parse_filter(filter, times).map(|_| format!("({search}) and ({filter})"))?,
            None => search,
        });
        Ok(())
    }
}

impl IndexSet {
    fn parse(text: &str) -> Result<Self, Refusal> {
        let ranges: Option<Vec<_>> = items(text).map(parse_index_range).collect();
        let expected = format!("expected 1 to {INDEX_RANGES_MAX} indexes or ascending ranges, such as 1-5,7,10-50:10");
        let ranges = ranges.filter(|ranges| (1..=INDEX_RANGES_MAX).contains(&ranges.len()));
        ranges.map(Self).ok_or_else(|| Refusal::invalid("index", expected))
    }

    /// Returns the search terms that cover these indexes, unless a scan is cheaper.
    pub fn terms(&self) -> Option<Vec<SearchTerm>> {
        let stride = SearchTerm::INDEXES_PER_TERM as usize;
        let samples = self.0.iter().flat_map(|(range, _)| range.clone().step_by(stride).chain([*range.end()]));
        let samples: Vec<i64> = samples.take(SAMPLED_INDEXES_MAX + 1).collect();
        let terms: BTreeSet<_> = samples.iter().copied().map(SearchTerm::index).collect();
        (samples.len() <= SAMPLED_INDEXES_MAX).then(|| terms.into_iter().collect())
    }

    pub fn contains(&self, index: i64) -> bool {
        self.0
            .iter()
            .any(|(range, step)| range.contains(&index) && index.abs_diff(*range.start()).is_multiple_of(*step))
    }
}

/// Parses `17,18`.
pub fn parse_ids(text: &str) -> Result<Vec<JobId>, Refusal> {
    let parse =
        |id: &str| id.parse().map(JobId).map_err(|_| Refusal::invalid("ids", "expected job IDs separated by commas"));
    items(text).map(parse).collect()
}

fn items(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim).filter(|item| !item.is_empty())
}

fn parse_index_range(text: &str) -> Option<(RangeInclusive<i64>, u64)> {
    if let Ok(index) = text.parse() {
        return Some((index..=index, 1));
    }
    let (range, step) = text.split_once(':').unwrap_or((text, "1"));
    // The first character can be a minus sign.
    let (first, last) = range.split_at(range.get(1..)?.find('-')? + 1);
    let range = first.parse().ok()?..=last[1..].parse().ok()?;
    let step = step.parse().ok()?;
    (!range.is_empty() && step > 0).then_some((range, step))
}

fn parse_filter(text: &str, times: Times<'_>) -> Result<Filter, Refusal> {
    Filter::parse_at(text, times).map_err(|message| Refusal::invalid("filter", message))
}

fn parse_words(text: &str) -> Result<Words, Refusal> {
    Words::parse(text).map_err(|message| Refusal::invalid("words", message))
}

/// Parses a list of statuses. An empty list is rejected, so that a client that sends one by mistake does not list or
/// cancel all jobs.
fn parse_statuses(names: &str) -> Result<BTreeSet<Status>, Refusal> {
    let parse = |name: &str| {
        let known: Vec<_> = Status::ALL.iter().map(|status| status.name()).collect();
        let message = match JobState::parse(name) {
            Some(state) => format!("unknown status '{name}': select it with state={}", state.name()),
            None => format!("unknown status '{name}': expected one of {}, failed", known.join(", ")),
        };
        Some(statuses_meant(name))
            .filter(|statuses| !statuses.is_empty())
            .ok_or_else(|| Refusal::invalid("status", message))
    };
    let statuses: BTreeSet<_> = items(names).map(parse).collect::<Result<Vec<_>, _>>()?.into_iter().flatten().collect();
    if statuses.is_empty() {
        return Err(Refusal::invalid("status", "expected at least one status; omit it to match every status"));
    }
    Ok(statuses)
}

/// Like [`parse_statuses`], for states.
fn parse_states(names: &str) -> Result<Vec<JobState>, Refusal> {
    let parse = |name: &str| {
        JobState::parse(name).ok_or_else(|| {
            let known = JobState::ALL.map(JobState::name).join(", ");
            Refusal::invalid("state", format!("unknown state '{name}': expected one of {known}"))
        })
    };
    let states: Vec<JobState> = items(names).map(parse).collect::<Result<_, _>>()?;
    if states.is_empty() {
        return Err(Refusal::invalid("state", "expected at least one state; omit it to match every state"));
    }
    Ok(JobState::ALL.into_iter().filter(|state| states.contains(state)).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn index_set_contains_listed_indexes_and_steps() {
        let set = IndexSet::parse("1-3, 7,10-35:10,-9--8,-5").unwrap();
        assert_eq!((-20..50).filter(|at| set.contains(*at)).collect::<Vec<_>>(), [-9, -8, -5, 1, 2, 3, 7, 10, 20, 30]);
        assert!(IndexSet::parse(&format!("{}-{}", i64::MIN, i64::MAX)).unwrap().contains(i64::MAX));
        for text in ["", ",", "5-1", "1-", "-", "1:100", "1-5:0", "é-2", "1.5", "1-2-3"] {
            assert!(IndexSet::parse(text).is_err(), "{text}");
        }
    }
}

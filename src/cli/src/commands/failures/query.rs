//! Translates a selection for `GET /v1/failures`, which takes the less common selectors only as a filter.

use std::collections::BTreeSet;

use raftq_api::{
    Field, JobRecord,
    endpoints::{FailuresQuery, JobListQuery},
    statuses_meant,
};

use crate::{
    context::CliContext,
    error::CliError,
    parse::{selector::SelectorArgs, units::IdRange},
    requests::pagination::PAGE_MAX,
};

/// Adds the latest continuations of the listed jobs, because a workflow's failure is that of its last job.
pub async fn with_continuations(context: &CliContext, mut selection: SelectorArgs) -> Result<SelectorArgs, CliError> {
    let mut latest = BTreeSet::new();
    for ids in selection.id_chunks(PAGE_MAX).into_iter().flatten() {
        let fields = Some(Field::join(&[Field::Id, Field::LatestContinuation]));
        let query = JobListQuery { ids: Some(ids), fields, ..JobListQuery::default() };
        match context.read_job_page::<JobRecord>(&query).await {
            Ok(page) => latest.extend(page.jobs.iter().filter_map(|job| job.latest_continuation).map(|id| id.0)),
            // The report itself meets any rejection.
            Err(failure) if failure.rejection().is_some() => break,
            Err(failure) => return Err(failure),
        }
    }

    latest.retain(|id| !selection.ids.iter().any(|ids| ids.iter().contains(id)));
    selection.ids.extend(IdRange::covering(&latest));
    Ok(selection)
}

pub fn for_selection(selection: &SelectorArgs) -> FailuresQuery {
    let query = selection.properties();
    let ids = selection.ids.iter().map(|ids| format!("id >= {} and id <= {}", ids.iter().start(), ids.iter().end()));
    let ids = ids.collect::<Vec<_>>().join(" or ");
    let statuses = query.status.iter().flat_map(|words| words.split(',')).flat_map(|word| statuses_meant(word.trim()));
    let statuses = statuses.map(raftq_types::job::Status::name).collect::<Vec<_>>().join(", ");

    let conditions = [
        (!ids.is_empty()).then(|| format!("({ids})")),
        (!statuses.is_empty()).then(|| format!("status in ({statuses})")),
        query.state.map(|states| format!("state in ({states})")),
        query.worker.map(|worker| format!("worker = {}", quote(&worker))),
        query.key.map(|key| format!("key = {}", quote(&key))),
        query.unique.map(|key| format!("unique = {}", quote(&key))),
    ];
    let mut conditions = conditions.into_iter().flatten().peekable();

    // A filter that stands alone stays as typed, so that the positions in a syntax error match.
    let filter = match conditions.peek() {
        None => query.filter,
        Some(_) => SelectorArgs { filter: query.filter, ..SelectorArgs::default() }.and_filter(conditions).filter,
    };

    FailuresQuery {
        queue: query.queue,
        group: query.group,
        name: query.name,
        tenant: query.tenant,
        words: query.words,
        archived: query.archived,
        index: query.index,
        filter,
        ..FailuresQuery::default()
    }
}

/// In a filter's string, only quotes and backslashes need escaping.
fn quote(text: &str) -> String {
    format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""))
}

#[cfg(test)]
mod tests {
    use raftq_api::{Filter, JobState};
    use serde_json::json;

    use super::*;

    #[test]
    fn translate_selection_without_parameters_builds_an_equivalent_filter() {
        let selection = SelectorArgs {
            ids: vec!["3-5".parse().unwrap(), "9".parse().unwrap()],
            state: vec![JobState::Failed, JobState::Retrying],
            unique: Some(r#"a"\"#.to_owned()),
            ..SelectorArgs::default()
        };
        let filter = Filter::parse(&for_selection(&selection).filter.unwrap()).unwrap();
        let fits = |id: u64, state: &str| filter.fits(&json!({ "id": id, "state": state, "unique": r#"a"\"# }));
        assert_eq!(
            [fits(5, "failed"), fits(9, "retrying"), fits(6, "failed"), fits(5, "running")],
            [true, true, false, false]
        );
    }
}

//! Reads failure groups and their example jobs.

use futures::TryStreamExt;
use raftq_api::{
    FailureGroupView, FailuresResponse, Field,
    endpoints::{FailuresQuery, JobListQuery, ListFailures},
};

use super::{decoded::Decoded, job_json::JobJson};
use crate::{context::CliContext, error::CliError, parse::selector::join_ids};

/// The fields of each group's example job that a terminal shows.
pub const DISPLAYED_FIELDS: &[Field] =
    &[Field::Id, Field::Title, Field::Name, Field::Groups, Field::Index, Field::Params];
/// The fields of each group's example job that `raftq status` uses in a pipe, and prints with `--json`.
pub const EXAMPLE_FIELDS: &[Field] = &[
    Field::Id,
    Field::Status,
    Field::State,
    Field::Name,
    Field::ExitCode,
    Field::FailReason,
    Field::EndedAt,
    Field::ChangedAt,
    Field::Ops,
];

pub type FailureReport = Decoded<FailuresResponse>;

/// Fetches the failure groups. On a terminal, they include retrying jobs.
pub async fn fetch_groups(context: &CliContext, query: &FailuresQuery) -> Result<FailureReport, CliError> {
    let retrying = context.output.is_terminal().then_some(true).or(query.retrying);
    context.request(ListFailures).query(&FailuresQuery { retrying, ..query.clone() }).send_as().await
}

/// Fetches the example job of each group. Omits jobs that were deleted in the meantime.
pub async fn fetch_examples(
    context: &CliContext,
    groups: &[FailureGroupView],
    fields: &[Field],
) -> Result<Vec<JobJson>, CliError> {
    if groups.is_empty() {
        return Ok(Vec::new());
    }
    let mut ids: Vec<u64> = groups.iter().map(|group| group.example).collect();
    ids.sort_unstable();
    let ids = Some(join_ids(&ids));
    let fields = Some(Field::join(fields));
    let jobs =
        context.list_jobs::<JobJson>(JobListQuery { ids, fields, ..JobListQuery::default() }).try_concat().await?;
    Ok(jobs.into_iter().filter(|job| !job.missing).collect())
}

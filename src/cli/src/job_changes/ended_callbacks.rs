//! Names the callbacks that stay canceled or failed after a retry or a rerun of their group's jobs.
//!
//! The lookups are only advice, so they ignore errors and read a bounded number of pages.

use std::collections::BTreeSet;

use futures::{StreamExt, TryStreamExt};
use raftq_api::{Field, JobStatus, endpoints::JobListQuery};
use raftq_types::fail_reason::DEPENDENCY;

use crate::{
    context::CliContext,
    output::format::pluralize,
    parse::{
        selector::{SelectorArgs, join_ids},
        units::IdRange,
    },
    requests::{job_json::JobJson, pagination::PAGE_MAX},
};

const CALLBACK_PAGES_MAX: usize = 5;

/// Reads the first selected jobs that have groups and have finished as failed or canceled. Call this before the retry,
/// because a retried job no longer shows that it had finished.
pub async fn read_ended_members(context: &CliContext, selection: &SelectorArgs) -> Vec<JobJson> {
    // A retry skips finished jobs unless the selection has IDs or states.
    if selection.ids.is_empty() && !selection.restricts_state() {
        return Vec::new();
    }

    let ended = selection.clone().and_filter(["(status = error or status = canceled)".to_owned()]);
    let ids = ended.id_chunks(PAGE_MAX).into_iter().next().flatten();
    read_members(context, JobListQuery { ids, ..ended.properties() }).await
}

/// `ended` is the result of [`read_ended_members`].
pub async fn note_after_retry(context: &CliContext, ended: &[JobJson]) {
    let ids: Vec<u64> = ended.iter().map(JobJson::id).collect();
    let mut members = read_members_by_id(context, &ids).await;

    // The retry may have skipped or rejected some of the jobs.
    members.retain(|job| !has_ended_unsuccessfully(job));
    note_callbacks(context, &members).await;
}

pub async fn note_after_rerun(context: &CliContext, originals: &[u64]) {
    let mut members = read_members_by_id(context, originals).await;
    members.retain(has_ended_unsuccessfully);
    note_callbacks(context, &members).await;
}

async fn read_members_by_id(context: &CliContext, ids: &[u64]) -> Vec<JobJson> {
    if ids.is_empty() {
        return Vec::new();
    }
    let ids = Some(join_ids(&ids[..ids.len().min(PAGE_MAX)]));
    read_members(context, JobListQuery { ids, archived: Some(true), ..JobListQuery::default() }).await
}

async fn read_members(context: &CliContext, query: JobListQuery) -> Vec<JobJson> {
    let fields = Some(Field::join(&[Field::Id, Field::Status, Field::Groups]));
    let query = JobListQuery { fields, limit: Some(PAGE_MAX), ..query };
    let Ok(page) = Box::pin(context.read_job_page::<JobJson>(&query)).await else { return Vec::new() };
    page.jobs.into_iter().filter(|job| !job.typed.groups.is_empty()).collect()
}

async fn note_callbacks(context: &CliContext, members: &[JobJson]) {
    let Some(oldest) = members.iter().map(JobJson::id).min() else { return };

    // One scan finds the callbacks of any number of groups, which would not fit into a filter.
    let fields = [Field::Id, Field::Status, Field::Reasons, Field::FailReason, Field::Ops];
    let query = JobListQuery {
        after: Some(oldest.to_string()),
        status: Some(JobStatus::join(&[JobStatus::Canceled, JobStatus::Error])),
        archived: Some(true),
        filter: Some(r#"ops.depends =~ "^group:""#.to_owned()),
        fields: Some(Field::join(&fields)),
        ..JobListQuery::default()
    };
    let scan = context.list_jobs::<JobJson>(query).take(CALLBACK_PAGES_MAX).try_concat();
    let Ok(candidates) = Box::pin(scan).await else { return };

    let ids = select_callbacks(members, &candidates);
    if !ids.is_empty() {
        let ranges = IdRange::covering(&ids).iter().map(IdRange::to_string).collect::<Vec<_>>().join(" ");
        context.output.note(&format!(
            "{} of the same groups could not run: {ranges}; callbacks might belong to other batches, so retry them \
             separately with `raftq retry ID`",
            pluralize(ids.len() as u64, "callback")
        ));
    }
}

fn select_callbacks(members: &[JobJson], candidates: &[JobJson]) -> BTreeSet<u64> {
    let known: BTreeSet<u64> = members.iter().map(JobJson::id).collect();
    let targets: BTreeSet<String> =
        members.iter().flat_map(|job| &job.typed.groups).map(|group| format!("group:{group}")).collect();

    candidates
        .iter()
        .filter(|job| ended_by_dependency(job) && waits_for_any(job, &targets))
        .map(JobJson::id)
        .filter(|id| !known.contains(id))
        .collect()
}

fn waits_for_any(job: &JobJson, targets: &BTreeSet<String>) -> bool {
    let ops = job.raw["ops"].as_array().into_iter().flatten();
    let dependencies = ops.filter_map(|op| op["depends"].as_array()).flatten();
    dependencies.filter_map(|dependency| dependency[0].as_str()).any(|target| targets.contains(target))
}

fn ended_by_dependency(job: &JobJson) -> bool {
    if job.typed.status == JobStatus::Canceled {
        return job.typed.reasons.last().is_some_and(|reason| reason.source == DEPENDENCY);
    }
    job.typed.fail_reason.as_deref() == Some(DEPENDENCY)
}

fn has_ended_unsuccessfully(job: &JobJson) -> bool {
    matches!(job.typed.status, JobStatus::Canceled | JobStatus::Error)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::requests::decoded::sample;

    fn canceled_callback(id: u64, target: &str, source: &str) -> JobJson {
        let ops = json!([{ "depends": [[target, ["success"]]] }]);
        sample(json!({ "id": id, "status": "canceled", "reasons": [{ "source": source, "text": "" }], "ops": ops }))
    }

    #[test]
    fn select_callbacks_omits_other_groups_and_manual_cancels() {
        let members: [JobJson; 1] = [sample(json!({ "id": 1, "groups": ["a"] }))];
        let candidates = [
            canceled_callback(2, "group:a", DEPENDENCY),
            canceled_callback(3, "group:b", DEPENDENCY),
            canceled_callback(4, "group:a", "alice"),
        ];

        assert_eq!(select_callbacks(&members, &candidates), BTreeSet::from([2]));
    }
}

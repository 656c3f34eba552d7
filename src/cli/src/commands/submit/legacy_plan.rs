//! Plans on a cluster at feature level 14, which knows only the rows of tables, and compares each row alone.

use std::{collections::HashSet, sync::Arc};

use raftq_api::{
    Depends, FinalStatuses, JobRef, JobState,
    endpoints::{ExistingJob, KeyKind, RowAction},
    full::{Field, PlanRequest, PlanResponse, RowPlan, RowVersion},
    text_digest,
};
use raftq_types::batch::resolve_position;

use super::{
    plan::{NEW_JOB, ROWS_PER_REQUEST, link_to_earlier, names_of, note_changed_groups, send, version_of},
    repair::{self, is_unsuccessful, list_ids},
};
use crate::{context::CliContext, error::CliError};

/// Like [`super::plan::compare`]. Each request ends before a row that waits for one of its rows.
pub async fn compare(
    context: &CliContext,
    group: &str,
    rows: &[RowVersion],
    mut request: PlanRequest,
) -> Result<PlanResponse, CliError> {
    let kind = request.kind.unwrap_or_default();
    let named_keys = if kind == KeyKind::Table { Vec::new() } else { named_keys(context, kind, rows).await? };
    let names = names_of(rows);

    let mut planned: Vec<RowPlan> = Vec::with_capacity(rows.len());
    loop {
        let start = planned.len();
        let mut joined: HashSet<&Arc<str>> = HashSet::new();
        let mut part = PlanRequest::default();
        for position in start..rows.len().min(start + ROWS_PER_REQUEST) {
            let awaits_part = rows[position].depends.iter().any(|depends| match &depends.on {
                JobRef::Group(group) => joined.contains(group),
                on => resolve_position(on, position, &names).is_some_and(|input| (start..position).contains(&input)),
            });
            if awaits_part {
                break;
            }

            joined.extend(&rows[position].groups);
            let row = link_to_earlier(rows, position, &names, &planned);
            part.rows.push(downgrade(row, named_keys.get(position), &request));
        }

        let end = start + part.rows.len();
        let mut response = send(context, group, &part).await?;
        note_changed_groups(&mut request, &rows[start..end], &response.rows)?;
        planned.append(&mut response.rows);
        if end == rows.len() {
            response.rows = planned;
            if request.list_after.is_some() {
                response.listed = list_members(context, group, kind).await?;
            }
            return Ok(response);
        }
    }
}

/// Such a cluster reports no directories, so a table without a known key stands for another project.
pub fn check_prune(group: &str, rows: &[RowPlan], leftovers: &[ExistingJob]) -> Result<(), CliError> {
    let running: Vec<u64> = leftovers.iter().filter(|job| job.running).map(|job| job.id.0).collect();
    if running.is_empty() || rows.is_empty() || rows.iter().any(|row| row.action != RowAction::Add) {
        return Ok(());
    }
    Err(CliError::usage(format!(
        "cannot prune group `{group}`: it has none of these keys, and runs other jobs ({}); wait for these jobs, or stop \
         them with `raftq cancel --kill`",
        list_ids(&running)
    )))
}

fn downgrade(mut row: RowVersion, named_key: Option<&Arc<str>>, request: &PlanRequest) -> RowVersion {
    let is_changed = |group| request.changed_groups.contains(group) || request.pruned_groups.contains(group);
    if row.depends.iter().any(|depends| matches!(&depends.on, JobRef::Group(group) if is_changed(group))) {
        row.depends.push(Depends { on: JobRef::Id(NEW_JOB), accept: FinalStatuses::default() });
    }

    if let Some(key) = named_key {
        row.key = key.clone();
        row.is_unique_key = true;
    }
    row.name = None;
    row.groups.clear();
    row
}

/// Derives the keys as the CLI of 0.14.0 does, which a newer cluster also finds.
async fn named_keys(context: &CliContext, kind: KeyKind, rows: &[RowVersion]) -> Result<Vec<Arc<str>>, CliError> {
    // Only the cluster knows whether users share their batches, and the key of any row reflects that.
    let mut probe = version_of("as");
    probe.revision = Some(String::new());
    let mut request = PlanRequest::default();
    request.rows.push(probe);
    let plan = send(context, "as", &request).await?;
    let namespace = &plan.rows.first().ok_or_else(|| anyhow::anyhow!("invalid plan: expected one row"))?.unique;

    let key = |row: &RowVersion| {
        let name = row.name.as_deref().unwrap_or(&row.key);
        format!("{}{}", kind.prefix(), text_digest(&(namespace, &row.groups, name))).into()
    };
    Ok(rows.iter().map(key).collect())
}

async fn list_members(context: &CliContext, group: &str, kind: KeyKind) -> Result<Vec<ExistingJob>, CliError> {
    let fields = [Field::Id, Field::Status, Field::State, Field::Index, Field::Params, Field::Unique];
    let mut listed = Vec::new();
    for job in repair::read_members(context, group, &[], &fields).await? {
        if KeyKind::of_member(job.unique.as_deref(), job.raw["params"].is_object()) == Some(kind) {
            let mut member = ExistingJob::default();
            member.id = raftq_api::JobId(job.id());
            member.unique = job.unique.as_deref().map(Into::into);
            member.index = job.index;
            member.running = job.state() == Some(JobState::Running);
            member.unsuccessful = is_unsuccessful(&job);
            listed.push(member);
        }
    }
    Ok(listed)
}

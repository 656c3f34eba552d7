//! `raftq cluster verify` without a file: checks whether the members have the same state (docs/about/guarantees.md,
//! P9).
//!
//! Members keep applying entries during the check, so hashes are comparable only at the same index. The leader
//! periodically makes all members store their hash at the same entry, so the last stored hashes usually share an index.
//! In an idle cluster, the last applied entry is the same as well.
//!
//! The leader also makes all members hash the same range of rows, one range at a time. If the latest range hashes
//! differ, the states have diverged.

use std::time::Duration;

use futures::future::join_all;
use raftq_api::{ClusterStatus, MemberView, StateHashView, endpoints::ShowCluster};
use raftq_client::PATIENCE_DEFAULT;
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::{
    context::CliContext,
    error::{CliError, CliResult, ExitKind},
    requests::node_statuses::{fetch_relayed_status, fetch_status},
};

/// The members store a hash every ten seconds.
const HASH_TIMEOUT: Duration = Duration::from_secs(15);
const POLL: Duration = Duration::from_millis(100);
const FIELDS: [&str; 4] = ["id", "api", "index", "hash"];

pub async fn verify_members(context: &CliContext) -> CliResult {
    let members = fetch_status(context).await?.typed.members;
    if members.is_empty() {
        return Err(CliError::usage("cannot compare states: this node does not belong to a cluster yet"));
    }

    let deadline = context.wait_deadline().unwrap_or_else(|| Instant::now() + HASH_TIMEOUT);
    loop {
        let MemberResponses { responding, statuses, missing } = query_members(context, &members).await;
        match comparable_hashes(&statuses) {
            Some(hashes) if members.len() == 1 || hashes.len() > 1 => {
                return report(context, &responding, &hashes, &missing);
            }
            Some(_) => return Err(single_member_error(&missing)),
            None if Instant::now() < deadline => tokio::time::sleep(POLL).await,
            None => return Err(no_response_error(&missing)),
        }
    }
}

#[derive(Default)]
struct MemberResponses<'a> {
    responding: Vec<&'a MemberView>,
    /// In the order of `responding`.
    statuses: Vec<ClusterStatus>,
    missing: Vec<&'a MemberView>,
}

async fn query_members<'a>(context: &CliContext, members: &'a [MemberView]) -> MemberResponses<'a> {
    let statuses = join_all(members.iter().map(|member| member_status(context, member))).await;

    let mut responses = MemberResponses::default();
    for (member, status) in members.iter().zip(statuses) {
        match status {
            Some(status) => {
                responses.responding.push(member);
                responses.statuses.push(status);
            }
            None => responses.missing.push(member),
        }
    }
    responses
}

/// Asks the member directly, or else through the connected node.
async fn member_status(context: &CliContext, member: &MemberView) -> Option<ClusterStatus> {
    if !context.uses_admin_socket() {
        let responses =
            context.query_each_node(std::slice::from_ref(&member.api), &ShowCluster, PATIENCE_DEFAULT).await;
        let status = responses.into_iter().flatten().find_map(|raw| serde_json::from_value::<ClusterStatus>(raw).ok());
        // Another node may have taken over the address.
        if let Some(status) = status.filter(|status| status.id == member.id) {
            return Some(status);
        }
    }
    Some(fetch_relayed_status(context, &context.client.current(), member.id).await?.typed)
}

/// Returns one hash per member: range hashes that show a divergence, or else state hashes at a common index.
fn comparable_hashes(statuses: &[ClusterStatus]) -> Option<Vec<StateHashView>> {
    let diverged_rows = hashes_at_same_index(statuses, |status| status.rows.clone()).filter(|hashes| {
        let is_same_slice = hashes.iter().all(|hash| hash.slice == hashes[0].slice);
        is_same_slice && !are_equal(hashes)
    });
    diverged_rows
        .or_else(|| hashes_at_same_index(statuses, |status| status.hash.clone()))
        .or_else(|| hashes_at_same_index(statuses, |status| status.mark.clone()))
}

/// Returns each member's index and hash if all indexes are equal.
fn hashes_at_same_index(
    statuses: &[ClusterStatus],
    select: impl Fn(&ClusterStatus) -> Option<StateHashView>,
) -> Option<Vec<StateHashView>> {
    let hashes = statuses.iter().map(select).collect::<Option<Vec<_>>>()?;
    let index = hashes.first().filter(|hash| !hash.is_redacted())?.index;
    hashes.iter().all(|hash| hash.index == index).then_some(hashes)
}

fn are_equal(hashes: &[StateHashView]) -> bool {
    hashes.iter().all(|hash| hash == &hashes[0])
}

fn report(
    context: &CliContext,
    members: &[&MemberView],
    hashes: &[StateHashView],
    missing: &[&MemberView],
) -> CliResult {
    let agree = are_equal(hashes);
    let rows: Vec<Value> = members
        .iter()
        .zip(hashes)
        .map(|(member, hash)| json!({ "id": member.id, "api": member.api, "index": hash.index, "hash": hash.value }))
        .collect();
    let missing_ids: Vec<u64> = missing.iter().map(|member| member.id).collect();
    let response = json!({ "agree": agree, "members": rows, "missing": missing_ids });
    context.output.listing(&FIELDS, &response, "members")?;

    // A divergence is certain even if some members did not respond, but an agreement is not.
    let subject = if missing.is_empty() { "all members" } else { "the responding members" };
    if !agree {
        context.output.note(&format!("the states of {subject} differ"));
        return Ok(ExitKind::Failed);
    }

    context.output.note(&format!("{subject} have the same state"));
    if !missing.is_empty() {
        return Err(CliError::TimedOut(format!("{} did not respond and was not compared", format_members(missing))));
    }
    Ok(ExitKind::Ok)
}

fn single_member_error(missing: &[&MemberView]) -> CliError {
    CliError::TimedOut(format!("cannot compare states: no response from {}", format_members(missing)))
}

fn no_response_error(missing: &[&MemberView]) -> CliError {
    let message = if missing.is_empty() {
        "cannot compare states: the members were never at the same index; retry when the load is lower".to_owned()
    } else {
        format!("no response from {}; the other members were never at the same index", format_members(missing))
    };
    CliError::TimedOut(message)
}

fn format_members(members: &[&MemberView]) -> String {
    let names = members.iter().map(|member| format!("{} at {}", member.id, member.api));
    format!("member {}", names.collect::<Vec<_>>().join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn compare_redacted_hashes_finds_nothing() {
        let status = ClusterStatus { hash: Some(StateHashView::redacted()), ..ClusterStatus::default() };
        assert_eq!(comparable_hashes(&[status.clone(), status]), None);
    }
}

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
        let responses = join_all(members.iter().map(|member| member_status(context, member))).await;
        let (mut responding, mut statuses, mut missing) = (Vec::new(), Vec::new(), Vec::new());
        for (member, status) in members.iter().zip(responses) {
            match status {
                Some(status) => {
                    responding.push(member);
                    statuses.push(status);
                }
                None => missing.push(member),
            }
        }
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
    let who = if missing.is_empty() { "all members" } else { "the responding members" };
    context.output.note(&match agree {
        true => format!("{who} have the same state"),
        false => format!("the states of {who} differ"),
    });
    match missing.is_empty() || !agree {
        true => Ok(ExitKind::ok_if(agree)),
        false => Err(CliError::TimedOut(format!("{} did not respond and was not compared", format_members(missing)))),
    }
}

fn single_member_error(missing: &[&MemberView]) -> CliError {
    CliError::TimedOut(format!("cannot compare states: no response from {}", format_members(missing)))
}

fn no_response_error(missing: &[&MemberView]) -> CliError {
    match missing.is_empty() {
        true => CliError::TimedOut(
            "cannot compare states: the members were never at the same index; retry when the load is lower".into(),
        ),
        false => CliError::TimedOut(format!(
            "no response from {}; the other members were never at the same index",
            format_members(missing)
        )),
    }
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

//! `raftq cluster can-stop`: checks that the cluster keeps working without a node.
//!
//! The status of an idle cluster says nothing about the members' disks. The command therefore writes an entry, and waits
//! until enough of the other voters have stored it.

use std::time::Duration;

use anyhow::anyhow;
use raftq_api::{ClusterStatus, ErrorBody, LeasesRequest, StateHashView, endpoints::UpdateLeases};
use raftq_client::ClientError;
use raftq_types::error_code::ErrorCode;
use serde_json::json;
use tokio::time::{Instant, sleep};

use crate::{
    context::CliContext,
    error::{CliError, CliResult, ExitKind},
    requests::node_statuses::collect_statuses,
};

const POLL_INTERVAL: Duration = Duration::from_millis(200);

#[derive(Debug, PartialEq, Eq)]
enum Verdict {
    Yes,
    NotYet(String),
    /// The cluster needs the node even if every member is healthy.
    Never,
}

pub async fn can_stop(context: &CliContext, id: u64) -> CliResult {
    let deadline = context.deadline();
    let index = match write_empty_entry(context).await {
        Err(CliError::Client(error)) if is_stalled(&error) => {
            let reason = "a new entry was not stored by a majority; see `raftq cluster status`, or wait with --timeout";
            return Err(anyhow!("node {id} cannot stop: {reason}").into());
        }
        // The entry needs only the role `work`, but a token with that role could claim jobs.
        Err(CliError::Client(ClientError::Refused(error))) => {
            let message = error.message.replace("with the role work;", "with the role admin;");
            return Err(ClientError::Refused(ErrorBody { message, ..error }).into());
        }
        written => written?,
    };

    let reason = loop {
        let status = collect_statuses(&context.between_polls()).await?.status;
        if status.hash.as_ref().is_some_and(StateHashView::is_redacted) {
            return Err(CliError::usage("cannot check the members: the token needs the role `read`"));
        }
        if status.members.iter().all(|member| member.id != id) {
            return Err(CliError::usage(format!(
                "node {id} is not a member; `raftq cluster status` lists the members"
            )));
        }

        match judge(&status, id, index) {
            Verdict::Yes => {
                context.output.outcome(&format!("Node {id} can stop."), &json!({ "id": id, "can_stop": true }))?;
                return Ok(ExitKind::Ok);
            }
            Verdict::NotYet(_) if Instant::now() < deadline => sleep(POLL_INTERVAL).await,
            Verdict::NotYet(reason) => break format!("{reason}; see `raftq cluster status`, or wait with --timeout"),
            Verdict::Never => break "it needs at least three voters to survive the loss of one".to_owned(),
        }
    };
    Err(anyhow!("the cluster would stop without node {id}: {reason}").into())
}

/// A leader whose entries do not commit soon rejects further writes as `busy`.
fn is_stalled(error: &ClientError) -> bool {
    matches!(error, ClientError::NoLeader { .. } | ClientError::OutcomeUnknown { .. } | ClientError::Timeout { .. })
        || error.code() == Some(ErrorCode::Busy.as_str())
}

/// Writes an entry that changes nothing, and returns its index.
async fn write_empty_entry(context: &CliContext) -> Result<u64, CliError> {
    let call = context.client.endpoint(UpdateLeases).body(&LeasesRequest::default()).deadline(context.deadline());
    let response = call.send_raw().await?;
    let position = response.headers.get("raftq-index").and_then(|value| value.to_str().ok());
    let index = position.and_then(|position| position.rsplit('.').next()?.parse().ok());
    Ok(index.ok_or_else(|| anyhow!("cannot check the members: the response has no log index"))?)
}

/// Decides whether the voters other than `leaving` form a majority that has stored the entry at `index`.
fn judge(status: &ClusterStatus, leaving: u64, index: u64) -> Verdict {
    let voters: Vec<u64> =
        status.members.iter().filter(|member| member.role == "voter").map(|voter| voter.id).collect();
    if voters.contains(&leaving) && voters.len() < 3 {
        return Verdict::Never;
    }
    if !status.is_leader() || status.leader.is_none() {
        return Verdict::NotYet("the leader has not reported its members".to_owned());
    }

    let has_stored = |id: u64| {
        let member = status.members.iter().find(|member| member.id == id);
        member.is_some_and(|member| member.reachable == Some(true) && member.applied >= Some(index))
    };
    // During a change of the voters, a write needs a majority of both lists.
    let lists = status.change.as_ref().map_or_else(|| vec![&voters], |change| vec![&change.from, &change.to]);
    for list in lists {
        let (stored, lacking): (Vec<u64>, Vec<u64>) =
            list.iter().filter(|id| **id != leaving).partition(|id| has_stored(**id));
        if stored.len() <= list.len() / 2 {
            let names: Vec<String> = lacking.iter().map(|id| format!("node {id}")).collect();
            return Verdict::NotYet(match names.as_slice() {
                [] => "its voters are changing".to_owned(),
                names => format!("a new entry was not stored by {}", names.join(" or ")),
            });
        }
    }
    Verdict::Yes
}

#[cfg(test)]
mod tests {
    use raftq_api::{LeaderView, MemberView, VoterChangeView};

    use super::*;

    /// Returns the status of a leader whose voters have stored these entries.
    fn status(stored: &[u64]) -> ClusterStatus {
        let member = |(id, index): (u64, &u64)| MemberView {
            id,
            role: "voter".to_owned(),
            reachable: Some(true),
            applied: Some(*index),
            ..MemberView::default()
        };
        ClusterStatus {
            id: 1,
            role: "leader".to_owned(),
            leader: Some(LeaderView { id: 1, api: String::new() }),
            members: (1..).zip(stored).map(member).collect(),
            ..ClusterStatus::default()
        }
    }

    fn waits_for(names: &str) -> Verdict {
        Verdict::NotYet(format!("a new entry was not stored by {names}"))
    }

    #[test]
    fn judge_requires_a_majority_of_other_voters_with_the_entry() {
        for (stored, leaving, verdict) in [
            (&[9][..], 1, Verdict::Never),
            (&[9, 9], 2, Verdict::Never),
            (&[9, 9, 9], 1, Verdict::Yes),
            (&[9, 9, 8], 3, Verdict::Yes),
            (&[9, 9, 8], 2, waits_for("node 3")),
            (&[8, 9, 9], 2, waits_for("node 1")),
            (&[9, 9, 9, 9, 8], 2, Verdict::Yes),
            (&[9, 9, 9, 8, 8], 2, waits_for("node 4 or node 5")),
        ] {
            assert_eq!(judge(&status(stored), leaving, 9), verdict, "{stored:?} without {leaving}");
        }
    }

    #[test]
    fn judge_during_a_change_requires_both_majorities() {
        let change = VoterChangeView { from: vec![1, 2, 3], to: vec![1, 2, 4], waits_for: Vec::new() };
        let changing = ClusterStatus { change: Some(change), ..status(&[9, 9, 9, 8]) };

        assert_eq!(judge(&changing, 2, 9), waits_for("node 4"));
        assert_eq!(judge(&changing, 3, 9), Verdict::Yes);
    }
}

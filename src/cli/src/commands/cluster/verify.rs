//! `raftq cluster verify` without a file: checks whether the members have the same state (docs/guarantees.md, P9).
//!
//! Members keep applying entries during the check, so hashes are comparable only at the same index. The leader
//! periodically makes all members store their hash at the same entry, so the last stored hashes usually share an index.
//! In an idle cluster, the last applied entry is the same as well.
//!
//! The leader also makes all members hash the same range of rows, one range at a time. If the latest range hashes
//! differ, the states have diverged.

use std::time::Duration;

use raftq_client::{ClientError, PATIENCE_DEFAULT};
use serde_json::{Value, json};
use tokio::time::Instant;

use super::fetch_status;
use crate::{
    context::CliContext,
    error::{CliError, CliResult, ExitKind},
    output,
};

/// The members store a hash every ten seconds.
const HASH_TIMEOUT: Duration = Duration::from_secs(15);
const POLL: Duration = Duration::from_millis(100);
const FIELDS: [&str; 4] = ["id", "api", "index", "hash"];

pub async fn verify_members(context: &CliContext) -> CliResult {
    if context.uses_admin_socket() {
        let message = "a node's socket opens no other node; name the nodes with --server, their CA and a token";
        return Err(CliError::usage(message));
    }
    let cluster = fetch_status(context).await?;
    let members = cluster["members"].as_array().cloned().unwrap_or_default();
    if members.is_empty() {
        return Err(CliError::usage("this node belongs to no cluster yet; there is nothing to compare"));
    }
    let servers: Vec<String> =
        members.iter().map(|member| member["api"].as_str().unwrap_or_default().to_owned()).collect();
    let deadline = context.wait_deadline().unwrap_or_else(|| Instant::now() + HASH_TIMEOUT);
    loop {
        let answers = context.query_each_node(&servers, "/v1/cluster", PATIENCE_DEFAULT).await;
        // Another node may have taken over the address.
        let own =
            |(answer, member): (Result<Value, ClientError>, &Value)| answer.ok().filter(|it| it["id"] == member["id"]);
        let views: Vec<Option<Value>> = answers.into_iter().zip(&members).map(own).collect();
        let (there, missing): (Vec<_>, Vec<_>) = members.iter().zip(&views).partition(|(_, view)| view.is_some());
        let (answering, there): (Vec<&Value>, Vec<&Value>) =
            there.into_iter().filter_map(|(member, view)| Some((member, view.as_ref()?))).unzip();
        let missing: Vec<&Value> = missing.into_iter().map(|(member, _)| member).collect();
        let rows = hashes_at_same_index(&there, "rows").filter(|hashes| {
            let is_same_slice = hashes.iter().all(|hash| hash["slice"] == hashes[0]["slice"]);
            is_same_slice && !are_equal(hashes)
        });
        let found = rows.or_else(|| ["hash", "mark"].into_iter().find_map(|which| hashes_at_same_index(&there, which)));
        match found {
            Some(hashes) if members.len() == 1 || hashes.len() > 1 => {
                return report(context, &answering, &hashes, &missing);
            }
            Some(_) => return Err(single_member_error(&missing)),
            None if Instant::now() < deadline => tokio::time::sleep(POLL).await,
            None => return Err(no_response_error(&missing)),
        }
    }
}

/// Returns each member's index and hash if all indexes are equal.
fn hashes_at_same_index(views: &[&Value], which: &str) -> Option<Vec<Value>> {
    let hashes: Vec<Value> = views.iter().map(|view| view[which].clone()).collect();
    let index = hashes.first()?["index"].as_u64()?;
    hashes.iter().all(|hash| hash["index"] == index).then_some(hashes)
}

fn are_equal(hashes: &[Value]) -> bool {
    hashes.iter().all(|hash| hash == &hashes[0])
}

fn report(context: &CliContext, members: &[&Value], hashes: &[Value], missing: &[&Value]) -> CliResult {
    let agree = are_equal(hashes);
    let rows: Vec<Value> = members
        .iter()
        .zip(hashes)
        .map(|(member, hash)| json!({ "id": member["id"], "api": member["api"], "index": hash["index"], "hash": hash["value"] }))
        .collect();
    let left_out: Vec<&Value> = missing.iter().map(|member| &member["id"]).collect();
    let answer = json!({ "agree": agree, "members": rows, "missing": left_out });
    context.output.listing(&FIELDS, &answer, "members")?;
    let who = if missing.is_empty() { "all members" } else { "the members that answer" };
    context.output.note(&match agree {
        true => format!("{who} hold the same state"),
        false => format!("the states of {who} differ"),
    });
    match missing.is_empty() || !agree {
        true => Ok(ExitKind::ok_if(agree)),
        false => Err(CliError::TimedOut(format!("{} did not answer and is not compared", format_members(missing)))),
    }
}

fn single_member_error(missing: &[&Value]) -> CliError {
    CliError::TimedOut(format!("no answer from {}: there is nobody to compare with", format_members(missing)))
}

fn no_response_error(missing: &[&Value]) -> CliError {
    match missing.is_empty() {
        true => CliError::TimedOut("the members were not seen at one index; try again when there is less load".into()),
        false => CliError::TimedOut(format!(
            "no answer from {}; the rest was not seen at one index",
            format_members(missing)
        )),
    }
}

fn format_members(members: &[&Value]) -> String {
    let told = members.iter().map(|member| format!("{} at {}", member["id"], output::format_cell("", &member["api"])));
    format!("member {}", told.collect::<Vec<_>>().join(", "))
}

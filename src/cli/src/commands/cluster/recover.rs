//! `raftq cluster recover`: continues from a surviving node after the loss of a majority.

use std::time::Duration;

use raftq_api::{
    ClusterStatus, ErrorBody, FormerMemberView, RecoverResponse,
    endpoints::{Recover, RecoverRequest, ShowCluster},
};
use raftq_client::{Client, ClientError, PATIENCE_DEFAULT};
use serde_json::Value;
use tokio::time::Instant;

use super::ca::nodes_hold_keys;
use crate::{
    context::CliContext,
    error::{CliError, CliResult, ExitKind},
    output::{confirm, humanize},
    requests::node_statuses::fetch_status,
};

/// The node waits a few seconds for members that do not respond.
const CHECK_WAIT: Duration = Duration::from_secs(7);
/// The node copies its whole state, which takes minutes with millions of jobs.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(3600);
const JOIN_ADVICE: &str = "to add nodes again, run the output of `raftq cluster join-command` on their machines";

#[derive(Debug, clap::Args)]
pub struct RecoverArgs {
    /// Accept that acknowledged writes can be lost, without a prompt
    #[arg(long, short)]
    yes: bool,
    /// Highest job ID that the old cluster issued [default: start new IDs far above any ID that the old cluster could
    /// have issued]
    #[arg(long, value_name = "ID")]
    after_job: Option<u64>,
}

pub async fn recover(context: &CliContext, args: &RecoverArgs) -> CliResult {
    let (survivor, consequences) = choose_survivor(context).await?;
    context.output.note(&consequences);
    if !args.yes {
        if !confirm::is_interactive() {
            return Err(CliError::usage("cannot recover without confirmation: rerun the command with --yes"));
        }
        if !confirm::confirm_prompt(context, "recover, and accept that acknowledged writes can be lost")? {
            return Ok(ExitKind::Failed);
        }
    }

    let request = RecoverRequest { accept_data_loss: true, after_job: args.after_job };
    let deadline = context.wait_deadline().unwrap_or_else(|| Instant::now() + RECOVERY_TIMEOUT);
    let call = survivor.endpoint(Recover).body(&request).deadline(deadline).without_key().waiting(RECOVERY_TIMEOUT);
    let answer = call.send_raw().await?;
    let response: Value = answer.json()?;
    let recovered: RecoverResponse = answer.json()?;

    let RecoverResponse { node, cluster, .. } = &recovered;
    let last_write = humanize::value("last_write_at", &response["last_write_at"]);
    let sentence =
        format!("Recovered node {node} as the only member of cluster {cluster}. Its last write was at {last_write}.");
    context.output.outcome(&sentence, &response)?;

    let mut steps = next_steps(&recovered);
    if nodes_hold_keys(&survivor).await {
        steps.push(JOIN_ADVICE.to_owned());
    } else {
        steps.extend(recovered.former_members.iter().map(manual_rejoin_advice));
    }
    steps.iter().for_each(|step| context.output.note(step));
    Ok(ExitKind::Ok)
}

/// Returns a client for the surviving node with the newest log, and that node's description of the recovery.
async fn choose_survivor(context: &CliContext) -> Result<(Client, String), CliError> {
    let mut server = find_survivor(context).await?;
    let mut untried = context.servers();
    loop {
        untried.retain(|other| *other != server);
        // A client for one node: a retry on another node would create a second cluster.
        let survivor = context.client.for_node(&server, PATIENCE_DEFAULT)?;
        let error = match check(context, &survivor).await {
            Ok(consequences) => return Ok((survivor, consequences)),
            Err(error) => error,
        };
        match newer_node(&error).filter(|newer| untried.iter().any(|other| other == newer)) {
            Some(newer) => server = newer.to_owned(),
            None => return Err(error.into()),
        }
    }
}

fn newer_node(error: &ClientError) -> Option<&str> {
    let ClientError::Refused(error) = error else { return None };
    error.details.get("newer_node")?.as_str()
}

/// Returns the address of the responding member that has applied the most entries.
async fn find_survivor(context: &CliContext) -> Result<String, CliError> {
    let servers = context.servers();
    let responses = context.query_each_node(&servers, &ShowCluster, Duration::ZERO).await;
    let statuses = servers
        .into_iter()
        .zip(responses)
        .filter_map(|(server, status)| Some((server, serde_json::from_value::<ClusterStatus>(status.ok()?).ok()?)));
    let best = statuses.max_by_key(|(_, status)| (!status.is_pristine(), status.applied));
    if let Some((server, _)) = best {
        return Ok(server);
    }
    // A node may be starting, so retry with the full timeout. If that fails, the error explains why.
    fetch_status(context).await?;
    Ok(context.client.current())
}

/// Checks the preconditions on the node and returns the node's description of what a recovery would do.
async fn check(context: &CliContext, survivor: &Client) -> Result<String, ClientError> {
    let call = survivor.endpoint(Recover).deadline(context.deadline()).without_key().waiting(CHECK_WAIT);
    match call.send_raw().await {
        Err(ClientError::Refused(error)) if needs_confirmation(&error) => Ok(error.message),
        Err(error) => Err(error),
        Ok(_) => {
            let message = "a recovery without confirmation succeeded".to_owned();
            Err(ClientError::Protocol { server: survivor.current(), message })
        }
    }
}

fn needs_confirmation(error: &ErrorBody) -> bool {
    error.details.get("field").is_some_and(|field| field == "accept_data_loss")
}

fn next_steps(recovered: &RecoverResponse) -> Vec<String> {
    let mut steps = vec![
        format!(
            "warning: acknowledged writes that did not reach node {} are missing, so finished jobs can run again",
            recovered.node
        ),
        "all queues are paused: check the jobs with `raftq list`, then run `raftq resume --all`".to_owned(),
    ];
    if recovered.led == Some(false) {
        steps.push("the node has not become the leader yet: see `raftq cluster status`".to_owned());
    }
    steps
}

fn manual_rejoin_advice(FormerMemberView { id, api, peer }: &FormerMemberView) -> String {
    format!(
        "to add node {id} again, start it with an empty data directory and run `raftq cluster add {id} --api {api} --peer {peer} --promote`"
    )
}

//! The subcommands of `raftq cluster` for nodes that hold the CA keys.

use std::{path::PathBuf, time::Duration};

use raftq_api::endpoints::{AdoptCa, CaAdoption, CaProgress, CaRotation, MachineKind, RotateCa, RotationGoal, ShowCa};
use raftq_client::{Client, ClientError};
use raftq_common::tls::cert_dir;
use serde_json::json;
use tokio::time::{Instant, sleep};

use crate::{
    context::CliContext,
    error::{CliError, CliResult, ExitKind},
    parse::units,
    requests::{credentials::ReachedCluster, join_ticket},
};

pub const LIFETIME_DEFAULT: &str = "90d";
/// Joined workers look for a new CA every 30 seconds, so this allows for a few failed attempts.
const WAIT_DEFAULT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// A request waits for a member that does not respond.
const MEMBER_WAIT: Duration = Duration::from_secs(2);
const KEY_CHECK_TIMEOUT: Duration = Duration::from_secs(5);
/// How many workers a message names.
const LISTED_MAX: usize = 10;
/// Workers renew their tokens during a rotation, so an earlier backup does not admit them.
const SAVE_KEYS_ADVICE: &str = "for a restore, take a new backup and save pki/keyring.json from any node's data directory \
                                (docs/operations/backup.md, `Save the CA keys`)";

#[derive(Debug, clap::Args)]
pub struct JoinCommandArgs {
    /// Add workers instead of nodes
    #[arg(long)]
    worker: bool,
    /// Comma-separated queues to which the workers are restricted. A name can end in `*` [default: all queues]
    #[arg(long, short, value_delimiter = ',', requires = "worker")]
    queue: Vec<String>,
    /// Time during which any number of machines can use the command
    #[arg(long, value_name = "TIME", default_value = join_ticket::LIFETIME_DEFAULT, value_parser = units::parse_duration)]
    expires: Duration,
}

#[derive(Debug, clap::Args)]
pub struct RotateArgs {
    /// Only create the new CAs and trust them in addition to the old CAs
    #[arg(long, conflicts_with_all = ["finish", "force"])]
    prepare: bool,
    /// Complete a rotation that was prepared or interrupted
    #[arg(long)]
    finish: bool,
    /// Do not wait for running workers to store the new CA. Those that lack it must join again
    #[arg(long)]
    force: bool,
}

#[derive(Debug, clap::Args)]
pub struct AdoptArgs {
    /// Directory with the CAs from `raftq certs init`
    #[arg(value_parser = units::parse_path())]
    directory: PathBuf,
    /// Lifetime of the nodes' certificates and the workers' tokens, which are renewed after a third of it
    #[arg(long, value_name = "TIME", default_value = LIFETIME_DEFAULT, value_parser = units::parse_duration)]
    lifetime: Duration,
}

pub async fn join_command(context: &CliContext, args: &JoinCommandArgs) -> CliResult {
    let kind = if args.worker { MachineKind::Worker } else { MachineKind::Node };
    let command = join_ticket::create_join_command_for_queues(
        &context.client,
        kind,
        &args.queue,
        args.expires,
        context.deadline(),
    )
    .await?;

    if context.output.is_json() {
        context.output.json(&json!({ "command": command }))?;
    } else {
        context.output.raw(format!("{command}\n").as_bytes())?;
    }
    Ok(ExitKind::Ok)
}

pub async fn show(context: &CliContext) -> CliResult {
    print_ca(context, &context.request(ShowCa).send().await?.ca)
}

pub async fn rotate(context: &CliContext, args: &RotateArgs) -> CliResult {
    if !args.finish {
        let request = CaRotation { until: RotationGoal::Prepared, force: args.force };
        let ca = rotate_until_done(context, &request, "run the command again").await?;
        if let Some(credentials) = &context.credentials {
            credentials.follow(&ReachedCluster::fetch(&context.client, context.client.deadline()).await?)?;
        }

        if args.prepare {
            context.output.note("give this file to all clients, and then run `raftq cluster rotate-ca --finish`");
            context.output.note(SAVE_KEYS_ADVICE);
            return print_ca(context, &ca);
        }
    }

    let request = CaRotation { until: RotationGoal::Finished, force: args.force };
    let ca = rotate_until_done(context, &request, "run `raftq cluster rotate-ca --finish`").await?;
    context.output.note("the nodes now use and trust only the new CAs");
    context.output.note(SAVE_KEYS_ADVICE);
    print_ca(context, &ca)
}

/// Advances the rotation to the request's goal, and returns the CA certificates.
async fn rotate_until_done(context: &CliContext, request: &CaRotation, retry_hint: &str) -> Result<String, CliError> {
    until_done(context, async || advance_rotation(context, request).await, retry_hint).await
}

async fn advance_rotation(context: &CliContext, request: &CaRotation) -> Result<CaProgress, CliError> {
    let call = context.client.endpoint(RotateCa).body(request).without_key().waiting(MEMBER_WAIT);
    let progress = call.send().await?;

    // The nodes switch to the new CA during this command.
    if let Some(trust) = context.client.trust_store().filter(|_| progress.waiting_for_nodes.is_empty()) {
        trust.replace(&progress.ca)?;
    }
    Ok(progress)
}

pub async fn adopt(context: &CliContext, args: &AdoptArgs) -> CliResult {
    if context.client.trust_store().is_none() && !context.servers().iter().all(|server| server.starts_with("unix:")) {
        return Err(CliError::usage("cannot send CA keys without TLS; specify the nodes' CA with --ca or RAFTQ_CA"));
    }

    let authorities = cert_dir::read_authorities(&args.directory)?;
    let (peer, api) = authorities.pairs();
    let request = CaAdoption {
        peer_certificate: peer.certificate.clone(),
        peer_key: peer.key.clone(),
        api_certificate: api.certificate.clone(),
        api_key: api.key.clone(),
        lifetime_s: args.lifetime.as_secs(),
    };

    let send =
        async || Ok(context.client.endpoint(AdoptCa).body(&request).without_key().waiting(MEMBER_WAIT).send().await?);
    until_done(context, send, "run the command again").await?;
    context.output.note("all nodes now hold the CA keys and renew their own certificates");
    context.output.note(SAVE_KEYS_ADVICE);
    Ok(ExitKind::Ok)
}

/// Whether join commands and rotations are available. The result only selects advice, so a failure counts as no.
pub async fn nodes_hold_keys(client: &Client) -> bool {
    client.endpoint(ShowCa).deadline(Instant::now() + KEY_CHECK_TIMEOUT).send().await.is_ok()
}

/// Repeats a request until the change is complete, and returns the CA certificates.
async fn until_done(
    context: &CliContext,
    send: impl AsyncFn() -> Result<CaProgress, CliError>,
    retry_hint: &str,
) -> Result<String, CliError> {
    let deadline = context.wait_deadline().unwrap_or_else(|| Instant::now() + WAIT_DEFAULT);
    let mut has_mentioned_workers = false;
    loop {
        let obstacle = match send().await {
            Ok(progress) if progress.done => return Ok(progress.ca),
            Ok(progress) => {
                if !progress.waiting_for_workers.is_empty() && !has_mentioned_workers {
                    has_mentioned_workers = true;
                    context.output.note("waiting until the joined workers have the new CA, which takes up to 30 s");
                }
                note_departed_workers(context, &progress.departed_workers);
                describe_obstacle(&progress)
            }
            Err(failure @ CliError::Client(ClientError::Timeout { .. } | ClientError::NoLeader { .. })) => {
                failure.to_string()
            }
            Err(failure) => return Err(failure),
        };

        if Instant::now() >= deadline {
            return Err(CliError::TimedOut(format!("cannot change the CAs yet: {obstacle}. Then {retry_hint}")));
        }
        sleep(POLL_INTERVAL).await;
    }
}

fn note_departed_workers(context: &CliContext, workers: &[String]) {
    if !workers.is_empty() {
        context.output.note(&format!(
            "continuing without the offline workers {} ({} in total), which must join again if they return",
            workers[..workers.len().min(LISTED_MAX)].join(", "),
            workers.len()
        ));
    }
}

fn describe_obstacle(progress: &CaProgress) -> String {
    if progress.waiting_for_workers.is_empty() {
        let nodes: Vec<String> = progress.waiting_for_nodes.iter().map(|id| format!("node {id}")).collect();
        return format!(
            "waiting for {}; see `raftq status`, and start or remove nodes that are down",
            nodes.join(", ")
        );
    }
    let listed = &progress.waiting_for_workers[..progress.waiting_for_workers.len().min(LISTED_MAX)];
    format!(
        "waiting for the workers with the tokens {} ({} in total); start them, revoke their tokens, or add --force",
        listed.join(", "),
        progress.waiting_for_workers.len()
    )
}

fn print_ca(context: &CliContext, ca: &str) -> CliResult {
    if context.output.is_json() {
        context.output.json(&json!({ "ca": ca }))?;
    } else {
        context.output.raw(ca.as_bytes())?;
    }
    Ok(ExitKind::Ok)
}

//! `raftq cluster`: initializes the cluster, shows its state, changes its membership, and creates and restores backups.

#[cfg(feature = "server")]
mod backup;
#[cfg(feature = "server")]
mod backup_dir;
mod ca;
mod can_stop;
#[cfg(feature = "server")]
mod first_login;
#[cfg(feature = "server")]
mod first_node;
mod late_transfer;
mod level_pin;
mod recover;
mod runbook_hints;
mod status;
mod verify;

use std::{path::PathBuf, pin::pin, time::Duration};

use clap::{Subcommand, builder::FalseyValueParser};
use raftq_api::{
    AddMember, ClusterStatus, InitCluster, MemberView, Transfer,
    endpoints::{self, Endpoint, PromoteMember, RemoveMember, ShowCluster, Snapshot},
};
use raftq_client::{ATTEMPT_DEFAULT, ClientError, EndpointCall};
use serde_json::Value;
use tokio::time::{Instant, timeout};

#[cfg(not(feature = "server"))]
use crate::client_only::backup;
use crate::{
    context::CliContext,
    error::{CliError, CliResult, ExitKind},
    output::{Console, security_warnings, tls_status},
    parse::units,
};

/// The time for a leadership transfer: ten seconds for running jobs, and the rest for the transfer itself.
const HANDOVER_WAIT: Duration = Duration::from_secs(14);
/// The time for the commands to exit in a transfer with `--now`. An earlier retry could move the leadership twice.
const INTERRUPT_WAIT: Duration = Duration::from_secs(5);

/// If a request takes longer than this, the command prints what it is waiting for.
const PROGRESS_NOTE_AFTER: Duration = Duration::from_millis(300);

/// A request with less time than this copies almost nothing.
const COPY_TIME_MIN: Duration = Duration::from_secs(1);

const CATCHING_UP: &str = "the new node is still catching up: see `raftq cluster status`";

#[derive(Debug, Default, clap::Args)]
pub struct ClusterArgs {
    #[command(subcommand)]
    command: Option<ClusterCommand>,
}

#[derive(Debug, clap::Args)]
struct InitArgs {
    /// Initialize the running nodes even if other machines can reach them without TLS
    #[arg(long, env = "RAFTQ_INSECURE", hide_env = true, value_parser = FalseyValueParser::new())]
    insecure: bool,
    /// Hostname or IP address at which other machines reach this machine [default: none, which sets up no node]
    #[arg(long, value_name = "HOST")]
    host: Option<String>,
    /// Address for clients. A wildcard such as 0.0.0.0:7402 keeps the host [default: port 7401 of the host]
    #[arg(long, value_name = "HOST:PORT", requires = "host")]
    api: Option<String>,
    /// Address for other nodes [default: port 7501 of the host]
    #[arg(long, value_name = "HOST:PORT", requires = "host")]
    peer: Option<String>,
    /// Keep all files in this directory, and run the node in the background [default: the package's paths and systemd
    /// unit]
    #[arg(long, value_name = "DIR", requires = "host", value_parser = units::parse_path())]
    dir: Option<PathBuf>,
    /// Lifetime of the nodes' certificates and the workers' tokens, which are renewed after a third of it
    #[arg(long, value_name = "TIME", requires = "host", default_value = ca::LIFETIME_DEFAULT, value_parser = units::parse_duration)]
    lifetime: Duration,
    /// Restore this backup before the cluster serves any client [default: create an empty cluster]
    #[arg(long, value_name = "FILE", group = "restored_file", requires = "host", value_parser = units::parse_path())]
    restore: Option<PathBuf>,
    #[command(flatten)]
    tokens: backup::TokenChoice,
    /// The old cluster's keyring.json, with which workers and applications resume unchanged [default: create new CAs]
    #[arg(long, value_name = "FILE", requires = "restore", conflicts_with = "lifetime", value_parser = units::parse_path())]
    keys: Option<PathBuf>,
}

#[derive(Debug, Subcommand)]
enum ClusterCommand {
    /// Create a cluster on this machine, or from running nodes
    #[command(
        after_help = "With --host, configures and starts this machine's node with TLS and tokens, logs you in, and \
                      prints the commands that add other machines. Without --host, initializes the running nodes that \
                      the configuration files list.\n\n\
                      Examples:\n  raftq cluster init --host 10.0.0.1\n  \
                      raftq cluster init --host 10.0.0.1 --restore queue.raftq --keys keyring.json --keep-tokens\n  raftq cluster init"
    )]
    Init(InitArgs),
    /// Print a command that adds a machine as a node or a worker
    #[command(after_help = "`raftq token list` shows the command's token, and `raftq token revoke` revokes it.\n\n\
                            Examples:\n  raftq cluster join-command\n  raftq cluster join-command --worker --expires 7d")]
    JoinCommand(ca::JoinCommandArgs),
    /// Print the CA certificates that clients must trust
    #[command(after_help = "Examples:\n  raftq cluster ca > api-ca.pem")]
    Ca,
    /// Replace the CAs without downtime, and print the new CA certificates
    #[command(after_help = "Nodes and joined workers follow automatically. If other clients have a CA file, use two \
                            steps and distribute the output of the first step in between.\n\n\
                            Examples:\n  \
                            raftq cluster rotate-ca\n  \
                            raftq cluster rotate-ca --prepare > both-cas.pem\n  \
                            raftq cluster rotate-ca --finish")]
    RotateCa(ca::RotateArgs),
    /// Give the keys of an offline CA to the nodes, which then renew their own certificates
    #[command(after_help = "Examples:\n  raftq cluster adopt-ca ca")]
    AdoptCa(ca::AdoptArgs),
    /// Show the leader, and each member's reachability and replication lag
    #[command(after_help = "Examples:\n  raftq cluster status")]
    Status,
    /// Check that the cluster keeps working if a node stops
    #[command(after_help = "Writes an empty entry, and waits until a majority has stored it, not counting this node. \
                            Exits with 0 if the node can stop, and with 1 if it cannot by the end of --timeout.\n\n\
                            Examples:\n  raftq cluster can-stop 2\n  raftq cluster can-stop 2 --timeout 10m")]
    CanStop {
        /// ID of the node that would stop
        id: u64,
    },
    /// Add a manually configured node as a learner, or update a member's addresses
    #[command(after_help = "Examples:\n  raftq cluster add 4 --api 10.0.0.4:7401 --peer 10.0.0.4:7501 --promote")]
    Add {
        /// Node ID. A new node requires an ID that has never been used
        id: u64,
        /// The node's client address
        #[arg(long, value_name = "HOST:PORT")]
        api: String,
        /// The node's peer address
        #[arg(long, value_name = "HOST:PORT")]
        peer: String,
        /// Promote the node to a voter as soon as the node has caught up
        #[arg(long)]
        promote: bool,
    },
    /// Remove a node from the cluster and stop the node
    #[command(after_help = "If the node is the leader, running jobs get a grace period to finish.\n\n\
                            Examples:\n  raftq cluster remove 3")]
    Remove {
        /// ID of the node to remove
        id: u64,
    },
    /// Promote a learner that has caught up to a voter
    #[command(after_help = "Examples:\n  raftq cluster promote 4")]
    Promote {
        /// ID of the learner
        id: u64,
    },
    /// Replace a lost or wiped node with a manually configured node
    #[command(after_help = "Examples:\n  raftq cluster replace 3 4 --api 10.0.0.4:7401 --peer 10.0.0.4:7501")]
    Replace {
        /// ID of the lost node
        old: u64,
        /// ID of the new node
        new: u64,
        /// The new node's client address
        #[arg(long, value_name = "HOST:PORT")]
        api: String,
        /// The new node's peer address
        #[arg(long, value_name = "HOST:PORT")]
        peer: String,
    },
    /// Transfer leadership to another node
    #[command(after_help = "Examples:\n  raftq cluster transfer\n  raftq cluster transfer 2 --now")]
    Transfer {
        /// ID of the new leader [default: the node with the most complete log]
        to: Option<u64>,
        /// Transfer immediately, without waiting for running jobs or their grace periods
        #[arg(long)]
        now: bool,
    },
    /// Take a snapshot on the leader, so that older log entries can be deleted
    #[command(after_help = "Examples:\n  raftq cluster snapshot")]
    Snapshot,
    /// Back up the cluster's state to a file
    #[command(after_help = "Examples:\n  \
                            raftq cluster backup --out queue.raftq\n  \
                            raftq cluster backup --into /backup/raftq --keep-hourly 48 --keep-daily 30")]
    Backup(backup::BackupArgs),
    /// Initialize a new cluster from a backup
    #[command(
        after_help = "Every initial member must be running with an empty data directory and without --init-if-new. \
                      A single node that has never had a job, such as a new `raftq node`, also qualifies.\n\n\
                      Examples:\n  \
                      raftq cluster restore queue.raftq\n  \
                      raftq cluster restore queue.raftq --keep-tokens --after-job 48231 --resume"
    )]
    Restore(backup::RestoreArgs),
    /// Continue from a surviving node after a majority of the nodes is permanently lost
    #[command(after_help = "The survivor becomes the only member of a new cluster, with all queues paused. \
                            Acknowledged writes that did not reach the survivor are lost.\n\n\
                            Examples:\n  raftq cluster recover\n  raftq --server 10.0.0.1:7401 cluster recover --yes")]
    Recover(recover::RecoverArgs),
    /// Verify a backup, or compare the state of the members
    #[command(
        after_help = "Without a file, compares the members that respond. Exits with 0 if all members have the same \
                      state, 1 if they differ, and 6 if a member did not respond.\n\n\
                      Examples:\n  raftq cluster verify queue.raftq\n  raftq cluster verify"
    )]
    Verify {
        /// Backup file to verify offline [default: compare the members]
        #[arg(value_parser = units::parse_path())]
        file: Option<PathBuf>,
    },
}

impl ClusterArgs {
    /// Whether the command creates a node instead of contacting one.
    pub fn sets_up_machine(&self) -> bool {
        matches!(&self.command, Some(ClusterCommand::Init(args)) if args.host.is_some())
    }
}

/// Runs a command for which [`ClusterArgs::sets_up_machine`] is true.
#[cfg_attr(not(feature = "server"), expect(unused_variables, reason = "only a server can be set up"))]
pub fn set_up_machine(output: Console, timeout: Option<Duration>, args: ClusterArgs) -> CliResult {
    match args.command {
        #[cfg(feature = "server")]
        Some(ClusterCommand::Init(args)) => first_node::run(output, timeout, args),
        _ => Err(CliError::usage("cannot set up a node: this build of raftq has only the client")),
    }
}

pub async fn run(context: &CliContext, args: ClusterArgs) -> CliResult {
    let command = args.command.unwrap_or(ClusterCommand::Status);
    let confirmation = command.confirmation();
    let response = match command {
        ClusterCommand::Status => return status::status(context).await,
        ClusterCommand::CanStop { id } => return Box::pin(can_stop::can_stop(context, id)).await,
        ClusterCommand::Backup(args) => return backup::backup(context, &args).await,
        ClusterCommand::Restore(args) => return backup::restore(context, &args).await,
        ClusterCommand::Recover(args) => return recover::recover(context, &args).await,
        ClusterCommand::Verify { file: Some(file) } => return backup::verify(context, &file),
        ClusterCommand::Verify { file: None } => return verify::verify_members(context).await,
        ClusterCommand::JoinCommand(args) => return ca::join_command(context, &args).await,
        ClusterCommand::Ca => return ca::show(context).await,
        ClusterCommand::RotateCa(args) => return ca::rotate(context, &args).await,
        ClusterCommand::AdoptCa(args) => return ca::adopt(context, &args).await,

        // The remaining commands share the code that prints their response.
        ClusterCommand::Init(args) => init(context, args.insecure).await?,
        ClusterCommand::Add { id, api, peer, promote } => {
            add_member(context, &AddMember { peer, id: Some(id), api: Some(api), promote, replaces: None }).await?
        }
        ClusterCommand::Promote { id } => {
            retry_until_done(context, async || context.request(PromoteMember(id)).send_json().await).await?
        }
        ClusterCommand::Replace { old, new, api, peer } => {
            let member = AddMember { peer, id: Some(new), api: Some(api), promote: false, replaces: Some(old) };
            remove_after_copying(context, async || add_member(context, &member).await).await?
        }
        ClusterCommand::Remove { id } => Box::pin(remove_member(context, id)).await?,
        ClusterCommand::Transfer { to, now } => transfer_leadership(context, &Transfer { to, now }).await?,
        ClusterCommand::Snapshot => context.request(Snapshot).send_json().await?,
    };

    match confirmation {
        Some(sentence) => context.output.outcome(&sentence, &response)?,
        None => context.output.document(&response)?,
    }
    Ok(ExitKind::Ok)
}

impl ClusterCommand {
    /// Returns the sentence that confirms a membership change, whose response only repeats the arguments.
    fn confirmation(&self) -> Option<String> {
        Some(match self {
            Self::Add { id, promote: true, .. } => format!("Added node {id} as a voter."),
            Self::Add { id, api, .. } => format!("Node {id} is now a member at {api}."),
            Self::Promote { id } => format!("Promoted node {id} to a voter."),
            Self::Replace { old, new, .. } => format!("Replaced node {old} with node {new}."),
            Self::Remove { id } => format!("Removed node {id}."),
            _ => return None,
        })
    }
}

/// Gives a slow node the full timeout, because a retry would fail with an already initialized cluster.
async fn init(context: &CliContext, insecure: bool) -> Result<Value, CliError> {
    let wait = context.deadline().saturating_duration_since(Instant::now());
    let request = context.request(endpoints::InitCluster).map_call(|call| call.waiting(wait));
    request.body(&InitCluster { insecure }).send_json().await
}

async fn add_member(context: &CliContext, member: &AddMember) -> Result<Value, CliError> {
    retry_until_done(context, async || context.request(endpoints::AddMember).body(member).send_json().await).await
}

async fn remove_member(context: &CliContext, id: u64) -> Result<Value, CliError> {
    let remove = async || {
        let call = context.client.endpoint(RemoveMember(id));
        Box::pin(call_with_handover(context, call, HANDOVER_WAIT, Some(id))).await
    };
    let (removed, has_keys) = tokio::join!(remove_after_copying(context, remove), ca::nodes_hold_keys(&context.client));

    if removed.is_ok() && has_keys {
        context.output.note(&security_warnings::rotation_advice(id));
    }
    removed
}

async fn transfer_leadership(context: &CliContext, transfer: &Transfer) -> Result<Value, CliError> {
    let wait = if transfer.now { INTERRUPT_WAIT } else { HANDOVER_WAIT };
    let call = context.client.endpoint(endpoints::Transfer).body(transfer);
    match Box::pin(call_with_handover(context, call, wait, None)).await {
        Ok(response) => Ok(response),
        Err(failure) => Ok(serde_json::json!(late_transfer::wait(context, failure).await?)),
    }
}

/// Sends a request that first lets running jobs finish: the jobs on node `leaving`, or on any leader if `leaving` is
/// `None`. If the request is slow and that node is the leader, prints how much time the jobs have.
async fn call_with_handover(
    context: &CliContext,
    call: EndpointCall<'_, impl Endpoint>,
    wait: Duration,
    leaving: Option<u64>,
) -> Result<Value, CliError> {
    let deadline = context.wait_deadline().unwrap_or_else(|| context.client.deadline() + wait);
    let within = (ATTEMPT_DEFAULT + wait).min(deadline.saturating_duration_since(Instant::now()));
    let mut calling = pin!(call.deadline(deadline).waiting(wait).send_raw());
    let response = match timeout(PROGRESS_NOTE_AFTER, calling.as_mut()).await {
        Ok(response) => response,
        Err(_) => {
            let progress_note = async {
                if wait == HANDOVER_WAIT && is_leader(context, leaving).await {
                    context.output.note(&time_limit_message(Transfer::time_for_jobs(within)));
                }
            };
            tokio::join!(calling, progress_note).0
        }
    };
    Ok(response?.json()?)
}

/// Returns whether there is a leader and, if `node` is given, whether that node is the leader.
async fn is_leader(context: &CliContext, node: Option<u64>) -> bool {
    let call = context.client.endpoint(ShowCluster).deadline(Instant::now() + ATTEMPT_DEFAULT).local();
    let leader = call.send().await.ok().and_then(|status| status.leader);
    leader.is_some_and(|leader| node.is_none_or(|node| node == leader.id))
}

/// Describes how much time running jobs have and how to extend the time.
fn time_limit_message(time: Duration) -> String {
    let seconds = time.as_secs_f64();
    let more = if seconds < 10.0 { "; with --timeout 14s or more it is 10 s" } else { "" };
    format!("running jobs on the leader have {seconds:.1} s to finish before the leadership transfer{more}")
}

/// Adds a node and waits until the node can vote. The node must first catch up, which can take arbitrarily long. If a
/// request times out, the retry resumes the catch-up.
async fn retry_until_done(
    context: &CliContext,
    send: impl AsyncFn() -> Result<Value, CliError>,
) -> Result<Value, CliError> {
    let mut has_reported = false;
    loop {
        match send().await {
            Err(CliError::Client(ClientError::Timeout { .. } | ClientError::OutcomeUnknown { .. })) => {}
            outcome => return outcome,
        }
        if context.wait_deadline().is_some() {
            return Err(CliError::TimedOut(format!("{CATCHING_UP}; run the command again to continue")));
        }
        if !has_reported {
            has_reported = true;
            context.output.note(&format!("{CATCHING_UP}; waiting"));
        }
    }
}

/// Removes a member and waits while the member copies output that no other node has. Reports any output that was not
/// copied.
async fn remove_after_copying(
    context: &CliContext,
    remove: impl AsyncFn() -> Result<Value, CliError>,
) -> Result<Value, CliError> {
    let mut has_reported = false;
    loop {
        match remove().await {
            Err(failure) if is_copying_output(&failure) => {
                if context.wait_deadline().is_some_and(|end| end <= Instant::now() + COPY_TIME_MIN) {
                    return Err(CliError::TimedOut(format!("{failure}; run the command again to continue")));
                }
                if !has_reported {
                    has_reported = true;
                    context.output.note(&failure.to_string());
                }
            }
            // The next leader removes the member.
            Err(failure) => drop(late_transfer::wait(context, failure).await?),
            Ok(mut response) => {
                let output_left = response.as_object_mut().and_then(|fields| fields.remove("output_left"));
                if let Some(note) = output_left.as_ref().and_then(Value::as_str) {
                    context.output.note(note);
                }
                return Ok(response);
            }
        }
    }
}

fn is_copying_output(failure: &CliError) -> bool {
    failure.rejection().is_some_and(|error| error.details.contains_key("output_mb"))
}

const MEMBER_FIELDS: [&str; 8] = ["id", "api", "peer", "role", "reachable", "applied", "lag", "disk_free_mb"];

fn summary(status: &ClusterStatus) -> Vec<(&'static str, String)> {
    let leader =
        status.leader.as_ref().map_or_else(|| "none".to_owned(), |leader| format!("{} at {}", leader.id, leader.api));
    let mut record = vec![
        ("cluster", optional_cell(status.cluster.as_deref())),
        ("leader", leader),
        ("term", status.term.to_string()),
        ("committed", status.committed.to_string()),
        ("space", optional_cell(status.space.as_deref())),
        ("answered", format!("by node {}, {}", status.id, status.role)),
        ("feature_level", optional_cell(status.feature_level)),
        ("version", optional_cell(status.version.as_deref())),
    ];

    record.extend(level_pin::describe_pin(status).map(|pin| ("level_held", pin)));
    record.extend(security_warnings::insecure_warning(status).map(|warning| ("insecure", warning)));
    record.extend(tls_status::summary(status).map(|modes| ("tls", modes)));
    record.extend(security_warnings::auth_summary(status).map(|mode| ("tokens", mode)));
    record.extend(status.clock_problem.clone().map(|problem| ("clock_problem", problem)));

    if let Some(change) = &status.change {
        let from = ids_cell(&change.from);
        let to = ids_cell(&change.to);
        let waits_for = ids_cell(&change.waits_for);
        record.push(("change", format!("voters {from} to {to}, waits for {waits_for}")));
    }
    record
}

/// Returns the cells for [`MEMBER_FIELDS`].
fn member_row(member: &MemberView) -> Vec<String> {
    vec![
        member.id.to_string(),
        member.api.clone(),
        member.peer.clone(),
        member.role.clone(),
        optional_cell(member.reachable),
        optional_cell(member.applied),
        optional_cell(member.lag),
        optional_cell(member.disk_free_mb),
    ]
}

fn optional_cell(value: Option<impl ToString>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}

fn ids_cell(ids: &[u64]) -> String {
    if ids.is_empty() { "-".to_owned() } else { ids.iter().map(u64::to_string).collect::<Vec<_>>().join(",") }
}

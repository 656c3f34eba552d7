//! `raftq join`: sets up this machine as a node or a worker of a running cluster.
//!
//! ```text
//!   fetch the pinned CA ─► node:   reserve an ID, get the keys ─► write the files ─► start ─► become a voter
//!                       └► worker: store a new token ─► register its digest ─► store the CA ─► start ─► await its registration
//! ```
//!
//! The token is sent only over connections that are verified against the pinned CA.

use std::{
    io::Read,
    net::{IpAddr, SocketAddr},
    path::PathBuf,
    sync::Arc,
    time::Duration,
};

use futures::{StreamExt, stream::FuturesUnordered};
use raftq_api::endpoints::{
    EnrollNode, JoinNode, JoinWorker, JoinedNode, JoiningNode, JoiningWorker, MachineKind, ShowAuth, ShowCa,
};
use raftq_client::{Client, ClientError, Options};
use raftq_common::{
    net::Authority,
    tls::{CaFingerprint, PinError, fetch_pinned_ca},
    token::Secret,
};
use raftq_server::keyring_file;
use raftq_types::error_code::ErrorCode;
use serde_json::json;
use tokio::time::{Instant, timeout};

use crate::{
    error::{CliError, CliResult, ExitKind},
    output::{Console, security_warnings::rotation_advice},
    parse::units,
    requests::{
        credentials::{CredentialsDir, digest_of},
        join_record::JoinRecord,
        join_ticket::JoinTicket,
    },
    setup::{self, Layout, NodeAddresses, NodeFiles, Service, key_exposure, persist},
};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// How long one request waits for the new node to catch up.
const CATCH_UP_WAIT: Duration = Duration::from_secs(5);
/// The members at the last attempt. The node in the command may have failed since then.
const KNOWN_SERVERS: &str = "join-servers";
const TOKEN_BYTES_MAX: u64 = 1_000;

#[derive(clap::Args)]
pub struct JoinArgs {
    /// Comma-separated addresses of the cluster's nodes
    #[arg(value_name = "HOST:PORT,...")]
    servers: String,
    /// Join token, or `-` to read it from standard input, which hides it from other users of this machine
    token: String,
    /// Hostname or IP address at which other machines reach this node [default: the address that reaches the cluster]
    #[arg(help_heading = "Nodes", long, value_name = "HOST")]
    host: Option<String>,
    /// Address for clients. A wildcard such as 0.0.0.0:7402 keeps the host [default: port 7401 of the host]
    #[arg(help_heading = "Nodes", long, value_name = "HOST:PORT")]
    api: Option<String>,
    /// Address for other nodes [default: port 7501 of the host]
    #[arg(help_heading = "Nodes", long, value_name = "HOST:PORT")]
    peer: Option<String>,
    /// ID of a dead node that this node replaces [default: the node that had the same address, if any]
    #[arg(help_heading = "Nodes", long, value_name = "ID")]
    replace: Option<u64>,
    /// Keep all files in this directory, and run in the background [default: the package's paths and systemd units]
    #[arg(long, value_name = "DIR", value_parser = units::parse_path())]
    dir: Option<PathBuf>,
    /// Allow a worker and a node of this machine to share a user, so that every job can read the CA keys
    #[arg(long)]
    same_user: bool,
}

impl std::fmt::Debug for JoinArgs {
    /// Omits the token.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("JoinArgs").field("servers", &self.servers).finish_non_exhaustive()
    }
}

impl JoinArgs {
    fn has_addresses(&self) -> bool {
        self.host.is_some() || self.api.is_some() || self.peer.is_some()
    }
}

/// A connection to the cluster that the token names.
struct Cluster {
    client: Client,
    ca: CaFingerprint,
    /// The addresses in the join command.
    given_servers: Vec<String>,
    /// This machine's address on the way to the cluster.
    local_address: IpAddr,
    /// Whether all members have loopback addresses.
    is_on_loopback: bool,
}

pub fn run(output: Console, timeout: Option<Duration>, args: JoinArgs) -> CliResult {
    let mut token = args.token.clone();
    if token == "-" {
        token.clear();
        std::io::stdin().take(TOKEN_BYTES_MAX).read_to_string(&mut token)?;
    }
    let ticket: JoinTicket = token.parse()?;

    let kind = ticket.kind;
    if kind == MachineKind::Worker && (args.has_addresses() || args.replace.is_some()) {
        return Err(CliError::usage(
            "this token is for workers, but --host, --api, --peer and --replace are for nodes",
        ));
    }

    let layout = Layout::prepare(args.dir.as_deref(), kind)?;
    setup::block_on(timeout, async |deadline| {
        let cluster = connect(&layout, &args.servers, ticket).await?;
        if !args.same_user {
            check_key_exposure(output, &layout, kind, &cluster)?;
        }
        let service = Service { layout: &layout, kind, deadline };
        match kind {
            MachineKind::Node => join_as_node(output, &cluster, &service, &args).await,
            MachineKind::Worker => join_as_worker(output, &cluster, &service).await,
        }
    })
}

async fn connect(layout: &Layout, given: &str, ticket: JoinTicket) -> Result<Cluster, CliError> {
    let mut servers = Vec::new();
    for server in given.split(',') {
        // The token and the address may have been swapped, so the error does not quote the text.
        let address = Authority::parse(server).filter(|address| !address.is_socket());
        let address = address.ok_or_else(|| CliError::usage("invalid address of a node: expected HOST:PORT"))?;
        servers.push(address.to_string());
    }
    let given_servers = servers.clone();
    let known = std::fs::read_to_string(layout.config_dir.join(KNOWN_SERVERS)).unwrap_or_default();
    let known = known.strip_prefix(&ticket.ca.to_string()).unwrap_or_default().split_whitespace();
    let known: Vec<String> = known.map(str::to_owned).filter(|server| !servers.contains(server)).collect();
    servers.extend(known);

    let (server, ca, local_address) = find_ca(&servers, &ticket.ca).await?;
    let ca_file = layout.write_config("join-ca.pem", &ca)?;
    let client = Client::with_token(Options::new(servers), Some(&ca_file), Some(ticket.secret));
    std::fs::remove_file(&ca_file)?;
    let client = client?;
    client.prefer(&server);
    let trust = client.endpoint(ShowCa).send().await?;
    layout.write_config(KNOWN_SERVERS, &format!("{}\n{}\n", ticket.ca, trust.servers.join("\n")))?;
    client.learn_members(Instant::now() + CONNECT_TIMEOUT).await;
    let is_on_loopback = trust.servers.iter().all(|server| {
        server.starts_with("localhost:") || server.parse().is_ok_and(|address: SocketAddr| address.ip().is_loopback())
    });
    Ok(Cluster { client, ca: ticket.ca, given_servers, local_address, is_on_loopback })
}

/// Returns the first server that presents the CA, the CA's certificate, and this machine's address.
async fn find_ca(servers: &[String], pin: &CaFingerprint) -> Result<(String, String, IpAddr), CliError> {
    let ask = |server| async move { (server, timeout(CONNECT_TIMEOUT, fetch_pinned_ca(server, pin)).await) };
    let mut attempts: FuturesUnordered<_> = servers.iter().map(String::as_str).map(ask).collect();

    let mut cause = String::new();
    let mut foreign = None;
    while let Some((server, outcome)) = attempts.next().await {
        match outcome {
            Ok(Ok((ca, local_address))) => return Ok((server.to_owned(), ca, local_address)),
            Ok(Err(PinError::OtherCa)) => foreign = Some(server),
            Ok(Err(error)) => cause = error.to_string(),
            Err(_) => cause = "the connection timed out".to_owned(),
        }
    }

    Err(match foreign {
        Some(server) => CliError::usage(format!(
            "cannot join: {server} does not have the CA that the token names, so the token was not sent. Check the \
             address, or get a new command from `raftq cluster join-command` if the CAs were rotated"
        )),
        None => ClientError::Unreachable { servers: servers.join(", "), cause }.into(),
    })
}

fn check_key_exposure(output: Console, layout: &Layout, kind: MachineKind, cluster: &Cluster) -> Result<(), CliError> {
    let Some(other) = key_exposure::find(layout, kind, &cluster.ca) else { return Ok(()) };
    let problem = format!(
        "jobs on this machine could read the CA keys, because the worker's user can read the node's files (see {}); \
         run the worker as another user, or accept this with --same-user",
        other.display()
    );

    // Scripts simulate the machines of a trial cluster with separate directories, and must keep working.
    if cluster.is_on_loopback && !other.starts_with(&layout.config_dir) {
        output.note(&problem);
        return Ok(());
    }
    Err(CliError::usage(format!("cannot join: {problem}")))
}

async fn join_as_node(output: Console, cluster: &Cluster, service: &Service<'_>, args: &JoinArgs) -> CliResult {
    let host = args.host.clone().unwrap_or_else(|| cluster.local_address.to_string());
    let mut addresses = NodeAddresses::new(&host, args.api.as_deref(), args.peer.as_deref())?;
    addresses.alias = addresses.alias.filter(|_| args.host.is_some());

    let existing = NodeFiles::read(service.layout)?;
    let is_new = existing.is_none();
    let files = match existing {
        Some(existing) if !CaFingerprint::all_in(&existing.keyring.api_bundle()).contains(&cluster.ca) => {
            return Err(NodeFiles::other_cluster_error(service.layout));
        }
        Some(existing) if !args.has_addresses() => existing,
        Some(existing) => {
            let moved = NodeFiles { addresses, ..existing };
            moved.update_config(service).await?;
            moved
        }
        None => enroll_node(cluster, service, addresses).await?,
    };
    service.start().await?;

    let client = &cluster.client;
    let request =
        JoiningNode { id: files.id, peer: files.addresses.peer.advertised.to_string(), replaces: args.replace };
    let join = async || client.endpoint(JoinNode).body(&request).without_key().waiting(CATCH_UP_WAIT).send().await;
    let joined = match persist(service.deadline, join).await {
        Ok(joined) => joined,
        // The cluster checks `--replace` before it adds the node, which must not keep running outside the cluster.
        Err(CliError::Client(ClientError::Refused(refusal)))
            if is_new
                && args.replace.is_some()
                && matches!(ErrorCode::parse(&refusal.code), Some(ErrorCode::NotFound | ErrorCode::Conflict)) =>
        {
            service.stop().await?;
            let directory = service.layout.state_dir.display();
            output.note(&format!("stopped the new node; {directory} keeps the CA keys for another join"));
            return Err(ClientError::Refused(refusal).into());
        }
        Err(error) => return Err(error),
    };

    report_joined_node(output, &joined)
}

/// Reserves a node ID, fetches the CA keys, and writes the new node's files.
async fn enroll_node(
    cluster: &Cluster,
    service: &Service<'_>,
    addresses: NodeAddresses,
) -> Result<NodeFiles, CliError> {
    let enroll = async || cluster.client.endpoint(EnrollNode).without_key().send().await;
    let enrollment = persist(service.deadline, enroll).await?;
    let keyring = keyring_file::decode(&enrollment.keyring)
        .ok_or_else(|| CliError::usage("cannot read the CA keys; install the cluster's version"))?;

    let files = NodeFiles { id: enrollment.id, addresses, is_first: false, keyring };
    files.create(service).await?;
    Ok(files)
}

fn report_joined_node(output: Console, joined: &JoinedNode) -> CliResult {
    for id in &joined.unreachable {
        output.note(&format!("node {id} is not responding; if it is lost, run `raftq cluster remove {id}`"));
    }
    if let Some(old) = joined.replaced {
        output.note(&rotation_advice(old));
    }

    let replaced = joined.replaced.map_or_default(|old| format!(", replacing node {old}"));
    output.outcome(&format!("Joined the cluster as node {}{replaced}.", joined.id), &json!(joined))?;
    Ok(ExitKind::Ok)
}

async fn join_as_worker(output: Console, cluster: &Cluster, service: &Service<'_>) -> CliResult {
    let owner = service.layout.owner;
    let credentials = CredentialsDir::new(&service.layout.worker_credentials());
    let (ca, token) = owner.run(|| credentials.create().map(|()| (credentials.ca(), credentials.token())))?;
    // The token of another cluster must not be sent to this cluster.
    let token = token.filter(|_| CaFingerprint::all_in(&ca.unwrap_or_default()).contains(&cluster.ca));
    let is_clone = owner.run(|| Ok(JoinRecord::read(&credentials)))?.is_some_and(|join| join.is_from_other_machine());

    let queues = cluster.client.endpoint(ShowAuth).send().await?.you.map_or_default(|you| you.queues);
    let reusable = match token.filter(|_| !is_clone) {
        Some(token) => check_stored_token(cluster, token, &queues).await?,
        None => None,
    };
    warn_about_patterns(output, &queues);

    let secret = match reusable {
        Some(ReusableToken { secret, queues: old_queues }) => {
            if old_queues != queues {
                output.note(&format!(
                    "this worker keeps its token, which is restricted to {}; to lift that, run `raftq token revoke {}` \
                     and join again",
                    old_queues.join(", "),
                    secret.id()
                ));
            }
            secret
        }
        None => enroll_worker(cluster, service, &credentials, queues).await?,
    };

    owner.run(|| credentials.add_servers(&cluster.given_servers))?;
    service.start().await?;
    output.outcome("Joined the cluster as a worker.", &json!({ "token": secret.id() }))?;
    Ok(ExitKind::Ok)
}

/// A worker's token from an earlier join.
struct ReusableToken {
    secret: Secret,
    queues: Vec<Arc<str>>,
}

/// Returns the token if the cluster still accepts it, unless the join token names other `queues`.
async fn check_stored_token(
    cluster: &Cluster,
    secret: Secret,
    queues: &[Arc<str>],
) -> Result<Option<ReusableToken>, CliError> {
    let client = cluster.client.clone_with_token(secret.clone())?;
    let auth = match client.endpoint(ShowAuth).send().await {
        Ok(auth) => auth,
        Err(ClientError::Refused(_)) => return Ok(None),
        Err(error) => return Err(error.into()),
    };

    // A cluster that does not require tokens admits a revoked token as anonymous.
    let user = auth.you.filter(|you| queues.is_empty() || you.queues == queues);
    Ok(user.map(|you| ReusableToken { secret, queues: you.queues }))
}

/// Stops the worker, and registers and stores a new token for it.
async fn enroll_worker(
    cluster: &Cluster,
    service: &Service<'_>,
    credentials: &CredentialsDir,
    queues: Vec<Arc<str>>,
) -> Result<Secret, CliError> {
    let owner = service.layout.owner;
    service.stop().await?;
    let secret = owner.run(|| credentials.forget_token().and_then(|()| credentials.pending_token()))?;

    let request = JoiningWorker { token: digest_of(&secret), host: raftq_worker::host_name() };
    let join = async || cluster.client.endpoint(JoinWorker).body(&request).without_key().send().await;
    let trust = persist(service.deadline, join).await?;

    owner.run(|| JoinRecord::of_this_machine(queues).write(credentials))?;
    // The token comes last, and marks the directory as complete.
    owner.run(|| credentials.overwrite(&trust).and_then(|()| credentials.save_token(&secret)))?;
    Ok(secret)
}

/// A worker claims from named queues, so it cannot derive them from a token that has only patterns.
fn warn_about_patterns(output: Console, queues: &[Arc<str>]) {
    let excludes_default =
        |queue: &Arc<str>| queue.strip_suffix('*').is_some_and(|prefix| !"default".starts_with(prefix));
    if !queues.is_empty() && queues.iter().all(excludes_default) {
        output.note(&format!(
            "warning: the token permits only {}, so the worker fails unless you name its queues. Add a full name to \
             `join-command --queue`, or add `--queue` to RAFTQ_WORKER_FLAGS in /etc/default/raftq",
            queues.join(", ")
        ));
    }
}

//! `raftq cluster init --host`: creates a cluster with TLS and tokens, whose first node is this machine.

use std::time::Duration;

use raftq_api::{
    AuthRequest,
    endpoints::{InitCluster, MachineKind, SetAuth, ShowAuth, ShowCluster},
};
use raftq_client::Client;
use raftq_common::{
    clock::Clock,
    tls::{CaPair, Keyring},
};
use serde_json::json;
use tokio::time::Instant;

use super::{InitArgs, first_login::log_in};
use crate::{
    error::{CliError, CliResult, ExitKind},
    output::Console,
    parse::units,
    requests::join_ticket,
    setup::{self, Layout, NodeAddresses, NodeFiles, Service, persist},
};

/// The name in the peer certificates. It needs no choice, because the CA identifies the cluster.
const CLUSTER_NAME: &str = "raftq";
/// A single node listens for members of an existing cluster before it creates a cluster.
const INIT_WAIT: Duration = Duration::from_secs(8);

pub fn run(output: Console, timeout: Option<Duration>, args: InitArgs) -> CliResult {
    let host = args.host.as_deref().unwrap_or_default();
    let addresses = NodeAddresses::new(host, args.api.as_deref(), args.peer.as_deref())?;
    let now_ms = Clock::system().wall_ms();
    let keyring = Keyring::new(CaPair::generate(CLUSTER_NAME, now_ms / 1_000)?, args.lifetime.as_secs(), now_ms)?;
    let layout = Layout::prepare(args.dir.as_deref(), MachineKind::Node)?;
    setup::block_on(timeout, async |deadline| {
        let service = Service { layout: &layout, kind: MachineKind::Node, deadline };
        write_files(&service, NodeFiles { id: 1, addresses, is_first: true, keyring }).await?;
        service.start().await?;
        let client = service.admin_client()?;
        let cluster = create_cluster(&client, deadline).await?;
        let credentials = log_in(&client, &layout, deadline).await?;
        let lifetime = units::parse_duration(join_ticket::LIFETIME_DEFAULT).map_err(CliError::usage)?;
        let node = join_ticket::create_join_command(&client, MachineKind::Node, lifetime, deadline).await?;
        let worker = join_ticket::create_join_command(&client, MachineKind::Worker, lifetime, deadline).await?;
        if output.is_json() {
            let created =
                json!({ "cluster": cluster, "credentials": credentials, "join_node": node, "join_worker": worker });
            output.json(&created)?;
        } else {
            output.raw(instructions(&layout, &credentials.display().to_string(), &node, &worker).as_bytes())?;
        }
        Ok(ExitKind::Ok)
    })
}

/// Keeps the ID and the keys of an earlier run.
async fn write_files(service: &Service<'_>, new: NodeFiles) -> Result<(), CliError> {
    match NodeFiles::read(service.layout)? {
        None => {
            service.stop().await?;
            new.write(service.layout)
        }
        Some(known) if !known.is_first => Err(NodeFiles::other_cluster_error(service.layout)),
        Some(known) if known.addresses == new.addresses => Ok(()),
        Some(known) => {
            service.stop().await?;
            NodeFiles { addresses: new.addresses, ..known }.write_config(service.layout)
        }
    }
}

/// Returns the cluster's ID.
async fn create_cluster(client: &Client, deadline: Instant) -> Result<Option<String>, CliError> {
    let status = persist(deadline, async || {
        if client.endpoint(ShowCluster).send().await?.is_pristine() {
            client.endpoint(InitCluster).without_key().waiting(INIT_WAIT).send().await?;
        }
        // A cluster on a loopback address does not require tokens by itself.
        if client.endpoint(ShowAuth).send().await?.mode != "require" {
            client.endpoint(SetAuth).body(&AuthRequest { mode: "require".into(), same_user: false }).send().await?;
        }
        client.endpoint(ShowCluster).send().await
    });
    Ok(status.await?.cluster)
}

fn instructions(layout: &Layout, credentials: &str, node: &str, worker: &str) -> String {
    let (login, before, after) = match layout.is_packaged {
        true => ("You are logged in as its administrator.".to_owned(), "sudo ", ""),
        false => (
            format!("To use it as its administrator, run:\n\n  export RAFTQ_CREDENTIALS='{credentials}'"),
            "",
            " --dir DIR",
        ),
    };
    format!(
        "The cluster is running with TLS and tokens.\n{login}\n\n\
         To add a node, run this command on its machine:\n\n  {before}{node}{after}\n\n\
         To add a worker:\n\n  {before}{worker}{after}\n\n\
         Both commands are secret and expire in one hour. `raftq cluster join-command` prints a new one.\n"
    )
}

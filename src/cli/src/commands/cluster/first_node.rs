//! `raftq cluster init --host`: creates a cluster with TLS and tokens, whose first node is this machine.
//!
//! With `--restore`, the backup becomes the cluster's first state. Until then, the node tells clients to retry. An empty
//! cluster would reject the tokens of the workers that are waiting for it, and they would exit.

use std::{path::Path, time::Duration};

use raftq_api::{
    AuthRequest,
    endpoints::{InitCluster, MachineKind, RestoreQuery, SetAuth, ShowAuth, ShowCluster, ShowHealth},
};
use raftq_client::Client;
use raftq_common::{
    clock::Clock,
    net, small_file,
    tls::{CaPair, Keyring},
};
use raftq_server::{config::Address, keyring_file};
use serde_json::json;
use tokio::time::Instant;

use super::{
    InitArgs,
    backup::{VerifiedBackup, print_next_steps},
    first_login::log_in,
};
use crate::{
    error::{CliError, CliResult, ExitKind},
    output::Console,
    parse::units,
    requests::{credentials::file_error, join_ticket},
    setup::{self, Layout, NodeAddresses, NodeFiles, Service, persist},
};

/// The name in the peer certificates. It needs no choice, because the CA identifies the cluster.
const CLUSTER_NAME: &str = "raftq";
/// A single node listens for members of an existing cluster before it creates a cluster.
const INIT_WAIT: Duration = Duration::from_secs(8);
const SELF_CHECK_TIMEOUT: Duration = Duration::from_secs(2);
const NEW_KEYS_WARNING: &str = "warning: without --keys, the cluster has new CAs; join every worker again, and give \
                                applications the output of `raftq cluster ca`";

pub fn run(output: Console, timeout: Option<Duration>, args: InitArgs) -> CliResult {
    let host = args.host.as_deref().unwrap_or_default();
    let addresses = NodeAddresses::new(host, args.api.as_deref(), args.peer.as_deref())?;
    let advertised = addresses.api.advertised.clone();
    let keyring = args.keys.as_deref().map_or_else(|| generate_keys(args.lifetime), read_keys)?;
    let backup = args.restore.as_deref().map(|path| VerifiedBackup::open(output, path)).transpose()?;
    let layout = Layout::prepare(args.dir.as_deref(), MachineKind::Node)?;

    setup::block_on(timeout, async |mut deadline| {
        let service = Service { layout: &layout, kind: MachineKind::Node, deadline };
        write_files(&service, NodeFiles { id: 1, addresses, is_first: true, keyring }, &args).await?;
        service.start().await?;
        let client = service.admin_client()?;

        if let Some(backup) = &backup {
            // A restore can take hours, which do not count toward the setup's timeout.
            let started = Instant::now();
            restore(output, &client, backup, args.tokens.keeps_tokens(), &service).await?;
            deadline += started.elapsed();
            if args.keys.is_none() {
                output.note(NEW_KEYS_WARNING);
            }
        }

        let cluster = create_cluster(&client, deadline).await?;
        let credentials = log_in(&client, &layout, deadline).await?;
        let lifetime = units::parse_duration(join_ticket::LIFETIME_DEFAULT).map_err(CliError::usage)?;
        let node = join_ticket::create_join_command(&client, MachineKind::Node, lifetime, deadline).await?;
        let worker = join_ticket::create_join_command(&client, MachineKind::Worker, lifetime, deadline).await?;

        if args.keys.is_some() {
            warn_about_keys(output, &client, deadline).await?;
        }
        warn_if_unreachable(output, &advertised).await;
        if output.is_json() {
            let keys = keyring_file::path(&layout.state_dir);
            let created = json!({ "cluster": cluster, "credentials": credentials, "keys": keys, "join_node": node, "join_worker": worker });
            output.json(&created)?;
        } else {
            output.raw(instructions(&layout, &credentials.display().to_string(), &node, &worker).as_bytes())?;
        }
        Ok(ExitKind::Ok)
    })
}

fn generate_keys(lifetime: Duration) -> Result<Keyring, CliError> {
    let now_ms = Clock::system().wall_ms();
    Ok(Keyring::new(CaPair::generate(CLUSTER_NAME, now_ms / 1_000)?, lifetime.as_secs(), now_ms)?)
}

fn read_keys(path: &Path) -> Result<Keyring, CliError> {
    let text = small_file::read_to_string(path).map_err(|error| file_error("read", path, &error))?;
    let keyring = keyring_file::decode(&text).ok_or_else(|| {
        CliError::usage(format!("invalid --keys '{}': expected a copy of a node's pki/keyring.json", path.display()))
    })?;

    // This only validates the keys. The saved version must survive, because workers compare it with their own.
    Keyring::new(keyring.signer.clone(), keyring.lifetime_s, Clock::system().wall_ms())?;
    Ok(keyring)
}

/// Keeps the ID and the keys of an earlier run.
async fn write_files(service: &Service<'_>, new: NodeFiles, args: &InitArgs) -> Result<(), CliError> {
    let Some(known) = NodeFiles::read(service.layout)? else { return new.create(service).await };

    let has_other_keys = args.keys.is_some() && known.keyring != new.keyring;
    if !known.is_first || has_other_keys {
        return Err(NodeFiles::other_cluster_error(service.layout));
    }
    NodeFiles { addresses: new.addresses, ..known }.update_config(service).await
}

async fn restore(
    output: Console,
    client: &Client,
    backup: &VerifiedBackup,
    tokens: Option<bool>,
    service: &Service<'_>,
) -> Result<(), CliError> {
    let status = persist(service.deadline, async || client.endpoint(ShowCluster).send().await).await?;
    if !status.is_pristine() {
        return Err(CliError::usage(format!(
            "cannot restore: {} already has a cluster. To replace it, stop its nodes and move their data directories \
             aside. If it is the result of this restore, run the command without --restore and --keys",
            service.layout.state_dir.display()
        )));
    }

    let query = RestoreQuery { after_job: None, paused: Some(true), tokens };
    let restored = backup.upload(output, client, &query, None).await?;
    print_next_steps(output, &serde_json::from_value(restored).map_err(anyhow::Error::from)?);
    Ok(())
}

/// The keys may have been saved before or during a rotation.
async fn warn_about_keys(output: Console, client: &Client, deadline: Instant) -> Result<(), CliError> {
    let health = persist(deadline, async || client.endpoint(ShowHealth).send().await).await?;
    for problem in health.problems.iter().filter(|problem| problem.code == "ca_rotation") {
        output.note(&format!("warning: {}", problem.text));
    }
    Ok(())
}

/// This is no error, because many NAT routers forward only connections from outside.
async fn warn_if_unreachable(output: Console, address: &Address) {
    let connected = tokio::time::timeout(SELF_CHECK_TIMEOUT, net::connect(address.as_str())).await;
    if !matches!(connected, Ok(Ok(_))) {
        output.note(&format!(
            "warning: this machine cannot reach itself at {address}. Behind NAT, use `sudo raftq` here; otherwise, run \
             the command again with the correct --host"
        ));
    }
}

/// Returns the cluster's ID.
async fn create_cluster(client: &Client, deadline: Instant) -> Result<Option<String>, CliError> {
    let status = persist(deadline, async || {
        if client.endpoint(ShowCluster).send().await?.is_pristine() {
            client.endpoint(InitCluster).without_key().waiting(INIT_WAIT).send().await?;
        }
        // A backup can come from a cluster without tokens.
        if client.endpoint(ShowAuth).send().await?.mode != "require" {
            client.endpoint(SetAuth).body(&AuthRequest { mode: "require".into(), same_user: false }).send().await?;
        }
        client.endpoint(ShowCluster).send().await
    });
    Ok(status.await?.cluster)
}

fn instructions(layout: &Layout, credentials: &str, node: &str, worker: &str) -> String {
    let login = if layout.is_packaged {
        "You are logged in as its administrator.".to_owned()
    } else {
        format!("To use it as its administrator, run:\n\n  export RAFTQ_CREDENTIALS='{credentials}'")
    };
    let sudo = if layout.is_packaged { "sudo " } else { "" };
    let dir_flag = if layout.is_packaged { "" } else { " --dir DIR" };

    format!(
        "The cluster is running with TLS and tokens.\n{login}\n\n\
         To add a node, run this command on its machine:\n\n  {sudo}{node}{dir_flag}\n\n\
         To add a worker:\n\n  {sudo}{worker}{dir_flag}\n\n\
         Both commands are secret and expire in one hour. `raftq cluster join-command` prints a new one.\n\n\
         Save a private copy of {} on another machine.\n\
         Backups omit these CA keys, and a restore without them disconnects every worker and application.\n",
        keyring_file::path(&layout.state_dir).display()
    )
}

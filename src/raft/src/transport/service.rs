//! Handles the peer requests that are not part of Raft. They can read the state, use the disk or be large, so they run
//! on the runtime that serves clients and never on the consensus thread.

use std::{path::Path, sync::Arc};

use bytes::Bytes;
use tokio::sync::Semaphore;

use crate::{
    node_core::NodeCore,
    rpc::message::{
        FileExistsRequest, InventoryRequest, LevelRequest, PeerRejection, ProbeRequest, RemovalNotice, RpcHeader,
        RpcKind, StatusRequest, StopRequest, VersionRequest,
    },
    transport::reply::{encode_response, failure_rejection, respond},
};

/// Returns the encoded response.
pub async fn handle(core: Arc<NodeCore>, RpcHeader { envelope, topic }: RpcHeader, request: Bytes) -> Bytes {
    let core = &core;
    let request = &request;
    match topic {
        RpcKind::Status => respond(request, |StatusRequest| async { Ok(core.local_status()) }).await,
        RpcKind::Probe => respond(request, |ProbeRequest| async { Ok(core.handle_probe(&envelope)) }).await,
        RpcKind::Invite => respond(request, |invitation| core.handle_invitation(invitation)).await,
        RpcKind::Propose => respond(request, |proposal| core.handle_forwarded_proposal(proposal)).await,
        RpcKind::Removed => respond(request, |removed| async move { core.handle_removed(removed) }).await,
        RpcKind::Leave => respond(request, |StopRequest| async { Ok(core.permits_stop(envelope.from)) }).await,
        RpcKind::Level => respond(request, |LevelRequest| async { Ok(core.local_level()) }).await,
        RpcKind::Rows => respond(request, |slice| core.hash_rows(slice)).await,
        RpcKind::Introduce => {
            respond(request, |introduction| async { Ok(core.handle_hello(introduction).await) }).await
        }
        RpcKind::Version => {
            respond(request, |VersionRequest| async { Ok(core.options.raft.program.version.clone()) }).await
        }
        RpcKind::HasFile => respond(request, has_file).await,
        RpcKind::Output => respond(request, |range| core.read_local_output(range)).await,
        RpcKind::KeepOutput => respond(request, |chunk| core.store_output_chunk(chunk)).await,
        RpcKind::Departure => {
            respond(request, |notice: RemovalNotice| async move { Ok(core.evacuate_local_outputs(notice).await) }).await
        }
        RpcKind::DateOutput => respond(request, |timestamp| core.set_output_timestamp(timestamp)).await,
        RpcKind::OutputInventory => respond(request, |InventoryRequest { runs }| core.local_inventory(runs)).await,
        RpcKind::OutputSpace => respond(request, |copy| core.has_space_for_copy(copy)).await,
        RpcKind::LastLogId => respond(request, |()| async { Ok(core.log.last_id()) }).await,
        RpcKind::SnapshotSpace => respond(request, |()| async { Ok(core.local_snapshot_space()) }).await,
        RpcKind::Certificates => respond(request, |()| async { Ok(core.local_certificates()) }).await,
        RpcKind::Keyring => respond(request, |keyring| async { core.handle_keyring(envelope.from, keyring) }).await,
        RpcKind::AdminTicket => respond(request, |()| async { core.issue_admin_ticket(envelope.from) }).await,
        RpcKind::Predecessor => respond(request, |()| core.predecessor()).await,
        RpcKind::Memory => respond(request, |()| async { Ok(crate::NodeMemory::current()) }).await,
        RpcKind::Append
        | RpcKind::Vote
        | RpcKind::PreVote
        | RpcKind::Transfer
        | RpcKind::ReadIndex
        | RpcKind::Pipeline
        | RpcKind::Snapshot => {
            encode_response::<()>(&Err(failure_rejection("Raft requests are handled on the consensus thread")))
        }
    }
}

/// Checks whether any of the paths exists. A hung file system blocks only a few threads and the requesting nodes.
async fn has_file(FileExistsRequest { paths }: FileExistsRequest) -> Result<bool, PeerRejection> {
    static THREADS: Semaphore = Semaphore::const_new(4);
    let permit = THREADS.acquire().await.map_err(failure_rejection)?;
    let checking = tokio::task::spawn_blocking(move || {
        let _permit = permit;
        paths.iter().any(|path| Path::new(path).exists())
    });
    checking.await.map_err(failure_rejection)
}

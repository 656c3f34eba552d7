//! Handles the peer requests that are not part of Raft. They can read the state, use the disk or be large, so they run
//! on the runtime that serves clients and never on the consensus thread.

use std::{path::Path, sync::Arc};

use bytes::Bytes;
use tokio::sync::Semaphore;

use crate::{
    node_core::NodeCore,
    rpc::message::{
        Departure, HasFile, Head, InventoryRequest, Leave, LevelQuestion, PeerRefusal, Probe, StatusQuestion, Topic,
        VersionQuestion,
    },
    transport::reply::{encoded, failed, respond},
};

/// Returns the encoded response.
pub async fn handle(core: Arc<NodeCore>, Head { envelope, topic }: Head, request: Bytes) -> Bytes {
    let (core, request) = (&core, &request);
    match topic {
        Topic::Status => respond(request, |StatusQuestion| async { Ok(core.own_status()) }).await,
        Topic::Probe => respond(request, |Probe| async { Ok(core.probed(&envelope)) }).await,
        Topic::Invite => respond(request, |invitation| core.invited(invitation)).await,
        Topic::Propose => respond(request, |proposal| core.propose_for_member(proposal)).await,
        Topic::Removed => respond(request, |removed| async move { core.told_removed(removed) }).await,
        Topic::Leave => respond(request, |Leave| async { Ok(core.permits_stop(envelope.from)) }).await,
        Topic::Level => respond(request, |LevelQuestion| async { Ok(core.own_level()) }).await,
        Topic::Rows => respond(request, |slice| core.hash_rows(slice)).await,
        Topic::Introduce => respond(request, |introduction| async { Ok(core.introduced(introduction).await) }).await,
        Topic::Version => {
            respond(request, |VersionQuestion| async { Ok(core.options.raft.program.version.clone()) }).await
        }
        Topic::HasFile => respond(request, has_file).await,
        Topic::Output => respond(request, |range| core.own_output(range)).await,
        Topic::KeepOutput => respond(request, |parcel| core.keep_output(parcel)).await,
        Topic::Departure => {
            respond(request, |departure: Departure| async move { Ok(core.copy_before(departure).await) }).await
        }
        Topic::DateOutput => respond(request, |date| core.date_output(date)).await,
        Topic::OutputInventory => respond(request, |InventoryRequest { runs }| core.own_inventory(runs)).await,
        Topic::OutputRoom => respond(request, |copy| core.has_room_for_copy(copy)).await,
        Topic::LastLogId => respond(request, |()| async { Ok(core.log.last_id()) }).await,
        Topic::Append | Topic::Vote | Topic::PreVote | Topic::Transfer | Topic::ReadIndex | Topic::Snapshot => {
            encoded::<()>(&Err(failed("Raft requests are handled on the consensus thread")))
        }
    }
}

/// Checks whether any of the paths exists. A hung file system blocks only a few threads and the requesting nodes.
async fn has_file(HasFile { paths }: HasFile) -> Result<bool, PeerRefusal> {
    static THREADS: Semaphore = Semaphore::const_new(4);
    let permit = THREADS.acquire().await.map_err(failed)?;
    let checking = tokio::task::spawn_blocking(move || {
        let _permit = permit;
        paths.iter().any(|path| Path::new(path).exists())
    });
    checking.await.map_err(failed)
}

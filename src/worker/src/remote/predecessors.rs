//! Reports the jobs of dead workers that used the same scratch directory, so that those jobs need not wait for their
//! leases to expire.
//!
//! A false report would run a job twice at the same time, so a worker's name is never used as evidence. The worker's
//! lock must be free, its [`InstanceRecord`] must be for the same cluster, and its commands must be provably dead: by
//! [`crate::supervisor::exit_proof`], or because this machine has rebooted since.

use std::{path::Path, sync::Arc, time::Duration};

use nix::sys::statfs::statfs;
use raftq_api::{
    EvictRequest,
    endpoints::{EvictWorker, IsAlive},
};
use raftq_client::Client;
use tokio::time::Instant;

use super::{
    REPORT_TIMEOUT, RETRY_DELAY, WorkerContext,
    instance_record::{InstanceRecord, Origin},
    is_fatal,
};
use crate::{
    run_blocking,
    runner::scratch_root::{SUPERVISOR_STATE, UnlockedRoot},
    supervisor::exit_proof::have_commands_exited,
};

/// How long to wait for proof. A supervisor outlives its worker by about a second.
const PROOF_TIMEOUT: Duration = Duration::from_secs(30);
const PROOF_INTERVAL: Duration = Duration::from_millis(200);
/// The types of the file systems that only one running machine can mount: ext4, XFS, Btrfs, ZFS, F2FS and overlayfs.
const LOCAL_FILE_SYSTEMS: [u32; 6] = [0xef53, 0x5846_5342, 0x9123_683e, 0x2fc1_2fc1, 0xf2f5_2010, 0x794c_7630];

struct Predecessor {
    root: UnlockedRoot,
    record: InstanceRecord,
}

/// Records this worker in `root` for its successor, and reports the jobs of earlier workers. Never returns.
pub async fn run(context: WorkerContext<'_>, root: Arc<Path>, worker: String, instance: u64) {
    let origin = Origin::of_this_process(cluster_id(context.client).await);
    let record = InstanceRecord { origin: origin.clone(), worker, instance };
    let directory = Arc::clone(&root);
    if let Err(error) = run_blocking(move || record.write(&directory)).await.and_then(|written| written) {
        tracing::debug!(%error, "cannot record the worker's instance");
    }
    report_all(context, &root, &origin).await;
    std::future::pending::<()>().await;
}

/// Waits until a node of a cluster responds.
pub async fn cluster_id(client: &Client) -> String {
    loop {
        let response = client.endpoint(IsAlive).local().send_raw().await.ok();
        let index = response.as_ref().and_then(|response| response.headers.get("raftq-index")?.to_str().ok());
        match index.and_then(|index| index.rsplit_once('.')) {
            Some((cluster, _)) if cluster != "none" => return cluster.to_owned(),
            _ => tokio::time::sleep(RETRY_DELAY).await,
        }
    }
}

async fn report_all(context: WorkerContext<'_>, own_root: &Path, origin: &Origin) {
    let own_root = own_root.to_owned();
    let origin = origin.clone();
    let found = run_blocking(move || find_predecessors(&own_root, &origin)).await.unwrap_or_default();
    futures::future::join_all(found.into_iter().map(|predecessor| predecessor.report(context))).await;
}

fn find_predecessors(own_root: &Path, origin: &Origin) -> Vec<Predecessor> {
    let Some(all) = own_root.parent() else { return Vec::new() };
    // Machines that were cloned from one image can have the same identity, and can share a network file system.
    let is_local = statfs(all).is_ok_and(|found| LOCAL_FILE_SYSTEMS.contains(&(found.filesystem_type().0 as u32)));
    let predecessor = |root: UnlockedRoot| {
        let record = InstanceRecord::read(&root.path).filter(|record| record.origin.cluster == origin.cluster)?;
        let has_rebooted = root.is_from_other_boot && is_local && record.origin == *origin;
        (root.is_from_this_boot || has_rebooted).then_some(Predecessor { root, record })
    };
    UnlockedRoot::list(all).filter(|root| root.path != own_root).filter_map(predecessor).collect()
}

impl Predecessor {
    async fn report(self, context: WorkerContext<'_>) {
        if self.root.is_from_this_boot && !self.wait_for_proof().await {
            return context.observer.note(
                "cannot confirm that the commands of a previous worker have exited; any jobs that it held wait for \
                 their leases to expire",
            );
        }
        let lost = evict(context.client, &self.record).await;
        if lost > 0 {
            context.observer.note(&format!("reported the jobs of a previous worker as lost: {lost}"));
        }
        drop(run_blocking(move || std::fs::remove_dir_all(&self.root.path)).await);
    }

    async fn wait_for_proof(&self) -> bool {
        let give_up_at = Instant::now() + PROOF_TIMEOUT;
        while Instant::now() < give_up_at {
            let path = self.root.path.join(SUPERVISOR_STATE);
            if run_blocking(move || have_commands_exited(&path)).await.unwrap_or(false) {
                return true;
            }
            tokio::time::sleep(PROOF_INTERVAL).await;
        }
        false
    }
}

/// Returns the number of leases that were expired.
async fn evict(client: &Client, record: &InstanceRecord) -> usize {
    let request = EvictRequest { force: false, instance: Some(record.instance) };
    loop {
        let call = client.endpoint(EvictWorker(record.worker.clone())).body(&request);
        match call.deadline(Instant::now() + REPORT_TIMEOUT).send().await {
            Ok(response) => return response.lost.len(),
            Err(error) if is_fatal(&error) => return 0,
            Err(_) => tokio::time::sleep(RETRY_DELAY).await,
        }
    }
}

//! Reports the jobs of dead workers that used the same scratch directory, so that those jobs need not wait for their
//! leases to expire.
//!
//! A false report would run a job twice at the same time, so a worker's name is never used as evidence. The worker's
//! lock must be free, its [`LeaseRecord`] must be for the same cluster, and its commands must be provably dead: by
//! [`crate::supervisor::exit_proof`], or because this machine has rebooted since.

use std::{path::Path, sync::Arc, time::Duration};

use nix::sys::statfs::statfs;
use raftq_api::{
    LeaseItem, LeasesRequest,
    endpoints::{IsAlive, UpdateLeases},
};
use raftq_client::Client;
use raftq_types::{
    command::{FinishReport, LeaseAction},
    fail_reason,
};
use tokio::{sync::watch, time::Instant};

use super::{
    REPORT_TIMEOUT, RETRY_DELAY, WorkerContext, is_fatal,
    lease_record::{self, LeaseRecord, Origin, RecordedLease},
};
use crate::{
    leases::actions,
    run_blocking,
    runner::scratch_root::{SUPERVISOR_STATE, UnlockedRoot},
    supervisor::exit_proof::have_commands_exited,
};

/// How long to wait for proof. A supervisor outlives its worker by about a second.
const PROOF_TIMEOUT: Duration = Duration::from_secs(30);
const PROOF_INTERVAL: Duration = Duration::from_millis(200);
const LEASES_PER_REQUEST: usize = 500;
/// The types of the file systems that only one running machine can mount: ext4, XFS, Btrfs, ZFS, F2FS and overlayfs.
const LOCAL_FILE_SYSTEMS: [u32; 6] = [0xef53, 0x5846_5342, 0x9123_683e, 0x2fc1_2fc1, 0xf2f5_2010, 0x794c_7630];

struct Predecessor {
    root: UnlockedRoot,
    leases: Vec<RecordedLease>,
}

/// Reports the leases of earlier workers, and records this worker's `leases` in `root` for the next. Never returns.
pub async fn run(context: WorkerContext<'_>, root: Arc<Path>, leases: watch::Receiver<Vec<RecordedLease>>) {
    let origin = Origin::of_this_process(cluster_id(context.client).await);
    tokio::join!(
        report_all(context, &root, &origin),
        lease_record::maintain(Arc::clone(&root), origin.clone(), leases)
    );
    std::future::pending::<()>().await;
}

/// Waits until a node of a cluster responds.
async fn cluster_id(client: &Client) -> String {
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
    let (own_root, origin) = (own_root.to_owned(), origin.clone());
    let found = run_blocking(move || find_predecessors(&own_root, &origin)).await.unwrap_or_default();
    futures::future::join_all(found.into_iter().map(|predecessor| predecessor.report(context))).await;
}

fn find_predecessors(own_root: &Path, origin: &Origin) -> Vec<Predecessor> {
    let Some(all) = own_root.parent() else { return Vec::new() };
    // Machines that were cloned from one image can have the same identity, and can share a network file system.
    let is_local = statfs(all).is_ok_and(|found| LOCAL_FILE_SYSTEMS.contains(&(found.filesystem_type().0 as u32)));
    let predecessor = |root: UnlockedRoot| {
        let record = LeaseRecord::read(&root.path).filter(|record| record.origin.cluster == origin.cluster)?;
        let has_rebooted = root.is_from_other_boot && is_local && record.origin == *origin;
        (root.is_from_this_boot || has_rebooted).then_some(Predecessor { root, leases: record.leases })
    };
    UnlockedRoot::list(all).filter(|root| root.path != own_root).filter_map(predecessor).collect()
}

impl Predecessor {
    async fn report(self, context: WorkerContext<'_>) {
        if self.root.is_from_this_boot && !self.wait_for_proof().await {
            return context.observer.note(
                "cannot confirm that the commands of a previous worker have exited; its jobs wait for their leases \
                 to expire",
            );
        }
        let mut accepted = 0;
        for leases in self.leases.chunks(LEASES_PER_REQUEST) {
            // A worker with another token may be allowed to report these jobs.
            let Some(count) = send_reports(context.client, leases).await else { return };
            accepted += count;
        }
        if accepted > 0 {
            context.observer.note(&format!("reported the jobs of a previous worker as lost: {accepted}"));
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

/// Returns how many reports the cluster accepted, or `None` if this worker is not allowed to send them.
async fn send_reports(client: &Client, leases: &[RecordedLease]) -> Option<usize> {
    let request = LeasesRequest { items: leases.iter().map(loss_report).collect(), claim: None };
    loop {
        match client.endpoint(UpdateLeases).body(&request).deadline(Instant::now() + REPORT_TIMEOUT).send().await {
            Ok(response) => {
                let mut errors = response.results.iter().filter_map(|result| result.error.as_ref());
                let is_allowed = errors.all(|error| error.code != "forbidden");
                return is_allowed.then(|| response.results.iter().filter(|result| result.ok).count());
            }
            Err(error) if is_fatal(&error) => return None,
            Err(_) => tokio::time::sleep(RETRY_DELAY).await,
        }
    }
}

/// The record cannot prove that a job never began. A release without a cause leaves that to the cluster, which knows
/// whether the job was only reserved.
fn loss_report(&RecordedLease { job, lease, has_begun }: &RecordedLease) -> LeaseItem {
    let report = Box::new(FinishReport { error: Some("the worker exited".into()), ..FinishReport::default() });
    let lost =
        LeaseAction::Failure { fail_reason: fail_reason::LOST_CONTACT.into(), retryable: None, delay_ms: None, report };
    let action = if has_begun { lost } else { actions::release() };
    LeaseItem { job, lease, ..action.into() }
}

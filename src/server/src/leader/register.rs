//! Maintains the members' pools in the worker registry, which the queue uses to detect jobs that fit on no machine.
//!
//! A new leader registers its pool with the capacity of its machine, unless the registry is already up to date. The
//! leader registers the pool again if the disk space for jobs changes significantly, or if a user removes the pool.
//!
//! A pool's entry does not expire, so the queue would rely on the pool of a removed node forever. The leader therefore
//! compares the registry with the members and removes those pools.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use raftq_core::{State, rows::EXPOSES_THE_NODE};
use raftq_types::{
    applied::CommandResponse,
    command::{Command, Free, WorkerChange},
    job::{Json, LeaderTerm},
    refusal::Refusal,
};
use raftq_worker::Capacity;
use tokio::{
    sync::watch,
    time::{MissedTickBehavior, interval},
};

use super::{
    pool::{self, PoolOptions},
    queue_handle::{ProposalOutcome, QueueHandle},
    term::run_in_each_term,
};

const RETRY_AFTER: Duration = Duration::from_millis(100);
/// How often the leader checks the membership. It searches the registry for removed nodes only after a membership
/// change.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

pub async fn run<Q: QueueHandle>(queue: Q, pool: PoolOptions, leader_term: watch::Receiver<Option<LeaderTerm>>) {
    run_in_each_term(&leader_term, || keep_registered(&queue, &pool)).await;
}

/// Never returns.
async fn keep_registered<Q: QueueHandle>(queue: &Q, pool: &PoolOptions) {
    register(queue, pool).await;
    let mut polls = interval(POLL_INTERVAL);
    polls.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut known = BTreeSet::new();
    let mut registered = is_registered(queue, pool);
    loop {
        polls.tick().await;
        // Do not keep retrying a pool that the registry rejected because it is full.
        if registered && !is_registered(queue, pool) {
            register(queue, pool).await;
        }
        registered = is_registered(queue, pool);
        let members = queue.members();
        if members != known {
            remove_pools_of_removed_nodes(queue).await;
            known = members;
        }
    }
}

/// Returns once the registry has recorded or rejected this pool's capacity.
async fn register<Q: QueueHandle>(queue: &Q, pool: &PoolOptions) {
    if !is_registered(queue, pool) {
        let (id, info, resources) = (Arc::clone(&pool.worker), pool_metadata(pool), resources(pool));
        propose_until_decided(queue, WorkerChange::Pool { id, info, resources }).await;
    }
}

fn is_registered<Q: QueueHandle>(queue: &Q, pool: &PoolOptions) -> bool {
    let (info, now) = (pool_metadata(pool), resources(pool));
    queue.with_state(|state, _| {
        let known = state.workers().get(&pool.worker).filter(|known| known.is_pool() && known.info == info);
        known.and_then(|known| known.resources).is_some_and(|known| is_roughly_equal(known, now))
    })
}

/// The total resources for jobs, including the resources that running jobs use.
fn resources(pool: &PoolOptions) -> Free {
    let machine = pool.machine;
    Capacity { disk_mb: machine.disk_mb.max((pool.free_disk_mb)()), ..machine }.to_claim_resources(None)
}

/// Whether the disk space differs by at most 10% and all other resources are equal.
fn is_roughly_equal(known: Free, now: Free) -> bool {
    let disk = |free: Free| free.disk_mb.unwrap_or(u64::MAX);
    let differs = disk(known).abs_diff(disk(now)) > disk(now) / 10;
    !differs && Free { disk_mb: None, ..known } == Free { disk_mb: None, ..now }
}

/// Removes the pools of nodes that are no longer members.
async fn remove_pools_of_removed_nodes<Q: QueueHandle>(queue: &Q) {
    // Read the pools first and the members second: a node becomes a member before its pool is registered, and never
    // again after it was removed.
    let pools = queue.with_state(|state, _| registered_pools(state));
    let members: BTreeSet<Arc<str>> = queue.members().into_iter().map(pool::name).collect();
    for id in pools.difference(&members) {
        tracing::info!(pool = %id, "its node has left the cluster: removed from the registry of workers");
        propose_until_decided(queue, WorkerChange::Remove { id: Arc::clone(id) }).await;
    }
}

fn registered_pools(state: &State) -> BTreeSet<Arc<str>> {
    let pools = state.workers().iter().filter(|(_, worker)| worker.is_pool());
    pools.map(|(id, _)| Arc::clone(id)).collect()
}

/// Proposes the change until it is committed or rejected. The change is idempotent.
async fn propose_until_decided<Q: QueueHandle>(queue: &Q, change: WorkerChange) {
    let command = Command::Worker(change);
    loop {
        match queue.propose(command.clone()).await {
            // The worker has already been removed.
            ProposalOutcome::Applied { answer: CommandResponse::Refused(Refusal::NoWorker { .. }), .. } => return,
            ProposalOutcome::Applied { answer: CommandResponse::Refused(refusal), .. } => {
                return tracing::warn!(%refusal, "the registry of workers does not take this node's pool");
            }
            ProposalOutcome::Applied { .. } => return,
            ProposalOutcome::NotApplied | ProposalOutcome::Unknown => tokio::time::sleep(RETRY_AFTER).await,
        }
    }
}

fn pool_metadata(pool: &PoolOptions) -> Json {
    let mut info = serde_json::json!({ "kind": "pool", "host": &*pool.host, "version": env!("CARGO_PKG_VERSION") });
    if pool.exposes_the_node {
        // This lets every node, including followers, explain why no command runs.
        info[EXPOSES_THE_NODE] = true.into();
    }
    Json(info.to_string().into())
}

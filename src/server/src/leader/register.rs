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
    command::{Command, Free, GpuHost, WorkerCapabilities, WorkerChange, WorkerRegistration},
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
    let mut polls = interval(POLL_INTERVAL);
    polls.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut known_members = BTreeSet::new();
    // Do not keep retrying a pool that the registry rejected because it is full.
    let mut is_rejected = false;

    loop {
        polls.tick().await;
        let registration = registration(pool);
        if !is_rejected
            && !queue.with_state(|state, _| is_registered(state, &registration))
            && let Err(refusal) = propose_until_decided(queue, WorkerChange::Register(Box::new(registration))).await
        {
            tracing::warn!(%refusal, "cannot register this node's pool as a worker");
            is_rejected = true;
        }

        let members = queue.members();
        if members != known_members {
            remove_pools_of_removed_nodes(queue).await;
            known_members = members;
        }
    }
}

fn registration(pool: &PoolOptions) -> WorkerRegistration {
    WorkerRegistration {
        claims: None,
        id: Arc::clone(&pool.worker),
        info: pool_metadata(pool),
        ttl_ms: None,
        resources: Some(resources(pool)),
        queues: Vec::new(),
        capabilities: WorkerCapabilities {
            named_resources: pool.named_resources.clone(),
            exposes_the_node: pool.exposes_the_node,
            ..WorkerCapabilities::default()
        },
        gpu_ids: pool.inventory().gpu_ids(),
        gpu_host: GpuHost::of_worker(&pool.host, &pool.inventory().gpu_ids(), Vec::new()),
    }
}

/// Returns whether the registry has everything about the pool.
fn is_registered(state: &State, pool: &WorkerRegistration) -> bool {
    let Some(known) = state.workers().get(&pool.id) else { return false };
    known.is_pool()
        && known.info == pool.info
        && known.resources.zip(pool.resources).is_some_and(|(known, now)| is_roughly_equal(known, now))
        && known.capabilities == pool.capabilities
        && known.more.gpu_ids == pool.gpu_ids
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
        tracing::info!(pool = %id, "unregistering the pool of a node that has left the cluster");
        match propose_until_decided(queue, WorkerChange::Remove { id: Arc::clone(id) }).await {
            Ok(()) | Err(Refusal::NoWorker { .. }) => {}
            Err(refusal) => tracing::warn!(pool = %id, %refusal, "cannot unregister the pool"),
        }
    }
}

fn registered_pools(state: &State) -> BTreeSet<Arc<str>> {
    let pools = state.workers().iter().filter(|(_, worker)| worker.is_pool());
    pools.map(|(id, _)| Arc::clone(id)).collect()
}

/// Proposes the change until it is committed or rejected. The change is idempotent.
async fn propose_until_decided<Q: QueueHandle>(queue: &Q, change: WorkerChange) -> Result<(), Refusal> {
    let command = Command::Worker(change);
    loop {
        match queue.propose(command.clone()).await {
            ProposalOutcome::Applied { answer: CommandResponse::Refused(refusal), .. } => return Err(refusal),
            ProposalOutcome::Applied { .. } => return Ok(()),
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

//! The built-in worker pool. The leader runs the jobs in the pool's queues according to the replicated settings.
//!
//! ```text
//!   state ──effects──► PoolSession ──Leases{items, claim}──► log      one request at a time;
//!                         │ ▲                                         finishes, log lines and the next claim
//!                    Task │ │ TaskEvent                               gather meanwhile
//!                         ▼ │
//!                      LeaseHolder ─► commands
//! ```
//!
//! A [`session::PoolSession`] is the pool's work in one leader term. The outcome of each run is determined by the same
//! [`LeaseHolder`] that remote workers use. The pool's leases are bound to (term, node, incarnation). They have no
//! deadline during the leader term, so the pool does not renew them and a stall cannot cause a lease to expire
//! (docs/guides/retries.md, Lost workers).
//!
//! While commands are short, the pool also prefetches jobs, so that no slot waits for the log between two commands
//! ([`LeaseHolder::take_prefetched`]).
//!
//! When the leader term is over, the pool stops every command, with at most [`LEADERSHIP_LOSS_GRACE`] between SIGTERM
//! and SIGKILL. Once the process trees have exited, the pool reports late outcomes and interruptions to the new leader.
//! The new leader accepts reports for these leases until the pool timeout has elapsed after its first entry. It treats
//! unreported leases as lost, as it does after a node crash.
//!
//! If this node becomes the leader again, its leases remain valid, and the next session starts with the pending
//! reports. **The pool never drops a report while its process is alive**, because the queue would treat a job that has
//! run as not yet run. A single [`LeaseHolder`] therefore serves all leader terms. A claim whose response arrived too
//! late might have been granted. Those jobs never ran, so the pool runs them now, or releases them if another node was
//! the leader in between.
//!
//! Effects are only hints. After a missing response or missed effects, the pool reconciles its lease table with the
//! state, which is authoritative.

mod batch_inbox;
mod calls;
mod live_output;
mod session;
mod task_input;
mod work_available;

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use raftq_core::AccessState;
use raftq_raft::CommittedResponse;
use raftq_types::{
    applied::CommandResponse,
    command::{Command, LeaseItem},
    ids::{JobId, LeaseId},
    job::{LeaderTerm, Needs, is_command},
    resources::Supplies,
};
use raftq_worker::{
    Capacity, ClusterAccess, Runner,
    leases::{GrantState, HolderInstruction, LeaseGrant, LeaseHolder, PeerFileProbe},
    missing_paths,
    resources::{Gpus, ResourceInventory},
    run_blocking,
};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::{
    queue_handle::{ProposalOutcome, QueueHandle},
    term::ActiveTerm,
};
use crate::waiters::Waiters;

pub use calls::{ResultSerializer, SpecParser};
pub use live_output::LiveOutputTable;
use session::{PendingHandback, PoolSession, grant_states};
use task_input::TaskInput;

/// The time between SIGTERM and SIGKILL after a leader term. All commands must exit well before the new leader's pool
/// timeout.
pub const LEADERSHIP_LOSS_GRACE: Duration = Duration::from_millis(500);
/// How long a node that is shutting down tries to report to the new leader.
const STOP_TIMEOUT: Duration = Duration::from_secs(2);
const HAND_BACK_INTERVAL: Duration = Duration::from_millis(100);

/// The name of a node's pool, in claims and in the registry of workers.
pub fn name(node: u64) -> Arc<str> {
    format!("pool-{node}").into()
}

/// The pool's identity and dependencies.
#[derive(Clone)]
pub struct PoolOptions {
    /// The node's [`name`].
    pub worker: Arc<str>,
    pub host: Arc<str>,
    /// Returns the connection settings for a command that starts now. A certificate reload can change them.
    pub cluster: Arc<dyn Fn() -> ClusterAccess + Send + Sync>,
    pub read_spec: SpecParser,
    pub write_result: ResultSerializer,
    /// The kinds of ops that run here.
    pub kinds: Vec<Arc<str>>,
    /// Whether commands can read the node's files, including its keys, without the operator having accepted that risk.
    pub exposes_the_node: bool,
    /// Whether this node rejects some of its machine's users while tokens are optional.
    pub checks_local_users: bool,
    /// The capacity of this node's machine. The slot count is ignored, because the pool size is a replicated setting.
    pub machine: Capacity,
    /// The total named resources of this node's machine, including its GPUs.
    pub named_resources: Supplies,
    /// The GPUs that the pool assigns to jobs, if the pool manages GPUs.
    pub gpus: Option<Gpus>,
    /// Returns the disk space that is currently available to jobs.
    pub free_disk_mb: Arc<dyn Fn() -> u64 + Send + Sync>,
}

impl PoolOptions {
    pub(super) fn inventory(&self) -> ResourceInventory {
        ResourceInventory { supplies: self.named_resources.clone(), gpus: self.gpus.clone() }
    }

    /// The kinds that the pool claims. When tokens are required, a command must not let a user gain administrator
    /// access.
    fn claimed_kinds(&self, access: &AccessState) -> Vec<Arc<str>> {
        let excludes_commands = self.exposes_the_node && access.requires_command_isolation();
        self.kinds.iter().filter(|kind| !excludes_commands || !is_command(kind)).cloned().collect()
    }
}

/// Whether the pool is working or draining, independent of its replicated settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PoolMode {
    Running,
    /// Stop claiming jobs. Running jobs are interrupted at `until`.
    Draining {
        until: Instant,
        grace: DrainGrace,
    },
}

/// The time between SIGTERM and SIGKILL for the jobs that a drain interrupts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DrainGrace {
    /// At most two seconds, because the operator does not want to wait.
    Short,
    /// Each job's own grace period, if it has one.
    Full,
}

/// The progress of draining the pool.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DrainProgress {
    /// Jobs that were interrupted because they did not finish in time.
    pub interrupted: Vec<JobId>,
    /// The longest grace period of those jobs.
    pub longest_grace: Duration,
    /// The pool is drained: no job is running here, and the queue has all reports.
    pub is_finished: bool,
}

pub struct Pool<Q> {
    pub queue: Q,
    pub runner: Runner,
    pub live: LiveOutputTable,
    /// The offers of the other workers, with which the pool shares limit groups.
    pub waiters: Arc<Waiters>,
    pub options: PoolOptions,
    pub mode: watch::Receiver<PoolMode>,
    pub condition: watch::Sender<DrainProgress>,
    /// Cancelled when the node stops.
    pub stop: CancellationToken,
}

impl<Q: QueueHandle> Pool<Q> {
    /// Runs the pool in every leader term of this node. Returns when the duties stop.
    pub async fn run(mut self, leader_term: watch::Receiver<Option<LeaderTerm>>) {
        let check_peers = peer_file_checker(self.queue.clone(), self.options.write_result);
        let inventory = self.options.inventory();
        let mut holder = LeaseHolder::new(self.runner.clone(), LEADERSHIP_LOSS_GRACE)
            .with_resources(inventory)
            .with_peer_file_probe(self.runner.clone(), check_peers);

        while let Some(mut term) = ActiveTerm::next(&leader_term).await {
            holder.set_cluster_id(&self.queue.cluster_id().unwrap_or_default());
            let mut session = PoolSession::begin(&mut self, &mut holder, term.leader_term);
            tokio::select! {
                () = session.run() => {}
                () = term.wait_for_end() => {}
            }

            // If this node leads again first, the holder carries the remaining reports into the next session.
            let pending = session.shut_down().await;
            tokio::select! {
                () = self.hand_back(&mut holder, term.leader_term, pending) => {}
                () = ActiveTerm::wait_for_start(&leader_term) => {}
                () = self.give_up() => log_unreported(&holder),
            }

            // The hand-back may have been canceled with a request in flight.
            holder.handle_no_response();
        }
    }

    /// Sends the new leader the reports that the pool could not deliver during its leader term.
    async fn hand_back(&self, holder: &mut LeaseHolder, leader_term: LeaderTerm, pending: PendingHandback) {
        self.report_all(holder).await;
        if pending == PendingHandback::Grants {
            self.release_unacknowledged_grants(holder, leader_term).await;
            self.report_all(holder).await;
        }
    }

    /// Completes when a node that is shutting down has waited long enough for a leader.
    async fn give_up(&self) {
        self.stop.cancelled().await;
        tokio::time::sleep(STOP_TIMEOUT).await;
    }

    /// Sends all pending reports. If the queue rejects part of a report, the report is retried without that part.
    async fn report_all(&self, holder: &mut LeaseHolder) {
        while holder.table().has_pending_calls() {
            let items = calls::take_lease_items(&self.queue, holder, self.options.read_spec);

            let instructions = match self.propose_reports(&items).await.answer {
                CommandResponse::Leases { results, .. } => {
                    holder.handle_response(&calls::to_lease_results(&results), &[])
                }
                CommandResponse::Refused(refusal) => holder.handle_rejection(&(&refusal).into()),
                response => {
                    tracing::error!(answer = ?response, "unexpected response to the pool's final reports");
                    return;
                }
            };
            if instructions.contains(&HolderInstruction::Pause) {
                tokio::time::sleep(HAND_BACK_INTERVAL).await;
            }
        }
    }

    /// Retries until a leader has applied the reports. This is safe because the queue recognizes a repeated call.
    async fn propose_reports(&self, items: &[LeaseItem]) -> CommittedResponse {
        loop {
            match self.queue.propose_to_leader(Command::Leases { items: items.to_vec(), claim: None }).await {
                ProposalOutcome::Applied { index, answer: response } => {
                    log_reported(items.len(), &response);
                    return CommittedResponse { index, answer: response };
                }
                ProposalOutcome::NotApplied | ProposalOutcome::Unknown => tokio::time::sleep(HAND_BACK_INTERVAL).await,
            }
        }
    }

    /// Releases the grants of a claim whose response never arrived. An empty request serves as a barrier, because the
    /// claim can only precede it in the log. Once this node has applied the empty request, the state shows the claim's
    /// grants.
    async fn release_unacknowledged_grants(&self, holder: &mut LeaseHolder, leader_term: LeaderTerm) {
        let barrier_index = self.propose_reports(&[]).await.index;
        while self.queue.with_state(|state, _| state.position().index.0) < barrier_index {
            tokio::time::sleep(HAND_BACK_INTERVAL).await;
        }

        let states = self.queue.with_state(|state, _| grant_states(state, &self.options.worker, leader_term));
        release_unacknowledged(holder, &states);
    }
}

/// Returns a callback that checks whether another member has the files that a command was missing on this machine. That
/// member might become the next leader.
fn peer_file_checker<Q: QueueHandle>(queue: Q, write_result: ResultSerializer) -> PeerFileProbe {
    Arc::new(move |job, op, reason| {
        let queue = queue.clone();
        Box::pin(async move {
            // The task only supplies the paths and never runs, so it needs no real lease.
            let grant = LeaseGrant { job, op, lease: LeaseId(0), attempt: 0, needs: Needs::default() };
            let input = queue.with_state(|state, rows| TaskInput::read(state, rows, grant, write_result));
            let Some(task) = input.map(|input| input.into_task(grant, ClusterAccess::default())) else { return false };

            let paths = run_blocking(move || missing_paths(&task, reason));
            queue.exists_on_peer(paths.await.unwrap_or_default()).await
        })
    })
}

/// Releases the grants that this pool never learned of. The pool never loses a report, so those jobs never ran.
fn release_unacknowledged<'a>(holder: &mut LeaseHolder, states: impl IntoIterator<Item = &'a GrantState>) {
    for GrantState { grant, .. } in states {
        if !holder.table().holds(grant.lease) {
            holder.release_unstarted(*grant, "the node lost leadership before the job started");
        }
    }
}

fn log_unreported(holder: &LeaseHolder) {
    let jobs: Vec<_> = holder.table().unreported().iter().map(|job| job.0).collect();
    if !jobs.is_empty() {
        tracing::warn!(?jobs, "cannot report job outcomes to a leader; the attempts will be recorded as lost");
    }
}

fn log_reported(reported: usize, response: &CommandResponse) {
    match response {
        CommandResponse::Leases { .. } if reported == 0 => {}
        CommandResponse::Leases { results, .. } => {
            let refused = results.iter().filter(|result| result.is_err()).count();
            tracing::info!(reported, refused, "pool sent its final reports");
        }
        response => tracing::error!(answer = ?response, "unexpected response to the pool's final reports"),
    }
}

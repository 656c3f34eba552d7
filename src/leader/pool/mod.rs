//! The built-in worker pool: the leader runs the jobs of the pool's queues, under the replicated settings.
//!
//! ```text
//!   state ──effects──► PoolSession ──Leases{items, claim}──► log      one request at a time;
//!                         │ ▲                                         finishes, log lines and the next claim
//!                    Task │ │ RunEvent                                gather meanwhile
//!                         ▼ │
//!                      LeaseHolder ─► commands
//! ```
//!
//! A [`session::PoolSession`] is the pool's work in one leader term. The same
//! [`LeaseHolder`] as in remote workers judges what becomes of its runs. The pool's
//! leases are bound to (term, node, incarnation). They have no deadline while the leader term lasts, so the pool needs
//! no touches, and a stall can't lose a lease (docs/jobs.md, Lost workers).
//!
//! While commands are short, the pool also holds some jobs ahead of its slots, so that no slot waits for the log between
//! two of them (`session/waiting.rs`).
//!
//! When the leader term ends, the pool stops every command, with at most [`LOSS_GRACE`] between TERM and KILL. Once the
//! process trees are gone, it reports to the new leader what the queue doesn't know yet: outcomes that came too late,
//! and interruptions. The new leader accepts these leases until the pool's timeout after its first entry, and treats
//! those of which it hears nothing as lost, as it does when a node has died.
//!
//! If this node leads again, its leases go on, and the next session begins with the reports that are left. **The pool
//! never drops a report while its process lives**: the queue would take a job that has run for one that has yet to run.
//! So one [`LeaseHolder`] serves all leader terms. A claim whose answer came too late may have been granted: such jobs
//! never ran, and are run now, or given back if another node led meanwhile.
//!
//! Effects are hints. After any doubt (a missing answer, missed effects) the pool compares its table of leases with the
//! state, which is the truth.

mod ahead;
mod calls;
mod live_output;
mod session;
mod supply;
mod work;

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::{
    queue_handle::{Proposed, QueueHandle},
    term::ActiveTerm,
};
use crate::{
    queue::{
        Access,
        applied::Answer,
        command::{Command, LeaseItem, Report},
        ids::{JobId, LeaseId},
        job::{LeaderTerm, Needs, is_command},
    },
    worker::{
        Capacity, ClusterAccess, Runner, lacks,
        lease_actions::unstarted,
        leases::{AskOthers, Grant, GrantState, Instruction, LeaseHolder},
        run_blocking,
    },
};

pub use calls::{ReadSpec, WriteResult};
pub use live_output::LiveOutput;
use session::{PoolSession, Untold, grant_states};
use work::Work;

/// From TERM to KILL when the leader term has ended. All commands must be dead well before the new leader's pool
/// timeout.
pub const LOSS_GRACE: Duration = Duration::from_millis(500);
/// How long a node that is told to stop tries to report to the new leader.
const STOP_TIMEOUT: Duration = Duration::from_secs(2);
const HAND_BACK_EVERY: Duration = Duration::from_millis(100);

/// The name of a node's pool, in claims and in the registry of workers.
pub fn name(node: u64) -> Arc<str> {
    format!("pool-{node}").into()
}

/// The pool's identity, and what it is built from.
#[derive(Clone)]
pub struct Options {
    /// The node's [`name`].
    pub worker: Arc<str>,
    pub host: Arc<str>,
    /// How commands that start now reach the cluster. A reload of certificates may change it.
    pub cluster: Arc<dyn Fn() -> ClusterAccess + Send + Sync>,
    pub read_spec: ReadSpec,
    pub write_result: WriteResult,
    /// The kinds of ops that run here.
    pub kinds: Vec<Arc<str>>,
    /// Whether commands that run here can read what the node can, its keys among it, and nobody has accepted that.
    pub exposes_the_node: bool,
    /// The capacity of this node's machine. The number of slots in it is not used: that is a replicated setting.
    pub machine: Capacity,
    /// What its disk has for jobs now.
    pub free_disk_mb: Arc<dyn Fn() -> u64 + Send + Sync>,
}

impl Options {
    /// The kinds that the pool claims. Where tokens are required, nobody must become administrator by a command.
    fn claimed_kinds(&self, access: &Access) -> Vec<Arc<str>> {
        let runs_none = self.exposes_the_node && access.keeps_commands_apart();
        self.kinds.iter().filter(|kind| !runs_none || !is_command(kind)).cloned().collect()
    }
}

/// What the pool is told to do, besides its settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    Work,
    /// Claim nothing. Running jobs may go on until then, and are interrupted afterwards.
    FinishJobs {
        until: Instant,
    },
}

/// How far the pool has come with finishing its jobs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Condition {
    /// Jobs that were interrupted because their time was up.
    pub interrupted: Vec<JobId>,
    /// The pool was told to finish its jobs, nothing runs here, and the queue has all reports.
    pub is_finished: bool,
}

pub struct Pool<Q> {
    pub queue: Q,
    pub runner: Runner,
    pub live: LiveOutput,
    pub options: Options,
    pub mode: watch::Receiver<Mode>,
    pub condition: watch::Sender<Condition>,
    /// Cancelled when the node stops.
    pub stop: CancellationToken,
}

impl<Q: QueueHandle> Pool<Q> {
    /// Works in every leader term of this node. Returns when the node stops leading for good.
    pub async fn run(mut self, leader_term: watch::Receiver<Option<LeaderTerm>>) {
        let ask_others = ask_others(self.queue.clone(), self.options.write_result);
        let mut holder =
            LeaseHolder::new(self.runner.clone(), LOSS_GRACE).asking_others(self.runner.clone(), ask_others);
        while let Some(mut term) = ActiveTerm::next(&leader_term).await {
            let mut session = PoolSession::begin(&mut self, &mut holder, term.leader_term);
            tokio::select! {
                () = session.work() => {}
                () = term.ended() => {}
            }
            let untold = session.end().await;
            tokio::select! {
                () = self.hand_back(&mut holder, term.leader_term, untold) => {}
                () = ActiveTerm::begun(&leader_term) => {}
                () = self.give_up() => {
                    let jobs: Vec<_> = holder.table().unreported().iter().map(|job| job.0).collect();
                    tracing::warn!(?jobs, "no leader could be told how these ended; the queue takes them for lost");
                }
            }
            holder.unanswered();
        }
    }

    /// Reports to the new leader what the pool couldn't report before its leader term ended.
    async fn hand_back(&self, holder: &mut LeaseHolder, process: LeaderTerm, untold: Untold) {
        self.report_all(holder).await;
        if untold == Untold::Grants {
            self.give_back_unheard_grants(holder, process).await;
            self.report_all(holder).await;
        }
    }

    async fn give_up(&self) {
        self.stop.cancelled().await;
        tokio::time::sleep(STOP_TIMEOUT).await;
    }

    /// If the queue refuses a part of a report, the report goes again without that part.
    async fn report_all(&self, holder: &mut LeaseHolder) {
        while holder.table().has_mail() {
            let items = calls::items(holder.send(), self.options.read_spec, self.queue.look(|state, _| state.level()));
            let instructions = match self.propose_reports(&items).await.1 {
                Answer::Leases { results, .. } => holder.answered(&calls::judged(&results), &[]),
                Answer::Refused(refusal) => holder.refused(&(&refusal).into()),
                answer => return tracing::error!(?answer, "the answer to the pool's last reports was not understood"),
            };
            if instructions.contains(&Instruction::Pause) {
                tokio::time::sleep(HAND_BACK_EVERY).await;
            }
        }
    }

    /// Returns the index of the entry that carries the reports, and the answer.
    async fn propose_reports(&self, items: &[LeaseItem]) -> (u64, Answer) {
        loop {
            match self.queue.propose_anywhere(Command::Leases { items: items.to_vec(), claim: None }).await {
                Proposed::Answered { index, answer } => {
                    log_reported(items.len(), &answer);
                    return (index, answer);
                }
                Proposed::Never | Proposed::Unknown => tokio::time::sleep(HAND_BACK_EVERY).await,
            }
        }
    }

    /// Gives back the grants of a claim whose answer never came. First an empty request is proposed: the claim can only
    /// stand before it in the log. Once this node has applied the empty request, the state shows what the claim was
    /// granted.
    async fn give_back_unheard_grants(&self, holder: &mut LeaseHolder, process: LeaderTerm) {
        let (index, _) = self.propose_reports(&[]).await;
        while self.queue.look(|state, _| state.position().index.0) < index {
            tokio::time::sleep(HAND_BACK_EVERY).await;
        }
        let states = self.queue.look(|state, _| grant_states(state, &self.options.worker, process));
        give_back_unheard(holder, &states);
    }
}

/// Asks the other members for what a command lacked on this machine. One of them may lead next.
fn ask_others<Q: QueueHandle>(queue: Q, write_result: WriteResult) -> AskOthers {
    Arc::new(move |job, op, reason| {
        let queue = queue.clone();
        Box::pin(async move {
            let grant = Grant { job, op, lease: LeaseId(0), attempt: 0, needs: Needs::default(), reruns: true };
            let work = queue.look(|_, rows| Work::read(rows, grant, write_result));
            let Some(task) = work.map(|work| work.into_task(grant, ClusterAccess::default())) else { return false };
            let looking = run_blocking(move || lacks(&task, reason));
            queue.is_on_another_machine(looking.await.unwrap_or_default()).await
        })
    })
}

/// Gives back what this pool was granted and never heard of. Its reports don't get lost, so those jobs never ran.
fn give_back_unheard<'a>(holder: &mut LeaseHolder, states: impl IntoIterator<Item = &'a GrantState>) {
    for GrantState { grant, .. } in states {
        if !holder.table().holds(grant.lease) {
            let error = Some("the lead was lost before it ran".into());
            holder.give_back(*grant, unstarted(Box::new(Report { error, ..Report::default() }), grant.reruns));
        }
    }
}

fn log_reported(reported: usize, answer: &Answer) {
    match answer {
        Answer::Leases { .. } if reported == 0 => {}
        Answer::Leases { results, .. } => {
            let refused = results.iter().filter(|result| result.is_err()).count();
            tracing::info!(reported, refused, "pool handed back what it held");
        }
        answer => tracing::error!(?answer, "the answer to the pool's last reports was not understood"),
    }
}

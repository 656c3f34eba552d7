//! A test queue for the leader's duties, backed by the state machine alone. A test controls whether the node is the
//! leader and can drop responses.

use std::{
    collections::{BTreeSet, VecDeque},
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use raftq_common::clock::Clock;
use raftq_core::{
    State,
    rows::{RowKey, RowReader, live},
    testing::MemoryRows,
};
use raftq_raft::{AppliedBatch, AppliedEntry, BatchListeners, CommandPermit};
use raftq_types::{
    command::{Command, CommandRequest, Definition, EntryClocks, PoolChange, QueueEntry, ScheduleChange},
    feature_level::FeatureLevel,
    ids::{ClusterMs, Index, JobId, WallMs},
    job::{Job, Json, LeaderTerm, Needs, OpSpec, Payload, Spec, Status},
    resources::{GPU, Supplies, Supply},
    schedule::{Missed, Overlap, Timing},
};
use raftq_worker::{Capacity, ClusterAccess, Runner, SupervisorHandle};

use crate::leader::{
    InitialSettings, LeaderConfig, LeaderTasks,
    pool::PoolOptions,
    queue_handle::{Leadership, ProposalOutcome, QueueHandle},
};

/// A fault that a test injects into the next lease proposal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InjectedFault {
    /// The queue doesn't get the proposal, and the caller knows it.
    NotProposed,
    /// The queue applies the proposal, but the response is lost.
    ResponseLost,
    /// Like [`Self::ResponseLost`], and another node has become the leader.
    TermLost,
    /// Like [`Self::ResponseLost`], and no majority is left by then.
    QuorumLost,
    /// The queue doesn't get the proposal, and the caller can't know it.
    RequestLost,
}

const THIS_PROCESS: LeaderTerm = LeaderTerm { term: 1, node: 1, incarnation: 7 };

#[derive(Clone)]
pub struct LeaderHarness(Arc<Inner>);

struct Inner {
    core: Mutex<Core>,
    applied: BatchListeners,
}

struct Core {
    state: State,
    rows: MemoryRows,
    index: u64,
    clock: Clock,
    leader_term: LeaderTerm,
    leads: bool,
    /// The cluster has no leader, so no request receives a response.
    leaderless: bool,
    proposed_without_leader: bool,
    members: BTreeSet<u64>,
    faults: VecDeque<InjectedFault>,
    /// A command that is applied right after the next lease call, in the same entry.
    follower: Option<Command>,
}

impl QueueHandle for LeaderHarness {
    async fn propose(&self, command: Command) -> ProposalOutcome {
        tokio::task::yield_now().await;
        if !self.core().leads {
            return ProposalOutcome::NotApplied;
        }

        let fault = match command {
            Command::Leases { .. } => self.core().faults.pop_front(),
            _ => None,
        };

        match fault {
            None => self.apply(command),
            Some(InjectedFault::NotProposed) => ProposalOutcome::NotApplied,
            Some(InjectedFault::ResponseLost) => {
                self.apply(command);
                ProposalOutcome::Unknown
            }
            Some(InjectedFault::TermLost) => {
                self.apply(command);
                self.elect_other_node();
                ProposalOutcome::Unknown
            }
            Some(InjectedFault::QuorumLost) => {
                self.apply(command);
                self.lose_quorum();
                ProposalOutcome::Unknown
            }
            Some(InjectedFault::RequestLost) => ProposalOutcome::Unknown,
        }
    }

    async fn propose_to_leader(&self, command: Command) -> ProposalOutcome {
        if self.core().leaderless {
            self.core().proposed_without_leader = true;
            return std::future::pending().await;
        }
        self.apply(command)
    }

    async fn exists_on_peer(&self, _: Vec<String>) -> bool {
        false
    }

    fn with_state<T>(&self, read: impl FnOnce(&State, &dyn RowReader) -> T) -> T {
        let core = self.core();
        read(&core.state, &core.rows)
    }

    fn members(&self) -> BTreeSet<u64> {
        self.core().members.clone()
    }

    fn batch_listeners(&self) -> &BatchListeners {
        &self.0.applied
    }

    fn leadership(&self) -> Option<Leadership> {
        let core = self.core();
        let permit = CommandPermit { until_ms: core.clock.monotonic_ms() + 400, extension: None };
        core.leads.then_some(Leadership { leader_term: core.leader_term, permit })
    }

    fn is_wall_clock_untrusted(&self) -> bool {
        false
    }

    fn supervise(
        self,
        _: &'static str,
        task: impl Future<Output = ()> + Send + 'static,
    ) -> impl Future<Output = ()> + Send + 'static {
        task
    }
}

/// Every member runs this version.
fn new_state() -> State {
    let mut state = State::default();
    state.set_level(FeatureLevel::NEWEST);
    state
}

impl LeaderHarness {
    pub fn new() -> Self {
        let core = Core {
            state: new_state(),
            rows: MemoryRows::default(),
            index: 0,
            clock: Clock::system(),
            leader_term: THIS_PROCESS,
            leads: false,
            leaderless: false,
            proposed_without_leader: false,
            members: [1, 2, 3].into(),
            faults: VecDeque::new(),
            follower: None,
        };
        Self(Arc::new(Inner { core: Mutex::new(core), applied: BatchListeners::default() }))
    }

    /// Starts the duties on this queue, with a pool that can only run `sleep`. A process that only reads its input
    /// replaces the supervisor.
    pub fn start_tasks(&self, scratch: &std::path::Path, size: u32) -> LeaderTasks {
        let supervisor = raftq_worker::SupervisorOptions {
            program: "/bin/cat".into(),
            ..raftq_worker::SupervisorOptions::new(scratch)
        };
        let runner = Runner::new(SupervisorHandle::start(supervisor).unwrap());
        let pool = PoolOptions {
            worker: crate::leader::pool::name(1),
            host: "here".into(),
            cluster: Arc::new(ClusterAccess::default),
            read_spec: |_| panic!("sleep writes no jobs"),
            write_result: |_| panic!("nobody finishes with a result here"),
            kinds: raftq_worker::KINDS.map(Arc::from).to_vec(),
            exposes_the_node: true,
            checks_local_users: false,
            machine: Capacity { slots: 0, cores_milli: 2_000, ram_mb: 1_000, disk_mb: 1_000 },
            named_resources: Supplies([(GPU.into(), Supply::Devices(vec![1000; 2]))].into()),
            gpus: None,
            free_disk_mb: Arc::new(|| 1_000),
        };

        let change = PoolChange { active: Some(true), size: Some(size), queues: None };
        let seed = InitialSettings { pool: change, pool_timeout_ms: 2_000, requires_tokens: false };
        LeaderTasks::start(self.clone(), LeaderConfig { clock: Clock::system(), runner, pool, seed, first_token: None })
    }

    pub fn set_leader(&self, leads: bool) {
        let mut core = self.core();
        if leads {
            core.leader_term = LeaderTerm { term: core.leader_term.term + 1, ..THIS_PROCESS };
        }
        core.leads = leads;
        core.leaderless = false;
    }

    /// Simulates a loss of quorum: no node is the leader.
    pub fn lose_quorum(&self) {
        self.set_leader(false);
        self.core().leaderless = true;
    }

    /// Whether a proposal was sent while the cluster had no leader.
    pub fn was_proposed_without_leader(&self) -> bool {
        self.core().proposed_without_leader
    }

    /// Another node has become leader: the old pool's leases get their deadline.
    pub fn elect_other_node(&self) {
        self.set_leader(false);
        self.core().leader_term.node = 2;
        self.apply(Command::Tick { hold_wall: false });
    }

    pub fn remove_member(&self, node: u64) {
        self.core().members.remove(&node);
    }

    pub fn inject_fault(&self, fault: InjectedFault) {
        self.core().faults.push_back(fault);
    }

    /// The next lease call's entry also carries this command, after the call.
    pub fn append_to_next_entry(&self, command: Command) {
        self.core().follower = Some(command);
    }

    pub fn apply(&self, command: Command) -> ProposalOutcome {
        let mut core = self.core();
        let follower = core.follower.take_if(|_| matches!(command, Command::Leases { .. }));
        core.index += 1;
        let index = core.index;
        let clocks = EntryClocks { cluster: ClusterMs(core.clock.monotonic_ms()), wall: WallMs(core.clock.wall_ms()) };
        let request = |command| CommandRequest { principal: "test".into(), key: None, command };
        let requests = [command].into_iter().chain(follower).map(request).collect();
        let entry = QueueEntry { clocks, leader_term: core.leader_term, requests };

        let Core { state, rows, .. } = &mut *core;
        let mut applied = state.apply(rows, Index(index), &entry);
        rows.store(state.take_changes());

        let batch = AppliedBatch {
            index,
            entries: vec![AppliedEntry { index, clocks, effects: applied.effects, activity: Vec::new() }],
            ..AppliedBatch::default()
        };
        // Notifying under the lock preserves log order.
        self.0.applied.notify(&Arc::new(batch));
        ProposalOutcome::Applied { index, answer: applied.answers.remove(0) }
    }

    pub fn submission(seconds: f64) -> Command {
        submission(sleep(seconds))
    }

    /// A schedule of jobs that sleep for no time.
    pub fn schedule(&self, name: &str, every_ms: u64) {
        let definition = Box::new(Definition {
            timing: Timing::Every { ms: every_ms },
            missed: Missed::Once,
            overlap: Overlap::Allow,
            whole_run: false,
            paused: None,
            spec: Arc::new(sleep(0.0)),
        });
        let put = ScheduleChange::Put { name: name.into(), definition, if_absent: true };
        self.apply(Command::Schedule(put));
    }

    pub fn submit_sleep(&self, seconds: f64) -> JobId {
        self.submit(sleep(seconds))
    }

    /// Submits a job that must not run twice.
    pub fn submit_sleep_once(&self, seconds: f64) -> JobId {
        let mut spec = sleep(seconds);
        spec.policy.rerun_on_loss = false;
        self.submit(spec)
    }

    pub fn submit_sleep_with(&self, seconds: f64, needs: Needs, resource_group: Option<&str>) -> JobId {
        let mut spec = sleep(seconds);
        spec.needs = Some(needs);
        spec.policy.resource_group = resource_group.map(Arc::from);
        self.submit(spec)
    }

    pub fn submit_sleep_on_gpu(&self, seconds: f64, gpu_milli: u64) -> JobId {
        self.submit(Spec { resources: [(GPU.into(), gpu_milli)].into(), ..sleep(seconds) })
    }

    fn submit(&self, spec: Spec) -> JobId {
        self.apply(submission(spec));
        self.with_state(|state, _| state.counters().last_job)
    }

    pub fn status(&self, job: JobId) -> Status {
        self.job(job).status()
    }

    pub fn job(&self, job: JobId) -> Job {
        let core = self.core();
        let ended = || Some(core.rows.get(&RowKey::Ended(job))?.into_finished()?.job);
        *live::read_job(&core.rows, job).or_else(ended).expect("the job exists")
    }

    /// Waits until the job has this status.
    #[track_caller]
    pub fn wait_for_status(&self, job: JobId, status: Status) -> impl Future<Output = ()> {
        let this = self.clone();
        let caller = std::panic::Location::caller();
        async move {
            let deadline = tokio::time::Instant::now() + Duration::from_secs(10);
            while this.status(job) != status {
                assert!(tokio::time::Instant::now() < deadline, "{caller}: {job} is {:?}", this.status(job));
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        }
    }

    fn core(&self) -> MutexGuard<'_, Core> {
        self.0.core.lock().expect("no test fails while it holds this lock")
    }
}

fn submission(spec: Spec) -> Command {
    Command::Submit { jobs: vec![Ok(Arc::new(spec))], atomic: false }
}

fn sleep(seconds: f64) -> Spec {
    let args = format!("{{\"seconds\": {seconds}}}");
    Spec::of_ops(vec![OpSpec::new("sleep", Payload::Args(Json(args.into())))])
}

//! Adds a leader's ticks, a trace and short forms for requests to the core's [`TestReplica`].

use std::{
    collections::VecDeque,
    ops::{Deref, DerefMut},
    sync::Arc,
};

use raftq_core::{
    RestorePoint,
    rows::{Row, RowChanges, RowKey},
    state::invariants,
    testing::{EntryCost, TestReplica},
};
use raftq_types::{
    applied::{ApplyResult, ClaimGrant, CommandResponse, Effect, Submitted},
    command::{
        Claim, Command, CommandRequest, EntryClocks, LeaseAction, LeaseItem, LimitChange, PolicyChange, QueueEntry,
    },
    feature_level::FeatureLevel,
    ids::{ClusterMs, Index, JobId, WallMs},
    job::{Job, LeaderTerm, Spec, Status},
};

use crate::harness::{
    agreement::{same_memory, short},
    encoded_sizes,
    log::request,
    old_commands::shape_for_level,
};

/// The last level of the previous scheduler, from which tests upgrade.
pub const PREVIOUS_SCHEDULER_LEVEL: FeatureLevel = FeatureLevel(10);
/// The level at which groups have totals instead of batches.
pub const GROUP_TOTALS_LEVEL: FeatureLevel = FeatureLevel(11);
/// How many of the most recent entries are printed if a test fails.
const TRACE_ENTRIES: usize = 40;
/// More consecutive ticks than this mean that a deadline never clears, which would flood the log.
const TICKS_AT_ONCE_MAX: usize = 1_000;

#[derive(Clone)]
pub struct Replica {
    core: TestReplica,
    /// The effects that the test has not consumed yet.
    pub effects: Vec<Effect>,
    /// Whether to check sizes and invariants after every entry. These checks take time proportional to the state.
    pub checks_every_entry: bool,
    trace: VecDeque<(Index, QueueEntry, Vec<CommandResponse>)>,
}

impl Replica {
    pub fn new() -> Self {
        Self::at(FeatureLevel::NEWEST)
    }

    pub fn at(level: FeatureLevel) -> Self {
        Self { core: empty_core(level), effects: Vec::new(), checks_every_entry: true, trace: VecDeque::new() }
    }

    pub fn now(&self) -> u64 {
        self.clocks.cluster.0
    }

    pub fn apply(&mut self, entry: &QueueEntry) -> ApplyResult {
        self.add_to_trace(entry);
        let applied = self.core.apply_entry(entry);
        let changes = self.state.take_changes();
        self.finish_entry(entry, &applied, changes);
        applied
    }

    /// Like [`Self::apply`], and also measures the rows that the entry reads and writes.
    pub fn apply_metered(&mut self, entry: &QueueEntry) -> (ApplyResult, EntryCost) {
        self.add_to_trace(entry);
        let (applied, changes, cost) = self.core.apply_entry_metered(entry);
        self.finish_entry(entry, &applied, changes);
        (applied, cost)
    }

    fn add_to_trace(&mut self, entry: &QueueEntry) {
        if self.trace.len() == TRACE_ENTRIES {
            self.trace.pop_front();
        }
        self.trace.push_back((Index(self.core.index.0 + 1), entry.clone(), Vec::new()));
    }

    fn finish_entry(&mut self, entry: &QueueEntry, applied: &ApplyResult, changes: RowChanges) {
        self.trace.back_mut().expect("the entry has begun").2 = applied.answers.clone();
        if self.checks_every_entry {
            encoded_sizes::check(entry, applied, &changes).unwrap_or_else(|problem| panic!("{problem}"));
            invariants::check(&self.state);
        }
        self.core.rows.store(changes);
    }

    pub fn send(&mut self, request: CommandRequest) -> CommandResponse {
        let entry = QueueEntry { clocks: self.clocks, leader_term: self.leader_term, requests: vec![request] };
        let mut applied = self.apply(&entry);
        self.effects.extend(applied.effects);
        applied.answers.remove(0)
    }

    /// Applies a command in the form that a log of the current feature level contains.
    pub fn run(&mut self, mut command: Command) -> CommandResponse {
        shape_for_level(&mut command, self.state.level());
        raftq_core::testing::apply_completely(command, |part| self.send(request(part)))
    }

    /// Runs a command that must not be rejected.
    #[track_caller]
    pub fn accept(&mut self, command: Command) {
        match self.run(command) {
            CommandResponse::Refused(refusal) => panic!("{refusal}"),
            CommandResponse::Jobs(results) => assert!(results.iter().all(Result::is_ok), "{results:?}"),
            _ => {}
        }
    }

    #[track_caller]
    pub fn submit_all(&mut self, specs: impl IntoIterator<Item = Spec>) -> Vec<Submitted> {
        let jobs = specs.into_iter().map(|spec| Ok(Arc::new(spec))).collect();
        let response = self.run(Command::Submit { jobs, atomic: false });
        let CommandResponse::Submitted(results) = response else { panic!("cannot submit: {response:?}") };
        results.into_iter().map(|result| result.expect("the job is valid")).collect()
    }

    #[track_caller]
    pub fn submit(&mut self, spec: Spec) -> JobId {
        self.submit_all([spec])[0].id
    }

    #[track_caller]
    pub fn claim(&mut self, claim: Claim) -> Vec<ClaimGrant> {
        let response = self.run(Command::Claim(claim));
        let CommandResponse::Claimed(results) = response else { panic!("cannot claim: {response:?}") };
        results.into_iter().map(|result| result.expect("the job is claimable")).collect()
    }

    /// Sends a call under the job's current lease.
    #[track_caller]
    pub fn call(&mut self, job: JobId, action: LeaseAction) {
        let lease = self.job(job).lease().expect("the job has a lease").id;
        let response = self.run(Command::Leases { items: vec![LeaseItem { job, lease, action }], claim: None });
        assert!(matches!(&response, CommandResponse::Leases { results, .. } if results[0].is_ok()), "{response:?}");
    }

    /// Returns the cluster time at which the state requests the next tick.
    pub fn next_tick(&self) -> Option<u64> {
        let deadline = self.state.next_deadline();
        let wall = deadline.wall.map(|at| self.now().saturating_add(at.0.saturating_sub(self.clocks.wall.0)));
        deadline.cluster.map(|at| at.0.max(self.now())).into_iter().chain(wall).min()
    }

    /// Advances both clocks. Like a leader, the replica ticks only when the state requests a tick.
    pub fn advance(&mut self, ms: u64) {
        let end = self.now() + ms;
        let mut ticks_at_once = 0;
        while let Some(at) = self.next_tick().filter(|at| *at <= end) {
            ticks_at_once = if at == self.now() { ticks_at_once + 1 } else { 0 };
            assert!(ticks_at_once < TICKS_AT_ONCE_MAX, "ticks do not clear {:?}", self.state.next_deadline());
            self.set_time(at);
            self.run(Command::Tick { hold_wall: false });
        }
        self.set_time(end);
    }

    pub fn set_time(&mut self, cluster_ms: u64) {
        let wall = WallMs(self.clocks.wall.0 + (cluster_ms - self.now()));
        self.clocks = EntryClocks { cluster: ClusterMs(cluster_ms), wall };
    }

    /// Replaces the state with the state that a restart loads, which must be identical.
    pub fn reload(&mut self) {
        same_memory(&self.state, &self.rows).unwrap_or_else(|problem| panic!("{problem}"));
        invariants::check(&self.state);
        self.core.restart();
    }

    pub fn restore(&mut self, point: &RestorePoint) {
        self.reload();
        self.core.restore(point);
    }

    /// Returns the commands that end all pauses and limits, and that let jobs wait for a worker.
    pub fn commands_that_lift_restrictions(&self) -> Vec<Command> {
        let paused = self.state.paused_queues().cloned().map(Some).chain([None]);
        let resume = paused.map(|queue| Command::Pause { queue, paused: false });
        let change = LimitChange { max: Some(Some(u32::MAX)), rate: Some(None), delay_ms: Some(0) };
        let unlimit = self.state.limits().into_keys().map(|name| Command::EditLimit { name: name.clone(), change });
        let policy = Command::Policy(PolicyChange { hold_impossible: Some(false), ..PolicyChange::default() });
        resume.chain(unlimit).chain([policy]).collect()
    }

    pub fn live_jobs(&self) -> impl Iterator<Item = &Job> {
        self.state.jobs_after(JobId(0))
    }

    /// Returns the live, finished and archived jobs.
    pub fn all_jobs(&self) -> impl Iterator<Item = &Job> {
        let rows = |key: fn(JobId) -> RowKey| self.rows.rows.range(key(JobId(0))..=key(JobId(u64::MAX)));
        let finished = rows(RowKey::Ended).chain(rows(RowKey::Archived)).map(|(key, row)| match row {
            Row::Job(job) | Row::Done(job, _) => &**job,
            other => panic!("row {key:?} contains {other:?}"),
        });
        self.live_jobs().chain(finished)
    }

    pub fn find_job(&self, id: JobId) -> Option<&Job> {
        let finished = [RowKey::Ended(id), RowKey::Archived(id)].into_iter().find_map(|key| self.rows.rows.get(&key));
        match finished {
            Some(Row::Job(job) | Row::Done(job, _)) => Some(job),
            _ => self.state.job(id),
        }
    }

    #[track_caller]
    pub fn job(&self, id: JobId) -> &Job {
        self.find_job(id).expect("the job exists")
    }

    #[track_caller]
    pub fn status(&self, id: JobId) -> Status {
        self.job(id).status()
    }
}

/// Returns a core without jobs.
pub fn empty_core(level: FeatureLevel) -> TestReplica {
    let clocks = EntryClocks { cluster: ClusterMs(1_000), wall: WallMs(1_700_000_000_000) };
    TestReplica::at_level(level, clocks, LeaderTerm { term: 1, node: 1, incarnation: 1 })
}

impl Deref for Replica {
    type Target = TestReplica;

    fn deref(&self) -> &TestReplica {
        &self.core
    }
}

impl DerefMut for Replica {
    fn deref_mut(&mut self) -> &mut TestReplica {
        &mut self.core
    }
}

impl Drop for Replica {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            return;
        }
        for (index, entry, responses) in &self.trace {
            eprintln!("entry {index} at {:?}", entry.clocks);
            for (position, request) in entry.requests.iter().enumerate() {
                let response = responses.get(position);
                eprintln!("  {}\n    -> {}", short(&format!("{request:?}")), short(&format!("{response:?}")));
            }
        }
    }
}

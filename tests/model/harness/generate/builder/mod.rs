//! Turns an abstract step into a concrete request that is meaningful in the current state.

mod boundaries;
mod calls;
mod job_ids;
mod specs;

use std::{collections::BTreeMap, sync::Arc};

use raftq_core::RestorePoint;
use raftq_types::{
    applied::CommandResponse,
    command::{
        Autoarchive, ClaimTarget, Command, CommandRequest, EntryClocks, Free, IdempotencyKey, JobEdit, LeaseAction,
        LeaseItem, Notification, PolicyChange, PoolChange, WorkerChange,
    },
    ids::{ClusterMs, Index, JobId, LeaseId, Priority, WallMs},
    job::{Json, LeaderTerm},
    refusal::Refusal,
};

use rand::{SeedableRng, rngs::StdRng};

use self::job_ids::{id, ids, recent};
use super::{
    StateView,
    entries::{EntrySeed, KeySeed, LeaderSeed},
    features,
    settings::{AgeRule, Amounts, PoolSeed, SettingsSeed, WorkerSeed},
    steps::{Selection, Step},
};

const KINDS: [&str; 3] = ["exec", "sleep", "etl.load"];
const QUEUES: [&str; 3] = ["default", "slow", "q.$3"];
/// Exceeds the number of job IDs and leases that are issued between a backup and its restore.
const RESTORE_GAP: u64 = 50;

/// Records requests and leases, so that later steps can retry them, send them late, or send them for the wrong job.
#[derive(Debug)]
pub struct RequestBuilder {
    clocks: EntryClocks,
    leader_term: LeaderTerm,
    keyed_requests: Vec<CommandRequest>,
    /// Number of request bodies so far.
    digests: u128,
    next_number: BTreeMap<usize, u64>,
    /// Number of single-use idempotency names so far.
    single_use_names: usize,
    granted: Vec<(JobId, LeaseId)>,
    calls: Vec<LeaseItem>,
    archive_cursor: Option<(WallMs, JobId)>,
    /// Makes the choices of [`features`] for the current entry.
    features: Option<StdRng>,
}

impl RequestBuilder {
    pub fn new() -> Self {
        Self {
            clocks: EntryClocks { cluster: ClusterMs(1_000), wall: WallMs(1_700_000_000_000) },
            leader_term: LeaderTerm { term: 1, node: 1, incarnation: 11 },
            keyed_requests: Vec::new(),
            digests: 0,
            next_number: BTreeMap::new(),
            single_use_names: 0,
            granted: Vec::new(),
            calls: Vec::new(),
            archive_cursor: None,
            features: None,
        }
    }

    /// The clocks and the leader of the next entry.
    pub fn begin(&mut self, seed: &EntrySeed) -> (EntryClocks, LeaderTerm) {
        self.features = seed.features.map(StdRng::seed_from_u64);
        self.clocks.cluster = self.clocks.cluster.after(seed.cluster_ms);
        let wall_ms = self.clocks.wall.0.saturating_add(seed.cluster_ms).saturating_add_signed(seed.wall_ms);
        // A real wall clock never reads exactly the epoch.
        self.clocks.wall = WallMs(wall_ms.max(1_000));
        match seed.leader_term {
            LeaderSeed::Same => return (self.clocks, self.leader_term),
            LeaderSeed::Reelected => {}
            LeaderSeed::OtherNode(node) => self.leader_term.node = node,
            LeaderSeed::Restarted => self.leader_term.incarnation += 1,
        }
        self.leader_term.term += 1;
        (self.clocks, self.leader_term)
    }

    /// Builds a restore of the current state.
    pub fn restore_point(&self, state: &dyn StateView, paused: bool) -> RestorePoint {
        RestorePoint {
            index: Index(state.index().0 + RESTORE_GAP),
            wall: self.clocks.wall,
            last_job: JobId(state.last_job().0 + RESTORE_GAP),
            last_lease: LeaseId(state.last_lease().0 + RESTORE_GAP),
            paused,
        }
    }

    pub fn request(&mut self, state: &dyn StateView, key: KeySeed, step: &Step) -> CommandRequest {
        // The leader's own commands have no key.
        let key = if let Step::Tick { .. } = step { KeySeed::None } else { key };
        if let KeySeed::Again { pick } | KeySeed::Conflict { pick } = key
            && let Some(earlier) = recent(&self.keyed_requests, pick)
        {
            let mut request = earlier.clone();
            if let KeySeed::Conflict { .. } = key {
                request.command = self.extended_command(state, step);
                request.key.as_mut().expect("only requests with a key are recorded").digest = self.digest();
            }
            return request;
        }
        let (principal, key) = self.key(key);
        let request = CommandRequest { principal: principal.into(), key, command: self.extended_command(state, step) };
        if request.key.is_some() {
            self.keyed_requests.push(request.clone());
        }
        request
    }

    /// Builds one command for a log whose entries come from elsewhere.
    pub fn command_at(&mut self, state: &dyn StateView, clocks: EntryClocks, seed: u64, step: &Step) -> Command {
        self.clocks = clocks;
        self.features = Some(StdRng::seed_from_u64(seed));
        self.extended_command(state, step)
    }

    /// Records the leases that a response granted.
    pub fn record_response(&mut self, response: &CommandResponse) {
        let claimed = match response {
            CommandResponse::Claimed(claimed) | CommandResponse::Leases { claimed, .. } => claimed,
            CommandResponse::Archived { next, .. } => {
                self.archive_cursor = *next;
                return;
            }
            _ => return,
        };
        self.granted.extend(claimed.iter().flatten().map(|claimed| (claimed.job, claimed.lease)));
    }

    /// The principal and the idempotency key of a request.
    fn key(&mut self, seed: KeySeed) -> (&'static str, Option<IdempotencyKey>) {
        // Two principals use the same name, each with separate numbers.
        const NAMES: [(&str, &str); 4] =
            [("alice", "client0"), ("alice", "client1"), ("bob", "client0"), ("bob", "client2")];
        let mut next = |name: usize, by: u64| {
            let number = self.next_number.entry(name).or_default();
            *number += by + 1;
            (name, *number - 1)
        };

        let (name, number) = match seed {
            KeySeed::None | KeySeed::Again { .. } | KeySeed::Conflict { .. } => return ("alice", None),
            KeySeed::Next { name } => next(name, 0),
            KeySeed::Skip { name, by } => next(name, by),
            KeySeed::Number { name, number } => (name, number),
            KeySeed::Fresh => {
                self.single_use_names += 1;
                return ("alice", Some(self.keyed(format!("visitor{}", self.single_use_names), 7)));
            }
            KeySeed::Invalid(flaw) => {
                let name = [String::new(), "n".repeat(201), "tab\t".to_owned(), "client0".to_owned()][flaw].clone();
                return ("alice", Some(self.keyed(name, (1 << 53) - u64::from(flaw < 3))));
            }
        };

        let (principal, name) = NAMES[name];
        (principal, Some(self.keyed(name.to_owned(), number)))
    }

    /// Every request gets a distinct digest. Retries are a separate step.
    fn keyed(&mut self, name: String, number: u64) -> IdempotencyKey {
        IdempotencyKey { name: name.into(), number, digest: self.digest() }
    }

    fn digest(&mut self) -> u128 {
        self.digests += 1;
        self.digests
    }

    fn extended_command(&mut self, state: &dyn StateView, step: &Step) -> Command {
        let mut command = self.command(state, step);
        if let Some(random) = self.features.as_mut().filter(|_| state.rules().unified_placement) {
            features::extend(&mut command, random);
        }
        if !state.has_all_features() {
            features::remove_unmodeled(&mut command);
        }
        command
    }

    fn command(&mut self, state: &dyn StateView, step: &Step) -> Command {
        match step {
            Step::Feature(seed) if state.rules().unified_placement => {
                features::command(&mut StdRng::seed_from_u64(*seed))
            }
            Step::Feature(_) => Command::Tick { hold_wall: true },
            Step::Tick { hold_wall } => Command::Tick { hold_wall: *hold_wall },
            Step::Submit { specs, atomic, once } => {
                let jobs = self.specs(state, specs);
                let atomic = *atomic;
                if *once && state.rules().list_replacement {
                    let earlier = JobId(if self.digests.is_multiple_of(2) { state.last_job().0 } else { 0 });
                    Command::SubmitAgain { jobs, atomic, earlier }
                } else if *once {
                    Command::SubmitOnce { jobs, atomic }
                } else {
                    Command::Submit { jobs, atomic }
                }
            }
            Step::Claim(seed) => Command::Claim(calls::claim(state, seed)),
            Step::Leases { items, claim } => Command::Leases {
                items: items.iter().map(|item| self.item(state, item)).collect(),
                claim: claim.as_ref().map(|seed| calls::claim(state, seed)),
            },
            Step::Cancel { picks, how, has_text } => {
                Command::Cancel { ids: ids(state, picks), how: *how, reason: reason(*has_text) }
            }
            Step::Requeue(picks) => Command::Requeue { ids: ids(state, picks) },
            Step::Hold { picks, has_text } => Command::Hold { ids: ids(state, picks), reason: reason(*has_text) },
            Step::Priority { picks, priority } => {
                Command::Priority { ids: ids(state, picks), priority: Priority(*priority) }
            }
            Step::Archive(picks) => Command::Archive { ids: ids(state, picks) },
            Step::Autoarchive { age_ms, limit, follow } => {
                let after = self.archive_cursor.filter(|_| *follow);
                Command::Autoarchive(Autoarchive { age_ms: *age_ms, limit: *limit, after })
            }
            Step::Delete(picks) => Command::Delete { ids: ids(state, picks) },
            Step::Edit { pick, changes, is_current } => {
                let id = id(state, *pick);
                let spec = Ok(changes.as_ref().and_then(|seed| self.edited(state, id, seed)));
                let read_at = is_current.map(|is_current| version(state, id, is_current));
                let edit = Box::new(JobEdit { spec, read_at });
                if state.level().0 >= 10 && changes.as_ref().is_some_and(|seed| seed.has_text) {
                    Command::EditNeeds { id, edit }
                } else {
                    Command::Edit { id, edit }
                }
            }
            Step::Oversized { step, has_too_many_items } => oversized(self.command(state, step), *has_too_many_items),
            Step::Boundary { step, field_index, value_index } => {
                let mut command = self.command(state, step);
                boundaries::inject(&mut command, *field_index, *value_index);
                command
            }
            Step::Chunk { step, selection } => chunk(state, self.command(state, step), *selection),
            Step::IfVersion { pick, is_current, then } => {
                let id = id(state, *pick);
                let version = version(state, id, *is_current);
                Command::IfVersion { id, version, command: Box::new(self.command(state, then)) }
            }
            Step::Drain { drained, has_reason } => Command::Drain { drained: *drained, reason: reason(*has_reason) },
            Step::Pause { queue, paused } => {
                Command::Pause { queue: queue.map(|queue| QUEUES[queue].into()), paused: *paused }
            }
            Step::PauseFor { queue, for_ms } => {
                Command::PauseFor { queue: queue.map(|queue| QUEUES[queue].into()), for_ms: *for_ms }
            }
            Step::Pool(seed) => Command::Pool(pool(seed)),
            Step::Limit { name, max } => Command::Limit { name: limit_group(*name), max: *max },
            Step::ClusterPolicy(seed) => Command::Policy(settings(seed)),
            Step::FailureCommand { policy, command } => {
                Command::PolicyAndFailureCommand(settings(policy), command.map(specs::failure_command))
            }
            Step::Notify { pick, job } => {
                let notices = state.notices();
                let notice = notices.keys().nth(pick % notices.len().max(1)).copied().unwrap_or_default();
                let job = job.as_ref().and_then(|seed| self.spec(state, seed).ok());
                Command::Tell(vec![Notification { notice, job }])
            }
            Step::Worker { id, change } => Command::Worker(worker(format!("worker{id}").into(), change)),
            Step::ForgetQueue(queue) => Command::ForgetQueue { queue: QUEUES[*queue].into() },
            Step::ForgetResourceGroup(group) => Command::Forget { resource_group: format!("rg{group}").into() },
            Step::Environment(number) => {
                Command::Environment { digest: *number as u128, value: Json("{\"LANG\": \"C\"}".into()) }
            }
            Step::Schedule { name, change } => {
                Command::Schedule(self.schedule(state, format!("s{name}").into(), change))
            }
        }
    }
}

fn version(state: &dyn StateView, id: JobId, is_current: bool) -> Index {
    let now = state.job(id).map_or(Index(0), |job| job.version);
    if is_current { now } else { Index(now.0 + 1) }
}

fn chunk(state: &dyn StateView, command: Command, selection: Selection) -> Command {
    let (Command::Cancel { ids, .. }
    | Command::Requeue { ids }
    | Command::Hold { ids, .. }
    | Command::Priority { ids, .. }
    | Command::Archive { ids }
    | Command::Delete { ids }) = &command
    else {
        panic!("only job commands are sent in chunks: {command:?}")
    };

    let ids = ids.clone();
    let next = ids.last().copied();
    let versions = match selection {
        Selection::ById => Vec::new(),
        Selection::Unchanged => ids.iter().map(|id| version(state, *id, true)).collect(),
        Selection::HalfChanged => ids.iter().enumerate().map(|(at, id)| version(state, *id, at % 2 == 0)).collect(),
    };
    Command::Chunk { command: Box::new(command), ids, versions, next }
}

/// Makes a command too large: too many items, or a reason that is too long.
fn oversized(mut command: Command, has_too_many_items: bool) -> Command {
    const ONE_TOO_MANY: usize = 10_001;
    match &mut command {
        Command::Cancel { ids, reason, .. } | Command::Hold { ids, reason } if !has_too_many_items => {
            ids.truncate(1);
            *reason = Some(calls::text(4_097));
        }
        Command::Cancel { ids, .. }
        | Command::Requeue { ids }
        | Command::Hold { ids, .. }
        | Command::Priority { ids, .. }
        | Command::Archive { ids }
        | Command::Delete { ids } => ids.resize(ONE_TOO_MANY, ids[0]),
        Command::Leases { items, .. } => {
            items[0].action = LeaseAction::Start { host: None, pid: None };
            items.resize(ONE_TOO_MANY, items[0].clone());
        }
        Command::Submit { jobs, .. } => jobs.resize(ONE_TOO_MANY, Err(Refusal::Aborted)),
        Command::Claim(claim) if has_too_many_items => claim.wanted = ClaimTarget::Ids(vec![JobId(1); 1_001]),
        Command::Claim(claim) => claim.wanted = ClaimTarget::Queues(vec![QUEUES[0].into(); 1_001]),
        Command::Drain { reason, .. } => *reason = Some(calls::text(4_097)),
        Command::Autoarchive(wanted) => wanted.limit = ONE_TOO_MANY as u32,
        other => panic!("this has no such limit: {other:?}"),
    }
    command
}

fn reason(has_text: bool) -> Option<Box<str>> {
    has_text.then(|| "upgrade".into())
}

fn pool(seed: &PoolSeed) -> PoolChange {
    let queues = seed.queues.as_ref().map(|queues| queues.iter().map(|queue| QUEUES[*queue].into()).collect());
    PoolChange { size: seed.size, active: seed.active, queues }
}

fn settings(seed: &SettingsSeed) -> PolicyChange {
    PolicyChange {
        live_jobs_max: seed.live_max,
        archive_after_ms: seed.archive_after.map(|AgeRule(age_ms)| age_ms),
        delete_after_ms: seed.delete_after.map(|AgeRule(age_ms)| age_ms),
        pool_timeout_ms: seed.pool_timeout,
        hold_impossible: seed.hold_impossible,
        limit_delay_max_ms: None,
    }
}

fn worker(id: Arc<str>, seed: &WorkerSeed) -> WorkerChange {
    let info = Json("{}".into());
    match seed {
        WorkerSeed::Put { ttl_ms, has } => {
            WorkerChange::Put { id, info, ttl_ms: *ttl_ms, resources: has.as_ref().map(free) }
        }
        WorkerSeed::Serving { has, queues } => {
            let queues = queues.iter().map(|queue| QUEUES[*queue].into()).collect();
            WorkerChange::Serving { id, info, ttl_ms: 1_000_000, resources: has.as_ref().map(free), queues }
        }
        WorkerSeed::Pool { has } => WorkerChange::Pool { id, info, resources: free(has) },
        WorkerSeed::Remove => WorkerChange::Remove { id },
    }
}

fn free(amounts: &Amounts) -> Free {
    let Amounts { cores, ram, disk, time } = amounts;
    let times = |amount: &Option<u64>, step| amount.map(|amount| amount * step);
    Free {
        cores_milli: times(cores, 1_000),
        ram_mb: times(ram, 100),
        disk_mb: times(disk, 10),
        time_s: times(time, 1_800),
    }
}

fn limit_group(number: usize) -> Arc<str> {
    format!("limit{number}").into()
}

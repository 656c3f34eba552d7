//! The replicated state in memory.
//!
//! Memory holds the data that claims, deadlines and checks need immediately: live jobs, their indexes, idempotency keys
//! and settings. Everything else (specs, results, finished jobs) exists only in rows. The state is a function of its
//! rows ([`State::load`]), and the rows are a function of the log.

pub mod access;
pub(crate) mod batches;
pub(crate) mod deferred_children;
pub mod dependencies;
pub mod ended_index;
pub(crate) mod environments;
pub mod feasibility_scan;
pub(crate) mod finished_counts;
pub(crate) mod gpu_pauses;
pub(crate) mod group_counts;
pub(crate) mod groups;
pub mod idempotency_keys;
pub mod indexes;
pub(crate) mod inputs;
pub(crate) mod intern;
pub mod invariants;
pub(crate) mod limit_groups;
mod live_bytes;
pub(crate) mod live_rows;
pub mod owners;
pub mod pauses;
pub mod queue_retention;
pub mod ready;
pub mod schedules;
pub(crate) mod shapes;
pub mod single_use_keys;
pub mod totals;
pub mod turns;
pub mod workers;
pub(crate) mod workflows;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use raftq_types::{
    applied::EntryPosition,
    command::panic_record::{ApplyUnits, PanicRecord},
    feature_level::{FeatureLevel, Rules},
    ids::JobId,
    job::{Job, RunPolicy, Spec},
    needs::LearnedUsage,
    notice::PendingNotices,
    outbox::Outbox,
    settings::{ClusterPolicy, Drain, Pool},
    template::JobTemplate,
};

use crate::{
    rows::{Cost, Counters, RowChanges, RowKey, RowReader, TypedRows, UpgradeProgress, keys, live},
    state::{
        access::AccessState, deferred_children::DeferredChildren, dependencies::DependencyIndex,
        ended_index::FinishedIndex, environments::EnvironmentTable, feasibility_scan::FeasibilityScan,
        finished_counts::FinishedCounts, idempotency_keys::IdempotencyKeys, indexes::JobIndexes, intern::Interner,
        limit_groups::LimitTable, live_rows::LiveRows, owners::Owners, pauses::Pauses, queue_retention::RetentionTable,
        ready::ReadyIndex, schedules::Schedules, shapes::ShapeTable, single_use_keys::SingleUseKeys,
        totals::TotalsByQueue, turns::TurnTable, workers::WorkerRegistry, workflows::WaitIndex,
    },
};

#[derive(Clone, Debug, Default)]
pub struct State {
    /// The active feature level. The level is stored with the replicated position instead of in the rows, so the caller
    /// of `load` sets it.
    pub(crate) level: FeatureLevel,
    pub(crate) counters: Counters,
    pub(crate) live: BTreeMap<JobId, Box<Job>>,
    pub(crate) indexes: JobIndexes,
    pub(crate) ready: ReadyIndex,
    pub(crate) shared: InternedValues,
    pub(crate) keys: IdempotencyKeys,
    pub(crate) single_keys: SingleUseKeys,
    pub(crate) ended_index: FinishedIndex,
    pub(crate) finished_counts: FinishedCounts,
    /// The first job that was submitted at feature level 12 ([`crate::context::plain_jobs`]).
    pub(crate) plain_jobs_from: Option<JobId>,
    pub(crate) drain: Drain,
    pub(crate) pool: Pool,
    pub(crate) settings: ClusterPolicy,
    pub(crate) paused: Pauses,
    pub(crate) limits: LimitTable,
    pub(crate) turns: TurnTable,
    pub(crate) paused_workers: BTreeSet<Arc<str>>,
    /// The paused GPUs of each worker.
    pub(crate) paused_devices: BTreeMap<Arc<str>, BTreeSet<Arc<str>>>,
    pub(crate) gpu_pauses: gpu_pauses::GpuPauses,
    /// The groups that are being put on hold, each with the last member that was examined.
    pub(crate) halting: BTreeMap<Arc<str>, JobId>,
    /// `None` until the first entry at feature level 11.
    pub(crate) upgrade: Option<UpgradeProgress>,
    pub(crate) workers: WorkerRegistry,
    /// The state of the scan for unschedulable jobs.
    pub(crate) feasibility_scan: FeasibilityScan,
    pub(crate) environments: EnvironmentTable,
    pub(crate) schedules: Schedules,
    pub(crate) owners: Owners,
    pub(crate) retention: RetentionTable,
    pub(crate) totals: TotalsByQueue,
    pub(crate) dependencies: DependencyIndex,
    pub(crate) deferred_children: DeferredChildren,
    pub(crate) waits: WaitIndex,
    /// The cluster's failure hook.
    pub(crate) failure_command: Option<Arc<str>>,
    pub(crate) notices: PendingNotices,
    pub(crate) outboxes: BTreeMap<Arc<str>, Outbox>,
    pub(crate) access: AccessState,
    pub(crate) faults: PanicRecord,
    pub(crate) units: ApplyUnits,
    /// The learned usage of each resource group.
    pub(crate) learned: BTreeMap<Arc<str>, LearnedUsage>,
    pub(crate) live_rows: LiveRows,
    pub(crate) changes: RowChanges,
    pub(crate) last_entry_cost: Cost,
    /// Replaces the budget of an entry, so that a test can split small changes.
    #[cfg(test)]
    pub(crate) entry_rows: Option<u64>,
}

/// One copy of each value that many live jobs have in common.
#[derive(Clone, Debug, Default)]
pub struct InternedValues {
    pub shapes: ShapeTable,
    pub policies: Interner<RunPolicy>,
    pub words: Interner<str>,
    /// The [memory](live_bytes) of the policies and of all ops.
    pub(crate) bytes: u64,
}

impl State {
    /// Returns the active feature level.
    pub fn level(&self) -> FeatureLevel {
        self.level
    }

    pub fn rules(&self) -> &'static Rules {
        self.level.rules()
    }

    /// Sets the feature level, which applies starting with the next entry.
    pub fn set_level(&mut self, level: FeatureLevel) {
        self.level = level;
    }

    /// The rows that have changed since the last call, to be stored in one batch.
    pub fn take_changes(&mut self) -> RowChanges {
        self.live_rows.store(&mut self.changes, &self.live);
        self.totals.store(&mut self.changes);
        self.dependencies.groups.store(&mut self.changes);
        self.dependencies.batches.store(&mut self.changes);
        self.changes.put(keys::Counters, Box::new(self.counters));
        std::mem::take(&mut self.changes)
    }

    /// Returns whether this queue is paused, either individually or by a global pause.
    pub fn is_paused(&self, queue: &str) -> bool {
        !self.paused.all().is_empty() && (self.paused.contains(pauses::ALL_QUEUES_KEY) || self.paused.contains(queue))
    }

    pub fn is_worker_paused(&self, worker: &str) -> bool {
        self.paused_workers.contains(worker)
    }

    pub fn is_device_paused(&self, worker: &str, gpu: &str) -> bool {
        let on_host = || gpu_pauses::HostGpu::of_worker(&self.workers.all().get(worker)?.more, gpu);
        self.paused_devices.get(worker).is_some_and(|paused| paused.contains(gpu))
            || (!self.gpu_pauses.is_empty() && on_host().is_some_and(|gpu| self.gpu_pauses.contains(gpu)))
    }

    pub fn has_paused_devices(&self) -> bool {
        !self.paused_devices.is_empty() || !self.gpu_pauses.is_empty()
    }

    pub fn outboxes(&self) -> &BTreeMap<Arc<str>, Outbox> {
        &self.outboxes
    }

    pub fn owners(&self) -> &Owners {
        &self.owners
    }

    pub fn queue_retention(&self) -> &RetentionTable {
        &self.retention
    }

    /// Index, clocks and leader term of the last entry.
    pub fn position(&self) -> EntryPosition {
        self.counters.position
    }

    /// Returns what the last entry that this process applied was charged.
    pub fn last_entry_cost(&self) -> Cost {
        self.last_entry_cost
    }

    /// Builds the state from its rows.
    pub fn load(rows: &dyn RowReader) -> Self {
        let mut state = State::default();
        if let Some(counters) = rows.read(keys::Counters) {
            state.counters = *counters;
        }
        state.load_settings(rows);

        (state.live_rows.submitted, state.live_rows.granted) = live::load(rows, |job| state.insert_loaded_job(job));

        state.keys = IdempotencyKeys::load(rows);
        state.single_keys = SingleUseKeys::load(rows);
        state.ended_index = FinishedIndex::load(rows);
        state.workers = WorkerRegistry::load(rows);
        state.feasibility_scan = FeasibilityScan::load(rows);
        state.environments = EnvironmentTable::load(rows);
        state.schedules = Schedules::load(rows);
        state.owners = Owners::load(rows);
        state.retention = RetentionTable::load(rows);
        state.totals = TotalsByQueue::load(rows);
        state.finished_counts = FinishedCounts::load(rows, &state.totals);
        state.dependencies = DependencyIndex::load(rows, &state.live);
        state.deferred_children = DeferredChildren::load(rows);
        state.waits = WaitIndex::load(rows);
        state.access = AccessState::load(rows);

        // The rows already record which limit groups are shared.
        state.shared.shapes.take_sharing();
        state.refresh_ready();
        state
    }

    /// Returns whether [`Self::load`] needs rows of this kind. All other rows are read on demand, or only counted.
    pub fn loads(key: &RowKey) -> bool {
        !matches!(
            key,
            RowKey::Ended(_)
                | RowKey::Archived(_)
                | RowKey::Result(..)
                | RowKey::Attempt(..)
                | RowKey::Log(..)
                | RowKey::Reason(..)
                | RowKey::Checkpoint(_)
                | RowKey::Progress(_)
                | RowKey::Group(..)
                | RowKey::GroupTotals(_)
                | RowKey::Unique(..)
                | RowKey::Search(..)
                | RowKey::NotPlain(_)
                | RowKey::QueueEndedAt(..)
                | RowKey::KeySlot(..)
                | RowKey::WasHeldBy(..)
                | RowKey::FormerToken(_)
                | RowKey::Workflow(..)
                | RowKey::MailboxSignal(..)
                | RowKey::MailboxQueue(..)
                | RowKey::MailboxKey(..)
                | RowKey::MailboxKeySlot(..)
                | RowKey::MailboxSpec(_)
                | RowKey::MailboxOwner(_)
                | RowKey::DeferredRemoval(_)
                | RowKey::LatestContinuation(_)
                | RowKey::SharedResult(_)
                | RowKey::SharedResultUses(_)
                | RowKey::Batch(_)
                | RowKey::CurrentBatch(..)
                | RowKey::Memberships(_)
                | RowKey::BatchFailure(..)
                | RowKey::FailedKey(..)
                | RowKey::Guest(..)
                | RowKey::OutdatedCallbacks(_)
                | RowKey::NextBatch(_)
                | RowKey::BatchOwners(_)
                | RowKey::RunHistory(_)
                | RowKey::SkippedSlots(_)
                | RowKey::RunRecord(_)
                | RowKey::RunOfSchedule(..)
                | RowKey::CountedRunBatch(..)
                | RowKey::BatchExpiry(..)
                | RowKey::UnconfirmedRows(_)
                | RowKey::RowReceipt(_)
                | RowKey::ReceiptReview(..)
                | RowKey::ReviewedUntil
        )
    }

    fn load_settings(&mut self, rows: &dyn RowReader) {
        if let Some(drain) = rows.read(keys::Drain) {
            self.drain = *drain;
        }
        if let Some(pool) = rows.read(keys::Pool) {
            self.pool = pool;
        }
        if let Some(settings) = rows.read(keys::Policy) {
            self.settings = settings;
        }
        if let Some(command) = rows.read(keys::FailureCommand) {
            self.failure_command = Some(command.into());
        }
        if let Some(faults) = rows.read(keys::Faults) {
            self.faults = *faults;
        }
        if let Some(id) = rows.read(keys::PlainJobsFrom) {
            self.plain_jobs_from = Some(JobId(id));
        }

        self.paused = Pauses::load(rows);
        self.limits = LimitTable::load(rows);
        self.turns = TurnTable::load(rows);
        if let Some(progress) = rows.read(keys::Upgrade) {
            self.upgrade = Some(progress);
        }

        rows.scan_all().for_each(|keys::PausedWorker(worker), ()| {
            self.paused_workers.insert(worker);
        });
        self.gpu_pauses = gpu_pauses::GpuPauses::load(rows);
        rows.scan_all().for_each(|keys::PausedDevice(worker, gpu), ()| {
            self.paused_devices.entry(worker).or_default().insert(gpu);
        });

        rows.scan_all().for_each(|keys::Halting(group), after| {
            self.halting.insert(group, JobId(after));
        });
        rows.scan_all().for_each(|keys::Learned(group), usage| {
            self.learned.insert(group, usage);
        });
        rows.scan_all().for_each(|keys::Notice(id), notice| {
            self.notices.insert(id, notice);
        });
        rows.scan_all().for_each(|keys::Outbox(name), outbox| {
            self.outboxes.insert(name, outbox);
        });
    }

    /// Adds a live job that was read from its row.
    fn insert_loaded_job(&mut self, mut job: Box<Job>) {
        self.shared.intern_job(&mut job);
        self.indexes.insert(&job);
        self.live.insert(job.id, job);
    }
}

impl InternedValues {
    pub fn intern_job(&mut self, job: &mut Job) {
        self.shapes.intern(&mut job.shape);
        if self.policies.intern(&mut job.policy) {
            self.bytes += live_bytes::of_policy(&job.policy);
        }
        self.bytes += job.ops.len() as u64 * live_bytes::OP_BYTES;
        for op in &mut job.ops {
            self.words.intern(&mut op.kind);
        }
    }

    /// The template for jobs of this spec, with the copies that live jobs share.
    pub fn template(&self, spec: &Spec) -> JobTemplate {
        let mut template = JobTemplate::from_spec(spec);
        if let Some(shape) = self.shapes.all().find(&template.shape) {
            template.shape = Arc::clone(shape);
        }
        if let Some(policy) = self.policies.find(&template.policy) {
            template.policy = Arc::clone(policy);
        }
        template
    }

    pub fn release(&mut self, job: &Job) {
        self.shapes.release(&job.shape);
        if self.policies.release(&job.policy) {
            self.bytes -= live_bytes::of_policy(&job.policy);
        }
        self.bytes -= job.ops.len() as u64 * live_bytes::OP_BYTES;
        for op in &job.ops {
            self.words.release(&op.kind);
        }
    }
}

//! The context for applying one log entry ([`ApplyContext`]), and the primitives through which commands change the
//! state.
//!
//! Commands use [`ApplyContext::change`], [`ApplyContext::admit`], [`ApplyContext::revive`] and a few other methods.
//! These methods maintain the indexes, rows, counters and effects, so that a command contains only its rule.

mod activity;
pub mod attempt;
pub mod authorize;
pub mod authorized_job;
pub mod batches;
pub mod budget;
mod change;
mod cleanup;
pub mod continuations;
pub mod counts;
mod final_runs;
mod groups;
pub mod job_log;
mod lifecycle;
pub mod notices;
mod observe;
mod old_pool;
mod outcomes;
pub mod panic_isolation;
pub mod permissions;
pub mod plain_jobs;
mod queue_retention;
mod resolve_dependencies;
mod retained_children;
mod retained_inputs;
mod run_history;
mod search_index;
mod shared_results;
pub mod stream_files;
mod submitter;
pub mod successors;
pub mod unschedulable;
pub mod view;
mod waits;
pub mod wake;
pub mod writer;

use std::{collections::BTreeSet, sync::Arc};

use raftq_types::{
    applied::{Activity, Effect, EntryPosition, JobBrief},
    command::{EntryClocks, QueueEntry},
    ids::{ClusterMs, Index, JobId, LeaseId, WallMs},
    job::{Job, JobShape, LeaderTerm, NotBefore, Spec, StartTime},
    refusal::Refusal,
    template::{JobTemplate, SubmittedAt},
};

use crate::{
    context::{
        authorized_job::FoundJob,
        batches::BatchScope,
        budget::Budget,
        permissions::RequestPermissions,
        view::{NOTHING_PREDICTED, RequestView},
    },
    migrate::replay::{counters::EntryCounters, starvation::Moment},
    rows::{FinishedJob, Meter, RowReader, TypedKey},
    state::{State, indexes::JobClass},
};

pub struct ApplyContext<'a> {
    pub state: &'a mut State,
    pub rows: &'a dyn RowReader,
    pub index: Index,
    pub clocks: EntryClocks,
    pub leader_term: LeaderTerm,
    /// The principal of the current request.
    pub principal: Arc<str>,
    /// The permissions of the current request's token. `None` means unrestricted.
    pub rights: Option<RequestPermissions>,
    /// The tenant of the current request's token while tokens are not checked.
    unchecked_token_tenant: Option<Arc<str>>,
    budget: Budget<'a>,
    pub legacy_counters: EntryCounters,
    /// The template of the last created job, which the next job can usually reuse.
    pub last_template: Option<Arc<JobTemplate>>,
    batch_scope: BatchScope,
    /// The job that is finishing with a failure whose hook has already run.
    reported_failure: Option<JobId>,
    effects: Vec<Effect>,
    pub activity: Vec<Activity>,
    /// Queues that may have newly claimable jobs.
    ready_queues: BTreeSet<Arc<str>>,
}

impl<'a> ApplyContext<'a> {
    /// Advances the state to this entry, and does the work that precedes its requests.
    pub fn begin(state: &'a mut State, rows: &'a dyn RowReader, index: Index, entry: &'a QueueEntry) -> Self {
        let previous = state.counters.position;
        assert!(index > previous.index, "entry {index} comes after {}", previous.index);

        // A new leader's cluster clock starts at the last timestamp in the log, so this `max` is only a safeguard.
        let cluster = entry.clocks.cluster.max(previous.clocks.cluster);
        let clocks = EntryClocks { cluster, wall: entry.clocks.wall };
        state.counters.position = EntryPosition { index, clocks, leader_term: entry.leader_term };
        state.changes.meter = Meter::running(state.rules());

        let mut context = Self {
            state,
            rows,
            index,
            clocks,
            leader_term: entry.leader_term,
            principal: Arc::from(""),
            rights: None,
            unchecked_token_tenant: None,
            budget: Budget::new(entry),
            legacy_counters: EntryCounters::default(),
            last_template: None,
            batch_scope: BatchScope::default(),
            reported_failure: None,
            effects: Vec::new(),
            activity: Vec::new(),
            ready_queues: BTreeSet::new(),
        };

        context.handle_leader_change(previous.leader_term);
        context.begin_upgrade_if_due();
        context.batches().adopt_live_groups();
        context
    }

    /// The pool belongs to the leader's process, so it survives a new term in which the same process leads.
    fn handle_leader_change(&mut self, previous: LeaderTerm) {
        if previous.node == self.leader_term.node && previous.incarnation == self.leader_term.incarnation {
            return;
        }

        self.set_old_pool_deadlines();
        if self.state.rules().leader_change_rechecks_jobs {
            unschedulable::request_recheck(self);
        }
    }

    pub fn into_effects(mut self) -> Vec<Effect> {
        self.state.finish_request();
        self.state.last_entry_cost = std::mem::take(&mut self.state.changes.meter).total();

        // One effect per queue is enough, however many of its jobs became ready.
        self.effects.extend(self.ready_queues.into_iter().map(|queue| Effect::Ready { queue }));
        self.effects
    }

    pub fn now(&self) -> ClusterMs {
        self.clocks.cluster
    }

    pub fn wall(&self) -> WallMs {
        self.clocks.wall
    }

    pub fn moment(&self) -> Moment<'_> {
        Moment { state: self.state, clocks: self.clocks }
    }

    /// The position of this entry, for the jobs that it submits.
    pub fn submitted_at(&self) -> SubmittedAt {
        SubmittedAt { index: self.index, clocks: self.clocks }
    }

    /// Returns the earliest start time of a job that is submitted now.
    pub fn not_before(&self, when: StartTime) -> Option<NotBefore> {
        match when {
            // Only a tick knows whether the leader's clock is trustworthy, so a tick decides when the job is due. A
            // time of 0 means immediately.
            StartTime::RunAt(at) if self.state.rules().run_at_waits_for_tick => {
                (at.0 > 0).then_some(NotBefore::Wall(at))
            }
            _ => self.submitted_at().not_before(when),
        }
    }

    pub fn emit(&mut self, effect: Effect) {
        self.effects.push(effect);
    }

    /// Returns what the current request can see, for checks that change nothing.
    #[inline]
    pub fn view(&self) -> RequestView<'_> {
        RequestView {
            state: self.state,
            rows: self.rows,
            principal: &self.principal,
            rights: self.rights.as_ref(),
            predicted: &NOTHING_PREDICTED,
        }
    }

    /// See [`RequestView::read`].
    pub fn read<K: TypedKey>(&self, key: K) -> Option<K::Value> {
        self.view().read(key)
    }

    pub fn live_job(&self, id: JobId) -> Option<&Job> {
        self.view().live_job(id)
    }

    /// See [`RequestView::finished_job`].
    pub fn finished_job(&self, id: JobId) -> Option<Box<Job>> {
        self.view().finished_job(id)
    }

    /// Reads a finished job together with any attempt that is inlined in its row. Use this when rewriting the row.
    pub fn finished_row(&self, id: JobId) -> Option<FinishedJob> {
        self.state.changes.read_finished(self.rows, id)
    }

    /// Reads a row of a bitmap index. Empty rows are not stored.
    pub fn read_bits(&self, key: impl TypedKey<Value = u64>) -> u64 {
        self.read(key).unwrap_or(0)
    }

    pub fn spec(&self, id: JobId) -> Option<Arc<Spec>> {
        self.view().spec(id)
    }

    /// See [`RequestView::find_authorized`].
    pub fn find_authorized(&self, id: JobId) -> Result<FoundJob<'_>, Refusal> {
        self.view().find_authorized(id)
    }

    /// See [`RequestView::find_unchecked`].
    pub fn find_unchecked(&self, id: JobId) -> Option<FoundJob<'_>> {
        self.view().find_unchecked(id)
    }

    /// Builds a command's result for a job that is known to exist.
    pub fn brief(&self, id: JobId, changed: bool) -> JobBrief {
        let found = self.find_unchecked(id).expect("a command does not delete a job that it describes");
        brief(found.job(), changed)
    }

    pub fn next_job_id(&mut self) -> JobId {
        self.state.counters.last_job.0 += 1;
        self.state.counters.last_job
    }

    pub fn next_lease_id(&mut self) -> LeaseId {
        self.state.counters.last_lease.0 += 1;
        self.state.counters.last_lease
    }

    /// Wakes waiting claims on all queues with ready jobs, for example after a pause or a reservation is lifted.
    pub fn wake_all(&mut self) {
        let ready = self.state.indexes.queues().filter(|(_, queue_index)| !queue_index.ready().is_empty());
        self.ready_queues.extend(ready.map(|(queue, _)| queue.clone()));
    }

    pub fn wake(&mut self, queue: &Arc<str>) {
        // This runs for every queued job, so avoid the atomic operations of a clone.
        if !self.ready_queues.contains(queue) {
            self.ready_queues.insert(queue.clone());
        }
    }

    /// Wakes claims on the queues with ready jobs of a resource group whose learned needs have changed. Scanning all
    /// ready shapes is cheap enough, because learned needs change in coarse steps.
    pub fn wake_group(&mut self, group: &Arc<str>) {
        self.wake_shapes(|shape| shape.resource_group.as_ref() == Some(group));
    }

    /// Wakes claims after the workers change. Learned and raised needs depend on the largest worker, and a job avoids a
    /// GPU only while there is another.
    pub fn wake_for_workers(&mut self) {
        self.wake_shapes(|shape| {
            let has_raised_needs = shape.ram_floor_mb > 0 || shape.time_floor_s > 0;
            shape.resource_group.is_some() || has_raised_needs || shape.failed_on.is_some()
        });
    }

    fn wake_shapes(&mut self, is_affected: impl Fn(&JobShape) -> bool) {
        let is_affected = |class: &JobClass| is_affected(&class.shape);
        let ready = self.state.indexes.queues().filter(|(_, queue_index)| queue_index.ready().keys().any(is_affected));
        self.ready_queues.extend(ready.map(|(queue, _)| queue.clone()));
    }

    /// Wakes the claims that wait for a slot in a limit group.
    pub fn wake_limit(&mut self, limit: &str) {
        self.ready_queues.extend(self.state.indexes.waiting_for(limit).cloned());
    }
}

pub fn brief(job: &Job, changed: bool) -> JobBrief {
    JobBrief { id: job.id, status: job.status(), version: job.version, changed }
}

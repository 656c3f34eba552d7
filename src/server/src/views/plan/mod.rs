//! Compares the rows of a table, the lines of a list or a single job with the existing jobs (docs/reference/tables.md).
//!
//! This module derives each row's unique key, and compares the row with its job by the rules of
//! [`raftq_core::query::revisions`]. `inputs` then adds the jobs that run again because of their inputs, `members`
//! lists the jobs that a submission could remove, and `directories` keeps projects apart.

mod directories;
mod files;
mod inputs;
mod members;

use std::{cell::Cell, sync::Arc};

use raftq_api::{
    Inherited, JobParts,
    endpoints::{ExistingJob, KeyKind, PlanRequest, PlanResponse, ReplaceReason, RowAction, RowPlan, RowVersion},
    raw_value, revision_digest, text_digest,
};
use raftq_core::{
    State,
    query::{
        declared_inputs::{LineIdentity, is_repeatable},
        key_owners::KeyOwner,
        lineage, once,
        revisions::{self, TableBatch},
    },
    rows::{
        RowChanges, RowReader, TypedRows,
        batches::{Membership, SHARED_OWNER, read_memberships},
        keys,
    },
};
use raftq_raft::StateView;
use raftq_types::{
    feature_level::Rules,
    ids::JobId,
    job::{Dependency, Job, Spec, Status, dependency::group_dependencies},
    spec::derived_key::is_derived,
};

use super::{
    jobs::read::{self, AtIndex},
    read_scope::ReadScope,
    stepwise::Stepwise,
};

/// How many rows are examined while the state is locked.
const ROWS_PER_LOCK: usize = 256;
/// An owner's first few jobs can be shared ones, which would not leave with it.
const OWNED_JOBS_PROBED: usize = 8;

/// Who asks for a plan.
pub struct Submitter {
    pub user: Arc<str>,
    /// The tenant that the user's token fixes.
    pub tenant: Option<Arc<str>>,
    /// The running job that sends the request.
    pub sender: Option<JobId>,
    pub scope: Option<ReadScope>,
}

pub struct Planner<'a> {
    view: &'a StateView,
    submitter: Submitter,
    group: Arc<str>,
    table: TableBatch,
    rules: &'static Rules,
    /// The last environment that was read, and its digest. Most rows share theirs.
    environment: Cell<(Option<u128>, Option<Inherited>)>,
}

/// The result of comparing one row with its job.
struct ComparedRow {
    plan: RowPlan,
    /// Whether the row or its job has dependencies.
    has_inputs: bool,
    /// Whether the job still waits for a dependency.
    is_blocked: bool,
}

impl<'a> Planner<'a> {
    pub fn new(view: &'a StateView, submitter: Submitter, group: Arc<str>) -> Self {
        let (table, rules) = view.with_state(|reading| {
            let state = reading.state();
            (state.table_batch(&**reading.rows(), &group, &submitter.user, submitter.sender), state.rules())
        });
        Self { view, submitter, group, table, rules, environment: Cell::default() }
    }

    pub fn plan(&self, mut request: PlanRequest) -> AtIndex<PlanResponse> {
        let kind = request.kind.unwrap_or_default();
        for version in request.rows.iter_mut().filter(|version| version.revision.is_some() && !version.is_unique_key) {
            version.key = self.unique_key(kind, version);
        }

        let mut rows = Vec::with_capacity(request.rows.len());
        for chunk in request.rows.chunks_mut(ROWS_PER_LOCK) {
            self.separate_tenants(chunk);
            if let Some(directory) = &request.directory {
                self.separate_directories(chunk, kind, directory);
            }
            let holder = |state: &State, key: &str| state.job(state.job_with_unique_key(key)?).cloned();
            let live = read::query_and_pin(self.view, |state| {
                chunk.iter().map(|version| holder(state, &version.key)).collect::<Vec<_>>()
            });
            for (version, job) in chunk.iter().zip(live.value) {
                rows.push(self.compare(&*live.rows, version, job).unwrap_or_else(|| new_row(version)));
            }
        }
        self.compare_inputs(&request, &mut rows);

        let batch = self.table.batch.as_ref();
        let mut response = PlanResponse {
            rows: rows.into_iter().map(|row| row.plan).collect(),
            members: self.table.members,
            deleted: batch.map_or(0, |batch| batch.deleted),
            reset: batch.is_some_and(|batch| batch.is_reset),
            records_keys: Some(true),
            records_files: Some(true),
            // A keyed job might list only its own rows, whose indexes therefore cannot start over.
            in_run: (self.table.lineage.run.is_some() && self.table.lineage.owner.is_none()).then_some(true),
            ..PlanResponse::default()
        };

        let is_inquiry = request.rows.is_empty() && request.list_after.is_none() && request.dependents_of.is_empty();
        if is_inquiry && request.files_of.is_empty() {
            response.directory = self.directory_of_batch();
            response.inherited_directory = self.inherited_directory();
        }

        if let Some(after) = request.list_after {
            (response.listed, response.next) = self.list_members(&request, after);
        }
        response.dependents = self.list_dependents(&request.dependents_of, kind);
        let sought = request.sought_files.into_iter().collect();
        response.files = request.files_of.iter().map(|depends| self.upstream_files(&depends.on, &sought)).collect();
        AtIndex { index: self.view.min_index(), value: response }
    }

    /// Gives each row the key that a submission would, if another tenant has its derived key.
    fn separate_tenants(&self, versions: &mut [RowVersion]) {
        for version in versions.iter_mut().filter(|version| is_derived(&version.key)) {
            // Without a tenant, the row may be a plain lookup of a stored key.
            let Some(tenant) = self.submitter.tenant.clone().or_else(|| version.tenant.clone()) else { continue };
            let owner = KeyOwner { user: Some(self.submitter.user.clone()), tenant: Some(tenant) };
            if let Some(key) = self.view.step(|state, rows| owner.separate_key(state, rows, &version.key, true, None)) {
                version.key = key;
            }
        }
    }

    /// Unique keys are global, whereas each user has separate rows in each group. So does each run of a schedule, or the
    /// rows of one would replace those of another, which would then report their outcome.
    fn unique_key(&self, kind: KeyKind, version: &RowVersion) -> Arc<str> {
        let scope = &self.table.key_scope();
        let owner = &self.table.owner;
        let row_key =
            |group: &str, key: &str| format!("{}{}", KeyKind::Table.prefix(), text_digest(&(owner, scope, group, key)));
        let group = version.groups.first().unwrap_or(&self.group);
        if kind == KeyKind::Table {
            return row_key(group, &version.key).into();
        }

        // The CLI of 0.14.0 derives this form itself, but from all of a job's groups.
        let name = version.name.as_deref().unwrap_or(&version.key);
        let named_key = |groups: &[Arc<str>]| -> Arc<str> {
            format!("{}{}", kind.prefix(), text_digest(&(row_key("as", "as"), groups, name))).into()
        };
        let key = named_key(std::slice::from_ref(group));
        if version.groups.len() <= 1 {
            return key;
        }

        // One file per sample can repeat its names under a common first group, and 0.14.0 keeps those jobs apart.
        let newest = self.newest_job(&key);
        let is_other_work = kind == KeyKind::Pipeline && newest.is_some_and(|id| self.has_other_groups(id, version));
        let released = named_key(&version.groups);
        if is_other_work || self.newest_job(&released) > newest { released } else { key }
    }

    /// Returns whether the job and the line each have a group that the other lacks.
    fn has_other_groups(&self, id: JobId, version: &RowVersion) -> bool {
        let rows = read::query_and_pin(self.view, |_| ()).rows;
        read::stored_spec(&*rows, id).is_some_and(|spec| {
            spec.groups.iter().any(|group| !version.groups.contains(group))
                && version.groups.iter().any(|group| !spec.groups.contains(group))
        })
    }

    fn newest_job(&self, key: &Arc<str>) -> Option<JobId> {
        let live = read::query_and_pin(self.view, |state| state.job_with_unique_key(key));
        live.value.or_else(|| revisions::last_finished(&RowChanges::default(), &*live.rows, key))
    }

    /// Returns `None` if the row has no current job that the reader can see.
    fn compare(&self, rows: &dyn RowReader, version: &RowVersion, live: Option<Job>) -> Option<ComparedRow> {
        let mut details = live.map(JobParts::new).or_else(|| finished_job(rows, version))?;
        if !self.is_visible(rows, &mut details) {
            return None;
        }

        let job = &details.job;
        let spec = read::stored_spec(rows, job.id)?;
        let memberships = read_memberships(rows, job.id);
        let finished = job.status().is_final();
        let reason = match &version.revision {
            Some(_) if self.is_outdated(rows, job) => Some(ReplaceReason::Inputs),
            Some(_) if revisions::is_displaced(job, &memberships) => return None,
            None if finished && job.has_lost_place() => return None,
            Some(revision) if spec.revision != Some(revision_digest(revision)) => Some(ReplaceReason::Revision),
            Some(_) if version.is_outdated => Some(ReplaceReason::Inputs),
            None if !finished => None,
            _ => (!revisions::is_reusable(job, &[], self.rules)).then_some(ReplaceReason::Unsuccessful),
        };
        let action = match reason {
            Some(_) => RowAction::Replace,
            None if job.awaits_retry() && !job.is_unrepeatable(self.rules) => RowAction::Retry,
            None => RowAction::Keep,
        };

        let batch = self.table.batch.as_ref().map(|batch| batch.id);
        let mut plan = RowPlan {
            action,
            unique: version.key.clone(),
            id: Some(job.id),
            index: spec.index,
            succeeded: (job.status() == Status::Success).then_some(true),
            files: spec.files.as_deref().filter(|_| self.is_own(&spec)).map(|files| Box::new(files.into())),
            finished,
            member: memberships.iter().any(|place| Some(place.batch) == batch && is_member(place)),
            repeatable: is_repeatable(job, LineIdentity::new(&version.key, version.revision.as_ref()), self.rules),
            ..RowPlan::default()
        };
        plan.settled = (finished && plan.member && self.is_settled(rows, job, &spec)).then_some(true);

        let has_inputs = !version.depends.is_empty() || spec.awaited().next().is_some() || job.chain().is_some();
        plan.reason = reason;
        if version.revision.is_some() && reason.is_none() && job.had_leases() {
            plan.owned_files = self.owned_files(rows, job);
        }
        plan.former_groups = self.former_groups(rows, version, &spec, &memberships);
        if reason == Some(ReplaceReason::Revision) {
            plan.job = Some(Box::new(self.describe_changed(rows, job, &spec)));
        } else if job.lease().is_some() || ((reason.is_some() || has_inputs) && owns_jobs(rows, job)) {
            plan.job = Some(Box::new(self.describe(rows, job, &spec)));
        }

        let is_pending = |deps: Box<[Dependency]>| deps.iter().any(Dependency::is_pending);
        let is_blocked = has_inputs && !finished && rows.read(keys::Dependencies(job.id)).is_some_and(is_pending);
        Some(ComparedRow { plan, has_inputs, is_blocked })
    }

    /// Returns false if submitting a finished member again would record its key, move it to a new batch, or keep it from
    /// leaving with its owner.
    fn is_settled(&self, rows: &dyn RowReader, job: &Job, spec: &Spec) -> bool {
        let lineage = lineage::read(rows, job.first_of_chain());
        spec.key_directory().is_some()
            && lineage.sharing.map_or(lineage.owner.is_none(), |sharing| sharing.is_direct)
            && self.table.batch.as_ref().is_some_and(|batch| !batch.is_reset)
    }

    fn is_outdated(&self, rows: &dyn RowReader, job: &Job) -> bool {
        let submitter = &self.table.lineage;
        self.submitter.sender.is_some() && lineage::read(rows, job.first_of_chain()).is_outdated_for(submitter)
    }

    fn former_groups(
        &self,
        rows: &dyn RowReader,
        version: &RowVersion,
        spec: &Spec,
        memberships: &[Membership],
    ) -> Vec<Arc<str>> {
        let is_named = |group: &Arc<str>| version.groups.contains(group);
        if version.revision.is_none() || version.groups.is_empty() || spec.groups.iter().all(is_named) {
            return Vec::new();
        }

        let places = memberships.iter().filter(|place| is_member(place));
        let batches = places.filter_map(|place| rows.read(keys::Batch(place.batch)));
        let current = batches.filter(|batch| !batch.is_replaced && batch.owner == self.table.owner);
        current.map(|batch| batch.group).filter(|group| !is_named(group)).collect()
    }

    fn describe(&self, rows: &dyn RowReader, job: &Job, spec: &Spec) -> ExistingJob {
        let mut existing = ExistingJob::default();
        existing.id = job.id;
        existing.unique.clone_from(&spec.unique);
        existing.name.clone_from(&spec.batch_name);
        existing.index = spec.index;
        existing.groups = spec.groups.iter().cloned().collect();
        existing.running = job.lease().is_some();
        existing.unsuccessful = job.has_failed() || job.status() == Status::Canceled;
        existing.key = spec.key.as_ref().map(|key| key.name.clone());
        existing.sender = spec.key.as_ref().and_then(|key| key.sender);
        existing.awaits_own_group = group_dependencies(spec).any(|(_, group)| spec.groups.contains(&group));
        existing.of_earlier_run = self.table.lineage.slot.is_some()
            && lineage::read(rows, job.first_of_chain()).is_repeated_by(&self.table.lineage);
        if job.had_leases() && self.is_own(spec) {
            (existing.owned, existing.owned_running) = self.count_owned_jobs(rows, job);
        }
        existing
    }

    /// Adds what the submitter needs to say which part of the row has changed.
    fn describe_changed(&self, rows: &dyn RowReader, job: &Job, spec: &Spec) -> ExistingJob {
        let mut existing = self.describe(rows, job, spec);
        existing.params = spec.params.as_ref().and_then(raw_value);

        // A digest would let another user test guesses of the variables.
        if spec.submitted_by.as_deref() == Some(&*self.submitter.user) {
            if self.environment.get().0 != spec.environment {
                self.environment.set((spec.environment, read::inherited_digest(rows, spec)));
            }
            existing.environment = self.environment.get().1.map(|digest| format!("{digest:032x}"));
        }
        existing
    }

    fn is_own(&self, spec: &Spec) -> bool {
        *self.table.owner == *SHARED_OWNER || spec.submitted_by.as_deref() == Some(&*self.submitter.user)
    }

    fn is_visible(&self, rows: &dyn RowReader, details: &mut JobParts) -> bool {
        self.submitter.scope.as_ref().is_none_or(|scope| !scope.is_enforced() || scope.is_visible(rows, details))
    }
}

fn owns_jobs(rows: &dyn RowReader, job: &Job) -> bool {
    job.had_leases() && !lineage::owned_jobs(rows, job.first_of_chain(), OWNED_JOBS_PROBED).is_empty()
}

fn is_member(place: &Membership) -> bool {
    place.is_counted() && place.is_in_group()
}

/// Without a revision, an earlier success also counts, unless it has a successor.
fn finished_job(rows: &dyn RowReader, version: &RowVersion) -> Option<JobParts> {
    let changes = RowChanges::default();
    if version.revision.is_none()
        && let Some(id) = once::find_succeeded(&changes, rows, &version.key)
        && let Some(details) = read::read_finished_job(rows, id)
        && !details.job.has_lost_place()
    {
        return Some(details);
    }
    read::read_finished_job(rows, revisions::last_finished(&changes, rows, &version.key)?)
}

fn new_row(version: &RowVersion) -> ComparedRow {
    let plan = RowPlan { action: RowAction::Add, unique: version.key.clone(), ..RowPlan::default() };
    ComparedRow { plan, has_inputs: false, is_blocked: false }
}

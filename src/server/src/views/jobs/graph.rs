//! The dependency graph around a job, found by a breadth-first search in both directions.
//!
//! A job's spec names what it waits for. The reverse direction is indexed only while a dependency is pending, so the
//! other dependents are searched among the jobs with nearby IDs. An index of them would cost every pipeline a write.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
};

use raftq_api::{
    Field, JobParts,
    endpoints::{GraphEdge, GraphJob, JobGraph},
};
use raftq_core::{
    query::batches::{Candidate, ResultMembers},
    rows::RowKey,
};
use raftq_raft::{PinnedRows, StateView};
use raftq_types::{
    ids::JobId,
    job::{FinalStatuses, Job, JobRef, JobState, Spec, Status},
};

use super::{dependents::waiters_of, read, select::latest_job};
use crate::views::read_scope::ReadScope;

const JOBS_MAX: usize = 300;
const EDGES_MAX: usize = 3_000;
/// How many jobs one job adds in each direction. A wide stage must leave room for the stages after it.
const NEIGHBORS_MAX: usize = 50;
/// How many neighbors are examined for one job in each direction, and for the entire graph.
const CANDIDATES_MAX: usize = 1_000;
const EXAMINED_MAX: usize = 50_000;
/// Dependents are searched in spans of this many IDs: the job's own span, the previous one and the next two.
const SPAN_IDS: u64 = 1_024;
const SPANS_MAX: usize = 32;
/// The total size of the specs that the search for dependents reads, and separately of those in the graph.
const SPEC_BYTES_MAX: u64 = 32 << 20;

struct GraphSearch<'a> {
    view: &'a StateView,
    rows: Arc<PinnedRows>,
    scope: Option<&'a ReadScope>,
    /// The jobs of the graph, with their specs.
    jobs: BTreeMap<JobId, JobParts>,
    unvisited: VecDeque<JobId>,
    /// The dependents in the searched spans, by what they wait for.
    dependents: BTreeMap<JobRef, BTreeSet<JobId>>,
    spans: BTreeSet<u64>,
    /// The members that each dependent waits for in each of its groups.
    members: BTreeMap<(JobId, Arc<str>), ResultMembers>,
    /// In an ordered group, each member is compared with every other member, so it must be read only once.
    candidates: BTreeMap<JobId, Candidate>,
    examined: usize,
    spec_bytes: u64,
    /// The size of the specs in `jobs`.
    kept_bytes: u64,
    truncated: bool,
}

/// Returns the jobs that are connected to `start`. The search does not pass through jobs outside `scope`. This reads
/// rows, so call it on a blocking thread.
pub fn connected_graph(view: &StateView, scope: Option<&ReadScope>, start: JobId) -> JobGraph {
    let mut search = GraphSearch {
        view,
        rows: read::query_and_pin(view, |_| ()).rows,
        scope,
        jobs: BTreeMap::new(),
        unvisited: VecDeque::new(),
        dependents: BTreeMap::new(),
        spans: BTreeSet::new(),
        members: BTreeMap::new(),
        candidates: BTreeMap::new(),
        examined: 0,
        spec_bytes: 0,
        kept_bytes: 0,
        truncated: false,
    };

    search.add(vec![start]);
    while let Some(id) = search.unvisited.pop_front() {
        // Once the graph is full, the search continues only to find out whether it is complete.
        let has_enough = search.jobs.len() == JOBS_MAX && search.truncated;
        if has_enough || search.examined >= EXAMINED_MAX {
            search.truncated = true;
            break;
        }

        let Some(spec) = search.jobs[&id].spec.clone() else { continue };
        let upstream = search.upstream(id, &spec);
        search.add(upstream);
        let downstream = search.downstream(id, &spec);
        search.add(downstream);
    }

    search.into_response()
}

impl GraphSearch<'_> {
    /// Adds the visible candidates. If not all fit, the jobs that need attention take precedence.
    fn add(&mut self, mut candidates: Vec<JobId>) {
        candidates.sort_unstable();
        candidates.dedup();
        candidates.retain(|id| !self.jobs.contains_key(id));
        self.truncated |= candidates.len() > CANDIDATES_MAX;
        candidates.truncate(CANDIDATES_MAX);
        self.examined += candidates.len();

        let read::WithRows { rows, value, .. } = read::read_jobs(self.view, &candidates, &[]);
        let mut jobs: Vec<JobParts> = value.into_iter().flatten().collect();
        jobs.retain(|JobParts { job, .. }| {
            self.scope.is_none_or(|scope| scope.includes_job(&*rows, job.id, &job.shape.queue))
        });
        jobs.sort_by_key(|parts| attention_rank(parts.job.state()));

        let capacity = NEIGHBORS_MAX.min(JOBS_MAX - self.jobs.len());
        self.truncated |= jobs.len() > capacity;
        for mut parts in jobs.into_iter().take(capacity) {
            if self.kept_bytes > SPEC_BYTES_MAX {
                self.truncated = true;
                break;
            }
            self.kept_bytes += u64::from(parts.job.spec_bytes);
            read::load_fields(&*rows, &mut parts, &[Field::Title]);
            self.unvisited.push_back(parts.job.id);
            self.jobs.insert(parts.job.id, parts);
        }
    }

    fn upstream(&mut self, id: JobId, spec: &Spec) -> Vec<JobId> {
        let mut ids = Vec::new();
        for on in spec.awaited() {
            match on {
                JobRef::Id(on) => ids.push(*on),
                JobRef::Group(group) if self.examined < EXAMINED_MAX => ids.extend(self.awaited_members(id, group)),
                // A stored spec refers to the other jobs of its submission by ID.
                JobRef::Group(_) | JobRef::Back(_) | JobRef::Named(_) => {}
            }
        }
        ids
    }

    fn awaited_members(&mut self, dependent: JobId, group: &Arc<str>) -> Vec<JobId> {
        let rows = Arc::clone(&self.rows);
        let mut ids = self.members_for(dependent, group).candidates_after(&*rows, JobId(0), CANDIDATES_MAX);
        self.truncated |= ids.len() >= CANDIDATES_MAX;
        self.examined += ids.len();
        ids.retain(|id| self.awaits_member(dependent, group, *id));
        ids
    }

    fn downstream(&mut self, id: JobId, spec: &Spec) -> Vec<JobId> {
        let span = id.0 / SPAN_IDS;
        (span.saturating_sub(1)..=span + 2).for_each(|span| self.search_span(span));
        let pending = |state: &_| waiters_of(state, id).take(CANDIDATES_MAX + 1).collect();
        let mut ids: Vec<JobId> = read::query_state(self.view, pending).value;
        ids.extend(self.dependents.get(&JobRef::Id(id)).into_iter().flatten());
        for group in &spec.groups {
            let callbacks = self.dependents.get(&JobRef::Group(group.clone())).into_iter().flatten().copied();
            let mut callbacks: Vec<JobId> = callbacks.filter(|callback| !self.jobs.contains_key(callback)).collect();
            self.examined += callbacks.len();
            callbacks.retain(|callback| self.awaits_member(*callback, group, id));
            ids.extend(callbacks);
        }
        ids
    }

    /// Records what the jobs of a span wait for.
    fn search_span(&mut self, span: u64) {
        if self.spans.contains(&span) {
            return;
        }
        if self.spans.len() == SPANS_MAX {
            self.truncated = true;
            return;
        }
        self.spans.insert(span);

        let from = JobId(span * SPAN_IDS);
        let to = JobId((span + 1) * SPAN_IDS);
        let dependent = |job: &Job| job.extras().waits.then_some((job.id, job.spec_bytes));
        // Live and finished jobs are read at one index, so that a job that finishes in between is not missed.
        let read::WithRows { rows, value: mut dependents, .. } = read::query_and_pin(self.view, |state| {
            let live = state.jobs_after(JobId(from.0.saturating_sub(1))).take_while(|job| job.id < to);
            live.filter_map(dependent).collect::<Vec<_>>()
        });

        for key in [RowKey::Ended, RowKey::Archived] {
            rows.scan_to(&key(from), &key(to), &mut |_, row| {
                dependents.extend(row.into_finished().and_then(|finished| dependent(&finished.job)));
                true
            });
        }

        for (id, bytes) in dependents {
            self.spec_bytes += u64::from(bytes);
            if self.spec_bytes > SPEC_BYTES_MAX {
                self.truncated = true;
                return;
            }
            for on in read::stored_spec(&*rows, id).iter().flat_map(|spec| spec.awaited()) {
                self.dependents.entry(on.clone()).or_default().insert(id);
            }
        }
    }

    fn members_for(&mut self, dependent: JobId, group: &Arc<str>) -> &ResultMembers {
        self.members.entry((dependent, group.clone())).or_insert_with(|| {
            let user = read::read_submitter(&*self.rows, dependent);
            self.view.with_state(|reading| {
                reading.state().awaited_members(&**reading.rows(), group, dependent, user.as_deref())
            })
        })
    }

    /// Returns whether a job of the group belongs to the run that the dependent waits for, or has waited for.
    fn awaits_member(&mut self, dependent: JobId, group: &Arc<str>, member: JobId) -> bool {
        let rows = Arc::clone(&self.rows);
        let candidate = self.candidates.entry(member).or_insert_with(|| {
            Candidate::read(&*rows, member, self.view.with_state(|reading| reading.state().job(member).is_some()))
        });
        let candidate = candidate.clone();
        member != dependent && self.members_for(dependent, group).includes(&*rows, &candidate)
    }

    fn into_response(mut self) -> JobGraph {
        let jobs = std::mem::take(&mut self.jobs);
        let mut edges = BTreeMap::new();
        for (to, spec) in jobs.iter().filter_map(|(id, parts)| Some((*id, parts.spec.as_deref()?))) {
            for depends in spec.ops.iter().flat_map(|op| &op.depends) {
                if edges.len() > EDGES_MAX {
                    break;
                }
                for from in self.targets(&jobs, to, &depends.on) {
                    edges.entry((to, from)).or_insert_with(|| describe_edge(from, to, depends.accept));
                }
            }
        }
        JobGraph {
            truncated: self.truncated || edges.len() > EDGES_MAX,
            jobs: jobs.values().map(|parts| describe_job(parts, self.continuation(&parts.job).as_ref())).collect(),
            edges: edges.into_values().take(EDGES_MAX).collect(),
        }
    }

    /// Returns the latest job of a workflow that has continued. Its outcome is the one that the dependents receive.
    fn continuation(&self, job: &Job) -> Option<Job> {
        job.continued_as()?;
        let latest = read::read_job(self.view, latest_job(self.view, job.id), &[]).value?.job;
        let is_visible = self.scope.is_none_or(|scope| scope.includes_job(&*self.rows, latest.id, &latest.shape.queue));
        is_visible.then_some(latest)
    }

    /// Returns those of `jobs` that a dependency refers to.
    fn targets(&mut self, jobs: &BTreeMap<JobId, JobParts>, dependent: JobId, on: &JobRef) -> Vec<JobId> {
        match on {
            JobRef::Id(id) => jobs.contains_key(id).then_some(*id).into_iter().collect(),
            JobRef::Group(group) => {
                let is_in_group =
                    |parts: &&JobParts| parts.spec.as_ref().is_some_and(|spec| spec.groups.contains(group));
                let members = jobs.values().filter(is_in_group).map(|parts| parts.job.id);
                members.filter(|member| self.awaits_member(dependent, group, *member)).collect()
            }
            JobRef::Back(_) | JobRef::Named(_) => Vec::new(),
        }
    }
}

/// Lower for the states that explain why a pipeline is stuck.
fn attention_rank(state: JobState) -> u8 {
    match state {
        JobState::Failed | JobState::OnHold | JobState::Retrying => 0,
        JobState::Running => 1,
        JobState::Waiting | JobState::Scheduled | JobState::Canceled => 2,
        JobState::Succeeded => 3,
    }
}

fn describe_job(parts: &JobParts, continuation: Option<&Job>) -> GraphJob {
    let latest = continuation.unwrap_or(&parts.job);
    GraphJob {
        id: parts.job.id,
        state: latest.state().into(),
        status: latest.status().into(),
        title: parts.title().unwrap_or_default(),
        name: parts.spec.as_ref().and_then(|spec| spec.name.as_deref()).map(str::to_owned),
        queue: parts.job.shape.queue.to_string(),
    }
}

fn describe_edge(from: JobId, to: JobId, accept: FinalStatuses) -> GraphEdge {
    let accept = Status::ALL.into_iter().filter(|status| status.is_final() && accept.allows(*status));
    GraphEdge { from, to, accept: accept.map(Into::into).collect() }
}

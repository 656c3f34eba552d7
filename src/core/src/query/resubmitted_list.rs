//! Compares a resubmitted list with the existing jobs that have its unique keys (docs/guides/deduplication.md, Unique
//! keys).
//!
//! Most existing jobs only receive the new settings ([`updated_spec`]). Some jobs have dependencies that no longer
//! match the list, for example after a line was corrected ([`outdated_jobs`]). These jobs would wait forever or run too
//! early, so new jobs replace them.
//!
//! Editing a job's dependencies in place was rejected. That could create a cycle through any number of other jobs, and
//! a job that depends on a group needs a higher ID than the group's new members.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use raftq_types::{
    batch::{self, BatchNames},
    command::BatchItem,
    feature_level::Rules,
    ids::JobId,
    job::{FinalStatuses, Job, JobRef, OnConflict, OpStatus, Spec},
};

use crate::state::State;

/// The prefix of a replaced job's cancellation reason.
pub(crate) const REPLACED_PREFIX: &str = "its list was given again, and job ";

/// Returns the cancellation reason for a job that `new` replaces. Used since feature level 10.
pub fn replacement_reason(new: JobId) -> String {
    format!("{REPLACED_PREFIX}{new} takes its place")
}

/// The outcome that a line would have if no job were replaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LineOutcome {
    Rejected,
    New,
    /// This job has the line's key, and is either live or has completed its work.
    Job(JobId),
}

impl LineOutcome {
    pub(crate) fn job_id(self) -> Option<JobId> {
        match self {
            Self::Job(id) => Some(id),
            Self::New | Self::Rejected => None,
        }
    }

    fn live_job(self, state: &State) -> Option<&Job> {
        state.job(self.job_id()?)
    }
}

/// Returns whether a resubmission can change the job. A job that is leased, is on hold, has steps, is a continuation or
/// must not run again is left unchanged.
fn is_updatable(job: &Job, rules: &Rules) -> bool {
    job.lease().is_none()
        && !job.is_on_hold()
        && !job.has_steps()
        && job.chain().is_none()
        && !job.is_unrepeatable(rules)
}

/// Merges the new spec with the parts of the old spec that cannot change. Returns `None` if the job is left unchanged.
pub fn updated_spec(job: &Job, old: &Spec, new: &Spec, rules: &Rules) -> Option<Spec> {
    merged_spec(job, old, new).filter(|spec| is_updatable(job, rules) && spec != old)
}

/// Like [`updated_spec`], regardless of the job's state. Returns `None` if the job cannot take the new ops.
pub fn merged_spec(job: &Job, old: &Spec, new: &Spec) -> Option<Spec> {
    // A new payload must not be combined with the results of old steps.
    if new.ops.len() != old.ops.len() || job.has_steps() {
        return None;
    }
    // The payload of a continuation holds its progress, which only an explicit replacement may discard.
    if job.chain().is_some() && new.on_conflict != Some(OnConflict::Replace) {
        return None;
    }

    let tenant = new.tenant.clone().or_else(|| old.tenant.clone());
    let mut spec = Spec { tenant, on_conflict: None, unique_until_start: false, origin: None, ..new.clone() };
    for ((new, old), op) in spec.ops.iter_mut().zip(&old.ops).zip(&job.ops) {
        match op.status {
            OpStatus::Queued => new.depends.clone_from(&old.depends),
            _ => new.clone_from(old),
        }
    }

    // The submission adds the new groups separately.
    spec.groups = old.groups.clone();
    spec.reasons = old.reasons.clone();
    spec.batch_name = old.batch_name.clone();
    spec.when = old.when;
    spec.files.clone_from(&old.files);
    spec.submitted_by = old.submitted_by.clone();
    // The job takes the submission's grant only if it runs nothing else, and keeps its user.
    if new.grant.is_some() && (new.submitted_by != old.submitted_by || job.current() > 0) {
        spec.copy_grant(old);
    }
    spec.parent = old.parent;
    spec.schedule.clone_from(&old.schedule);
    spec.table.clone_from(&old.table);
    spec.key.clone_from(&old.key);
    Some(spec)
}

/// Returns the jobs to replace, among the jobs that the request `may_change`. A job that depends on a rejected line is
/// never returned, because no new job would replace it. Dependencies with IDs up to `earlier` belong to earlier
/// requests of the same list.
pub fn outdated_jobs(
    state: &State,
    jobs: &[BatchItem],
    lines: &[LineOutcome],
    earlier: JobId,
    may_change: impl Fn(JobId) -> bool,
) -> BTreeSet<JobId> {
    // A list that contains only new jobs cannot make any job outdated.
    if lines.iter().all(|line| line.live_job(state).is_none()) {
        return BTreeSet::new();
    }

    let list = ResubmittedList::of(jobs, lines);
    let changed = changed_lines(state, &list, earlier);

    // Regardless of its new line, a job would be canceled together with a replaced job that it still waits for.
    let pending_links = pending_links(state, &list);
    let positions = list.lines_with_new_jobs(changed, pending_links, |position| {
        let line = lines[position];
        line == LineOutcome::New
            || line.live_job(state).is_some_and(|job| is_replaceable(job, state.rules()) && may_change(job.id))
    });

    positions.into_iter().filter_map(|position| lines[position].live_job(state)).map(|job| job.id).collect()
}

/// Only a job at its first op is replaceable, because a new job would rerun the ops that have succeeded.
fn is_replaceable(job: &Job, rules: &Rules) -> bool {
    is_updatable(job, rules) && job.current() == 0
}

/// A line of the list, with the live job that has its key.
struct LiveLine<'a> {
    position: usize,
    spec: &'a Spec,
    job: &'a Job,
}

/// Returns the positions of the new lines, and of the lines whose live jobs have other dependencies than they declare.
fn changed_lines(state: &State, list: &ResubmittedList, earlier: JobId) -> Vec<usize> {
    let mut changed = list.positions_with(LineOutcome::New);
    // For each group, the highest ID among the live jobs of the preceding lines.
    let mut newest_members: BTreeMap<&str, JobId> = BTreeMap::new();

    for (position, spec) in list.specs() {
        let Some(job) = list.lines[position].live_job(state) else { continue };

        let line = LiveLine { position, spec, job };
        if lacks_declared_dependency(state, list, &line, &newest_members, earlier)
            || has_stale_failed_dependency(state, list, &line)
        {
            changed.push(position);
        }

        for group in &spec.groups {
            let member = newest_members.entry(group).or_default();
            *member = job.id.max(*member);
        }
    }
    changed
}

/// Returns whether the line depends on an existing job that its own job does not wait for.
fn lacks_declared_dependency(
    state: &State,
    list: &ResubmittedList,
    line: &LiveLine,
    newest_members: &BTreeMap<&str, JobId>,
    earlier: JobId,
) -> bool {
    let job = line.job;
    let awaited: BTreeSet<JobId> = state.dependencies(job.id).iter().map(|dep| dep.on).collect();
    let follows_ids = tracks_external_ids(state, job, &awaited);
    // A script can refer to the job itself, as the last job that the script submitted.
    let is_missing = |id: JobId| id != job.id && !awaited.contains(&id);

    line.spec.awaited().any(|on| match on {
        // A job waits only for the members that have lower IDs.
        JobRef::Group(group) => {
            newest_members.get(&**group).is_some_and(|member| *member > job.id)
                || state.dependencies.groups.next_member(group, job.id).is_some_and(|member| member <= earlier)
        }
        JobRef::Id(id) => (follows_ids || *id <= earlier) && is_missing(*id),
        JobRef::Back(_) | JobRef::Named(_) => list.resolve_job(line.position, on).is_some_and(is_missing),
    })
}

/// Returns the pending dependencies between the live jobs of the list, which their lines may no longer declare.
fn pending_links(state: &State, list: &ResubmittedList) -> DependencyEdges {
    let positions: BTreeMap<JobId, usize> =
        list.specs().filter_map(|(position, _)| Some((list.lines[position].live_job(state)?.id, position))).collect();

    let mut links = DependencyEdges::new();
    for (id, position) in &positions {
        let pending = state.dependencies(*id).iter().filter(|dep| dep.is_pending());
        links.extend(pending.filter_map(|dep| Some((*positions.get(&dep.on)?, *position))));
    }
    links
}

/// Returns whether a new dependency on an ID outside the list causes the job to be replaced. A script can pass
/// different IDs on each run, so the job is replaced only if it would otherwise wait forever, or if it has failed and
/// has no dependents.
fn tracks_external_ids(state: &State, job: &Job, awaited: &BTreeSet<JobId>) -> bool {
    if has_failed(state, job.id) {
        !state.has_dependents(job.id)
    } else {
        awaited.iter().any(|id| has_failed(state, *id))
    }
}

fn has_failed(state: &State, id: JobId) -> bool {
    state.job(id).is_some_and(Job::awaits_retry)
}

/// Returns whether the job waits for a failed job that its line no longer depends on. A group is represented by its
/// oldest live member.
fn has_stale_failed_dependency(state: &State, list: &ResubmittedList, line: &LiveLine) -> bool {
    let job = line.job;
    let groups = &state.dependencies.groups;
    let statuses = |accept: FinalStatuses| [accept.success, accept.error, accept.canceled];
    let depends = line.spec.ops.iter().flat_map(|op| &op.depends);
    let declared = depends.map(|declared| match &declared.on {
        JobRef::Group(group) => (None, Some(group), statuses(declared.accept)),
        JobRef::Id(id) => (Some(*id), None, statuses(declared.accept)),
        on => (list.resolve_job(line.position, on), None, statuses(declared.accept)),
    });
    let declared: BTreeSet<_> = declared.collect();

    state.dependencies(job.id).iter().filter(|dep| dep.is_pending()).any(|dep| {
        let group = dep.group_position().and_then(|position| state.dependencies.awaited_group(job.id, position));
        let awaited = group.and_then(|group| groups.next_member(group, JobId(0))).unwrap_or(dep.on);
        let is_declared = |accept| declared.contains(&(group.is_none().then_some(dep.on), group, statuses(accept)));
        let stands_for_none =
            group.is_some() && dep.accept == FinalStatuses::ANY && state.rules().membership_defines_batches;
        let is_wanted = is_declared(dep.accept) || (stands_for_none && is_declared(FinalStatuses::default()));
        has_failed(state, awaited) && !is_wanted
    })
}

/// Pairs of positions: a dependency and its dependent.
pub(crate) type DependencyEdges = BTreeSet<(usize, usize)>;

/// For each group, the positions of the lines that depend on it.
type GroupWaiters<'a> = BTreeMap<&'a str, BTreeSet<usize>>;

/// The specs of a request, indexed by position.
pub(crate) struct ResubmittedList<'a> {
    jobs: &'a [BatchItem],
    lines: &'a [LineOutcome],
    names: BatchNames<'a>,
    /// For each line, the position of the first accepted line with the same key. Later lines with that key are ignored.
    first_positions: Vec<usize>,
}

impl<'a> ResubmittedList<'a> {
    pub fn of(jobs: &'a [BatchItem], lines: &'a [LineOutcome]) -> Self {
        let mut keys: BTreeMap<&Arc<str>, usize> = BTreeMap::new();
        let first = |(position, job): (usize, &'a BatchItem)| {
            let key = job
                .as_ref()
                .ok()
                .and_then(|spec| spec.unique.as_ref())
                .filter(|_| lines[position] != LineOutcome::Rejected);
            key.map_or(position, |key| *keys.entry(key).or_insert(position))
        };
        let first_positions = jobs.iter().enumerate().map(first).collect();
        Self { jobs, lines, names: batch::index_names(jobs), first_positions }
    }

    pub fn specs(&self) -> impl Iterator<Item = (usize, &'a Spec)> {
        let first_positions =
            self.jobs.iter().enumerate().filter(|(position, _)| self.first_positions[*position] == *position);
        first_positions.filter_map(|(position, job)| Some((position, &**job.as_ref().ok()?)))
    }

    /// Returns the existing job of the line that a dependency of the line at `position` refers to.
    pub fn resolve_job(&self, position: usize, on: &JobRef) -> Option<JobId> {
        self.lines[self.resolve_position(position, on)?].job_id()
    }

    /// Returns the lines that get new jobs: the `changed` lines and their transitive dependents, as far as
    /// `can_get_new_job` allows. Follows groups, the list's other dependencies and `extra_links`.
    pub fn lines_with_new_jobs(
        &self,
        changed: Vec<usize>,
        extra_links: DependencyEdges,
        can_get_new_job: impl Fn(usize) -> bool,
    ) -> BTreeSet<usize> {
        // A job that depends on a rejected line is kept, because its replacement would be rejected too.
        let mut links = self.links();
        let rejected = self.positions_with(LineOutcome::Rejected);
        let staying = self.with_transitive_dependents(rejected, &links, GroupWaiters::new(), |_| true);

        links.extend(extra_links);
        self.with_transitive_dependents(changed, &links, self.group_waiters(), |position| {
            !staying.contains(&position) && can_get_new_job(position)
        })
    }

    fn positions_with(&self, outcome: LineOutcome) -> Vec<usize> {
        (0..self.lines.len()).filter(|position| self.lines[*position] == outcome).collect()
    }

    /// Returns each dependency with the position of the job that declares it.
    fn depends(&self) -> impl Iterator<Item = (usize, &'a JobRef)> {
        self.specs().flat_map(|(position, spec)| spec.awaited().map(move |on| (position, on)))
    }

    /// Resolves a dependency of the job at `position` to a position, if the target is in this list.
    fn resolve_position(&self, position: usize, on: &JobRef) -> Option<usize> {
        batch::resolve_position(on, position, &self.names).map(|target| self.first_positions[target])
    }

    fn links(&self) -> DependencyEdges {
        self.depends().filter_map(|(position, on)| Some((self.resolve_position(position, on)?, position))).collect()
    }

    fn group_waiters(&self) -> GroupWaiters<'a> {
        let mut waiters: GroupWaiters<'a> = BTreeMap::new();
        for (position, on) in self.depends() {
            if let JobRef::Group(group) = on {
                waiters.entry(group).or_default().insert(position);
            }
        }
        waiters
    }

    /// Returns the positions in `next` and their transitive dependents through `links` and `waiters`. Visits only
    /// positions that `counts` accepts.
    fn with_transitive_dependents(
        &self,
        mut next: Vec<usize>,
        links: &DependencyEdges,
        mut waiters: GroupWaiters<'a>,
        counts: impl Fn(usize) -> bool,
    ) -> BTreeSet<usize> {
        let mut visited = BTreeSet::new();
        while let Some(position) = next.pop() {
            if self.first_positions[position] != position || !counts(position) || !visited.insert(position) {
                continue;
            }

            next.extend(links.range((position, 0)..(position + 1, 0)).map(|(_, dependent)| *dependent));
            for group in self.jobs[position].iter().flat_map(|spec| &spec.groups) {
                // Remove the waiters, so that each is visited once regardless of the group's size.
                next.extend(
                    waiters.get_mut(&**group).into_iter().flat_map(|waiters| waiters.split_off(&(position + 1))),
                );
            }
        }
        visited
    }
}

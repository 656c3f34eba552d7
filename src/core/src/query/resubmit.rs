//! A list that is given again, beside the jobs that have its unique keys (docs/jobs.md, Unique keys).
//!
//! Most of these jobs only take the new settings ([`renewed`]). But some do not wait as the list says now, as after a line was
//! mended ([`outdated`]). They would wait for ever, or run too early, so new jobs take their place.
//!
//! Rejected: changing what a job waits for. That could close a circle through any number of other jobs, and a job that waits
//! for a group needs a higher id than the new members.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use raftq_types::{
    command::Member,
    ids::JobId,
    job::{FinalStatuses, Hold, Job, JobRef, OpStatus, Spec, Status},
};

use crate::{
    rows::{Row, RowKey},
    state::State,
};

/// How the reason begins with which a job is replaced.
const REPLACED: &str = "its list was given again, and job ";

/// What a job that is replaced is canceled with, from feature level 10 on.
pub fn replaced_by(new: JobId) -> String {
    format!("{REPLACED}{new} takes its place")
}

/// The reason of a job that was replaced. Its work is that of the new job now, so a kick would do it twice.
pub fn replacement(job: &Job, read: impl Fn(&RowKey) -> Option<Row>) -> Option<Box<str>> {
    let slot = job.reason_slots().last().filter(|_| job.status() == Status::Canceled)?;
    let Row::Reason(reason) = read(&RowKey::Reason(job.id, slot))? else { return None };
    reason.text.starts_with(REPLACED).then_some(reason.text)
}

/// What would become of a line if no job were replaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Line {
    Refused,
    New,
    /// This job has its key: a live one, or one that has done its work.
    Job(JobId),
}

/// Whether the list may change this job. What a worker holds, somebody has put aside, or has to look at, stays as it is.
fn is_open(job: &Job) -> bool {
    job.lease().is_none() && job.hold != Hold::Aside && !job.is_in_doubt()
}

/// The new spec with what stays of the old one. `None` if the job stays as it is.
pub fn renewed(job: &Job, old: &Spec, new: &Spec) -> Option<Spec> {
    if !is_open(job) || new.ops.len() != old.ops.len() {
        return None;
    }
    let mut spec = new.clone();
    for ((new, old), op) in spec.ops.iter_mut().zip(&old.ops).zip(&job.ops) {
        match op.status {
            OpStatus::Queued => new.depends.clone_from(&old.depends),
            _ => new.clone_from(old),
        }
    }
    // The submission adds the new groups.
    (spec.groups, spec.reasons, spec.batch_name) = (old.groups.clone(), old.reasons.clone(), old.batch_name.clone());
    (spec.when, spec.submitted_by, spec.parent) = (old.when, old.submitted_by.clone(), old.parent);
    (spec != *old).then_some(spec)
}

/// The jobs to replace, among those that the request `may_change`. None of them is behind a refused line, as nothing would
/// take its place. Jobs up to `earlier` that its lines wait for stand in earlier requests of the list.
pub fn outdated(
    state: &State,
    jobs: &[Member],
    lines: &[Line],
    earlier: JobId,
    may_change: impl Fn(JobId) -> bool,
) -> BTreeSet<JobId> {
    let live = |at: usize| if let Line::Job(id) = lines[at] { state.job(id) } else { None };
    // New jobs alone outdate none.
    if (0..lines.len()).all(|at| live(at).is_none()) {
        return BTreeSet::new();
    }
    let list = List::of(jobs, lines);
    // In a new job, ops that have succeeded would run again.
    let replaceable = |at: usize| live(at).filter(|job| is_open(job) && job.current() == 0 && may_change(job.id));
    let places = |line: Line| (0..lines.len()).filter(move |at| lines[*at] == line);
    let mut found: Vec<usize> = places(Line::New).collect();
    // The highest id among the live jobs of the lines so far.
    let mut newest: BTreeMap<&str, JobId> = BTreeMap::new();
    for (at, spec) in list.specs() {
        let Some(job) = live(at) else { continue };
        let awaited: BTreeSet<JobId> = state.dependencies(job.id).iter().map(|dep| dep.on).collect();
        let follows_ids = follows_ids(state, job, &awaited);
        let misses = |on: &JobRef| match (on, list.place(at, on)) {
            (JobRef::Group(group), _) => {
                newest.get(&**group).is_some_and(|member| *member > job.id)
                    || state.dependencies.groups.next_member(group, job.id).is_some_and(|member| member <= earlier)
            }
            // A script may name the job itself, as the last one that it submitted.
            (JobRef::Id(id), _) => (follows_ids || *id <= earlier) && *id != job.id && !awaited.contains(id),
            (_, place) => {
                matches!(place.map(|place| lines[place]), Some(Line::Job(id)) if id != job.id && !awaited.contains(&id))
            }
        };
        let job_of = |on: &JobRef| match lines[list.place(at, on)?] {
            Line::Job(id) => Some(id),
            Line::New | Line::Refused => None,
        };
        found.extend((spec.awaited().any(misses) || waits_in_vain(state, job, spec, job_of)).then_some(at));
        for group in &spec.groups {
            let member = newest.entry(group).or_default();
            *member = job.id.max(*member);
        }
    }
    let mut links = list.links();
    let staying = list.with_all_behind(places(Line::Refused).collect(), &links, false, |_| true);
    // Whatever its line says now, a job would be canceled with one that it still waits for.
    let lines_of: BTreeMap<JobId, usize> = list.specs().filter_map(|(at, _)| Some((live(at)?.id, at))).collect();
    for (id, at) in &lines_of {
        let open = state.dependencies(*id).iter().filter(|dep| dep.is_open());
        links.extend(open.filter_map(|dep| Some((*lines_of.get(&dep.on)?, *at))));
    }
    let goes = |at: usize| !staying.contains(&at) && (lines[at] == Line::New || replaceable(at).is_some());
    list.with_all_behind(found, &links, true, goes).into_iter().filter_map(live).map(|job| job.id).collect()
}

/// Whether a job is replaced also for an id that it does not wait for, and that is not of its list. A script may name other
/// ids each time. So only if it would otherwise wait for ever, or if no job is lost with it.
fn follows_ids(state: &State, job: &Job, awaited: &BTreeSet<JobId>) -> bool {
    if has_failed(state, job.id) { !state.is_awaited(job.id) } else { awaited.iter().any(|id| has_failed(state, *id)) }
}

fn has_failed(state: &State, id: JobId) -> bool {
    state.job(id).is_some_and(|job| job.hold == Hold::Buried)
}

/// Whether the job waits for one that has failed, and its line no longer says so. Of a group the oldest live member counts.
fn waits_in_vain(state: &State, job: &Job, line: &Spec, job_of: impl Fn(&JobRef) -> Option<JobId>) -> bool {
    let groups = &state.dependencies.groups;
    let statuses = |accept: FinalStatuses| [accept.success, accept.error, accept.canceled];
    let said = line.ops.iter().flat_map(|op| &op.depends).map(|said| match &said.on {
        JobRef::Group(group) => (None, Some(group), statuses(said.accept)),
        JobRef::Id(id) => (Some(*id), None, statuses(said.accept)),
        on => (job_of(on), None, statuses(said.accept)),
    });
    let said: BTreeSet<_> = said.collect();
    state.dependencies(job.id).iter().filter(|dep| dep.is_open()).any(|dep| {
        let group = dep.group().and_then(|position| groups.awaited(job.id, position));
        let awaited = group.and_then(|group| groups.next_member(group, JobId(0))).unwrap_or(dep.on);
        has_failed(state, awaited) && !said.contains(&(group.is_none().then_some(dep.on), group, statuses(dep.accept)))
    })
}

/// Pairs of a place, and one that waits for it.
type Links = BTreeSet<(usize, usize)>;

/// The specs of a request, by their places in it.
struct List<'a> {
    jobs: &'a [Member],
    names: BTreeMap<&'a str, usize>,
    /// Of the lines with one key, only the first that is accepted counts. This is its place, for each line.
    firsts: Vec<usize>,
}

impl<'a> List<'a> {
    fn of(jobs: &'a [Member], lines: &[Line]) -> Self {
        let named = |(at, job): (usize, &'a Member)| Some((job.as_ref().ok()?.batch_name.as_deref()?, at));
        let mut keys: BTreeMap<&Arc<str>, usize> = BTreeMap::new();
        let first = |(at, job): (usize, &'a Member)| {
            let key = job.as_ref().ok().and_then(|spec| spec.unique.as_ref()).filter(|_| lines[at] != Line::Refused);
            key.map_or(at, |key| *keys.entry(key).or_insert(at))
        };
        let firsts = jobs.iter().enumerate().map(first).collect();
        Self { jobs, names: jobs.iter().enumerate().rev().filter_map(named).collect(), firsts }
    }

    fn specs(&self) -> impl Iterator<Item = (usize, &'a Spec)> {
        let firsts = self.jobs.iter().enumerate().filter(|(at, _)| self.firsts[*at] == *at);
        firsts.filter_map(|(at, job)| Some((at, &**job.as_ref().ok()?)))
    }

    /// Each dependency, with the place of the job that has it.
    fn depends(&self) -> impl Iterator<Item = (usize, &'a JobRef)> {
        self.specs().flat_map(|(at, spec)| spec.awaited().map(move |on| (at, on)))
    }

    /// The place that a dependency of the job at `at` means, if it is one of this list.
    fn place(&self, at: usize, on: &JobRef) -> Option<usize> {
        let place = match on {
            JobRef::Back(distance) => at.checked_sub(*distance as usize),
            JobRef::Named(name) => self.names.get(&**name).copied(),
            JobRef::Id(_) | JobRef::Group(_) => None,
        };
        place.map(|place| self.firsts[place])
    }

    fn links(&self) -> Links {
        self.depends().filter_map(|(at, on)| Some((self.place(at, on)?, at))).collect()
    }

    /// Those of these places that `count`, and in turn those that wait for them: by `links`, or also `by_group`.
    fn with_all_behind(
        &self,
        mut next: Vec<usize>,
        links: &Links,
        by_group: bool,
        counts: impl Fn(usize) -> bool,
    ) -> BTreeSet<usize> {
        let mut waiters: BTreeMap<&str, BTreeSet<usize>> = BTreeMap::new();
        for (at, on) in self.depends().filter(|_| by_group) {
            if let JobRef::Group(group) = on {
                waiters.entry(group).or_default().insert(at);
            }
        }
        let mut places = BTreeSet::new();
        while let Some(at) = next.pop() {
            if self.firsts[at] != at || !counts(at) || !places.insert(at) {
                continue;
            }
            next.extend(links.range((at, 0)..(at + 1, 0)).map(|(_, behind)| *behind));
            for group in self.jobs[at].iter().flat_map(|spec| &spec.groups) {
                // Taken out, so that each is looked at once however many members the group has.
                next.extend(waiters.get_mut(&**group).into_iter().flat_map(|waiters| waiters.split_off(&(at + 1))));
            }
        }
        places
    }
}

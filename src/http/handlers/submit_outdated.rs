//! Which jobs of a list that is given again do not wait as the list says now, as after a line was mended. They would wait for
//! ever, or run too early, and nothing changes what a job waits for. So they are canceled, and new ones take their keys.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use crate::{
    answers::read,
    queue::{
        State,
        command::{CancelHow, Command},
        ids::JobId,
        job::{Hold, Job, JobRef, Spec, Status},
        once,
        rows::{Changes, RowKey, Rows},
    },
    raft::View,
};

/// The outdated jobs. Left out are those at the places that will be `refused`, and all behind them; with one such place, all
/// of an `atomic` list. `None` if no job of the list waits.
pub fn outdated(view: &View, specs: &[Option<Arc<Spec>>], mut refused: Vec<usize>, atomic: bool) -> Option<Vec<JobId>> {
    let list = List::of(specs);
    list.depends().next()?;
    let seen = read::look_and_pin(view, |state| {
        let holders = specs.iter().map(|spec| Holder::of(state, spec.as_ref()?));
        (holders.collect::<Vec<_>>(), state.level())
    });
    let ((holders, level), rows) = (&seen.value, &*seen.rows);
    // The job that each line will be answered with, unless it is a new one.
    let job = |(spec, holder): (&Option<Arc<Spec>>, &Option<Holder>)| {
        let ended = || once::done(&Changes::default(), rows, *level, spec.as_ref()?);
        holder.as_ref().map(|holder| holder.id).or_else(ended)
    };
    let jobs: Vec<Option<JobId>> = specs.iter().zip(holders).map(job).collect();
    let replaceable = |at: usize| holders[at].as_ref().filter(|holder| holder.can_be_replaced);
    // What is new is missed by those that wait for its groups.
    let mut found: Vec<usize> = (0..specs.len()).filter(|at| specs[*at].is_some() && jobs[*at].is_none()).collect();
    for (at, on) in list.depends() {
        let misses = |id: Option<JobId>| replaceable(at).filter(|holder| id.is_none_or(|id| !holder.awaits(id)));
        match (on, list.place(at, on)) {
            (JobRef::Group(_), _) => {}
            (JobRef::Id(id), _) if rows.get(&RowKey::Spec(*id)).is_none() => refused.push(at),
            (JobRef::Id(id), _) => found.extend(misses(Some(*id)).filter(|holder| holder.follows_ids).map(|_| at)),
            (_, Some(place)) => found.extend(misses(jobs[place]).map(|_| at)),
            (_, None) => refused.push(at),
        }
    }
    if atomic && !refused.is_empty() {
        return Some(Vec::new());
    }
    let staying = list.with_all_behind(refused, false, |_| true);
    let goes = |at: usize| !staying.contains(&at) && (replaceable(at).is_some() || jobs[at].is_none());
    let places = list.with_all_behind(found, true, goes);
    let ids: BTreeSet<JobId> = places.into_iter().filter_map(|at| jobs[at]).collect();
    Some(Vec::from_iter(ids))
}

pub fn cancel(ids: Vec<JobId>) -> Command {
    let reason = Some("its list was given again, and it waits for another job there".into());
    let command = Box::new(Command::Cancel { ids: ids.clone(), how: CancelHow::Waiting, reason });
    Command::Chunk { command, ids, versions: Vec::new(), next: None }
}

/// The live job that has the key of a spec.
struct Holder {
    id: JobId,
    awaited: BTreeSet<JobId>,
    can_be_replaced: bool,
    /// Whether it is replaced also for an id that it does not wait for, which may be that of a mended line of an earlier request,
    /// or any other. So only if it would otherwise wait for ever, or if no job is lost with it.
    follows_ids: bool,
}

impl Holder {
    fn of(state: &State, spec: &Spec) -> Option<Self> {
        let job = state.job(state.unique(spec.unique.as_deref()?)?)?;
        let awaited: BTreeSet<JobId> = state.dependencies(job.id).iter().map(|dep| dep.on).collect();
        let has_failed = |id: &JobId| state.job(*id).is_some_and(|job| job.hold == Hold::Buried);
        let follows_ids = if has_failed(&job.id) { !state.is_awaited(job.id) } else { awaited.iter().any(has_failed) };
        Some(Self { id: job.id, awaited, can_be_replaced: can_be_replaced(job), follows_ids })
    }

    /// A script may name the job itself, as the last one that it submitted.
    fn awaits(&self, id: JobId) -> bool {
        id == self.id || self.awaited.contains(&id)
    }
}

/// Whether it waits for others or has failed, and nothing would run twice in a new job that must not.
fn can_be_replaced(job: &Job) -> bool {
    let waits = job.status() == Status::Blocked || job.hold == Hold::Buried;
    waits && job.current() == 0 && !job.is_in_doubt()
}

fn depends(spec: &Spec) -> impl Iterator<Item = &JobRef> {
    spec.ops.iter().flat_map(|op| &op.depends).map(|depends| &depends.on)
}

/// The specs of a request, by their places in it.
struct List<'a> {
    specs: &'a [Option<Arc<Spec>>],
    names: BTreeMap<&'a str, usize>,
}

impl<'a> List<'a> {
    fn of(specs: &'a [Option<Arc<Spec>>]) -> Self {
        let named = |(at, spec): (usize, &'a Option<Arc<Spec>>)| Some((spec.as_ref()?.batch_name.as_deref()?, at));
        Self { specs, names: specs.iter().enumerate().rev().filter_map(named).collect() }
    }

    /// Each dependency, with the place of the job that has it.
    fn depends(&self) -> impl Iterator<Item = (usize, &'a JobRef)> {
        let members = self.specs.iter().enumerate().filter_map(|(at, spec)| Some((at, spec.as_ref()?)));
        members.flat_map(|(at, spec)| depends(spec).map(move |on| (at, on)))
    }

    /// The place that a dependency of the job at `at` means, if it is one of this list.
    fn place(&self, at: usize, on: &JobRef) -> Option<usize> {
        match on {
            JobRef::Back(distance) => at.checked_sub(*distance as usize),
            JobRef::Named(name) => self.names.get(&**name).copied(),
            JobRef::Id(_) | JobRef::Group(_) => None,
        }
    }

    /// Those of these places that `count`, and in turn those that wait for them: by name or distance, or also `by_group`.
    fn with_all_behind(&self, mut next: Vec<usize>, by_group: bool, counts: impl Fn(usize) -> bool) -> BTreeSet<usize> {
        let links: BTreeSet<(usize, usize)> =
            self.depends().filter_map(|(at, on)| Some((self.place(at, on)?, at))).collect();
        let mut waiters: BTreeMap<&str, BTreeSet<usize>> = BTreeMap::new();
        for (at, on) in self.depends().filter(|_| by_group) {
            if let JobRef::Group(group) = on {
                waiters.entry(group).or_default().insert(at);
            }
        }
        let mut places = BTreeSet::new();
        while let Some(at) = next.pop() {
            if !counts(at) || !places.insert(at) {
                continue;
            }
            next.extend(links.range((at, 0)..(at + 1, 0)).map(|(_, behind)| *behind));
            for group in self.specs[at].iter().flat_map(|spec| &spec.groups) {
                // Taken out, so that each is looked at once however many members the group has.
                next.extend(waiters.get_mut(&**group).into_iter().flat_map(|waiters| waiters.split_off(&(at + 1))));
            }
        }
        places
    }
}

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
        rows::{RowKey, Rows},
    },
    raft::View,
};

/// The outdated jobs. Left out are those at the places that will be `refused`, and all behind them. `None` if no job of the
/// list waits.
pub fn outdated(view: &View, specs: &[Option<Arc<Spec>>], mut refused: Vec<usize>) -> Option<Vec<JobId>> {
    let list = List::of(specs);
    list.depends().next()?;
    let seen = read::look_and_pin(view, |state| {
        let holders = specs.iter().map(|spec| Holder::of(state, spec.as_ref()?));
        holders.collect::<Vec<_>>()
    });
    let (holders, rows) = (&seen.value, &*seen.rows);
    let key = |at: usize| specs[at].as_ref()?.unique.as_ref();
    let job = |at: usize| holders[at].as_ref().map(|holder| holder.id).or_else(|| succeeded(rows, key(at)?));
    let awaited = |at: usize| holders[at].as_ref()?.awaited.as_ref();
    let mut found = Vec::new();
    for (at, on) in list.depends() {
        let Some(awaited) = awaited(at) else { continue };
        match (on, list.place(at, on)) {
            (JobRef::Id(id), _) if !awaited.contains(id) => {
                if exists(rows, *id) { &mut found } else { &mut refused }.push(at);
            }
            (_, Some(place)) if job(place).is_none_or(|id| !awaited.contains(&id)) => found.push(at),
            _ => {}
        }
    }
    found.extend((0..specs.len()).filter(|at| holders[*at].as_ref().is_some_and(|holder| holder.misses_members)));
    // What is new will be missed by those that wait for its groups.
    let is_new = |at: usize| specs[at].as_ref().is_some_and(|spec| !spec.groups.is_empty()) && job(at).is_none();
    let staying = list.with_all_behind(refused, false, |_| true);
    let new: BTreeSet<usize> = (0..specs.len()).filter(|at| is_new(*at)).collect();
    found.extend(&new);
    let goes = |at: usize| !staying.contains(&at) && (awaited(at).is_some() || new.contains(&at));
    let places = list.with_all_behind(found, true, goes);
    let ids: BTreeSet<JobId> = places.into_iter().filter_map(|at| Some(holders[at].as_ref()?.id)).collect();
    Some(Vec::from_iter(ids))
}

pub fn cancel(ids: Vec<JobId>) -> Command {
    let reason = Some("its list was given again, and it waits for another job there".into());
    let command = Box::new(Command::Cancel { ids: ids.clone(), how: CancelHow::Waiting, reason });
    Command::Chunk { command, ids, versions: Vec::new(), next: None }
}

/// The first job that has succeeded with this key.
pub fn succeeded(rows: &dyn Rows, unique: &Arc<str>) -> Option<JobId> {
    let mut first = None;
    rows.scan(&RowKey::Succeeded(unique.clone(), JobId(0)), &mut |key, _| {
        if let RowKey::Succeeded(of, id) = key {
            first = (of == *unique).then_some(id);
        }
        false
    });
    first
}

fn exists(rows: &dyn Rows, id: JobId) -> bool {
    rows.get(&RowKey::Spec(id)).is_some()
}

/// The live job that has the key of a spec.
struct Holder {
    id: JobId,
    /// The jobs that it waits for. `None` if it can't be replaced.
    awaited: Option<BTreeSet<JobId>>,
    /// A group that it is to wait for has got jobs since, as from an earlier request of the list.
    misses_members: bool,
}

impl Holder {
    fn of(state: &State, spec: &Spec) -> Option<Self> {
        let job = state.job(state.unique(spec.unique.as_deref()?)?)?;
        let awaited = can_be_replaced(job).then(|| state.dependencies(job.id).iter().map(|dep| dep.on).collect());
        // Later jobs of its own group may be later stages, which wait for it.
        let is_missed = |group: &Arc<str>| !spec.groups.contains(group) && state.has_later_member(group, job.id);
        let misses_members = depends(spec).any(|on| matches!(on, JobRef::Group(group) if is_missed(group)));
        Some(Self { id: job.id, awaited, misses_members })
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

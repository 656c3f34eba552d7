//! Groups that jobs wait for: which live jobs are in each, and which jobs wait for a group (docs/jobs.md,
//! Dependencies).
//!
//! A job that waits for a group waits for the live members whose ids are lower than its own. Ids rise, so nothing waits
//! in a circle, and the job may run once the lowest live member is not lower. So neither a submission nor the end of a
//! member costs more because the group is larger: each looks at the first member and at the first job that waits.
//!
//! Rejected: a dependency on each member (its size grows with the group); a counter of unfinished members for each job
//! that waits (the end of a member would change all of them); a job that marks the end of the group (somebody would
//! have to say where that is).
//!
//! The members are kept as bitmaps: 64 neighbours take one number in memory, and one row.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use raftq_types::{id_bitmap, ids::JobId};

use crate::rows::{Changes, Row, RowKey, Rows, load};

type Names = BTreeSet<Arc<str>>;

#[derive(Clone, Debug, Default)]
pub struct Groups {
    /// The live members of a group, by span of ids. No value is 0.
    members: BTreeMap<(Arc<str>, u64), u64>,
    /// Spans that have changed since their row was written.
    changed: BTreeSet<(Arc<str>, u64)>,
    /// The same by span. So a job that ends finds its groups without its spec, and without a look at the groups of its
    /// neighbours.
    of_span: BTreeMap<u64, BTreeMap<Arc<str>, u64>>,
    /// Which jobs wait for a group.
    waiters: BTreeSet<(Arc<str>, JobId)>,
    /// The same by job, with the position of the dependency among those of the job.
    waits: BTreeMap<(JobId, u32), Arc<str>>,
    /// Groups whose first waiter waits for nothing any more.
    ready: Names,
}

/// `changed` is not compared: it only says what is not stored yet.
impl PartialEq for Groups {
    fn eq(&self, other: &Self) -> bool {
        (&self.members, &self.of_span) == (&other.members, &other.of_span)
            && (&self.waiters, &self.waits, &self.ready) == (&other.waiters, &other.waits, &other.ready)
    }
}

impl Eq for Groups {}

impl Groups {
    /// Reads the members. [`Self::wait`] adds those that wait.
    pub fn load(rows: &dyn Rows) -> Self {
        let mut groups = Self::default();
        load!(rows, RowKey::Members("".into(), 0), RowKey::Members(group, span), Row::Count(bits) => {
            groups.of_span.entry(span).or_default().insert(group.clone(), bits);
            groups.members.insert((group, span), bits)
        });
        groups
    }

    pub fn store(&mut self, changes: &mut Changes) {
        for place in std::mem::take(&mut self.changed) {
            let bits = self.members.get(&place).copied();
            let key = RowKey::Members(place.0, place.1);
            match bits {
                Some(bits) => changes.put(key, Row::Count(bits)),
                None => changes.delete(key),
            }
        }
    }

    /// Puts a live job into these groups.
    pub fn join<'n>(&mut self, id: JobId, groups: impl IntoIterator<Item = &'n Arc<str>>) {
        let (span, bit) = id_bitmap::place(id);
        for group in groups {
            let place = (group.clone(), span);
            *self.members.entry(place.clone()).or_default() |= bit;
            self.changed.insert(place);
            *self.of_span.entry(span).or_default().entry(group.clone()).or_default() |= bit;
            self.look_again(group);
        }
    }

    /// Takes a job out of all its groups: it has ended, or is deleted, or joins others.
    pub fn leave(&mut self, id: JobId) {
        let (span, bit) = id_bitmap::place(id);
        let Some(groups) = self.of_span.get(&span) else { return };
        let own = groups.iter().filter(|(_, bits)| **bits & bit != 0);
        let own: Vec<_> = own.map(|(group, _)| (group.clone(), span)).collect();
        for place in own {
            self.clear(&place, bit);
            self.look_again(&place.0);
            self.changed.insert(place);
        }
    }

    fn clear(&mut self, place: &(Arc<str>, u64), bit: u64) {
        let bits = self.members.get_mut(place).expect("the caller has found the member");
        *bits &= !bit;
        let groups = self.of_span.get_mut(&place.1).expect("the span of a member knows its groups");
        if *bits > 0 {
            groups.insert(place.0.clone(), *bits);
            return;
        }
        self.members.remove(place);
        groups.remove(&place.0);
        if groups.is_empty() {
            self.of_span.remove(&place.1);
        }
    }

    /// Whether a job with this id would wait for the group.
    pub fn holds(&self, group: &Arc<str>, id: JobId) -> bool {
        let first = self.members.range((group.clone(), 0)..).next().filter(|((of, _), _)| of == group);
        first.and_then(|((_, span), bits)| id_bitmap::ids(*span, *bits).next()).is_some_and(|member| member < id)
    }

    /// The first live member for which a job with this id does not wait.
    pub fn next_member(&self, group: &Arc<str>, id: JobId) -> Option<JobId> {
        let spans = self.members.range((group.clone(), id_bitmap::place(id).0)..=(group.clone(), u64::MAX));
        spans.flat_map(|((_, span), bits)| id_bitmap::ids(*span, *bits)).find(|member| *member > id)
    }

    /// Whether this live job is in the group.
    pub fn has(&self, group: &Arc<str>, id: JobId) -> bool {
        let (span, bit) = id_bitmap::place(id);
        self.members.get(&(group.clone(), span)).is_some_and(|bits| bits & bit != 0)
    }

    /// Lets a job wait for the group, until no live member has a lower id.
    pub fn wait(&mut self, id: JobId, position: u32, group: Arc<str>) {
        self.waiters.insert((group.clone(), id));
        self.look_again(&group);
        self.waits.insert((id, position), group);
    }

    /// The groups that a job still waits for.
    fn awaited_by(&self, id: JobId) -> impl Iterator<Item = &Arc<str>> {
        self.waits.range((id, 0)..=(id, u32::MAX)).map(|(_, group)| group)
    }

    /// The group of one dependency that is still open.
    pub fn awaited(&self, id: JobId, position: u32) -> Option<&Arc<str>> {
        self.waits.get(&(id, position))
    }

    /// For a job that waits for nothing any more.
    pub fn forget(&mut self, id: JobId) {
        let groups: Names = self.awaited_by(id).cloned().collect();
        groups.iter().for_each(|group| self.stop_waiting(id, group));
    }

    fn stop_waiting(&mut self, id: JobId, group: &Arc<str>) {
        let of_job = self.waits.range((id, 0)..=(id, u32::MAX)).filter(|(_, of)| *of == group);
        let places: Vec<(JobId, u32)> = of_job.map(|(place, _)| *place).collect();
        places.iter().for_each(|place| drop(self.waits.remove(place)));
        self.waiters.remove(&(group.clone(), id));
        self.look_again(group);
    }

    /// Takes the next job whose group is done, and the positions of the dependencies that are met by that.
    pub fn next_ready(&mut self) -> Option<(JobId, Vec<u32>)> {
        let group = self.ready.first()?.clone();
        let id = self.first_waiter(&group).expect("a group is ready for somebody");
        let of_job = self.waits.range((id, 0)..=(id, u32::MAX));
        let met = of_job.filter(|(_, of)| **of == group).map(|((_, position), _)| *position).collect();
        self.stop_waiting(id, &group);
        Some((id, met))
    }

    pub fn has_ready(&self) -> bool {
        !self.ready.is_empty()
    }

    fn first_waiter(&self, group: &Arc<str>) -> Option<JobId> {
        let first = self.waiters.range((group.clone(), JobId(0))..).next()?;
        (first.0 == *group).then_some(first.1)
    }

    fn look_again(&mut self, group: &Arc<str>) {
        if self.waiters.is_empty() && self.ready.is_empty() {
            return;
        }
        match self.first_waiter(group).is_some_and(|id| !self.holds(group, id)) {
            true => self.ready.insert(group.clone()),
            false => self.ready.remove(group),
        };
    }
}

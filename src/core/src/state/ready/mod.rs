//! The index of ready job classes that claims search. [`crate::scheduler`] explains its structure.
//!
//! The index is a cache. The other tables record which classes and limit groups have changed, and
//! [`State::refresh_ready`] catches up before each search and after each request. A batch of jobs in one class
//! therefore updates the index once.

mod size;
mod tree;

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::ControlFlow,
    sync::Arc,
};

use raftq_types::{
    ids::{JobId, Priority},
    job::{ExcludedWorkers, Job},
};

pub use self::size::{Size, SizeRange};
use self::tree::SizeTree;
use crate::{
    rows::Turn,
    state::{
        State,
        indexes::JobClass,
        turns::{Tenant, tenant_of},
    },
};

/// The position of a ready job in claim order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Rank {
    pub priority: Priority,
    turn: Turn,
    pub id: JobId,
}

/// What a class waits for besides a worker.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Obstacle {
    None,
    /// The turn of a tenant in a fair queue.
    Turn(Tenant),
    Limit(Arc<str>),
}

/// The properties of a class that a claim either has or lacks.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LaneKey {
    queue: Arc<str>,
    pub kind: Arc<str>,
    pub resources: Vec<Arc<str>>,
    pub excluded: ExcludedWorkers,
    pub has_steps: bool,
}

#[derive(Clone, Debug, Default)]
pub struct Lane {
    lots: BTreeMap<Obstacle, Lot>,
    /// The lots that are not closed by a full limit group, by their first rank.
    open: SizeTree<Rank, Obstacle>,
}

/// The classes of a lane that are parked at one obstacle.
#[derive(Clone, Debug, Default)]
pub struct Lot {
    /// Each class is represented by its first job.
    classes: SizeTree<Rank, ()>,
    /// The turn of the lot's tenant. Storing the turn here lets a grant move all of the tenant's classes at once.
    turn: Turn,
    /// The lot's key in [`Lane::open`].
    listed_as: Option<Rank>,
}

#[derive(Clone, Debug, Default)]
pub struct ReadyIndex {
    queues: BTreeMap<Arc<str>, ReadyQueue>,
    parked: BTreeMap<JobClass, Parking>,
    /// The lanes that have a lot for each obstacle.
    lanes_at: BTreeMap<Obstacle, BTreeSet<LaneKey>>,
}

#[derive(Clone, Debug, Default)]
struct ReadyQueue {
    lanes: BTreeMap<LaneKey, Lane>,
    /// The first jobs of the classes that have limit groups or named resources, whether or not they are blocked.
    constrained: BTreeSet<(Priority, JobId)>,
}

#[derive(Clone, Debug)]
struct Parking {
    obstacle: Obstacle,
    /// The class's key in its lot.
    rank: Rank,
}

/// Whether a lot is open, and the turn that applies to all of its classes.
#[derive(Clone, Copy)]
struct LotStatus {
    is_open: bool,
    turn: Turn,
}

impl Rank {
    /// Returns the rank of a job whose tenant has not been served.
    fn of(job: &Job) -> Self {
        Self { priority: job.priority(), turn: Turn { job: job.id, ..Turn::default() }, id: job.id }
    }

    fn not_before(self, turn: Turn) -> Self {
        Self { turn: self.turn.max(turn), ..self }
    }
}

impl LaneKey {
    fn of(class: &JobClass) -> Self {
        Self {
            queue: class.shape.queue.clone(),
            kind: class.kind.clone(),
            resources: class.shape.resources.keys().cloned().collect(),
            excluded: class.excluded.clone(),
            has_steps: class.shape.has_steps,
        }
    }
}

impl Lane {
    /// Returns a lower bound on the rank of the jobs that can be claimed from this lane.
    pub fn first_rank(&self) -> Option<Rank> {
        self.open.first()
    }

    pub fn visit_open_lots(
        &self,
        accepts: &impl Fn(&SizeRange) -> bool,
        mut each: impl FnMut(Rank, &Obstacle, &Lot) -> ControlFlow<()>,
    ) {
        let _ = self.open.visit(accepts, &mut |first, obstacle| each(first, obstacle, &self.lots[obstacle]));
    }

    /// Lists a lot under its current first rank if it is open, and removes the lot if it is empty.
    fn relist(&mut self, obstacle: &Obstacle, status: LotStatus) {
        let lot = self.lots.get_mut(obstacle).expect("a relisted lot exists");
        if let Some(rank) = lot.listed_as.take() {
            self.open.remove(rank);
        }
        let Some((first, sizes)) = lot.classes.first().zip(lot.classes.sizes()) else {
            self.lots.remove(obstacle);
            return;
        };
        lot.turn = status.turn;
        lot.listed_as = status.is_open.then(|| first.not_before(status.turn));
        if let Some(rank) = lot.listed_as {
            self.open.insert(rank, sizes, obstacle.clone());
        }
    }
}

impl Lot {
    /// Visits a lower bound on the rank of each class's first job, in ascending order.
    pub fn visit_classes(&self, accepts: &impl Fn(&SizeRange) -> bool, mut each: impl FnMut(Rank) -> ControlFlow<()>) {
        let _ = self.classes.visit(accepts, &mut |rank, ()| each(rank.not_before(self.turn)));
    }
}

impl ReadyIndex {
    pub fn lanes(&self, queue: &str) -> impl Iterator<Item = (&LaneKey, &Lane)> {
        self.queues.get(queue).into_iter().flat_map(|queue| &queue.lanes)
    }

    /// Returns the first jobs of the queue's classes that have limit groups or named resources, by priority and ID.
    pub fn constrained(&self, queue: &str) -> impl Iterator<Item = (Priority, JobId)> {
        self.queues.get(queue).into_iter().flat_map(|queue| &queue.constrained).copied()
    }

    fn park(&mut self, class: JobClass, parking: Parking, status: LotStatus) {
        let (key, Parking { obstacle, rank }) = (LaneKey::of(&class), &parking);
        let queue = self.queues.entry(key.queue.clone()).or_default();
        if !class.shape.limits.is_empty() || !class.shape.resources.is_empty() {
            queue.constrained.insert((rank.priority, rank.id));
        }
        let lane = queue.lanes.entry(key.clone()).or_default();
        let lot = lane.lots.entry(obstacle.clone()).or_insert_with(|| {
            self.lanes_at.entry(obstacle.clone()).or_default().insert(key);
            Lot::default()
        });
        lot.classes.insert(*rank, SizeRange::of_shape(&class.shape), ());
        lane.relist(obstacle, status);
        self.parked.insert(class, parking);
    }

    /// Removes a class and returns where it was parked.
    fn unpark(&mut self, class: &JobClass) -> Option<Obstacle> {
        let (Parking { obstacle, rank }, key) = (self.parked.remove(class)?, LaneKey::of(class));
        let queue = self.queues.get_mut(&key.queue).expect("a parked class has a queue");
        queue.constrained.remove(&(rank.priority, rank.id));
        let lane = queue.lanes.get_mut(&key).expect("a parked class has a lane");
        let lot = lane.lots.get_mut(&obstacle).expect("a parked class has a lot");
        lot.classes.remove(rank);
        let status = LotStatus { is_open: lot.listed_as.is_some(), turn: lot.turn };
        lane.relist(&obstacle, status);
        if !lane.lots.contains_key(&obstacle) {
            self.remove_empty(&obstacle, &key);
        }
        Some(obstacle)
    }

    /// Drops the references to a lot that was removed, and its lane and queue if they are empty.
    fn remove_empty(&mut self, obstacle: &Obstacle, key: &LaneKey) {
        let lanes = self.lanes_at.get_mut(obstacle).expect("a lot is indexed by its obstacle");
        lanes.remove(key);
        if lanes.is_empty() {
            self.lanes_at.remove(obstacle);
        }
        let queue = self.queues.get_mut(&key.queue).expect("a lot has a queue");
        if queue.lanes[key].lots.is_empty() {
            queue.lanes.remove(key);
        }
        if queue.lanes.is_empty() {
            self.queues.remove(&key.queue);
        }
    }

    fn update_lots(&mut self, obstacle: &Obstacle, status: LotStatus) {
        for key in self.lanes_at.get(obstacle).into_iter().flatten() {
            let lane = self.queues.get_mut(&key.queue).and_then(|queue| queue.lanes.get_mut(key));
            lane.expect("an indexed lane exists").relist(obstacle, status);
        }
    }
}

impl State {
    /// Returns the position of a live job in claim order.
    pub fn rank(&self, job: &Job) -> Rank {
        Rank::of(job).not_before(self.turns.of_shape(&job.shape))
    }

    /// Returns what a ready job waits for now.
    pub(crate) fn obstacle(&self, job: &Job) -> Obstacle {
        match job.limits().iter().find(|limit| self.is_limit_closed(limit)) {
            Some(limit) => Obstacle::Limit(limit.clone()),
            None if self.turns.is_fair(&job.shape.queue) => Obstacle::Turn(tenant_of(&job.shape)),
            None => Obstacle::None,
        }
    }

    /// Brings the ready index up to date with the jobs and limit groups.
    pub(crate) fn refresh_ready(&mut self) {
        let (classes, limits) = self.indexes.take_changed();
        // Remove all classes first, because an edit can move a job, and thus its key, from one class to another.
        let obstacles: Vec<Option<Obstacle>> = classes.iter().map(|class| self.ready.unpark(class)).collect();
        for (class, obstacle) in classes.into_iter().zip(obstacles) {
            self.park(class, obstacle);
        }
        for limit in limits {
            self.refresh_lots(&Obstacle::Limit(limit));
        }
    }

    /// Updates the lots of a limit group or tenant whose status may have changed.
    pub(crate) fn refresh_lots(&mut self, obstacle: &Obstacle) {
        if self.ready.lanes_at.contains_key(obstacle) {
            self.ready.update_lots(obstacle, self.lot_status(obstacle));
        }
    }

    /// Moves the classes of these ready jobs to their current obstacles.
    pub(crate) fn repark(&mut self, jobs: &[JobId]) {
        for id in jobs {
            let class = JobClass::of(&self.live[id]);
            self.ready.unpark(&class);
            self.park(class, None);
        }
    }

    /// Parks a class if it has ready jobs. A class stays at a limit group that has reopened, because the group will
    /// probably fill again.
    fn park(&mut self, class: JobClass, previous: Option<Obstacle>) {
        let Some((_, head)) = self.indexes.first_ready(&class, |_| true) else { return };
        let head = &self.live[&head];
        let obstacle = match (self.obstacle(head), previous) {
            (Obstacle::None, Some(limit @ Obstacle::Limit(_))) => limit,
            (obstacle, _) => obstacle,
        };
        let rank = if matches!(obstacle, Obstacle::Turn(_)) { Rank::of(head) } else { self.rank(head) };
        let status = self.lot_status(&obstacle);
        self.ready.park(class, Parking { obstacle, rank }, status);
    }

    fn lot_status(&self, obstacle: &Obstacle) -> LotStatus {
        match obstacle {
            Obstacle::None => LotStatus { is_open: true, turn: Turn::default() },
            Obstacle::Turn(tenant) => LotStatus { is_open: true, turn: self.turns.of_tenant(tenant) },
            Obstacle::Limit(limit) => LotStatus { is_open: !self.is_limit_closed(limit), turn: Turn::default() },
        }
    }

    /// Checks that a search can reach every class that is not blocked, no later than its rank.
    pub(super) fn check_ready_index(&self) {
        let classes = self.indexes.queues().flat_map(|(_, queue)| queue.ready());
        assert!(
            classes.clone().map(|(class, _)| class).collect::<BTreeSet<_>>().into_iter().eq(self.ready.parked.keys())
        );
        for (class, jobs) in classes {
            let head = &self.live[&jobs.first().expect("a class has a job").1];
            let Parking { obstacle, rank } = &self.ready.parked[class];
            let lot = &self.ready.queues[&class.shape.queue].lanes[&LaneKey::of(class)].lots[obstacle];
            let (listed, status) = (rank.not_before(lot.turn), self.lot_status(obstacle));
            assert!(rank.id == head.id && listed <= self.rank(head), "job {} is listed too late", head.id);
            assert_eq!((lot.listed_as.is_some(), lot.turn), (status.is_open, status.turn), "{obstacle:?} is stale");
            assert!(lot.listed_as.is_none_or(|first| first <= listed), "the lot of job {} is listed too late", head.id);
        }
    }
}

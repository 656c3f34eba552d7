//! The independent facts that keep a job from running (docs/reference/scheduling.md, When a job runs).

use raftq_types::{
    ids::ClusterMs,
    job::{Exclusion, NotBefore, PlacementFacts, Suspension, WaitState},
};

#[derive(Clone, Debug, Default)]
pub struct Wait {
    pub start: Option<NotBefore>,
    pub suspension: Option<Suspension>,
    pub placement: PlacementFacts,
    /// The core's backoffs can end this much later than the model's.
    pub jitter_ms: u64,
}

impl Wait {
    pub fn until(start: Option<NotBefore>) -> Self {
        Self { start, ..Self::default() }
    }

    /// Only a job that competes for workers has a reservation.
    pub fn set_start(&mut self, start: Option<NotBefore>) {
        self.start = start;
        self.placement.reservation = None;
    }

    pub fn suspend(&mut self, suspension: Suspension) {
        self.suspension = Some(suspension);
        self.placement.reservation = None;
    }

    pub fn clear_exclusions(&mut self) {
        self.placement = PlacementFacts { reservation: self.placement.reservation.take(), ..PlacementFacts::default() };
    }

    fn delay(&self) -> Option<ClusterMs> {
        if let Some(NotBefore::Cluster(until)) = self.start { Some(until) } else { None }
    }

    /// Nothing expires while the job is suspended.
    pub fn next_expiry(&self) -> Option<ClusterMs> {
        let reservation = self.placement.reservation.as_ref().map(|reservation| reservation.until);
        let expiries = [self.delay(), self.placement.backoff_until, reservation];
        expiries.into_iter().flatten().min().filter(|_| self.suspension.is_none())
    }

    /// Drops the facts that have expired. Returns whether the job gets a new version, which a reservation never causes.
    pub fn expire(&mut self, now: ClusterMs) -> bool {
        self.placement.reservation.take_if(|reservation| reservation.until <= now);
        let delay_ends = self.start.take_if(|start| matches!(start, NotBefore::Cluster(at) if *at <= now)).is_some();
        let backoff_ends = self.placement.backoff_until.take_if(|until| *until <= now).is_some();
        self.placement.excluded.retain(|_, exclusion| !backoff_ends || *exclusion != Exclusion::Backoff);
        delay_ends || backoff_ends
    }

    /// Replaces the model's backoffs with the core's, if they differ by no more than the jitter.
    pub fn adopt_jitter(&mut self, core: &WaitState) {
        let jitter_ms = std::mem::take(&mut self.jitter_ms);
        let allows = |earliest: ClusterMs, actual: ClusterMs| (earliest..=earliest.after(jitter_ms)).contains(&actual);
        if let (Some(NotBefore::Cluster(earliest)), Some(NotBefore::Cluster(actual))) = (self.start, core.not_before)
            && allows(earliest, actual)
        {
            self.start = core.not_before;
        }
        let actual = core.placement().backoff_until;
        if self.placement.backoff_until.zip(actual).is_some_and(|(earliest, actual)| allows(earliest, actual)) {
            self.placement.backoff_until = actual;
        }
    }
}

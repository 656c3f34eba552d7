//! Tracks the jobs that each session has reserved, and their deadlines.
//!
//! Like beanstalkd, this module expires reservations by its local clock. The time is measured from when the request
//! that granted or renewed the lease was sent, so each reservation expires here slightly before it expires in the
//! cluster.

use std::{
    collections::{BTreeMap, HashMap},
    time::Duration,
};

use raftq_api::{JobId, LeaseId};
use tokio::time::Instant;

/// How long before a reservation expires its holder receives `DEADLINE_SOON`.
pub const DEADLINE_SOON_MARGIN: Duration = Duration::from_secs(1);
/// The longest lease that the cluster grants.
pub const LEASE_MAX: Duration = Duration::from_hours(24);

pub type SessionId = u64;

#[derive(Clone, Debug)]
pub struct Reservation {
    pub id: JobId,
    pub lease: LeaseId,
    pub tube: std::sync::Arc<str>,
    /// The time to run: how long a reservation lasts.
    pub ttr: Duration,
    /// When the last request that granted or renewed the lease was sent.
    pub since: Instant,
    /// When the cluster's lease was last renewed. Used for jobs whose time to run exceeds `LEASE_MAX`.
    pub renewed: Instant,
    /// The number of times that the job has been reserved, including this reservation.
    pub reserves: u64,
}

impl Reservation {
    pub fn expires_at(&self) -> Instant {
        self.since + self.ttr
    }
}

#[derive(Default)]
pub struct Reservations {
    by_session: HashMap<SessionId, BTreeMap<JobId, Reservation>>,
    holders: HashMap<JobId, SessionId>,
    /// The number of expired reservations.
    pub timeouts: u64,
    pub notes: LocalJobStats,
}

/// Per-job statistics that the cluster does not store. They are local to this process and cover only the newest jobs.
#[derive(Default)]
pub struct LocalJobStats(BTreeMap<JobId, JobStats>);

#[derive(Clone, Copy, Debug, Default)]
pub struct JobStats {
    /// The delay of the job's last release, in seconds. The cluster discards a delay once it has elapsed.
    pub delay_s: Option<u32>,
    /// How often the job was released because its client disconnected. The cluster includes these in its release count.
    pub abandoned: u64,
}

impl LocalJobStats {
    const CAPACITY: usize = 10_000;

    pub fn entry(&mut self, id: JobId) -> &mut JobStats {
        if self.0.len() >= Self::CAPACITY && !self.0.contains_key(&id) {
            self.0.pop_first();
        }
        self.0.entry(id).or_default()
    }

    pub fn get(&self, id: JobId) -> JobStats {
        self.0.get(&id).copied().unwrap_or_default()
    }
}

impl Reservations {
    pub fn insert(&mut self, session: SessionId, reservation: Reservation) {
        let id = reservation.id;
        // Another session may still have an expired reservation for this job, because expiry is checked lazily.
        if let Some(former) = self.holders.insert(id, session) {
            self.forget(former, id);
        }
        self.by_session.entry(session).or_default().insert(id, reservation);
    }

    /// Returns the job if this session still holds it.
    pub fn get(&mut self, session: SessionId, id: JobId) -> Option<&mut Reservation> {
        self.expire(session);
        self.by_session.get_mut(&session)?.get_mut(&id)
    }

    /// Returns the earliest deadline among this session's reservations.
    pub fn earliest_deadline(&mut self, session: SessionId) -> Option<Instant> {
        self.expire(session);
        self.by_session.get(&session)?.values().map(Reservation::expires_at).min()
    }

    /// Returns the job if any session holds it.
    pub fn find(&self, id: JobId) -> Option<&Reservation> {
        let reservation = self.by_session.get(self.holders.get(&id)?)?.get(&id)?;
        (reservation.expires_at() > Instant::now()).then_some(reservation)
    }

    pub fn remove(&mut self, session: SessionId, id: JobId) {
        if self.holders.get(&id) == Some(&session) {
            self.holders.remove(&id);
            self.forget(session, id);
        }
    }

    /// Removes and returns the unexpired reservations of a closing session.
    pub fn remove_all(&mut self, session: SessionId) -> Vec<Reservation> {
        self.expire(session);

        let removed: Vec<Reservation> =
            self.by_session.remove(&session).into_iter().flat_map(BTreeMap::into_values).collect();
        for reservation in &removed {
            self.holders.remove(&reservation.id);
        }
        removed
    }

    /// Removes expired reservations from all sessions.
    pub fn expire_all(&mut self) {
        let sessions: Vec<SessionId> = self.by_session.keys().copied().collect();
        sessions.into_iter().for_each(|session| self.expire(session));
    }

    /// Returns the jobs whose time to run exceeds `LEASE_MAX`.
    pub fn long_running(&mut self) -> impl Iterator<Item = &mut Reservation> {
        self.by_session.values_mut().flat_map(BTreeMap::values_mut).filter(|reservation| reservation.ttr > LEASE_MAX)
    }

    fn expire(&mut self, session: SessionId) {
        let Some(reservations) = self.by_session.get(&session) else { return };
        let now = Instant::now();
        let expired = reservations.values().filter(|reservation| reservation.expires_at() <= now);
        let expired_ids: Vec<JobId> = expired.map(|reservation| reservation.id).collect();

        for id in expired_ids {
            self.timeouts += 1;
            self.remove(session, id);
        }
    }

    fn forget(&mut self, session: SessionId, id: JobId) {
        if let Some(session_jobs) = self.by_session.get_mut(&session) {
            session_jobs.remove(&id);
            if session_jobs.is_empty() {
                self.by_session.remove(&session);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A job that was reserved a minute ago.
    fn reservation(id: u64, ttr_s: u64) -> Reservation {
        let since = Instant::now() - Duration::from_secs(60);
        let ttr = Duration::from_secs(ttr_s);
        Reservation { id: JobId(id), lease: LeaseId(id), tube: "t".into(), ttr, since, renewed: since, reserves: 1 }
    }

    #[tokio::test(start_paused = true)]
    async fn reservation_expires_after_ttr() {
        let mut reservations = Reservations::default();
        for (session, id, ttr_s) in [(1, 7, 60), (1, 8, 90), (1, 9, 80), (2, 10, 50)] {
            reservations.insert(session, reservation(id, ttr_s));
        }

        assert!(reservations.find(JobId(7)).is_none());
        assert!(reservations.get(1, JobId(7)).is_none());
        assert!(reservations.find(JobId(8)).is_some());
        assert!(reservations.get(2, JobId(8)).is_none());
        let soonest = reservations.earliest_deadline(1).expect("two are left") - Instant::now();
        assert_eq!(soonest, Duration::from_secs(20));

        reservations.expire_all();
        assert_eq!(reservations.timeouts, 2);
        assert_eq!(
            reservations.remove_all(1).iter().map(|reservation| reservation.id).collect::<Vec<_>>(),
            [JobId(8), JobId(9)]
        );
        assert!(reservations.holders.is_empty());
        assert!(reservations.by_session.is_empty());
    }
}

//! Claims that wait for work. Each queue serves them in the order of arrival.
//!
//! When jobs become ready, one claim per job is woken, oldest first, and proposed again. If a claim that accepts any
//! job finds nothing, no other claim would find anything either. If a selective claim finds nothing, the next claim is
//! tried. A job therefore wakes one claim rather than ten thousand, and a job that one claim declines does not block
//! other claims.
//!
//! A claim can wait on several queues and is woken for one of them. Its result affects all of these queues, so the next
//! claims in each are considered afterward.
//!
//! A client that loses its connection retries its claim, possibly while the original is still waiting. All claims with
//! the same idempotency key get the same response. When one of them takes jobs, the duplicates are woken to fetch that
//! response, and only the first is counted as having taken jobs.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::{Arc, Mutex, MutexGuard},
};

use tokio::sync::Notify;

/// How many claims may wait on one node.
const WAITING_MAX: usize = 20_000;

#[derive(Default)]
pub struct ClaimQueue {
    // Held briefly, and never across an await.
    inner: Mutex<WaitingClaims>,
}

/// The state of all waiting claims.
#[derive(Default)]
struct WaitingClaims {
    last_number: u64,
    /// By number, which is the order of arrival.
    waiting: HashMap<u64, WaitingClaim>,
    queues: HashMap<Arc<str>, QueueOffer>,
    /// Waiting claims that have an idempotency key, each with one of the queues that it waits for.
    keyed: HashMap<KeyName, BTreeMap<u64, Arc<str>>>,
    /// How many offers there have been, to any queue.
    offers: u64,
}

/// The idempotency key `NAME/N`.
type KeyName = (Arc<str>, u64);

/// A queue's ready jobs and the claims that are waiting for them.
#[derive(Default)]
struct QueueOffer {
    waiting: BTreeSet<u64>,
    /// The number of the offer.
    number: u64,
    /// The number of jobs offered, minus the number taken since. It errs on the high side, because an extra claim
    /// merely finds nothing, whereas a missing claim leaves a job waiting.
    ready: usize,
    /// Claims that were woken for this queue and have not reported a result yet.
    trying: usize,
    /// All claims up to this number have been woken for this offer.
    woken_up_to: u64,
}

struct WaitingClaim {
    notify: Arc<Notify>,
    woken: Option<WakeUp>,
    /// This node no longer serves the claim.
    has_ended: bool,
}

struct WakeUp {
    /// The queue whose `trying` count includes this claim.
    queue: Arc<str>,
    /// The last offer before the claim was proposed. The claim's result does not apply to jobs that became ready later.
    /// `None` until the claim observes the wakeup.
    proposed_after: Option<u64>,
    /// Another claim with the same key took jobs, and this claim gets the same response. Its result does not affect any
    /// offer.
    repeats: bool,
}

/// The result of a woken claim.
#[derive(Clone, Debug, PartialEq, Eq)]
enum ClaimOutcome {
    /// The queue of each job.
    Granted(Vec<Arc<str>>),
    Empty,
    /// The client went away before the claim was proposed.
    Disconnected,
}

/// A registered claim. Dropping it removes it from the queues that it waits for.
pub struct QueuedClaim<'a> {
    claims: &'a ClaimQueue,
    number: u64,
    queues: BTreeSet<Arc<str>>,
    key: Option<KeyName>,
    /// The claim accepts only some kinds, resource groups or sizes of job, or its worker is excluded from some jobs.
    is_selective: bool,
    notify: Arc<Notify>,
    outcome: ClaimOutcome,
}

/// Why a waiting claim was woken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WakeReason {
    /// Jobs may be ready: propose the claim again.
    Retry,
    /// This node is no longer the leader, or is shutting down.
    Closed,
}

impl ClaimQueue {
    /// Registers a claim as the last one for `queues`. `None` if too many claims wait already.
    pub fn register(
        &self,
        queues: BTreeSet<Arc<str>>,
        key: Option<KeyName>,
        is_selective: bool,
    ) -> Option<QueuedClaim<'_>> {
        let mut claims = self.lock();
        if claims.waiting.len() >= WAITING_MAX {
            return None;
        }
        claims.last_number += 1;
        let (number, notify) = (claims.last_number, Arc::new(Notify::new()));
        for queue in &queues {
            claims.queues.entry(Arc::clone(queue)).or_default().waiting.insert(number);
        }
        if let (Some(key), Some(queue)) = (&key, queues.first()) {
            claims.keyed.entry(key.clone()).or_default().insert(number, Arc::clone(queue));
        }
        claims.waiting.insert(number, WaitingClaim { notify: Arc::clone(&notify), woken: None, has_ended: false });
        Some(QueuedClaim {
            claims: self,
            number,
            queues,
            key,
            is_selective,
            notify,
            outcome: ClaimOutcome::Disconnected,
        })
    }

    /// Announces that `ready` jobs can now be claimed from `queue`.
    pub fn offer(&self, queue: &Arc<str>, ready: usize) {
        let mut claims = self.lock();
        claims.offers += 1;
        let number = claims.offers;
        if let Some(offer) = claims.queues.get_mut(queue) {
            (offer.number, offer.ready, offer.woken_up_to) = (number, ready, 0);
            claims.wake_next(queue);
        }
    }

    pub fn has_waiters(&self, queue: &str) -> bool {
        self.lock().queues.contains_key(queue)
    }

    /// The queues that claims wait for.
    pub fn queues(&self) -> BTreeSet<Arc<str>> {
        self.lock().queues.keys().cloned().collect()
    }

    /// Wakes all claims because this node is no longer the leader or is shutting down.
    pub fn close_all(&self) {
        let mut claims = self.lock();
        for claim in claims.waiting.values_mut() {
            (claim.woken, claim.has_ended) = (None, true);
            claim.notify.notify_one();
        }
        for offer in claims.queues.values_mut() {
            (offer.ready, offer.trying) = (0, 0);
        }
    }

    /// Claims waiting now.
    pub fn count(&self) -> usize {
        self.lock().waiting.len()
    }

    fn lock(&self) -> MutexGuard<'_, WaitingClaims> {
        self.inner.lock().expect("nothing panics under this lock")
    }
}

impl WaitingClaims {
    /// Wakes the next claims for this queue until as many are trying as there are jobs.
    fn wake_next(&mut self, queue: &Arc<str>) {
        let Some(offer) = self.queues.get_mut(queue) else { return };
        while offer.trying < offer.ready {
            let mut behind = offer.waiting.range(offer.woken_up_to + 1..);
            let Some(&number) = behind.find(|number| self.waiting[*number].is_idle()) else { return };
            offer.woken_up_to = number;
            offer.trying += 1;
            self.waiting.get_mut(&number).expect("it was just found").wake(queue, false);
        }
    }

    /// Returns why a claim was woken, if it was, and records the latest offer that the claim will see.
    fn take_wake_reason(&mut self, number: u64) -> Option<WakeReason> {
        let claim = self.waiting.get_mut(&number)?;
        if claim.has_ended {
            return Some(WakeReason::Closed);
        }
        claim.woken.as_mut()?.proposed_after = Some(self.offers);
        Some(WakeReason::Retry)
    }

    /// Applies the result of a woken claim to each of its queues, and wakes the next claims.
    fn apply_outcome(&mut self, claim: &QueuedClaim<'_>, wake_up: &WakeUp, outcome: &ClaimOutcome) {
        let is_about = |offer: &QueueOffer| !wake_up.repeats && wake_up.proposed_after >= Some(offer.number);
        if let Some(offer) = self.queues.get_mut(&wake_up.queue) {
            offer.trying -= 1;
            // The claim accepts any job, so none is left.
            if *outcome == ClaimOutcome::Empty && !claim.is_selective && is_about(offer) {
                offer.ready = 0;
            }
        }
        for queue in &claim.queues {
            if let ClaimOutcome::Granted(taken) = outcome
                && let Some(offer) = self.queues.get_mut(queue)
                && is_about(offer)
            {
                let from_here = taken.iter().filter(|of| *of == queue).count();
                offer.ready = offer.ready.saturating_sub(from_here);
            }
            self.wake_next(queue);
        }
    }

    fn remove(&mut self, claim: &QueuedClaim<'_>) {
        let woken = self.waiting.remove(&claim.number).and_then(|waiting| waiting.woken);
        for queue in &claim.queues {
            if let Some(offer) = self.queues.get_mut(queue) {
                offer.waiting.remove(&claim.number);
            }
        }
        if let Some(key) = &claim.key {
            self.remove_key(key, claim);
        }
        if let Some(wake_up) = woken {
            self.apply_outcome(claim, &wake_up, &claim.outcome);
        }
        for queue in &claim.queues {
            if self.queues.get(queue).is_some_and(|offer| offer.waiting.is_empty()) {
                self.queues.remove(queue);
            }
        }
    }

    /// Removes a claim from the index of idempotency keys. If the claim took jobs, wakes its duplicates.
    fn remove_key(&mut self, key: &KeyName, claim: &QueuedClaim<'_>) {
        let Some(same) = self.keyed.get_mut(key) else { return };
        same.remove(&claim.number);
        if matches!(&claim.outcome, ClaimOutcome::Granted(taken) if !taken.is_empty()) {
            for (number, queue) in same.iter() {
                let other = self.waiting.get_mut(number).expect("a claim with a key waits");
                if let Some(wake_up) = &mut other.woken {
                    wake_up.repeats = true;
                } else if other.is_idle() {
                    other.wake(queue, true);
                    self.queues.get_mut(queue).expect("a claim waits for it").trying += 1;
                }
            }
        }
        if same.is_empty() {
            self.keyed.remove(key);
        }
    }
}

impl WaitingClaim {
    fn is_idle(&self) -> bool {
        self.woken.is_none() && !self.has_ended
    }

    fn wake(&mut self, queue: &Arc<str>, repeats: bool) {
        self.woken = Some(WakeUp { queue: Arc::clone(queue), proposed_after: None, repeats });
        self.notify.notify_one();
    }
}

impl QueuedClaim<'_> {
    /// Waits until there may be work, or until the node stops serving claims.
    pub async fn woken(&self) -> WakeReason {
        loop {
            let wake = self.claims.lock().take_wake_reason(self.number);
            if let Some(wake) = wake {
                return wake;
            }
            self.notify.notified().await;
        }
    }

    /// Marks the claim as selective, so that its result no longer predicts what other claims would find.
    pub fn mark_selective(&mut self) {
        self.is_selective = true;
    }

    /// Records that the claim was proposed and found nothing. The claim keeps waiting.
    pub fn report_empty(&self) {
        let mut claims = self.claims.lock();
        let waiting = claims.waiting.get_mut(&self.number).expect("it waits until it is dropped");
        // A wakeup that arrived after the claim was proposed stays pending.
        if let Some(wake_up) = waiting.woken.take_if(|wake_up| wake_up.proposed_after.is_some()) {
            claims.apply_outcome(self, &wake_up, &ClaimOutcome::Empty);
        }
    }

    /// The claim took jobs from these queues, and no longer waits.
    pub fn report_granted(mut self, jobs: Vec<Arc<str>>) {
        self.outcome = ClaimOutcome::Granted(jobs);
    }
}

impl Drop for QueuedClaim<'_> {
    fn drop(&mut self) {
        self.claims.lock().remove(self);
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    fn queue() -> Arc<str> {
        "q".into()
    }

    fn register(claims: &ClaimQueue, selective: bool) -> QueuedClaim<'_> {
        claims.register(BTreeSet::from([queue()]), None, selective).unwrap()
    }

    fn repeat(claims: &ClaimQueue) -> QueuedClaim<'_> {
        claims.register(BTreeSet::from([queue()]), Some(("key".into(), 0)), false).unwrap()
    }

    fn woken(claim: &QueuedClaim<'_>) -> Option<WakeReason> {
        claim.woken().now_or_never()
    }

    #[test]
    fn one_job_wakes_the_oldest_claim_only() {
        let claims = ClaimQueue::default();
        let (first, second) = (register(&claims, false), register(&claims, false));
        claims.offer(&queue(), 1);
        assert_eq!((woken(&first), woken(&second)), (Some(WakeReason::Retry), None));
        first.report_granted(vec![queue()]);
        assert_eq!(woken(&second), None);
        claims.offer(&queue(), 1);
        assert_eq!(woken(&second), Some(WakeReason::Retry));
    }

    #[test]
    fn dropped_claim_wakes_next() {
        let claims = ClaimQueue::default();
        let (first, second) = (register(&claims, false), register(&claims, false));
        claims.offer(&queue(), 1);
        drop(first);
        assert_eq!(woken(&second), Some(WakeReason::Retry));
    }

    #[test]
    fn selective_claim_that_finds_nothing_wakes_the_next() {
        let claims = ClaimQueue::default();
        let (selective, any, last) = (register(&claims, true), register(&claims, false), register(&claims, false));
        claims.offer(&queue(), 1);
        assert_eq!(woken(&selective), Some(WakeReason::Retry));
        selective.report_empty();
        assert_eq!((woken(&selective), woken(&any)), (None, Some(WakeReason::Retry)));
        any.report_empty();
        assert_eq!(woken(&last), None);
    }

    #[test]
    fn claim_of_skipped_worker_wakes_next() {
        let claims = ClaimQueue::default();
        let (mut passed_over, next) = (register(&claims, false), register(&claims, false));
        claims.offer(&queue(), 1);
        assert_eq!(woken(&passed_over), Some(WakeReason::Retry));
        passed_over.mark_selective();
        passed_over.report_empty();
        assert_eq!(woken(&next), Some(WakeReason::Retry));
    }

    #[test]
    fn granted_claim_wakes_claims_with_same_key() {
        let claims = ClaimQueue::default();
        let (first, second, other) = (repeat(&claims), repeat(&claims), register(&claims, false));
        claims.offer(&queue(), 1);
        assert_eq!((woken(&first), woken(&second)), (Some(WakeReason::Retry), None));
        first.report_granted(vec![queue()]);
        assert_eq!((woken(&second), woken(&other)), (Some(WakeReason::Retry), None));
        second.report_granted(vec![queue()]);
        drop(other);
        assert!(claims.lock().keyed.is_empty());
    }

    #[test]
    fn job_left_by_claims_with_same_key_wakes_next() {
        let claims = ClaimQueue::default();
        let (first, second, other) = (repeat(&claims), repeat(&claims), register(&claims, false));
        claims.offer(&queue(), 2);
        assert_eq!(
            (woken(&first), woken(&second), woken(&other)),
            (Some(WakeReason::Retry), Some(WakeReason::Retry), None)
        );
        // Both claims are given the one job that the first took.
        first.report_granted(vec![queue()]);
        second.report_granted(vec![queue()]);
        assert_eq!(woken(&other), Some(WakeReason::Retry));
    }

    #[test]
    fn job_arriving_during_claim_attempt_is_not_lost() {
        let claims = ClaimQueue::default();
        let claim = register(&claims, false);
        claims.offer(&queue(), 1);
        assert_eq!(woken(&claim), Some(WakeReason::Retry));
        claims.offer(&queue(), 1);
        claim.report_empty();
        assert_eq!(woken(&claim), Some(WakeReason::Retry));
    }

    #[test]
    fn claim_granted_from_other_queue_wakes_next() {
        let claims = ClaimQueue::default();
        let (mail, sms): (Arc<str>, Arc<str>) = ("mail".into(), "sms".into());
        let both = claims.register(BTreeSet::from([mail.clone(), sms.clone()]), None, false).unwrap();
        let other = claims.register(BTreeSet::from([mail.clone()]), None, false).unwrap();
        claims.offer(&mail, 1);
        claims.offer(&sms, 1);
        assert_eq!((woken(&both), woken(&other)), (Some(WakeReason::Retry), None));
        both.report_granted(vec![sms]);
        assert_eq!(woken(&other), Some(WakeReason::Retry));
    }

    #[test]
    fn claim_after_spurious_wakeup_checks_other_queues() {
        let claims = ClaimQueue::default();
        let (mail, sms): (Arc<str>, Arc<str>) = ("mail".into(), "sms".into());
        let claim = claims.register(BTreeSet::from([mail.clone(), sms.clone()]), None, false).unwrap();
        claims.offer(&mail, 1);
        assert_eq!(woken(&claim), Some(WakeReason::Retry));
        claims.offer(&sms, 1);
        claim.report_empty();
        assert_eq!(woken(&claim), Some(WakeReason::Retry));
        claim.report_empty();
        assert_eq!(woken(&claim), None, "it has looked at both");
    }

    #[test]
    fn register_beyond_the_limit_is_rejected() {
        let claims = ClaimQueue::default();
        let all: Vec<_> = (0..WAITING_MAX).map(|_| register(&claims, false)).collect();
        assert!(claims.register(BTreeSet::from([queue()]), None, false).is_none());
        claims.offer(&queue(), 3);
        assert_eq!(all.iter().filter(|claim| woken(claim).is_some()).count(), 3);
        drop(all);
        assert!(claims.register(BTreeSet::from([queue()]), None, false).is_some());
    }

    /// A claim that is in flight during a leader change never reports a result.
    #[test]
    fn claim_in_flight_at_failover_does_not_block_later_claims() {
        let claims = ClaimQueue::default();
        let old = register(&claims, false);
        claims.offer(&queue(), 1);
        assert_eq!(woken(&old), Some(WakeReason::Retry));
        claims.close_all();
        drop(old);
        let new = register(&claims, false);
        claims.offer(&queue(), 1);
        assert_eq!(woken(&new), Some(WakeReason::Retry));
    }

    #[test]
    fn close_all_wakes_and_removes_every_claim() {
        let claims = ClaimQueue::default();
        let (first, second) = (register(&claims, false), register(&claims, false));
        claims.close_all();
        assert_eq!((woken(&first), woken(&second)), (Some(WakeReason::Closed), Some(WakeReason::Closed)));
        drop((first, second));
        assert_eq!((claims.count(), claims.queues().len()), (0, 0));
    }
}

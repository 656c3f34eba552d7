//! Tests of the wakeup order against the real state machine. Each test plays the part of the request handlers.

use futures::FutureExt;
use raftq_core::testing::TestReplica;
use raftq_types::{
    applied::{CommandResponse, Effect},
    command::{Command, Free, IdempotencyKey, WorkerChange},
    job::{Json, Needs, OpSpec, Payload, Spec},
};

use super::*;

/// A state machine whose effects reach a claim queue.
struct Leader<'a> {
    replica: TestReplica,
    claims: &'a ClaimQueue,
}

impl<'a> Leader<'a> {
    fn new(claims: &'a ClaimQueue) -> Self {
        Self { replica: TestReplica::default(), claims }
    }

    fn apply(&mut self, command: Command) -> CommandResponse {
        let mut applied = self.replica.apply("tester", None, command);
        for effect in &applied.effects {
            match effect {
                Effect::Ready { queue } => self.claims.record_change(queue, self.index()),
                Effect::SettingsChanged => self.claims.record_change_everywhere(self.index()),
                _ => {}
            }
        }
        applied.answers.remove(0)
    }

    fn index(&self) -> u64 {
        self.replica.index.0
    }

    fn submit(&mut self, queue: &str, ram_mb: u64) {
        let mut spec = Spec::of_ops(vec![OpSpec::new("work", Payload::Text("".into()))]);
        (spec.queue, spec.needs) = (queue.into(), Some(Needs { ram_mb, ..Needs::default() }));
        self.apply(Command::Submit { jobs: vec![Ok(spec.into())], atomic: false });
    }

    /// Proposes a claim and returns the number of granted jobs.
    fn attempt(&mut self, claim: &Claim) -> usize {
        match self.apply(Command::Claim(claim.clone())) {
            CommandResponse::Claimed(grants) => grants.len(),
            other => panic!("unexpected response {other:?}"),
        }
    }

    /// Registers a claim whose first attempt finds nothing.
    fn wait_with_key(&mut self, claim: &Claim, key: Option<KeyName>) -> QueuedClaim<'a> {
        let queued = self.claims.register(offer(claim, key)).unwrap();
        assert_eq!(self.attempt(claim), 0);
        queued.report_empty(self.index());
        queued
    }

    fn wait(&mut self, claim: &Claim) -> QueuedClaim<'a> {
        self.wait_with_key(claim, None)
    }

    /// Dispatches if a dispatch was requested, and returns which of the claims are woken.
    fn woken<const N: usize>(&self, claims: [&QueuedClaim<'_>; N]) -> [bool; N] {
        if self.claims.wait_for_dispatch().now_or_never().is_some() {
            self.claims.dispatch(&self.replica.state);
        }
        claims.map(|claim| claim.woken().now_or_never() == Some(WakeReason::Retry))
    }
}

fn claim_on(worker: &str, queues: &[&str]) -> Claim {
    Claim::of(worker, ClaimTarget::Queues(queues.iter().copied().map(Arc::from).collect()))
}

fn claim(worker: &str) -> Claim {
    claim_on(worker, &["q"])
}

fn claim_with_ram(worker: &str, ram_mb: u64) -> Claim {
    Claim { free: Some(Free { ram_mb: Some(ram_mb), ..Free::default() }), ..claim(worker) }
}

fn offer(claim: &Claim, key: Option<KeyName>) -> Arc<Offer> {
    let key = key.map(|KeyName { name, number }| IdempotencyKey { name, number, digest: 0 });
    let request = CommandRequest { principal: "tester".into(), key, command: Command::Claim(claim.clone()) };
    Arc::new(Offer { claim: claim.clone(), request, timeout: Duration::from_secs(1) })
}

fn key() -> KeyName {
    KeyName { name: "key".into(), number: 0 }
}

#[test]
fn dispatch_wakes_one_claim_per_job_oldest_first() {
    let claims = ClaimQueue::default();
    let mut leader = Leader::new(&claims);
    let [first, second, third] = ["a", "b", "c"].map(|worker| leader.wait(&claim(worker)));

    leader.submit("q", 0);
    assert_eq!(leader.woken([&first, &second, &third]), [true, false, false]);

    leader.submit("q", 0);
    assert_eq!(leader.woken([&first, &second, &third]), [true, true, false]);

    assert_eq!(leader.attempt(&claim("a")), 1);
    drop(first);
    assert_eq!(leader.woken([&second, &third]), [true, false]);
}

#[test]
fn dispatch_skips_claims_that_no_job_fits() {
    let claims = ClaimQueue::default();
    let mut leader = Leader::new(&claims);
    let small = leader.wait(&claim_with_ram("small", 100));
    let other_kind = leader.wait(&Claim { kinds: Some(vec!["other".into()]), ..claim("other") });
    let large = leader.wait(&claim_with_ram("large", 1_000));

    leader.submit("q", 5_000);
    assert_eq!(leader.woken([&small, &other_kind, &large]), [false, false, false]);

    leader.submit("q", 500);
    assert_eq!(leader.woken([&small, &other_kind, &large]), [false, false, true]);
}

#[test]
fn dispatch_with_more_jobs_than_one_forecast_reaches_every_claim() {
    let claims = ClaimQueue::default();
    let mut leader = Leader::new(&claims);
    let greedy = Claim { max: 300, ..claim("a") };
    let first = leader.wait(&greedy);
    let second = leader.wait(&claim("b"));

    let mut spec = Spec::of_ops(vec![OpSpec::new("work", Payload::Text("".into()))]);
    spec.queue = "q".into();
    leader.apply(Command::Submit { jobs: vec![Ok(spec.into()); 301], atomic: false });
    assert_eq!(leader.woken([&first]), [true]);

    assert_eq!(leader.attempt(&greedy), 300);
    drop(first);
    assert_eq!(leader.woken([&second]), [true]);
}

#[test]
fn drop_woken_claim_wakes_next() {
    let claims = ClaimQueue::default();
    let mut leader = Leader::new(&claims);
    let [first, second] = ["a", "b"].map(|worker| leader.wait(&claim(worker)));
    leader.submit("q", 0);
    assert_eq!(leader.woken([&first, &second]), [true, false]);
    drop(first);
    assert_eq!(leader.woken([&second]), [true]);
}

#[test]
fn report_empty_despite_forecast_tries_each_claim_once() {
    let claims = ClaimQueue::default();
    let mut leader = Leader::new(&claims);
    let [first, second] = ["a", "b"].map(|worker| leader.wait(&claim(worker)));

    leader.submit("q", 0);
    assert_eq!(leader.woken([&first, &second]), [true, false]);

    first.report_empty(leader.index() + 1);
    assert_eq!(leader.woken([&first, &second]), [false, true]);

    second.report_empty(leader.index() + 2);
    assert_eq!(leader.woken([&first, &second]), [false, false]);
}

#[test]
fn submit_during_first_attempt_wakes_claim_afterward() {
    for is_same_entry in [false, true] {
        let claims = ClaimQueue::default();
        let mut leader = Leader::new(&claims);
        let queued = claims.register(offer(&claim("a"), None)).unwrap();
        assert_eq!(leader.attempt(&claim("a")), 0);
        let empty_at = leader.index() + u64::from(is_same_entry);
        leader.submit("q", 0);
        assert_eq!(leader.woken([&queued]), [false]);
        queued.report_empty(empty_at);
        assert_eq!(leader.woken([&queued]), [true]);
    }
}

#[test]
fn grant_from_another_queue_wakes_next() {
    let claims = ClaimQueue::default();
    let mut leader = Leader::new(&claims);
    let on_both = claim_on("a", &["mail", "sms", "mail"]);
    let both = leader.wait(&on_both);
    let [mail, sms] = ["mail", "sms"].map(|queue| leader.wait(&claim_on(queue, &[queue])));

    leader.submit("sms", 0);
    assert_eq!(leader.woken([&both, &mail, &sms]), [true, false, false]);

    leader.submit("mail", 0);
    assert_eq!(leader.attempt(&on_both), 1);
    drop(both);
    let is_ready = ["mail", "sms"].map(|queue| leader.replica.state.ready_count(queue) > 0);
    assert_eq!(leader.woken([&mail, &sms]), is_ready);
}

#[test]
fn resume_worker_wakes_its_claim() {
    let claims = ClaimQueue::default();
    let mut leader = Leader::new(&claims);
    let info = Json("{}".into());
    let registration = WorkerChange::Put { id: "a".into(), info, ttl_ms: 1_000, resources: None };
    leader.apply(Command::Worker(registration));
    leader.apply(Command::PauseWorker { id: "a".into(), paused: true });
    let paused = leader.wait(&claim("a"));

    leader.submit("q", 0);
    assert_eq!(leader.woken([&paused]), [false]);

    leader.apply(Command::PauseWorker { id: "a".into(), paused: false });
    assert_eq!(leader.woken([&paused]), [true]);
}

#[test]
fn grant_wakes_claims_with_same_key() {
    let claims = ClaimQueue::default();
    let mut leader = Leader::new(&claims);
    let [first, duplicate] = [(); 2].map(|()| leader.wait_with_key(&claim("a"), Some(key())));
    let other = leader.wait(&claim("b"));
    let in_flight = claims.register(offer(&claim("a"), Some(key()))).unwrap();
    let empty_at = leader.index();

    leader.submit("q", 0);
    assert_eq!(leader.woken([&first, &duplicate, &other]), [true, false, false]);

    assert_eq!(leader.attempt(&claim("a")), 1);
    drop(first);
    in_flight.report_empty(empty_at);
    assert_eq!(leader.woken([&duplicate, &in_flight, &other]), [true, true, false]);
}

#[test]
fn replay_for_duplicate_leaves_job_to_next_claim() {
    let claims = ClaimQueue::default();
    let mut leader = Leader::new(&claims);
    let [first, duplicate] = [(); 2].map(|()| leader.wait_with_key(&claim("a"), Some(key())));
    let other = leader.wait(&claim("b"));

    leader.submit("q", 0);
    leader.submit("q", 0);
    assert_eq!(leader.woken([&first, &duplicate, &other]), [true, true, false]);

    assert_eq!(leader.attempt(&claim("a")), 1);
    drop((first, duplicate));
    assert_eq!(leader.woken([&other]), [true]);
}

#[test]
fn register_beyond_the_limit_is_rejected() {
    let claims = ClaimQueue::default();
    let shared = offer(&claim("a"), None);
    let register = || claims.register(Arc::clone(&shared));
    let all: Vec<_> = (0..WAITING_MAX).map(|_| register().unwrap()).collect();
    assert!(register().is_none());
    drop(all);
    assert!(register().is_some());
}

#[test]
fn close_all_ends_every_claim_and_does_not_block_later_claims() {
    let claims = ClaimQueue::default();
    let mut leader = Leader::new(&claims);
    let [in_flight, idle] = [(); 2].map(|()| leader.wait_with_key(&claim("a"), Some(key())));

    leader.submit("q", 0);
    assert_eq!(leader.woken([&in_flight, &idle]), [true, false]);
    assert_eq!(leader.attempt(&claim("b")), 1);

    claims.close_all();
    let later = leader.wait(&claim("c"));
    leader.submit("q", 0);
    assert_eq!(leader.woken([&later]), [true]);

    in_flight.report_empty(leader.index());
    assert_eq!([&in_flight, &idle].map(|claim| claim.woken().now_or_never()), [Some(WakeReason::Closed); 2]);

    drop((in_flight, idle, later));
    let waiting = claims.inner.lock();
    assert_eq!(waiting.claims.len(), 0);
    assert_eq!(waiting.queues.len(), 0);
    assert_eq!(waiting.by_key.len(), 0);
}

#[test]
fn withdrawn_claim_responds_and_leaves_its_job_to_the_next_claim() {
    let claims = ClaimQueue::default();
    let mut leader = Leader::new(&claims);
    let [first, second] = ["a", "b"].map(|worker| leader.wait(&claim(worker)));

    assert_eq!(claims.withdraw("a", Offer::lists_resources), 0);
    assert_eq!(claims.withdraw("a", |_| true), 1);

    leader.submit("q", 0);
    assert_eq!(leader.woken([&first, &second]), [false, true]);
    assert_eq!(first.woken().now_or_never(), Some(WakeReason::Withdrawn));
}

/// Returns the names of the rivals of a claim on `lo`, whose job shares a limit group with a job in `hi`.
fn rivals_after(prepare: impl for<'a> FnOnce(&'a ClaimQueue) -> Vec<QueuedClaim<'a>>) -> Vec<Box<str>> {
    let claims = ClaimQueue::default();
    let mut leader = Leader::new(&claims);
    for (queue, limit) in [("lo", "db"), ("hi", "db"), ("unrelated", "smtp")] {
        let mut spec = Spec::of_ops(vec![OpSpec::new("work", Payload::Text("".into()))]);
        (spec.queue, spec.limits) = (queue.into(), vec![(limit.into(), Some(1))]);
        leader.apply(Command::Submit { jobs: vec![Ok(spec.into())], atomic: false });
    }
    let _waiting = prepare(&claims);
    let rivals = claims.rivals_of(&leader.replica.state, &claim_on("me", &["lo"]), &[]);
    rivals.into_iter().map(|rival| rival.worker).collect()
}

#[test]
fn rivals_are_the_offers_that_can_take_other_jobs_of_the_same_limit_group() {
    let offers =
        [("twin", "lo"), ("urgent", "hi"), ("other", "unrelated")].map(|(name, queue)| claim_on(name, &[queue]));
    let rivals =
        rivals_after(|claims| offers.iter().map(|claim| claims.register(offer(claim, None)).unwrap()).collect());
    assert_eq!(rivals, ["urgent".into()]);
}

#[test]
fn rivals_include_a_worker_without_a_poll_only_while_it_has_free_slots() {
    let rivals = rivals_after(|claims| {
        // A pool's offer does not expire, so the result does not depend on the time.
        let pool = |name| Claim { max: 2, pool: true, ..claim_on(name, &["hi"]) };
        for (name, granted) in [("free", 1), ("filled", 0), ("filled", 2), ("stopped", 0)] {
            claims.record_response(&pool(name), granted);
        }
        claims.forget_offer("stopped");
        Vec::new()
    });
    assert_eq!(rivals, ["free".into()]);
}

fn announce_job(claims: &ClaimQueue) -> Arc<sharing::UnclaimedJob> {
    let mut spec = Spec::of_ops(vec![OpSpec::new("work", Payload::Text("".into()))]);
    spec.queue = "q".into();
    claims.inner.lock().announce_unclaimed_job(&Arc::new(spec))
}

#[test]
fn job_during_its_submission_counts_for_the_first_matching_claim() {
    let claims = ClaimQueue::default();
    let _job = announce_job(&claims);

    assert!(!claims.take_unclaimed_job(&claim_on("a", &["other"])));
    assert!(!claims.take_unclaimed_job(&Claim { kinds: Some(vec!["other".into()]), ..claim("b") }));
    assert!(claims.take_unclaimed_job(&claim("c")));
    assert!(!claims.take_unclaimed_job(&claim("d")));
}

#[test]
fn job_after_its_submission_counts_for_no_claim() {
    let claims = ClaimQueue::default();
    drop(announce_job(&claims));

    assert!(!claims.take_unclaimed_job(&claim("a")));
}

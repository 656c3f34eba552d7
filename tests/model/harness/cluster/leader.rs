//! The event loop, which proposes ticks, finishes and claims, and checks each grant.

use raftq_types::{
    applied::{ClaimGrant, CommandResponse, Effect},
    command::{Claim, Command, LeaseItem},
    ids::JobId,
};

use super::{Cluster, Start};

/// More consecutive attempts than this mean that claims and wakeups trigger each other endlessly.
const ATTEMPTS_MAX: usize = 1_000;

impl Cluster {
    pub(super) fn run_until(&mut self, end: u64, is_done: impl Fn(&Self) -> bool) {
        self.serve_long_polls();
        while self.now() < end && !is_done(self) {
            let ends = self.workers.iter().flat_map(|worker| worker.runs.values()).map(|run| run.ends_at);
            let next = ends.chain(self.replica.next_tick()).fold(end, u64::min);
            self.replica.advance(next - self.now());
            (0..self.workers.len()).for_each(|worker| self.finish_runs(worker));
            self.serve_long_polls();
        }
    }

    fn finish_runs(&mut self, worker: usize) {
        let now = self.now();
        let mut items = Vec::new();
        self.workers[worker].runs.retain(|job, run| {
            if run.ends_at <= now {
                let action = self.tasks.get_mut(job).expect("the job was submitted").finish();
                items.push(LeaseItem { job: *job, lease: run.lease, action });
            }
            run.ends_at > now
        });
        if !items.is_empty() {
            self.send(worker, items);
        }
    }

    fn serve_long_polls(&mut self) {
        for _ in 0..ATTEMPTS_MAX {
            for effect in std::mem::take(&mut self.replica.effects) {
                if let Effect::Ready { queue } = effect {
                    let serving = self.workers.iter_mut().filter(|worker| worker.queues().contains(&queue));
                    serving.for_each(|worker| worker.has_news = true);
                }
            }
            let Some(worker) = self.workers.iter().position(|worker| worker.has_news) else { return };
            self.workers[worker].has_news = false;
            if self.workers[worker].offer().is_some_and(|claim| self.replica.state.forecast().expect(&claim) > 0) {
                self.check_attempt(worker);
            }
        }
        panic!("the claims do not come to rest");
    }

    /// An attempt that the forecast requests must not be a wasted log entry.
    fn check_attempt(&mut self, worker: usize) {
        let reservations = |cluster: &Self| -> Vec<_> {
            cluster.replica.live_jobs().filter_map(|job| Some((job.id, job.reservation()?.clone()))).collect()
        };
        let clocks = self.replica.state.position().clocks;
        let is_exact = self.replica.state.rules().backfilling && clocks == self.replica.clocks;
        let before = (self.starts.len(), reservations(self));
        self.send(worker, Vec::new());
        assert!(!is_exact || before != (self.starts.len(), reservations(self)), "the claim changed nothing");
    }

    fn send(&mut self, worker: usize, items: Vec<LeaseItem>) {
        let mut claim = self.workers[worker].offer().expect("the worker has a free slot");
        let ending: Vec<JobId> = items.iter().map(|item| item.job).collect();
        let contested = self.replica.state.contested_queues(&claim, &ending);
        let is_rival = |offer: &Claim| {
            offer.worker != claim.worker && offer.wanted.queues().iter().any(|queue| contested.contains(queue))
        };
        claim.rivals = self.workers.iter().filter_map(|other| other.offer()).filter(is_rival).collect();

        let response = self.replica.run(Command::Leases { items, claim: Some(claim) });
        let CommandResponse::Leases { results, claimed } = response else { panic!("{response:?}") };
        assert!(results.iter().all(Result::is_ok), "{results:?}");

        let grants: Vec<ClaimGrant> = claimed.into_iter().map(|grant| grant.expect("the claim is valid")).collect();
        self.workers[worker].has_news |= !grants.is_empty();
        grants.iter().for_each(|grant| self.start_job(worker, grant));
        grants.iter().for_each(|grant| self.fail_if_program_is_missing(worker, grant.job));
    }

    fn start_job(&mut self, worker: usize, grant: &ClaimGrant) {
        let id = grant.job;
        let now = self.now();
        let name = self.workers[worker].name();
        let task = self.tasks.get_mut(&id).expect("the job was submitted");

        assert!(!self.paused_workers.contains(name), "job {id} was granted to the paused worker {name}");
        assert!(!self.paused_queues.contains(&task.spec.queue), "job {id} was granted from a paused queue");

        task.grants += 1;
        let lease = self.replica.job(id).lease().expect("the job was granted");
        self.workers[worker].start(id, lease, task, now);

        let spec = task.spec.clone();
        spec.limits.iter().for_each(|(limit, _)| self.check_limit(id, limit));
        self.starts.push(Start { job: id, at: now, worker, spec });
    }

    fn check_limit(&mut self, id: JobId, limit: &str) {
        let now = self.now();
        self.limit_groups.get_mut(limit).expect("the group is defined").grant_times.push(now);
        let group = &self.limit_groups[limit];
        assert!(group.max.is_none_or(|max| self.lease_count(limit) <= max), "job {id} exceeds the limit of {limit}");
        let is_within_rate = group.rate.is_none_or(|rate| group.grants_within(rate.per_ms, now) <= rate.count);
        assert!(is_within_rate, "job {id} exceeds the rate of {limit}");
    }

    fn fail_if_program_is_missing(&mut self, worker: usize, id: JobId) {
        let task = self.tasks.get_mut(&id).expect("the job was submitted");
        let worker = &mut self.workers[worker];
        if worker.programs.contains(&task.program) {
            return;
        }
        worker.runs.remove(&id);
        self.replica.call(id, task.fail_to_start(worker.instance));
        if self.replica.job(id).has_failed() {
            assert_eq!(self.able_worker(id), None, "job {id} failed although a worker can run it");
        }
    }
}

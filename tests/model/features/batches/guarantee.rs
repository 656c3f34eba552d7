//! No success callback runs while a job that it waits for is failed or unfinished, and no other user can cancel it.
//!
//! The oracle remembers the status of every job, including deleted jobs. A user starts a new batch after each callback.

use std::collections::BTreeMap;

use raftq_types::{
    access::Role,
    command::{CancelHow, Command},
    ids::JobId,
    job::{FailureRule, Origin, Spec, Status},
};
use rand::{RngExt, SeedableRng, rngs::StdRng};

use crate::harness::{
    batches::{GROUP, callback, delete_after, member, success_with},
    clients::{Client, submit, two_users},
    generate::StateView,
    jobs::failure,
    log::cancel,
    random::{for_each_seed, pick},
    replica::Replica,
};

const STEPS: usize = 400;

/// A member or a descendant, or a callback.
#[derive(Clone, Copy)]
struct TrackedJob {
    user: usize,
    /// The number of the user's batch.
    batch: usize,
    /// The ID of the original member.
    rank: JobId,
    status: Status,
    parent: Option<JobId>,
    /// Whether an ancestor was rerun. If a job between the two was deleted, the descendant can still count.
    is_abandoned: bool,
}

impl TrackedJob {
    fn new(user: usize, batch: usize, rank: JobId, status: Status) -> Self {
        Self { user, batch, rank, status, parent: None, is_abandoned: false }
    }
}

struct Run {
    replica: Replica,
    users: [Client; 2],
    random: StdRng,
    /// The jobs that nothing has superseded.
    jobs: BTreeMap<JobId, TrackedJob>,
    callbacks: BTreeMap<JobId, TrackedJob>,
    /// For each user, the number of the current batch, and whether a callback has received an outcome since it started.
    batches: [(usize, bool); 2],
    succeeded_callbacks: usize,
}

#[test]
fn success_callback_after_random_commands_runs_only_if_awaited_jobs_succeeded() {
    for_each_seed(16, |seed| {
        let (mut replica, ann, bob) = two_users(Role::Submit, "default");
        replica.accept(delete_after(1_000));
        let random = StdRng::seed_from_u64(seed);
        let jobs = BTreeMap::new();
        let callbacks = BTreeMap::new();
        let batches = [(0, false); 2];
        let mut run = Run { replica, users: [ann, bob], random, jobs, callbacks, batches, succeeded_callbacks: 0 };
        (0..2).for_each(|user| run.submit_member(user));

        for _ in 0..STEPS {
            run.step();
            run.check();
        }

        for user in [0, 1, 0, 1] {
            run.finish_batch(user);
        }
        assert!(run.succeeded_callbacks > 0, "a new batch must be able to succeed");
    });
}

impl Run {
    fn step(&mut self) {
        let user = self.random.random_range(0..2);
        let live = self.choose(|job| job.status == Status::Queued);
        let running = self.choose(|job| job.status == Status::Running);
        let failed = self.choose(|job| matches!(job.status, Status::Suspended | Status::Error | Status::Canceled));

        match (self.random.random_range(0..32), live, running, failed) {
            (0..2, ..) => self.submit_member(user),
            (2..4, ..) => self.submit_callback(user),
            (4..12, Some(id), ..) => self.replica.start(id),
            (12..20, _, Some(id), _) => self.succeed(id),
            (20, _, Some(id), _) => self.replica.call(id, failure()),
            (21, _, Some(id), _) => self.submit_for(id, Origin::RunningJob(id)),
            (22, Some(id), ..) => self.replica.accept(cancel(id.0, CancelHow::Waiting)),
            (23, live, _, failed) => {
                self.replica.run(Command::Delete { ids: failed.or(live).into_iter().collect() });
            }
            (24..26, .., Some(id)) => self.replica.accept(Command::Requeue { ids: vec![id] }),
            (26..28, .., Some(id)) => {
                self.submit_for(id, Origin::Rerun(id));
                self.jobs.remove(&id);
                self.abandon_descendants(id);
            }
            (28, ..) => self.replica.advance(2_000),
            (29, ..) => self.replica.reload(),
            _ => {}
        }
    }

    fn choose(&mut self, is_match: impl Fn(&TrackedJob) -> bool) -> Option<JobId> {
        let matching = self.jobs.iter().filter(|(_, job)| is_match(job) && !job.is_abandoned);
        let ids: Vec<JobId> = matching.map(|(id, _)| *id).filter(|id| self.replica.spec(*id).is_some()).collect();
        (!ids.is_empty()).then(|| pick(&mut self.random, &ids))
    }

    fn abandon_descendants(&mut self, id: JobId) {
        let mut ancestors = vec![id];
        for (id, job) in &mut self.jobs {
            if job.parent.is_some_and(|parent| ancestors.contains(&parent)) {
                job.is_abandoned = true;
                ancestors.push(*id);
            }
        }
    }

    fn submit_member(&mut self, user: usize) {
        let (batch, has_had_callback) = self.batches[user];
        if has_had_callback {
            let command = Command::StartBatch { group: GROUP.into(), sender: None, only_for_run: false };
            self.users[user].run(&mut self.replica, command);
        }

        // Retention deletes a batch with its last job.
        let mut members = self.jobs.iter().filter(|(_, job)| (job.user, job.batch) == (user, batch));
        let has_jobs = members.any(|(id, _)| self.replica.spec(*id).is_some());
        let batch = batch + usize::from(has_had_callback || !has_jobs);
        self.batches[user] = (batch, false);

        let mut spec = member();
        spec.policy.on_failure = pick(&mut self.random, &[FailureRule::Keep, FailureRule::Error]);
        let id = submit(&mut self.replica, &self.users[user], spec);
        self.jobs.insert(id, TrackedJob::new(user, batch, id, Status::Queued));
    }

    fn submit_callback(&mut self, user: usize) {
        // Without a batch of the user, the name would mean that of the other user.
        let batch = self.batches[user].0;
        if !self.jobs.iter().any(|(id, job)| (job.user, job.batch) == (user, batch) && self.replica.spec(*id).is_some())
        {
            self.submit_member(user);
        }

        let id = submit(&mut self.replica, &self.users[user], callback(Status::Success));
        self.callbacks.insert(id, TrackedJob::new(user, self.batches[user].0, id, Status::Blocked));
    }

    fn submit_for(&mut self, other: JobId, origin: Origin) {
        let tracked = self.jobs[&other];
        let groups = self.replica.spec(other).expect("the job exists").groups.clone();
        let groups = if origin == Origin::Rerun(other) { groups } else { member().groups };
        let id =
            submit(&mut self.replica, &self.users[tracked.user], Spec { origin: Some(origin), groups, ..member() });
        let parent = if origin == Origin::Rerun(other) { tracked.parent } else { Some(other) };
        self.jobs.insert(id, TrackedJob { status: Status::Queued, parent, ..tracked });
    }

    fn succeed(&mut self, id: JobId) {
        let outsider = Spec { groups: [].into(), ..member() };
        let child = pick(&mut self.random, &[None, None, None, Some(member()), Some(outsider)]);
        let has_child = child.is_some();
        self.replica.call(id, success_with(child.into_iter().collect()));
        if has_child {
            let child = TrackedJob { status: Status::Queued, parent: Some(id), ..self.jobs[&id] };
            self.jobs.insert(self.replica.last_job(), child);
        }
    }

    /// Ends all work of a user, and starts a new batch with a callback.
    fn finish_batch(&mut self, user: usize) {
        while let Some(id) = self.choose(|job| job.user == user && !job.status.is_final()) {
            match self.jobs[&id].status {
                Status::Suspended => self.replica.accept(Command::Requeue { ids: vec![id] }),
                Status::Running => self.succeed(id),
                _ => self.replica.start(id),
            }
            self.check();
        }
        self.batches[user].1 = true;
        self.submit_member(user);
        self.submit_callback(user);
        self.check();
    }

    fn check(&mut self) {
        for (id, job) in &mut self.jobs {
            job.status = match self.replica.spec(*id) {
                Some(_) => self.replica.status(*id),
                None if job.status.is_final() => job.status,
                None => Status::Canceled,
            };
        }

        let is_blocked = |(id, _): &(JobId, _)| self.replica.status(*id) == Status::Blocked;
        let resolved: BTreeMap<_, _>;
        (self.callbacks, resolved) = std::mem::take(&mut self.callbacks).into_iter().partition(is_blocked);
        for (id, callback) in resolved {
            self.batches[callback.user].1 = true;
            let mut earlier = self.jobs.iter().filter(|(_, job)| job.user == callback.user && job.rank < id);
            if self.replica.status(id) == Status::Canceled {
                let is_failure = |job: &TrackedJob| matches!(job.status, Status::Error | Status::Canceled);
                assert!(earlier.any(|(_, job)| is_failure(job)), "callback {id} was canceled without a failure");
                continue;
            }

            self.succeeded_callbacks += 1;
            for (other, job) in earlier.filter(|(_, job)| job.batch == callback.batch && !job.is_abandoned) {
                assert_eq!(job.status, Status::Success, "callback {id} runs despite job {other}");
            }
        }
    }
}

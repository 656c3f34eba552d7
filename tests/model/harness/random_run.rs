//! Applies random logs without the reference model, which has neither older feature levels nor upgrades.
//!
//! Responses are not compared with anything. The guarantees, the invariants and the size limits must hold after every
//! entry, a restart must load the same state, and every job must be able to finish.

use raftq_types::{
    command::{CancelHow, Command, CommandRequest, QueueEntry},
    feature_level::FeatureLevel,
    ids::JobId,
    job::{Job, Status},
};

use crate::harness::{
    agreement::{LogStep, claim_everything},
    generate::{EntrySeed, RequestBuilder, seeded_log},
    guarantees::Guarantees,
    log::success,
    replica::{GROUP_TOTALS_LEVEL, PREVIOUS_SCHEDULER_LEVEL, Replica},
};

/// An entry with more requests than this is a sequence, in which each request depends on the previous response.
const REQUESTS_PER_ENTRY_MAX: usize = 4;
/// Far above the number of ops of a job times the length of a dependency chain.
const ROUNDS_MAX: usize = 200;
const DAY_MS: u64 = 86_400_000;

/// A replica and the generator of its log.
pub struct RandomRun {
    pub replica: Replica,
    builder: RequestBuilder,
    guarantees: Guarantees,
}

impl RandomRun {
    pub fn at(level: FeatureLevel) -> Self {
        Self { replica: Replica::at(level), builder: RequestBuilder::new(), guarantees: Guarantees::default() }
    }

    /// Applies the log of a seed and returns its entries. With an odd seed, the level rises in the middle of the log.
    pub fn complete(seed: u64, entries: usize) -> (Self, Vec<LogStep>) {
        let levels = [FeatureLevel::NEWEST, PREVIOUS_SCHEDULER_LEVEL, FeatureLevel::NEWEST, GROUP_TOTALS_LEVEL];
        let first_level = levels[(seed % 4) as usize];
        let mut run = Self::at(first_level);
        let mut applied = Vec::new();
        for (number, entry) in seeded_log(seed, entries).iter().enumerate() {
            if number == entries / 2 {
                run.replica.state.set_level(FeatureLevel::NEWEST);
            }
            applied.extend(run.step(entry));
            if number % 10 == 0 {
                run.replica.reload();
            }
        }
        (run, applied)
    }

    /// Applies the entries that one seed produces in the current state.
    pub fn step(&mut self, seed: &EntrySeed) -> Vec<LogStep> {
        let mut restore_point = seed.restore.map(|paused| self.builder.restore_point(&self.replica, paused));
        if let Some(point) = &restore_point {
            self.replica.restore(point);
            self.guarantees.restored();
        }

        let (clocks, leader_term) = self.builder.begin(seed);
        let per_entry = if seed.requests.len() > REQUESTS_PER_ENTRY_MAX { 1 } else { REQUESTS_PER_ENTRY_MAX };
        let level = self.replica.state.level();

        let mut applied = Vec::new();
        for steps in seed.requests.chunks(per_entry) {
            let requests: Vec<CommandRequest> =
                steps.iter().map(|(key, step)| self.builder.request(&self.replica, *key, step)).collect();
            let entry = QueueEntry { clocks, leader_term, requests };
            self.apply(&entry);
            applied.push(LogStep { level, restore_point: restore_point.take(), entry });
        }
        applied
    }

    fn apply(&mut self, entry: &QueueEntry) {
        let applied = self.replica.apply(entry);
        applied.answers.iter().for_each(|response| self.builder.record_response(response));
        let verdict = self.guarantees.check(entry, &applied, self.replica.state.next_deadline(), &self.replica.rows);
        verdict.unwrap_or_else(|problem| panic!("{problem}"));
    }

    /// Checks P12: an operator who lifts every restriction and a worker that has everything can finish all jobs.
    pub fn finish_all_jobs(&mut self) {
        let replica = &mut self.replica;
        let ids = |replica: &Replica, is_selected: fn(&Job) -> bool| -> Vec<JobId> {
            replica.live_jobs().filter(|job| is_selected(job)).map(|job| job.id).collect()
        };
        for _ in 0..ROUNDS_MAX {
            if replica.state.live_count() == 0 {
                return replica.reload();
            }

            replica.commands_that_lift_restrictions().into_iter().for_each(|command| replica.accept(command));
            replica.advance(DAY_MS);
            let canceling = ids(replica, |job| job.status() == Status::Canceling);
            replica.run(Command::Cancel { ids: canceling, how: CancelHow::Kill, reason: None });

            // No retry can meet a start deadline of zero.
            let expired =
                ids(replica, |job| job.awaits_retry() && job.policy.start_deadlines_ms.values().any(|ms| *ms == 0));
            replica.run(Command::Cancel { ids: expired, how: CancelHow::Waiting, reason: None });
            replica.run(Command::Requeue {
                ids: ids(replica, |job| matches!(job.status(), Status::Suspended | Status::Delayed)),
            });
            // A job that is still suspended has a dependency that it can never accept.
            let suspended = ids(replica, |job| job.status() == Status::Suspended);
            replica.run(Command::Cancel { ids: suspended, how: CancelHow::Waiting, reason: None });

            replica.claim(claim_everything());
            for id in ids(replica, |job| job.lease().is_some()) {
                replica.call(id, success(None));
            }
        }

        let remaining: Vec<_> = replica.live_jobs().map(|job| (job.id, replica.state.wait_reasons(job.id))).collect();
        panic!("P12: these jobs never finish: {remaining:?}");
    }
}

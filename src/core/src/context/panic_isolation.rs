//! Isolates panics that occur while an entry is applied.
//!
//! An entry that causes a panic would crash every member, and again on every restart. An entry is therefore applied in
//! units: a request, one of its jobs or lease calls, or a part of a tick. To skip a unit, the node reloads its state
//! from the rows and applies the entry again without that unit (`src/raft/src/state/panic_recovery.rs`).
//!
//! A client receives an error for a skipped unit. Work that the queue initiates is a [`BackgroundTask`]. The next tick
//! or claim would repeat that work, so the task is suspended for a while and all other work continues.

use std::collections::BTreeSet;

use raftq_types::{
    access::permissions,
    command::{
        Command, QueueEntry,
        panic_record::{ApplyUnits, BackgroundTask, PanicRecord},
    },
};

use crate::{
    context::ApplyContext,
    rows::{RowChanges, keys},
    state::State,
};

/// How long a background task is suspended after a panic. Each retry can cost every member a minute to reload its
/// state.
const SUSPENSION_MS: u64 = 3_600_000;
/// The maximum number of units that are skipped individually in one request. Beyond this limit the entire request is
/// skipped, because the node reloads its state for each skipped unit.
const SKIPPED_UNITS_MAX: usize = 8;

fn store_faults(faults: &PanicRecord, changes: &mut RowChanges) {
    changes.put(keys::Faults, Box::new(faults.clone()));
}

impl State {
    pub fn faults(&self) -> &PanicRecord {
        &self.faults
    }

    /// Records the version that all members run. Setting a version resumes suspended tasks, because the new version may
    /// have fixed the panic.
    pub fn set_version(&mut self, version: Option<Box<str>>) {
        if version.is_some() {
            self.faults.held.clear();
        }
        self.faults.version = version;
        store_faults(&self.faults, &mut self.changes);
    }

    /// Describes the part of the entry that was being applied when a panic occurred.
    pub fn describe_current_unit(&self, entry: &QueueEntry) -> String {
        let ApplyUnits { requests, job, .. } = &self.units;
        let Some(request) = requests.checked_sub(1).and_then(|at| entry.requests.get(at)) else {
            return "the beginning of the entry".to_owned();
        };
        let verb = match &request.command {
            Command::Tick { .. } => "tick",
            command => permissions::command_name(command),
        };
        let job = job.map_or_default(|id| format!(", at job {id}"));
        format!("request {requests} of {}, by {:?} ({verb}{job})", entry.requests.len(), request.principal)
    }

    /// Adds the unit that caused the panic to the skipped units. Returns `false` if no new unit can be blamed.
    pub fn skip_panicked_unit(&self, skipped_units: &mut BTreeSet<u32>) -> bool {
        let under_way = &self.units.under_way;
        let (Some(outermost), Some(innermost)) = (under_way.first(), under_way.last()) else { return false };
        let within = skipped_units.range(outermost..).count();
        let blamed = if within < SKIPPED_UNITS_MAX { *innermost } else { *outermost };
        // Skipping this unit renumbers the units after it.
        skipped_units.retain(|unit| *unit < blamed);
        skipped_units.insert(blamed)
    }
}

impl ApplyContext<'_> {
    /// Runs one unit of the entry. Returns `None` if the unit is skipped.
    pub fn run_unit<T>(&mut self, run: impl FnOnce(&mut Self) -> T) -> Option<T> {
        let units = &mut self.state.units;
        let number = units.begun;
        units.begun += 1;
        if units.left_out.contains(&number) {
            self.state.faults.last = self.index;
            store_faults(&self.state.faults, &mut self.state.changes);
            return None;
        }
        units.under_way.push(number);
        let result = run(self);
        self.state.units.under_way.pop();
        Some(result)
    }

    /// Runs a background task as a unit. A skipped task is suspended for a while.
    pub fn run_background_task<T>(&mut self, task: BackgroundTask, run: impl FnOnce(&mut Self) -> T) -> Option<T> {
        if self.state.faults.is_suspended(&task) {
            return None;
        }
        let result = self.run_unit(run);
        if result.is_none() {
            let until = self.now().after(SUSPENSION_MS);
            self.state.faults.held.push((task, until));
            store_faults(&self.state.faults, &mut self.state.changes);
        }
        result
    }
}

/// Resumes background tasks whose suspension has expired. Does nothing while the members run different versions,
/// because the members that still panic would stop.
pub fn resume_expired_tasks(context: &mut ApplyContext) {
    let now = context.now();
    let faults = &mut context.state.faults;
    if faults.version.is_none() {
        return;
    }
    let old_count = faults.held.len();
    faults.held.retain(|(_, until)| *until > now);
    if faults.held.len() < old_count {
        store_faults(faults, &mut context.state.changes);
        context.wake_all();
    }
}

#[cfg(test)]
mod tests {
    use std::panic::{AssertUnwindSafe, catch_unwind};

    use raftq_types::{
        applied::{ApplyResult, CommandResponse},
        command::{
            CancelHow, Claim, ClaimTarget, CommandRequest, IdempotencyKey, LeaseAction, LeaseItem,
            panic_record::{PANIC_TEST_QUEUE, panic_rejection},
        },
        ids::JobId,
        job::{Job, Json, OpSpec, Payload, Spec, StartTime, Status},
    };

    use super::*;
    use crate::testing::TestReplica;

    /// Applies an entry like a node that panics on the jobs in [`PANIC_TEST_QUEUE`]. Also returns the number of
    /// restarts.
    fn apply(replica: &mut TestReplica, requests: Vec<CommandRequest>) -> (ApplyResult, usize) {
        replica.index.0 += 1;
        let entry = QueueEntry { clocks: replica.clocks, leader_term: replica.leader_term, requests };
        let mut skipped_units = BTreeSet::new();
        let mut times = 0;

        loop {
            let units = ApplyUnits::skipping(skipped_units.clone(), true);
            let apply = AssertUnwindSafe(|| replica.state.apply_units(&replica.rows, replica.index, &entry, units));
            if let Ok(applied) = catch_unwind(apply) {
                replica.store();
                return (applied, times);
            }

            assert!(replica.state.skip_panicked_unit(&mut skipped_units), "no piece is to blame");
            let level = replica.state.level();
            replica.state = State::load(&replica.rows);
            replica.state.set_level(level);
            times += 1;
        }
    }

    fn apply_command(replica: &mut TestReplica, command: Command) -> CommandResponse {
        apply(replica, vec![request(command)]).0.answers.remove(0)
    }

    fn request(command: Command) -> CommandRequest {
        CommandRequest { principal: "ann".into(), key: None, command }
    }

    fn submit(replica: &mut TestReplica, queue: &str, when: StartTime) -> JobId {
        let mut spec = Spec::of_ops(vec![OpSpec::new("x", Payload::Args(Json("{}".into())))]);
        spec.queue = queue.into();
        spec.when = when;
        let CommandResponse::Submitted(results) =
            apply_command(replica, Command::Submit { jobs: vec![Ok(spec.into())], atomic: false })
        else {
            panic!("a submission")
        };
        results[0].as_ref().unwrap().id
    }

    fn cancel(ids: Vec<JobId>) -> Command {
        Command::Cancel { ids, how: CancelHow::Waiting, reason: None }
    }

    fn status(replica: &TestReplica, id: JobId) -> Option<Status> {
        replica.state.job(id).map(Job::status)
    }

    #[test]
    fn panicking_job_is_rejected_and_rest_of_entry_applies() {
        let mut replica = TestReplica::default();
        let [one, bad, two] = ["a", PANIC_TEST_QUEUE, "a"].map(|queue| submit(&mut replica, queue, StartTime::Now));

        let requests = [cancel(vec![one, bad]), cancel(vec![two])].map(request).into();
        let (applied, times) = apply(&mut replica, requests);

        assert_eq!(times, 1);
        let [CommandResponse::Jobs(first), CommandResponse::Jobs(second)] = &applied.answers[..] else {
            panic!("{:?}", applied.answers)
        };
        assert!(first[0].is_ok(), "{first:?}, {second:?}");
        assert!(second[0].is_ok(), "{first:?}, {second:?}");
        assert_eq!(first[1], Err(panic_rejection()));
        assert_eq!([one, bad, two].map(|id| status(&replica, id)), [None, Some(Status::Queued), None]);
        assert_eq!(replica.state.faults().last, replica.index);
    }

    #[test]
    fn panicking_requeue_does_not_affect_other_jobs() {
        let mut replica = TestReplica::default();
        let ids = [PANIC_TEST_QUEUE, "a"].map(|queue| submit(&mut replica, queue, StartTime::Delay(5)));

        let (applied, times) = apply(&mut replica, vec![request(Command::Requeue { ids: ids.into() })]);

        let CommandResponse::Jobs(requeued) = &applied.answers[0] else { panic!("{:?}", applied.answers) };
        assert_eq!(requeued[0], Err(panic_rejection()));
        assert!(requeued[1].is_ok());
        assert_eq!(times, 1);
        assert_eq!(ids.map(|id| status(&replica, id)), [Some(Status::Delayed), Some(Status::Queued)]);
    }

    #[test]
    fn panic_rejection_is_stored_under_idempotency_key() {
        let mut replica = TestReplica::default();
        let bad = submit(&mut replica, PANIC_TEST_QUEUE, StartTime::Now);
        let edit =
            Command::Chunk { command: Box::new(cancel(vec![bad])), ids: vec![bad], versions: vec![], next: None };

        for number in [0, 1] {
            let command_for = CommandRequest {
                key: Some(IdempotencyKey { name: "n".into(), number, digest: 7 }),
                ..request(edit.clone())
            };
            let (first, times) = apply(&mut replica, vec![command_for.clone()]);
            let (again, none) = apply(&mut replica, vec![command_for]);
            assert_eq!(first.answers, again.answers);
            assert_eq!(times, 1);
            assert_eq!(none, 0);
        }
    }

    #[test]
    fn request_with_many_panicking_jobs_is_skipped_entirely() {
        let mut replica = TestReplica::default();
        let ids: Vec<JobId> = (0..30).map(|_| submit(&mut replica, PANIC_TEST_QUEUE, StartTime::Now)).collect();
        let good = submit(&mut replica, "a", StartTime::Now);
        let (applied, times) = apply(&mut replica, [cancel(ids), cancel(vec![good])].map(request).into());
        assert_eq!(applied.answers[0], CommandResponse::Refused(panic_rejection()));
        assert!(
            matches!(&applied.answers[1], CommandResponse::Jobs(results) if results[0].is_ok()),
            "{:?}",
            applied.answers
        );
        assert_eq!(times, SKIPPED_UNITS_MAX + 1);
    }

    /// Without the suspension, every tick would force every member to reload its state.
    #[test]
    fn tick_holds_panicking_job_and_continues() {
        let mut replica = TestReplica::default();
        let [bad, good] = [PANIC_TEST_QUEUE, "a"].map(|queue| submit(&mut replica, queue, StartTime::Delay(5)));

        replica.advance(5);
        let tick = || vec![request(Command::Tick { hold_wall: false })];
        assert_eq!(apply(&mut replica, tick()).1, 1);
        assert_eq!([bad, good].map(|id| status(&replica, id)), [Some(Status::Delayed), Some(Status::Queued)]);

        replica.advance(1_000);
        assert_eq!(apply(&mut replica, tick()).1, 0, "it is held");
        let next = replica.state.next_deadline();
        assert_eq!(next.cluster, Some(replica.clocks.cluster.after(1_000)), "the leader does not hurry");

        replica.advance(SUSPENSION_MS);
        assert_eq!(apply(&mut replica, tick()).1, 0, "the members' versions may differ");

        replica.state.set_version(Some("1".into()));
        replica.store();
        assert_eq!(apply(&mut replica, tick()).1, 1, "it is tried again");
    }

    #[test]
    fn claim_skips_panicking_job() {
        let mut replica = TestReplica::default();
        let bad = submit(&mut replica, PANIC_TEST_QUEUE, StartTime::Now);
        let good = submit(&mut replica, "a", StartTime::Now);
        let claim = |ids| Command::Claim(Claim { max: 5, ..Claim::of("w", ids) });
        let queues = || ClaimTarget::Queues(vec![PANIC_TEST_QUEUE.into(), "a".into()]);

        let (applied, times) = apply(&mut replica, vec![request(claim(queues()))]);

        let CommandResponse::Claimed(claimed) = &applied.answers[0] else { panic!("{:?}", applied.answers) };
        let claimed: Vec<JobId> = claimed.iter().flatten().map(|claimed| claimed.job).collect();
        assert_eq!(claimed, vec![good]);
        assert_eq!(times, 1);

        assert_eq!(apply(&mut replica, vec![request(claim(queues()))]).1, 0, "it is held");
        assert_eq!(
            apply_command(&mut replica, claim(ClaimTarget::Ids(vec![bad]))),
            CommandResponse::Claimed(vec![Err(panic_rejection())])
        );
    }

    #[test]
    fn panicking_lease_call_does_not_affect_other_calls() {
        let mut replica = TestReplica::default();
        let ids = [PANIC_TEST_QUEUE, "a"].map(|queue| submit(&mut replica, queue, StartTime::Now));

        // Claim without the injected panic, as the pool of another version would have done.
        let claim = Command::Claim(Claim { max: 5, ..Claim::of("w", ClaimTarget::Ids(ids.into())) });
        let CommandResponse::Claimed(claimed) = replica.apply("ann", None, claim).answers.remove(0) else {
            panic!("a claim")
        };

        let items = claimed.into_iter().flatten().map(|claimed| LeaseItem {
            job: claimed.job,
            lease: claimed.lease,
            action: LeaseAction::Release { delay_ms: 0, reason: None },
        });
        let items = items.collect();
        let CommandResponse::Leases { results, .. } =
            apply_command(&mut replica, Command::Leases { items, claim: None })
        else {
            panic!("lease calls")
        };

        assert_eq!(results[0], Err(panic_rejection()));
        assert!(results[1].is_ok(), "{results:?}");
        assert_eq!(ids.map(|id| status(&replica, id)), [Some(Status::Reserved), Some(Status::Queued)]);
    }
}

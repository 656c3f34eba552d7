//! Tests of the table alone: its instructions to the holder, and the calls of the next request.

use raftq_types::{
    command::{FinishReport, ReleaseCause},
    job::Status,
    refusal::Refusal,
};

use super::*;

const OK: Result<LeaseState, LeaseRejection> = Ok(LeaseState { cancel: None, lease_ms: 0, timed_out: false });

fn grant(lease: u64) -> LeaseGrant {
    let needs = Needs { cores_milli: 100, ..Needs::default() };
    LeaseGrant { job: JobId(lease), op: 0, lease: LeaseId(lease), attempt: 1, needs }
}

fn state(lease: u64) -> GrantState {
    GrantState { grant: grant(lease), stop: None, ends: false }
}

fn finish(action: LeaseAction) -> FinishCall {
    FinishCall { action, children: Vec::new() }
}

fn success() -> FinishCall {
    finish(LeaseAction::Success { result: None, jobs: Vec::new(), atomic_children: false, report: Box::default() })
}

fn touch(number: u64) -> LeaseAction {
    LeaseAction::Touch { log: Vec::new(), log_seq: Some(number), progress: None, checkpoint: None }
}

fn stale() -> Result<LeaseState, LeaseRejection> {
    Err(LeaseRejection::from(&Refusal::StaleLease { status: Status::Queued, owner: None }))
}

fn too_large() -> LeaseRejection {
    LeaseRejection::from(&Refusal::TooLarge { message: "over 1 MiB".into() })
}

fn no_space() -> LeaseRejection {
    LeaseRejection { code: "no_space".into(), field: None, message: "the disks are full".into() }
}

/// A table whose leases all run.
fn running(leases: &[u64]) -> LeaseTable {
    let mut table = LeaseTable::default();
    table.take_request();
    let grants: Vec<_> = leases.iter().map(|lease| grant(*lease)).collect();
    assert_eq!(table.handle_response(&[], &grants).len(), leases.len());
    table
}

fn leases(items: &[LeaseCall]) -> Vec<u64> {
    items.iter().map(|item| item.lease.0).collect()
}

#[test]
fn acknowledged_finish_frees_everything() {
    let mut table = running(&[1, 2]);

    assert!(table.handle_exit(LeaseId(1), |_| success()), "what did not fit beside it may fit now");
    assert_eq!(table.occupied_slots(), 1, "the slot is free as soon as the tree is gone");
    assert_eq!(leases(&table.take_request()), [1]);
    assert_eq!(table.handle_response(&[OK], &[grant(3)]), [HolderInstruction::Run(grant(3))]);

    table.handle_exit(LeaseId(2), |_| success());
    table.handle_exit(LeaseId(3), |_| success());
    assert_eq!(leases(&table.take_request()), [2, 3]);
    assert_eq!(table.handle_response(&[OK, OK], &[]), []);
    assert!(table.is_idle());
}

#[test]
fn unacknowledged_finish_is_retried_before_later_calls() {
    let mut table = running(&[1, 2]);
    table.handle_exit(LeaseId(1), |_| success());
    table.take_request();
    table.handle_exit(LeaseId(2), |_| success());
    table.handle_no_response();
    assert_eq!(leases(&table.take_request()), [1, 2]);
}

#[test]
fn unacknowledged_claim_is_recovered_from_state_and_run() {
    let mut table = running(&[1]);
    table.take_request();
    table.handle_no_response();
    assert_eq!(table.reconcile(&[state(1), state(2)]), [HolderInstruction::Run(grant(2))]);
    assert_eq!(table.reconcile(&[state(1), state(2)]), []);
    assert_eq!(table.occupied_slots(), 2);
}

#[test]
fn lease_missing_from_state_is_killed_and_not_reported() {
    let mut table = running(&[1]);
    assert_eq!(table.reconcile(&[]), [HolderInstruction::Kill(LeaseId(1))]);
    assert_eq!(table.reconcile(&[]), [], "once");
    assert_eq!(table.occupied_slots(), 1, "its tree may still live");
    table.handle_exit(LeaseId(1), |_| success());
    assert!(table.is_idle());
}

#[test]
fn touch_rejected_as_stale_kills_command() {
    let mut table = running(&[1]);
    table.touch(LeaseId(1), touch);
    table.take_request();
    assert_eq!(table.handle_response(&[stale()], &[]), [HolderInstruction::Kill(LeaseId(1))]);
}

/// After the grace period, the queue rejects renewals but accepts the outcome.
#[test]
fn outcome_follows_rejected_renewal() {
    let mut table = running(&[1, 2]);
    (1..=2).for_each(|lease| table.touch(LeaseId(lease), touch));
    table.take_request();

    table.handle_exit(LeaseId(1), |_| success());
    assert_eq!(table.handle_response(&[stale(), stale()], &[]), [HolderInstruction::Kill(LeaseId(2))]);

    table.touch(LeaseId(2), touch);
    table.handle_exit(LeaseId(2), |_| success());
    let calls = table.take_request();
    assert_eq!(leases(&calls), vec![1, 2]);
    assert!(calls.iter().all(LeaseCall::ends_lease));

    table.handle_response(&[OK, stale()], &[]);
    assert!(table.is_idle());
}

#[test]
fn touch_with_timeout_response_stops_command() {
    let mut table = running(&[1]);
    table.touch(LeaseId(1), touch);
    table.take_request();
    let instructions = table.handle_response(&[Ok(LeaseState { timed_out: true, ..LeaseState::default() })], &[]);
    assert_eq!(instructions, [HolderInstruction::Renewed(LeaseId(1)), HolderInstruction::TimeOut(LeaseId(1))]);
}

#[test]
fn recall_releases_only_waiting_job_as_unstarted() {
    let mut table = running(&[1, 2]);
    table.wait_for_slot(LeaseId(2));

    (1..=2).for_each(|lease| table.decline(LeaseId(lease)));

    let calls = table.take_request();
    assert_eq!(leases(&calls), vec![2]);
    assert_eq!(table.running().count(), 1);
    assert!(matches!(calls[0].action, LeaseAction::ReleaseWithCause { cause: ReleaseCause::Unstarted, .. }));
}

#[test]
fn touch_rejected_otherwise_changes_nothing() {
    let mut table = running(&[1]);
    table.touch(LeaseId(1), touch);
    table.take_request();
    assert_eq!(table.handle_response(&[Err(too_large())], &[]), []);
    assert_eq!(table.running().count(), 1);
}

#[test]
fn touch_numbers_increase_through_finish() {
    let mut table = running(&[1]);
    table.touch(LeaseId(1), touch);
    table.touch(LeaseId(1), touch);
    let mut last = 0;
    table.handle_exit(LeaseId(1), |number| {
        last = number;
        success()
    });
    assert_eq!(last, 3);
}

#[test]
fn touch_with_cancel_response_stops_command() {
    let mut table = running(&[1]);
    table.touch(LeaseId(1), touch);
    table.take_request();
    let canceled = Ok(LeaseState { cancel: Some(CancelSignal::Term), lease_ms: 0, timed_out: false });
    let stop = HolderInstruction::Stop(LeaseId(1), CancelSignal::Term);
    assert_eq!(table.handle_response(&[canceled], &[]), [HolderInstruction::Renewed(LeaseId(1)), stop]);
}

#[test]
fn stop_of_finished_job_does_nothing() {
    let mut table = running(&[1]);
    table.handle_exit(LeaseId(1), |_| success());
    assert_eq!(table.stop(LeaseId(1), CancelSignal::Kill), None);
    assert_eq!(table.stop(LeaseId(9), CancelSignal::Kill), None);
}

#[test]
fn outcome_is_retried_without_rejected_part() {
    let mut table = running(&[1]);
    let report = FinishReport { stdout: Some("x".into()), ..FinishReport::default() };
    let jobs = Vec::new();
    let report = Box::new(report);
    table.handle_exit(LeaseId(1), |_| {
        finish(LeaseAction::Success { result: None, jobs, atomic_children: false, report })
    });
    table.take_request();

    let stdout = LeaseRejection { field: Some("stdout".into()), ..too_large() };
    assert_eq!(table.handle_response(&[Err(stdout)], &[]), []);

    let second = table.take_request();
    assert!(matches!(&second[0].action, LeaseAction::Success { report, .. } if report.stdout.is_none()));

    assert_eq!(table.handle_response(&[OK], &[]), []);
    assert!(table.is_idle());
}

#[test]
fn outcome_rejected_in_every_form_drops_lease_locally() {
    let mut table = running(&[1]);
    table.handle_exit(LeaseId(1), |_| success());

    let requests = std::iter::from_fn(|| {
        let sent = table.take_request().pop()?;
        table.handle_response(&[Err(too_large())], &[]);
        Some(sent.action)
    });
    let last = requests.take(20).last();

    assert!(matches!(last, Some(LeaseAction::GiveUp { reason: None })), "{last:?}");
    assert!(table.is_idle());
}

/// A finish in the same request has terminated the lease, so the rest of the touch is dropped.
#[test]
fn rejected_touch_with_accepted_finish_is_dropped() {
    let mut table = running(&[1]);
    table.touch(LeaseId(1), touch);
    table.handle_exit(LeaseId(1), |_| success());
    table.take_request();
    assert_eq!(table.handle_response(&[Err(no_space()), OK], &[]), [HolderInstruction::Pause]);
    assert!(table.is_idle());
}

#[test]
fn temporarily_rejected_calls_are_retained() {
    let mut table = running(&[1, 2]);
    table.handle_exit(LeaseId(1), |_| success());
    table.handle_exit(LeaseId(2), |_| success());
    table.take_request();

    assert_eq!(table.handle_rejection(&no_space()), [HolderInstruction::Pause]);
    assert_eq!(leases(&table.take_request()), [1, 2]);

    assert_eq!(table.handle_response(&[OK, Err(no_space())], &[]), [HolderInstruction::Pause]);
    assert_eq!(leases(&table.take_request()), [2]);
}

/// A server that cannot parse one call rejects the entire request.
#[test]
fn rejected_request_drops_only_faulty_call() {
    let mut table = running(&[1, 2, 3, 4]);
    (1..=4).for_each(|lease| table.touch(LeaseId(lease), touch));
    table.take_request();

    let named = LeaseRejection { code: "invalid".into(), field: Some("items[1].lease".into()), message: "?".into() };
    assert_eq!(table.handle_rejection(&named), []);
    assert_eq!(leases(&table.take_request()), [1, 3, 4]);

    let unnamed = LeaseRejection { field: None, ..named };
    let mut accepted = Vec::new();
    let mut requests = 0;
    table.handle_no_response();
    while table.has_pending_calls() {
        let sent = leases(&table.take_request());
        requests += 1;
        if sent.contains(&3) {
            drop(table.handle_rejection(&unnamed));
        } else {
            table.handle_response(&vec![OK; sent.len()], &[]);
            accepted.extend(sent);
        }
    }

    assert_eq!(accepted, vec![1, 4]);
    assert_eq!(table.running().count(), 4);
    assert!(requests < 8, "{requests} requests");
}

#[test]
fn reserved_job_runs_when_its_start_is_confirmed() {
    let start = || LeaseAction::Start { host: None, pid: Some(1) };
    let mut table = LeaseTable::default();
    [1, 2, 3].into_iter().for_each(|lease| table.reserve(grant(lease), start()));
    assert_eq!(table.occupied_slots(), 3);
    assert_eq!(table.running().count(), 0);
    assert_eq!(leases(&table.take_request()), [1, 2, 3]);

    let run = HolderInstruction::Run(grant(1));
    assert_eq!(table.handle_response(&[OK, stale(), Err(no_space())], &[]), [run, HolderInstruction::Pause]);
    assert_eq!(table.occupied_slots(), 2);
    assert_eq!(leases(&table.take_request()), vec![3]);

    table.release(grant(4), LeaseAction::Release { delay_ms: 0, reason: None });
    table.handle_response(&[stale()], &[]);
    assert_eq!(leases(&table.take_request()), [4]);

    table.handle_response(&[OK], &[]);
    assert_eq!(table.occupied_slots(), 1);
    assert!(!table.has_pending_calls());
}

#[test]
fn unacknowledged_reports_are_retained_and_jobs_not_rerun() {
    let mut table = running(&[1, 2, 3]);
    table.handle_exit(LeaseId(1), |_| success());
    table.take_request();
    table.handle_exit(LeaseId(2), |_| finish(LeaseAction::Release { delay_ms: 0, reason: Some("interrupted".into()) }));

    table.handle_no_response();

    assert_eq!(table.reconcile(&[1, 2, 3].map(state)), []);
    assert_eq!(table.unreported(), vec![JobId(1), JobId(2)]);
    assert_eq!(leases(&table.take_request()), vec![1, 2]);

    table.handle_response(&[OK, OK], &[]);
    assert_eq!(table.occupied_slots(), 1);
    assert!(!table.has_pending_calls());
}

#[test]
fn request_is_limited_to_one_entry_size() {
    let mut table = running(&[1, 2, 3, 4]);
    let large = |bytes: usize| {
        let report = FinishReport { stdout: Some("x".repeat(bytes).into()), ..FinishReport::default() };
        LeaseCall {
            job: JobId(1),
            lease: LeaseId(1),
            action: LeaseAction::Failure {
                fail_reason: "signal".into(),
                retryable: None,
                delay_ms: None,
                report: Box::new(report),
            },
            children: Vec::new(),
        }
    };

    let calls = [700_000, 700_000, 2_000_000, 1].map(large);
    let sizes: Vec<_> = (0..4).map(|from| count_fitting_calls(&calls[from..], REQUEST_CALLS_MAX)).collect();
    assert_eq!(sizes, [1, 1, 1, 1]);
    assert_eq!(count_fitting_calls(&calls[3..], REQUEST_CALLS_MAX), 1);

    let small = vec![large(10); 2_000];
    assert_eq!(count_fitting_calls(&small, REQUEST_CALLS_MAX), REQUEST_CALLS_MAX);
    assert_eq!(count_fitting_calls(&small, 5), 5);

    table.handle_exit(LeaseId(1), |_| FinishCall { children: vec!["{}".into()], ..success() });
    table.handle_exit(LeaseId(2), |_| success());
    assert_eq!(leases(&table.take_request()), [1], "specs go alone");
}

#[test]
fn prefetched_job_uses_no_slot_and_starts_without_response() {
    let mut table = running(&[1, 2]);

    table.wait_for_slot(LeaseId(2));
    assert_eq!(table.occupied_slots(), 1);
    assert_eq!(table.running().count(), 1);
    assert!(!table.has_pending_calls());
    assert_eq!(table.waiting().collect::<Vec<_>>(), [grant(2)]);

    table.mark_running(LeaseId(2), 7);
    assert_eq!(table.occupied_slots(), 2);
    assert_eq!(table.waiting().count(), 0);

    table.handle_exit(LeaseId(2), |_| success());
    let calls = table.take_request();
    assert!(matches!(calls[0].action, LeaseAction::Start { pid: Some(7), .. }), "{calls:?}");
    assert_eq!(leases(&calls), [2, 2]);
}

#[test]
fn decline_all_during_claim_lets_no_later_job_overtake() {
    let mut table = running(&[1, 2]);
    table.wait_for_slot(LeaseId(2));
    table.take_request();
    table.decline_all();

    table.handle_response(&[], &[grant(3)]);
    table.wait_for_slot(LeaseId(3));
    assert_eq!(table.waiting().count(), 0);
    assert_eq!(leases(&table.take_request()), [2, 3]);

    table.record_claim();
    table.handle_response(&[OK, OK], &[grant(4)]);
    table.wait_for_slot(LeaseId(4));
    assert_eq!(table.waiting().collect::<Vec<_>>(), [grant(4)], "a claim that follows the releases is in order");
}

#[test]
fn decline_all_during_lost_claim_lets_no_recovered_job_overtake() {
    let mut table = running(&[1, 2]);
    table.wait_for_slot(LeaseId(2));
    table.take_request();
    table.record_claim();
    table.decline_all();
    table.handle_no_response();

    // The pool sends a request without a claim, and then finds the lost grant in the state.
    assert_eq!(leases(&table.take_request()), [2]);
    table.handle_response(&[OK], &[]);
    assert_eq!(table.reconcile(&[state(1), state(3)]), [HolderInstruction::Run(grant(3))]);
    table.wait_for_slot(LeaseId(3));

    assert_eq!(table.waiting().count(), 0, "job 3 would start before job 2");
    assert_eq!(leases(&table.take_request()), [3]);
}

#[test]
fn stopped_or_lost_prefetched_job_never_runs() {
    let mut table = running(&[1, 2, 3]);
    [1, 2, 3].into_iter().for_each(|lease| table.wait_for_slot(LeaseId(lease)));

    assert_eq!(table.stop(LeaseId(1), CancelSignal::Term), None);
    let canceled = GrantState { stop: Some(CancelSignal::Term), ..state(2) };
    assert_eq!(table.reconcile(&[state(1), canceled]), [], "the state has no third lease");

    table.mark_running(LeaseId(1), 7);
    let calls = table.take_request();
    let never_ran =
        |action: &LeaseAction| matches!(action, LeaseAction::ReleaseWithCause { cause: ReleaseCause::Unstarted, .. });
    assert!(calls.iter().all(|call| never_ran(&call.action)), "{calls:?}");
    assert_eq!(leases(&calls), vec![1, 2]);
    assert_eq!(table.waiting().count(), 0);

    table.handle_response(&[OK, OK], &[]);
    assert!(table.is_idle());
}

#[test]
fn rejected_outcome_holds_back_no_lighter_call() {
    let mut table = running(&[1, 2, 3]);
    table.handle_exit(LeaseId(1), |_| FinishCall { children: vec!["{}".into()], ..success() });
    table.handle_exit(LeaseId(2), |_| success());
    assert_eq!(leases(&table.take_request()), [1]);
    table.handle_temporary_rejection();
    table.touch(LeaseId(3), touch);
    assert_eq!(leases(&table.take_request()), [2, 3], "without the child jobs");
    table.handle_temporary_rejection();
    table.renew_ahead(LeaseId(1));
    assert_eq!(leases(&table.take_request()), [1, 3], "only renewals");
    table.handle_response(&[OK, OK], &[]);
    assert!(table.is_congested());

    for lease in [1, 2] {
        assert_eq!(leases(&table.take_request()), [lease]);
        table.handle_response(&[OK], &[]);
    }
    assert!(!table.is_congested());
    assert!(table.unreported().is_empty());
}

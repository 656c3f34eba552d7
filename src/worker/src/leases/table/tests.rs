//! Tests of the table alone: its instructions to the holder, and the calls of the next request.

use raftq_types::{command::Report, job::Status, refusal::Refusal};

use super::*;

const OK: Result<LeaseState, Refused> = Ok(LeaseState { cancel: None, lease_ms: 0 });

fn grant(lease: u64) -> Grant {
    let needs = Needs { cores_milli: 100, ..Needs::default() };
    Grant { job: JobId(lease), op: 0, lease: LeaseId(lease), attempt: 1, needs, reruns: true }
}

fn state(lease: u64) -> GrantState {
    GrantState { grant: grant(lease), stop: None, ends: false }
}

fn finish(action: LeaseAction) -> Finish {
    Finish { action, children: Vec::new() }
}

fn success() -> Finish {
    finish(LeaseAction::Success { result: None, jobs: Vec::new(), atomic_children: false, report: Box::default() })
}

fn touch(number: u64) -> LeaseAction {
    LeaseAction::Touch { log: Vec::new(), log_seq: Some(number), progress: None, checkpoint: None }
}

fn stale() -> Result<LeaseState, Refused> {
    Err(Refused::from(&Refusal::StaleLease { status: Status::Queued, owner: None }))
}

fn too_large() -> Refused {
    Refused::from(&Refusal::TooLarge { message: "over 1 MiB".into() })
}

fn no_space() -> Refused {
    Refused { code: "no_space".into(), field: None, message: "the disks are full".into() }
}

/// A table whose leases all run.
fn running(leases: &[u64]) -> LeaseTable {
    let mut table = LeaseTable::default();
    table.send();
    let grants: Vec<_> = leases.iter().map(|lease| grant(*lease)).collect();
    assert_eq!(table.answered(&[], &grants).len(), leases.len());
    table
}

fn leases(items: &[LeaseCall]) -> Vec<u64> {
    items.iter().map(|item| item.lease.0).collect()
}

#[test]
fn finish_answered_frees_everything() {
    let mut table = running(&[1, 2]);
    assert!(table.ended(LeaseId(1), |_, _| success()), "what did not fit beside it may fit now");
    assert_eq!(table.occupied(), 1, "the slot is free as soon as the tree is gone");
    assert_eq!(leases(&table.send()), [1]);
    assert_eq!(table.answered(&[OK], &[grant(3)]), [Instruction::Run(grant(3))]);
    table.ended(LeaseId(2), |_, _| success());
    table.ended(LeaseId(3), |_, _| success());
    assert_eq!(leases(&table.send()), [2, 3]);
    assert_eq!(table.answered(&[OK, OK], &[]), []);
    assert!(table.is_settled());
}

#[test]
fn finish_unanswered_goes_again_before_what_came_later() {
    let mut table = running(&[1, 2]);
    table.ended(LeaseId(1), |_, _| success());
    table.send();
    table.ended(LeaseId(2), |_, _| success());
    table.unanswered();
    assert_eq!(leases(&table.send()), [1, 2]);
}

#[test]
fn claim_unanswered_is_found_in_the_state_and_run() {
    let mut table = running(&[1]);
    table.send();
    table.unanswered();
    assert_eq!(table.compare(&[state(1), state(2)]), [Instruction::Run(grant(2))]);
    assert_eq!(table.compare(&[state(1), state(2)]), []);
    assert_eq!(table.occupied(), 2);
}

#[test]
fn lease_that_only_the_table_knows_is_killed_and_not_reported() {
    let mut table = running(&[1]);
    assert_eq!(table.compare(&[]), [Instruction::Kill(LeaseId(1))]);
    assert_eq!(table.compare(&[]), [], "once");
    assert_eq!(table.occupied(), 1, "its tree may still live");
    table.ended(LeaseId(1), |_, _| success());
    assert!(table.is_settled());
}

#[test]
fn touch_refused_as_stale_kills() {
    let mut table = running(&[1]);
    table.touch(LeaseId(1), touch);
    table.send();
    assert_eq!(table.answered(&[stale()], &[]), [Instruction::Kill(LeaseId(1))]);
}

#[test]
fn touch_refused_otherwise_changes_nothing() {
    let mut table = running(&[1]);
    table.touch(LeaseId(1), touch);
    table.send();
    assert_eq!(table.answered(&[Err(too_large())], &[]), []);
    assert_eq!(table.running().count(), 1);
}

#[test]
fn touch_numbers_rise_into_the_finish() {
    let mut table = running(&[1]);
    table.touch(LeaseId(1), touch);
    table.touch(LeaseId(1), touch);
    let mut last = 0;
    table.ended(LeaseId(1), |number, _| {
        last = number;
        success()
    });
    assert_eq!(last, 3);
}

#[test]
fn touch_answered_with_cancel_stops() {
    let mut table = running(&[1]);
    table.touch(LeaseId(1), touch);
    table.send();
    let canceled = Ok(LeaseState { cancel: Some(CancelSignal::Term), lease_ms: 0 });
    let stop = Instruction::Stop(LeaseId(1), CancelSignal::Term);
    assert_eq!(table.answered(&[canceled], &[]), [Instruction::Renewed(LeaseId(1)), stop]);
}

#[test]
fn stop_of_what_has_ended_does_nothing() {
    let mut table = running(&[1]);
    table.ended(LeaseId(1), |_, _| success());
    assert_eq!(table.stop(LeaseId(1), CancelSignal::Kill), None);
    assert_eq!(table.stop(LeaseId(9), CancelSignal::Kill), None);
}

#[test]
fn outcome_refused_for_a_part_goes_again_without_it() {
    let mut table = running(&[1]);
    let report = Report { stdout: Some("x".into()), ..Report::default() };
    let (jobs, report) = (Vec::new(), Box::new(report));
    table.ended(LeaseId(1), |_, _| finish(LeaseAction::Success { result: None, jobs, atomic_children: false, report }));
    table.send();
    let stdout = Refused { field: Some("stdout".into()), ..too_large() };
    assert_eq!(table.answered(&[Err(stdout)], &[]), []);
    let second = table.send();
    assert!(matches!(&second[0].action, LeaseAction::Success { report, .. } if report.stdout.is_none()));
    assert_eq!(table.answered(&[OK], &[]), []);
    assert!(table.is_settled());
}

#[test]
fn outcome_refused_in_every_form_ends_the_lease_here() {
    let mut table = running(&[1]);
    table.ended(LeaseId(1), |_, _| success());
    let requests = std::iter::from_fn(|| {
        let sent = table.send().pop()?;
        table.answered(&[Err(too_large())], &[]);
        Some(sent.action)
    });
    let last = requests.take(20).last();
    assert!(matches!(last, Some(LeaseAction::Bury { reason: None })), "{last:?}");
    assert!(table.is_settled());
}

/// A finish in the same request has terminated the lease, so the rest of the touch is dropped.
#[test]
fn touch_refused_beside_an_accepted_finish_is_over() {
    let mut table = running(&[1]);
    table.touch(LeaseId(1), touch);
    table.ended(LeaseId(1), |_, _| success());
    table.send();
    assert_eq!(table.answered(&[Err(no_space()), OK], &[]), [Instruction::Pause]);
    assert!(table.is_settled());
}

#[test]
fn calls_that_the_cluster_takes_only_later_are_kept() {
    let mut table = running(&[1, 2]);
    table.ended(LeaseId(1), |_, _| success());
    table.ended(LeaseId(2), |_, _| success());
    table.send();
    assert_eq!(table.refused(&no_space()), [Instruction::Pause]);
    assert_eq!(leases(&table.send()), [1, 2]);
    assert_eq!(table.answered(&[OK, Err(no_space())], &[]), [Instruction::Pause]);
    assert_eq!(leases(&table.send()), [2]);
}

/// A server that cannot parse one call rejects the entire request.
#[test]
fn request_refused_whole_costs_only_the_call_at_fault() {
    let mut table = running(&[1, 2, 3, 4]);
    (1..=4).for_each(|lease| table.touch(LeaseId(lease), touch));
    table.send();
    let named = Refused { code: "invalid".into(), field: Some("items[1].lease".into()), message: "?".into() };
    assert_eq!(table.refused(&named), []);
    assert_eq!(leases(&table.send()), [1, 3, 4]);
    let unnamed = Refused { field: None, ..named };
    let (mut taken, mut requests) = (Vec::new(), 0);
    table.unanswered();
    while table.has_mail() {
        let sent = leases(&table.send());
        requests += 1;
        match sent.contains(&3) {
            true => drop(table.refused(&unnamed)),
            false => {
                table.answered(&vec![OK; sent.len()], &[]);
                taken.extend(sent);
            }
        }
    }
    assert_eq!((taken, table.running().count()), (vec![1, 4], 4));
    assert!(requests < 8, "{requests} requests");
}

#[test]
fn reserved_job_runs_when_its_start_is_confirmed() {
    let start = || LeaseAction::Start { host: None, pid: Some(1) };
    let mut table = LeaseTable::default();
    [1, 2, 3].into_iter().for_each(|lease| table.reserve(grant(lease), start()));
    assert_eq!((table.occupied(), table.running().count()), (3, 0));
    assert_eq!(leases(&table.send()), [1, 2, 3]);
    let run = Instruction::Run(Grant { attempt: 2, ..grant(1) });
    assert_eq!(table.answered(&[OK, stale(), Err(no_space())], &[]), [run, Instruction::Pause]);
    assert_eq!((table.occupied(), leases(&table.send())), (2, vec![3]));
    table.give_back(grant(4), LeaseAction::Release { delay_ms: 0, reason: None });
    table.answered(&[stale()], &[]);
    assert_eq!(leases(&table.send()), [4]);
    table.answered(&[OK], &[]);
    assert_eq!((table.occupied(), table.has_mail()), (1, false));
}

#[test]
fn reports_without_an_answer_are_kept_and_their_jobs_not_run_again() {
    let mut table = running(&[1, 2, 3]);
    table.ended(LeaseId(1), |_, _| success());
    table.send();
    table.ended(LeaseId(2), |_, _| finish(LeaseAction::Release { delay_ms: 0, reason: Some("interrupted".into()) }));
    table.unanswered();
    assert_eq!(table.compare(&[1, 2, 3].map(state)), []);
    assert_eq!((table.unreported(), leases(&table.send())), (vec![JobId(1), JobId(2)], vec![1, 2]));
    table.answered(&[OK, OK], &[]);
    assert_eq!((table.occupied(), table.has_mail()), (1, false));
}

#[test]
fn request_carries_no_more_than_one_entry_should() {
    let mut table = running(&[1, 2, 3, 4]);
    let large = |bytes: usize| {
        let report = Report { stdout: Some("x".repeat(bytes).into()), ..Report::default() };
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
    let sizes: Vec<_> = (0..4).map(|from| first_request(&calls[from..], REQUEST_CALLS_MAX)).collect();
    assert_eq!(sizes, [1, 1, 1, 1]);
    assert_eq!(first_request(&calls[3..], REQUEST_CALLS_MAX), 1);
    let small = vec![large(10); 2_000];
    assert_eq!((first_request(&small, REQUEST_CALLS_MAX), first_request(&small, 5)), (REQUEST_CALLS_MAX, 5));
    table.ended(LeaseId(1), |_, _| Finish { children: vec!["{}".into()], ..success() });
    table.ended(LeaseId(2), |_, _| success());
    assert_eq!(leases(&table.send()), [1], "specs go alone");
}

#[test]
fn job_that_waits_takes_no_slot_and_runs_without_an_answer() {
    let mut table = running(&[1, 2]);
    table.wait(LeaseId(2));
    assert_eq!((table.occupied(), table.running().count(), table.has_mail()), (1, 1, false));
    assert_eq!(table.waiting().collect::<Vec<_>>(), [grant(2)]);
    table.begin(LeaseId(2), 7);
    assert_eq!((table.occupied(), table.waiting().count()), (2, 0));
    table.ended(LeaseId(2), |_, _| success());
    let told = table.send();
    assert!(matches!(told[0].action, LeaseAction::Start { pid: Some(7), .. }), "{told:?}");
    assert_eq!(leases(&told), [2, 2]);
}

#[test]
fn job_that_waits_and_is_stopped_or_lost_never_runs() {
    let mut table = running(&[1, 2, 3]);
    [1, 2, 3].into_iter().for_each(|lease| table.wait(LeaseId(lease)));
    assert_eq!(table.stop(LeaseId(1), CancelSignal::Term), None);
    let canceled = GrantState { stop: Some(CancelSignal::Term), ..state(2) };
    assert_eq!(table.compare(&[state(1), canceled]), [], "the state has no third lease");
    table.begin(LeaseId(1), 7);
    let told = table.send();
    let never_ran = |action: &LeaseAction| match action {
        LeaseAction::Failure { fail_reason, .. } => &**fail_reason == "interrupted",
        _ => false,
    };
    assert!(told.iter().all(|call| never_ran(&call.action)), "{told:?}");
    assert_eq!((leases(&told), table.waiting().count()), (vec![1, 2], 0));
    table.answered(&[OK, OK], &[]);
    assert!(table.is_settled());
}

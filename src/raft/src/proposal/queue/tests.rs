use raftq_types::{
    applied::CommandResponse,
    command::{Command, IdempotencyKey, LeaseAction, LeaseItem},
    ids::{JobId, LeaseId},
    remainder::POSTPONED,
};
use tokio::time::advance;

use super::*;
use crate::{
    memory::budget::MemoryClass,
    proposal::handle::{Companion, PendingResponse, ProposalExtras, ProposalSender, REQUEST_BYTES_MAX},
};

const BUDGET_BYTES: usize = 32 << 20;

/// A queue and the callers that wait for it.
struct Callers {
    queue: ProposalQueue,
    waiting: Vec<PendingResponse>,
}

fn new_queue() -> ProposalQueue {
    ProposalQueue::new(RequestBudget::new(BUDGET_BYTES))
}

fn new_proposal(request: CommandRequest, encoded: Vec<u8>) -> (Proposal, PendingResponse) {
    Proposal::new(request, encoded, Arc::new(RequestBudget::new(BUDGET_BYTES).charge(MemoryClass::Renewal, 0)))
}

impl Default for Callers {
    fn default() -> Self {
        Self { queue: new_queue(), waiting: Vec::new() }
    }
}

impl Callers {
    /// Queues a request whose principal is `name`.
    fn push(&mut self, lane: Lane, name: &str, bytes: usize) -> Result<(), ProposeError> {
        let request = CommandRequest { principal: name.into(), key: None, command: Command::Tick { hold_wall: false } };
        let (proposal, response) = new_proposal(request, vec![0; bytes]);
        self.waiting.push(response);
        self.queue.push(lane, proposal)
    }

    fn next_entry(&self) -> Vec<String> {
        self.queue.take_entry().iter().map(|proposal| proposal.request.principal.to_string()).collect()
    }
}

#[test]
fn claims_follow_all_submissions_of_their_entry() {
    let mut callers = Callers::default();
    let mut proposal = |name: &str| {
        let request = CommandRequest { principal: name.into(), key: None, command: Command::Tick { hold_wall: false } };
        let (proposal, response) = new_proposal(request, vec![0; 10]);
        callers.waiting.push(response);
        proposal
    };

    let mut first = proposal("first");
    first.companions.push(Companion(proposal("waiting claim")));
    callers.push(Lane::Control, "result and claim", 10).unwrap();
    callers.queue.push(Lane::Submission, first).unwrap();
    callers.push(Lane::Submission, "second", 10).unwrap();

    assert_eq!(callers.next_entry(), ["first", "second", "waiting claim", "result and claim"]);
}

#[test]
fn postponed_requests_precede_the_request_that_used_their_budget() {
    let mut callers = Callers::default();
    for name in ["bulk", "first", "second"] {
        callers.push(Lane::Control, name, 10).unwrap();
    }

    let postpone = |proposal: Proposal| Postponed {
        has_begun: &*proposal.request.principal == "bulk",
        proposal: Proposal { partial: Some(CommandResponse::Refused(POSTPONED)), ..proposal },
    };
    let postponed = callers.queue.take_entry().into_iter().map(postpone).collect();
    callers.push(Lane::Control, "new", 10).unwrap();
    callers.push(Lane::Submission, "submission", 10).unwrap();

    callers.queue.resume(postponed);

    assert_eq!(callers.next_entry(), ["first", "second", "new", "bulk", "submission"]);
}

#[test]
fn control_requests_pass_submissions_in_their_own_order() {
    let mut callers = Callers::default();
    for name in ["first", "second", "third"] {
        callers.push(Lane::Submission, name, ENTRY_MAX.bytes).unwrap();
    }
    callers.push(Lane::Control, "renewal", 100).unwrap();
    callers.push(Lane::Control, "tick", 10).unwrap();
    assert_eq!(callers.next_entry(), ["first", "renewal", "tick"]);
    assert_eq!(callers.next_entry(), ["second"]);
}

#[test]
fn submissions_keep_their_share_behind_a_backlog_of_results() {
    let mut callers = Callers::default();
    for _ in 0..5 {
        callers.push(Lane::Control, "result", ENTRY_MAX.bytes).unwrap();
        callers.push(Lane::Submission, "submission", SUBMISSION_SHARE.bytes / 2).unwrap();
    }
    assert_eq!(callers.next_entry(), ["submission", "submission", "result"]);
}

#[test]
fn two_requests_of_the_maximum_size_take_two_entries() {
    let mut callers = Callers::default();
    callers.push(Lane::Submission, "submission", REQUEST_BYTES_MAX).unwrap();
    callers.push(Lane::Control, "result", REQUEST_BYTES_MAX).unwrap();
    assert_eq!([callers.next_entry(), callers.next_entry()], [["result"], ["submission"]]);
}

#[test]
fn renewals_pass_each_oversized_submission_once() {
    let mut callers = Callers::default();
    (0..2).for_each(|_| callers.push(Lane::Submission, "huge", 3 * ENTRY_MAX.bytes).unwrap());
    for expected in [&["renewal"][..], &["huge", "renewal"], &["renewal"], &["huge", "renewal"]] {
        callers.push(Lane::Renewal, "renewal", 100).unwrap();
        assert_eq!(callers.next_entry(), expected);
    }
}

#[test]
fn request_whose_caller_left_is_not_proposed() {
    let mut callers = Callers::default();
    callers.push(Lane::Submission, "abandoned", 100).unwrap();
    callers.waiting.clear();
    callers.push(Lane::Submission, "awaited", 100).unwrap();
    assert_eq!(callers.next_entry(), ["awaited"]);
}

/// The cluster commits one submission per 100 ms, and `load` times as many arrive.
#[tokio::test(start_paused = true)]
async fn overload_keeps_the_cluster_busy_and_the_delay_bounded() {
    for load in [2, 10] {
        let mut callers = Callers::default();
        let mut longest_backlog = 0;

        for _ in 0..300 {
            for _ in 0..load {
                let result = callers.push(Lane::Submission, "submission", ENTRY_MAX.bytes);
                assert!(matches!(result, Ok(()) | Err(ProposeError::Busy)));
            }
            callers.push(Lane::Control, "renewal", 100).unwrap();
            longest_backlog = longest_backlog.max(callers.queue.lanes.lock().submissions.count());
            assert_eq!(callers.next_entry(), ["submission", "renewal"]);
            advance(Duration::from_millis(100)).await;
        }

        assert!(
            (10..=30).contains(&longest_backlog),
            "{longest_backlog} submissions waited at {load} times the capacity"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn small_backlog_is_accepted_while_the_cluster_stalls() {
    let mut callers = Callers::default();
    for _ in 0..100 {
        callers.push(Lane::Submission, "submission", 1000).unwrap();
        advance(Duration::from_secs(1)).await;
    }
    assert_eq!(callers.next_entry().len(), 100);
}

#[tokio::test(start_paused = true)]
async fn flood_of_one_user_delays_another_user_by_one_request() {
    let mut callers = Callers::default();
    for step in 1..=100 {
        let flood = [(); 3].map(|()| callers.push(Lane::Submission, "flooder", 4 * ENTRY_MAX.bytes));
        if step % 20 == 0 {
            assert_eq!(flood[2], Err(ProposeError::Busy));
            (0..5).for_each(|_| callers.push(Lane::Submission, "bystander", 100).unwrap());
            let served = [callers.next_entry(), callers.next_entry()].concat();
            assert_eq!(served.iter().filter(|user| *user == "bystander").count(), 5);
        }
        callers.next_entry();
        advance(Duration::from_millis(100)).await;
    }
}

#[test]
fn backlog_is_served_among_users_who_send_one_request_at_a_time() {
    let mut callers = Callers::default();
    for user in ["backlog", "backlog", "a", "b", "c"] {
        callers.push(Lane::Submission, user, ENTRY_MAX.bytes).unwrap();
    }
    let mut served = Vec::new();
    for _ in 0..12 {
        let user = callers.next_entry().remove(0);
        if user != "backlog" {
            callers.push(Lane::Submission, &user, ENTRY_MAX.bytes).unwrap();
        }
        served.push(user);
    }
    assert_eq!(served.iter().filter(|user| *user == "backlog").count(), 2, "{served:?}");
}

#[test]
fn users_with_backlogs_share_the_log_by_bytes() {
    let mut callers = Callers::default();
    (0..3).for_each(|_| callers.push(Lane::Submission, "large", 2 * ENTRY_MAX.bytes).unwrap());
    (0..4).for_each(|_| callers.push(Lane::Submission, "small", ENTRY_MAX.bytes).unwrap());
    let order = [(); 7].map(|()| callers.next_entry()).concat();
    assert_eq!(order, ["large", "small", "small", "large", "small", "small", "large"]);
}

#[tokio::test(start_paused = true)]
async fn flood_under_many_user_names_keeps_the_delay_bounded() {
    let mut callers = Callers::default();
    for number in 1..=300 {
        _ = callers.push(Lane::Submission, &format!("user-{number}"), ENTRY_MAX.bytes);
        if number % 3 == 0 {
            callers.next_entry();
            advance(Duration::from_millis(100)).await;
        }
    }
    let waiting = callers.queue.lanes.lock().submissions.count();
    assert!((25..=35).contains(&waiting), "{waiting} submissions wait");
}

fn lease_request(action: LeaseAction, key: Option<IdempotencyKey>) -> CommandRequest {
    let items = vec![LeaseItem { job: JobId(1), lease: LeaseId(2), action }];
    let command = Command::As("token".into(), Box::new(Command::Leases { items, claim: None }));
    CommandRequest { principal: "worker".into(), key, command }
}

fn outcome() -> (Proposal, PendingResponse) {
    let key = IdempotencyKey { name: "key".into(), number: 1, digest: 1 };
    new_proposal(lease_request(LeaseAction::GiveUp { reason: None }, Some(key)), vec![0; 10])
}

#[test]
fn outcome_rejected_by_overload_renews_its_lease_before_the_next_tick() {
    let mut callers = Callers::default();
    (0..WAITING_MAX).for_each(|_| callers.push(Lane::Control, "backlog", 1).unwrap());
    let (proposal, _response) = outcome();
    assert_eq!(callers.queue.push(Lane::Control, proposal), Err(ProposeError::Busy));
    assert_eq!(callers.push(Lane::Control, "tick", 1), Err(ProposeError::Busy));
    assert_eq!(callers.push(Lane::Renewal, "renewal", 1), Ok(()));

    (0..WAITING_MAX / ENTRY_MAX.requests).for_each(|_| drop(callers.queue.take_entry()));
    let last = callers.queue.take_entry();
    assert_eq!(last.len(), 2);
    assert_eq!(*last[0].request, lease_request(LeaseAction::EMPTY_TOUCH, None));
}

#[test]
fn outcome_abandoned_in_the_queue_renews_its_lease_before_the_next_tick() {
    let mut callers = Callers::default();
    let (proposal, response) = outcome();
    callers.queue.push(Lane::Control, proposal).unwrap();
    callers.push(Lane::Control, "tick", 1).unwrap();
    drop(response);
    let entry = callers.queue.take_entry();
    assert_eq!(entry.len(), 2);
    assert_eq!(*entry[0].request, lease_request(LeaseAction::EMPTY_TOUCH, None));
}

#[tokio::test(start_paused = true)]
async fn abandoned_request_keeps_its_memory_until_it_is_dropped() {
    let sender = ProposalSender { queue: Arc::new(new_queue()) };
    let request = CommandRequest { principal: "user".into(), key: None, command: Command::Tick { hold_wall: false } };

    let outcome = sender.propose(request, ProposalExtras::default(), Instant::now()).await;

    assert_eq!(outcome, Err(ProposeError::Deadline));
    assert!(sender.queue.budget.used_bytes() > 0);
    assert!(sender.queue.take_entry().is_empty());
    assert_eq!(sender.queue.budget.used_bytes(), 0);
}

#[tokio::test(start_paused = true)]
async fn large_result_behind_a_backlog_gives_way_and_renews_its_lease() {
    let mut callers = Callers::default();
    callers.push(Lane::Control, "backlog", ENTRY_MAX.bytes).unwrap();
    let sender = ProposalSender { queue: Arc::new(callers.queue) };
    let memory = sender.queue.budget.charge(MemoryClass::LargeWorker, BUDGET_BYTES * 3 / 4);

    let extras = ProposalExtras { memory: Some(Arc::new(memory)), companions: Vec::new() };
    let result = lease_request(LeaseAction::GiveUp { reason: None }, None);
    let renewal = crate::proposal::renewal::renewal_for(&result).unwrap();

    assert_eq!(sender.propose(result, extras, Instant::now()).await, Err(ProposeError::Busy));
    assert_eq!(*sender.queue.take_all().last().unwrap().request, renewal);
}

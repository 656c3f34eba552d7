//! The budget of an entry decides only how many entries a change takes, and never what the change does.

use std::{collections::BTreeSet, sync::Arc};

use raftq_types::{
    applied::CommandResponse,
    command::Command,
    ids::{JobId, Priority},
    job::{Origin, Status},
};
use xxhash_rust::xxh3::xxh3_64;

use crate::testing::{
    apply_completely,
    leader::{TestLeader, await_children, cancel, claim, fail, granted_ids, jobs, succeed},
};

const GRAPHS: u64 = 12;
const BUDGETS: [u64; 8] = [1, 2, 3, 5, 8, 13, 25, 50];
/// More entries than this mean that a change makes no progress.
const ENTRIES_MAX: u64 = 1_000;
/// The running job for which the other jobs of a graph wait.
const ROOT: JobId = JobId(1);
const ANY_OUTCOME: &str = "success+error+canceled";

/// A repeatable sequence of choices, which starts from a seed.
struct Choices(u64);

impl Choices {
    fn below(&mut self, end: usize) -> usize {
        self.0 = xxh3_64(&self.0.to_le_bytes());
        (self.0 % end as u64) as usize
    }
}

/// Builds suspended workflows, dependents, callbacks and a batch with a failure limit. No job of the default queue is
/// ready.
fn random_graph(random: &mut Choices) -> TestLeader {
    let mut leader = TestLeader::default();
    leader.submit(&["queue=root groups=sweep max_fails=1"]);
    leader.claim("queues=root");

    for _ in 0..12 {
        let live = live_ids(&leader);
        let other = live[random.below(live.len())];
        let priority = random.below(4);
        let spec = match random.below(7) {
            0 => format!("depends=0:{ROOT}:success"),
            1 => format!("depends=0:{ROOT}:{ANY_OUTCOME}"),
            2 => format!("depends=0:{other}:success"),
            3 => format!("depends=0:{other}:{ANY_OUTCOME}"),
            4 => format!("depends=0:group:sweep:{ANY_OUTCOME}"),
            5 => "queue=members groups=sweep max_fails=1".to_owned(),
            _ => {
                leader.submit(&["name=parent"]);
                let parent = leader.claim("max=1");
                leader.call(&parent, &await_children(&[&format!("depends=0:{other}:success")]));
                continue;
            }
        };
        leader.submit(&[&format!("{spec} priority={priority}")]);
    }
    leader
}

fn live_ids(leader: &TestLeader) -> Vec<JobId> {
    leader.replica.state.jobs_after(JobId(0)).map(|job| job.id).collect()
}

/// Applies the command and its consequences, and calls `observe` after each entry.
fn run(leader: &mut TestLeader, command: Command, mut observe: impl FnMut(&TestLeader)) -> CommandResponse {
    let mut apply = |leader: &mut TestLeader, command: Command| {
        assert!(leader.replica.index.0 < ENTRIES_MAX, "no progress: {command:?}");
        let response = leader.apply_once(command);
        observe(leader);
        response
    };

    let response = apply_completely(command, |part| apply(leader, part));
    while leader.is_tick_due() {
        apply(leader, Command::Tick { hold_wall: false });
    }
    response
}

/// Checks that `change` returns the same result with every budget, and that the small budgets do split it.
fn assert_same_with_any_budget<T: PartialEq + std::fmt::Debug>(change: impl Fn(&mut TestLeader, &mut Choices) -> T) {
    let mut was_split = false;
    for seed in 0..GRAPHS {
        let graph = random_graph(&mut Choices(seed));
        let outcome = |rows: Option<u64>| {
            let mut leader = TestLeader { replica: graph.replica.clone(), ..TestLeader::default() };
            leader.replica.state.entry_rows = rows;
            (change(&mut leader, &mut Choices(seed)), leader.replica.index)
        };

        let (expected, unsplit_index) = outcome(None);
        for rows in BUDGETS {
            let (result, index) = outcome(Some(rows));
            assert_eq!(result, expected, "graph {seed} with a budget of {rows} rows");
            was_split |= index > unsplit_index;
        }
    }
    assert!(was_split);
}

#[test]
fn cancel_with_any_budget_releases_and_ends_the_same_jobs() {
    assert_same_with_any_budget(|leader, random| {
        let ids = live_ids(leader);
        let selected: Vec<JobId> = ids.iter().copied().filter(|_| random.below(10) < 8).collect();
        let blocked: Vec<JobId> = selected.iter().copied().filter(|id| leader.status(*id) == Status::Blocked).collect();

        let mut released = BTreeSet::new();
        run(leader, cancel(&selected), |leader| {
            released.extend(blocked.iter().copied().filter(|id| leader.status(*id) == Status::Queued));
        });
        (released, ids.iter().map(|id| leader.status(*id)).collect::<Vec<_>>())
    });
}

#[test]
fn finish_with_any_budget_grants_the_same_priority() {
    assert_same_with_any_budget(|leader, random| {
        leader.submit(&["name=unrelated priority=9"]);
        let finish = if random.below(10) < 5 { succeed(None) } else { fail() };
        let request = leader.calls(&[ROOT], &finish, Some(claim("queues=default,members max=1")));

        let CommandResponse::Leases { claimed, .. } = run(leader, request, |_| ()) else { panic!("expected results") };
        let state = &leader.replica.state;
        let priorities: Vec<Priority> = granted_ids(&claimed).iter().map(|id| state.live[id].priority()).collect();
        (priorities, state.status_counts())
    });
}

#[test]
fn claim_during_postponed_wakeups_waits_only_if_they_outrank_its_job() {
    for (priority, is_granted) in [(4, true), (5, true), (6, false)] {
        let mut leader = TestLeader::default();
        leader.submit(&["queue=root"]);
        leader.submit(&[&format!("priority={priority}")]);
        leader.submit(&["queue=other depends=0:1:success"; 30]);
        leader.submit(&["priority=5 depends=0:1:success"]);
        leader.claim("queues=root");
        leader.replica.state.entry_rows = Some(1);

        let response = leader.apply_once(leader.calls(&[ROOT], &succeed(None), Some(claim("max=1"))));

        let CommandResponse::Leases { claimed, .. } = response else { panic!("expected results") };
        assert!(leader.count(Status::Blocked) > 0, "the budget postpones wakeups");
        assert_eq!(claimed.first().is_some_and(Result::is_ok), is_granted, "priority {priority}");
    }
}

#[test]
fn bulk_changes_with_any_budget_leave_the_same_jobs() {
    assert_same_with_any_budget(|leader, random| {
        let all = live_ids(leader);
        let mut history = Vec::new();
        for _ in 0..4 {
            let ids: Vec<JobId> = all.iter().copied().filter(|_| random.below(10) < 7).collect();
            let command = match random.below(5) {
                0 => Command::Hold { ids, reason: None },
                1 => Command::Requeue { ids },
                2 => Command::Priority { ids, priority: Priority(7) },
                3 => Command::Delete { ids },
                _ => cancel(&ids),
            };
            run(leader, command, |_| ());

            let jobs = leader.replica.state.jobs_after(JobId(0));
            history.push(jobs.map(|job| (job.id, job.status(), job.priority())).collect::<Vec<_>>());
        }
        history
    });
}

#[test]
fn rerun_with_any_budget_starts_no_dependent_with_the_old_input() {
    for rows in BUDGETS {
        let mut leader = TestLeader::default();
        leader.submit(&["queue=root"]);
        leader.submit(&["depends=0:1:success"; 60]);
        leader.claim("queues=root");
        leader.call(&[ROOT], &succeed(None));

        let mut copy = jobs(&["queue=root"]);
        Arc::make_mut(copy[0].as_mut().expect("is valid")).origin = Some(Origin::Rerun(ROOT));
        leader.replica.state.entry_rows = Some(rows);
        leader.apply_once(Command::Submit { jobs: copy, atomic: true });
        assert!(leader.count(Status::Blocked) < 60, "a budget of {rows} rows splits the change");

        run(&mut leader, Command::Claim(claim("max=1")), |_| ());
        assert_eq!(leader.count(Status::Blocked), 60, "with a budget of {rows} rows");
    }
}

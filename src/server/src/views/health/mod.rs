//! The cluster's health, with problems sorted by severity.
//!
//! The web UI, `raftq status` and `raftq cluster status` all display this response, so they can't disagree.

pub mod credentials;
pub mod exec_disabled;
pub mod failing;
pub mod gpus;
mod outboxes;
mod queues;
pub mod schedules;
pub mod stalled_queue;
mod stuck_workers;
pub mod unclaimed;
mod unserved;
mod workflows;

use std::{cmp::Ordering, sync::Arc};

use raftq_api::{HealthLevel, HealthProblemView, HealthResponse, NoticeView, PoolView};
use raftq_core::{State, rows::StartFailureStreak};
use raftq_raft::{DiskState, LeaderInfo, MemberStatus, RaftStatus};
use raftq_types::{
    command::panic_record::PanicRecord,
    ids::WallMs,
    job::{Job, Status as JobStatus},
    limits::TOKENS_MAX,
    settings::Drain,
};

use super::{
    cluster::{self, clock_skew},
    health::{
        failing::{FailingQueue, failing_queue_problems},
        gpus::{paused_gpu_problem, suspected_gpu_problems},
        queues::{largest_problems, paused_queue_problems, unserved_queue_problems},
        stalled_queue::stalled_queue_problem,
    },
    joined_workers::departed_tokens,
    queues::{
        pool_view, predecessors,
        workers::{format_unhealthy_reason, unhealthy_reason},
    },
    read_scope::ReadScope,
};

/// The percentage of the live job limit or the token limit at which a warning is reported.
const NEARLY_FULL_PERCENT: u64 = 90;
/// How many queues, workers or tasks are listed for each kind of problem. The rest are only counted.
const LISTED_MAX: usize = 10;

/// The inputs to the health check other than the state.
#[derive(Debug, Default)]
pub struct HealthInputs<'a> {
    pub now: WallMs,
    /// What the reader sees of the queues.
    pub scope: Option<&'a ReadScope>,
    /// Why this node cannot store command output, if it can't.
    pub no_outputs: Option<String>,
    /// Set if another node is the leader and did not report its status.
    pub unreachable_leader: Option<HealthProblemView>,
    pub notes: Vec<NoticeView>,
    /// The problems with the members' certificates.
    pub certificates: Vec<HealthProblemView>,
    pub failing: Vec<FailingQueue>,
    pub schedules: Vec<HealthProblemView>,
    /// The idle workers that have stopped claiming jobs, in order. Only the leader knows them.
    pub workers_without_claims: Vec<Box<str>>,
    /// Whether this node has just rejected writes because it is overloaded.
    pub is_shedding: bool,
}

pub fn check_health(state: &State, status: &RaftStatus, inputs: HealthInputs<'_>) -> HealthResponse {
    let HealthInputs { now, scope, .. } = inputs;
    let mut problems: Vec<HealthProblemView> = inputs.unreachable_leader.into_iter().collect();
    problems.extend(cluster_problems(status));
    problems.extend(inputs.certificates);
    problems.extend(credentials::token_problems(state.access(), &departed_tokens(state, now), now));
    problems.extend(inputs.no_outputs.map(|why| output_problem(status.id, &why)));
    if inputs.is_shedding {
        problems.push(overload_problem());
    }
    problems.extend(failing_queue_problems(&inputs.failing));
    problems.extend(stuck_workers::stuck_worker_problems(state, scope));
    problems.extend(unclaimed::unclaimed_job_problems(state, &inputs.workers_without_claims, now, scope));
    problems.extend(workflows::workflow_problems(state, scope));
    problems.extend(outboxes::outbox_problems(state, now, scope));
    problems.extend(inputs.schedules);
    problems.extend(queue_problems(state, now, scope));

    problems.sort_by_key(|problem| problem.level);
    let level = problems.first().map_or(HealthLevel::Ok, |worst| worst.level);
    let healthy = || {
        healthy_summary(status, &pool_view(state, None)) + &stalled_queue_problem(state, now, scope).unwrap_or_default()
    };
    let text = problems.first().map_or_else(healthy, |worst| worst.text.clone());
    HealthResponse {
        level,
        text,
        problems,
        notes: inputs.notes,
        members: status.members.iter().map(cluster::member_view).collect(),
    }
}

/// Returns the problem to report when member reachability cannot be obtained from the leader.
pub fn reachability_unknown(leader: &LeaderInfo, why: &str) -> HealthProblemView {
    let text = format!("Cannot determine which members are reachable: the leader, node {}, {why}.", leader.id);
    HealthProblemView { node: Some(leader.id), ..HealthProblemView::warning("unknown", text) }
}

fn healthy_summary(status: &RaftStatus, pool: &PoolView) -> String {
    let leader_id = status.leader.as_ref().map_or(status.id, |leader| leader.id);
    let members = match status.members.len() {
        1 => " and the only member".to_owned(),
        2 => ", both members are reachable".to_owned(),
        members => format!(", all {members} members are reachable"),
    };
    let slots = match pool.size {
        0 => String::new(),
        size => format!(", {} of {size} slots are busy", pool.running),
    };
    let advice =
        if status.members.len() == 2 { " The cluster stops if either member fails. Add a third member." } else { "" };
    format!(
        "All is well. Node {leader_id} is the leader{members}{slots}.{advice}{}",
        pinned_level_problem(status).unwrap_or_default()
    )
}

/// Returns a reminder that the feature level is pinned. An operator chose this, so it is not reported as a problem.
fn pinned_level_problem(status: &RaftStatus) -> Option<String> {
    let hold = status.level_hold.as_ref()?;
    let level = hold.unpinned_level(status.feature_level)?;
    let nodes = hold.nodes.iter().map(|id| format!("node {id}")).collect::<Vec<_>>().join(" and ");
    Some(format!(" Feature level {level} is available, but the level is pinned by {nodes}."))
}

/// The texts name the node, because a follower relays the leader's report.
fn cluster_problems(status: &RaftStatus) -> Vec<HealthProblemView> {
    let mut problems = local_cluster_problems(status);
    for problem in &mut problems {
        let text = problem.text.replace("this node", &format!("node {}", status.id));
        problem.text = text.replace("This node", &format!("Node {}", status.id));
    }
    problems
}

fn local_cluster_problems(status: &RaftStatus) -> Vec<HealthProblemView> {
    let explained = cluster::leadership_problem(status);
    if status.leader.is_none() {
        return vec![no_leader_problem(status, explained)];
    }

    let mut problems: Vec<HealthProblemView> = disk_problem(status).into_iter().collect();
    problems.extend(member_problems(&status.members));
    match (explained, &status.voter_change) {
        (Some(why), _) => problems.push(HealthProblemView::critical("cluster", to_sentence(&why))),
        (None, Some(change)) => {
            problems.push(HealthProblemView::warning("members_change", to_sentence(&change.to_string())));
        }
        (None, None) => {}
    }
    problems.extend(status.remarks.iter().map(|remark| HealthProblemView::warning("setup", to_sentence(remark))));
    if let Some(description) = clock_skew::skew_warning(status) {
        let text = format!("Clocks differ: {description}.");
        problems.push(if status.is_time_agreed {
            HealthProblemView::warning("clocks", text)
        } else {
            HealthProblemView::critical("clocks", text)
        });
    }
    problems
}

fn no_leader_problem(status: &RaftStatus, cause: Option<String>) -> HealthProblemView {
    let cause = cause.unwrap_or_else(|| "more than half of the members must be up".to_owned());
    if status.is_cut_off {
        let problem = HealthProblemView::critical("no_leader", to_sentence(&cause));
        return HealthProblemView { node: Some(status.id), ..problem };
    }

    let text = format!(
        "The cluster has no leader that node {} can reach, so it cannot accept or start jobs: {cause}.",
        status.id
    );
    HealthProblemView::critical("no_leader", text)
}

fn overload_problem() -> HealthProblemView {
    let text = "The leader is overloaded and rejects some submissions, which clients must retry. Submit fewer jobs per \
                second.";
    HealthProblemView::warning("overloaded", text.to_owned())
}

fn output_problem(node: u64, why: &str) -> HealthProblemView {
    let text = format!("Node {node} cannot store complete command output: {why}.");
    HealthProblemView { node: Some(node), ..HealthProblemView::warning("output", text) }
}

fn disk_problem(status: &RaftStatus) -> Option<HealthProblemView> {
    let (code, description) = match status.space? {
        DiskState::Sufficient => return None,
        DiskState::Low => ("disks_low", "nearly full, so new jobs are rejected"),
        DiskState::Full => ("disks_full", "full, so jobs cannot be submitted or finished"),
    };
    Some(HealthProblemView::critical(code, format!("The disks of most members are {description}.")))
}

fn member_problems(members: &[MemberStatus]) -> Vec<HealthProblemView> {
    let voters = members.iter().filter(|member| member.voter);
    let healthy_voters = voters.clone().filter(|member| member.healthy != Some(false)).count();
    let consequence = match healthy_voters.cmp(&(voters.count() / 2 + 1)) {
        Ordering::Less => Some("The cluster cannot write until more than half of the members are healthy."),
        Ordering::Equal => Some("If another member fails, the cluster stops."),
        Ordering::Greater => None,
    };

    let unhealthy = members.iter().filter(|member| member.healthy == Some(false));
    unhealthy.map(|member| member_problem(member, consequence.filter(|_| member.voter))).collect()
}

fn member_problem(member: &MemberStatus, consequence: Option<&str>) -> HealthProblemView {
    let (code, symptom) = match member.reachable {
        Some(false) => ("member_silent", "is not responding"),
        _ => ("member_behind", "responds, but has not stored recent entries"),
    };
    let text = format!("Node {} at {} {symptom}.", member.id, member.api);

    let problem = match consequence {
        Some(consequence) => HealthProblemView::critical(code, format!("{text} {consequence}")),
        None => HealthProblemView::warning(code, text),
    };
    HealthProblemView { node: Some(member.id), ..problem }
}

/// Returns problems with the queues, without revealing queues that the token cannot access.
fn queue_problems(state: &State, now: WallMs, scope: Option<&ReadScope>) -> Vec<HealthProblemView> {
    let is_visible = |queue: &str| scope.is_none_or(|scope| scope.includes_queue(queue));
    let full = job_limit_problem(state);
    let mut problems: Vec<HealthProblemView> = drain_problem(state.drain()).into_iter().chain(full).collect();

    if state.is_paused_all() {
        problems.push(HealthProblemView::critical("all_paused", "All queues are paused, so no jobs start.".to_owned()));
    } else {
        problems.extend(unserved_queue_problems(state, now, is_visible));
        problems.extend(paused_queue_problems(state, is_visible));
        problems.extend(paused_gpu_problem(state, is_visible));
    }

    problems.extend(disabled_pool_problem(state));
    problems.extend(token_limit_problem(state, now));
    problems.extend(silent_worker_problems(state, is_visible));
    problems.extend(panic_problem(state.faults(), scope));
    if scope.is_none() {
        problems.extend(unhealthy_worker_problem(state));
        problems.extend(suspected_gpu_problems(state));
    }
    if let Some(text) = exec_disabled::pool_warning(state) {
        problems.push(HealthProblemView::warning("commands", text.to_owned()));
    }
    problems.extend(failed_jobs_problem(state, is_visible));
    problems
}

fn disabled_pool_problem(state: &State) -> Option<HealthProblemView> {
    let pool = state.pool();
    // A cluster that has only remote workers has a pool of size 0.
    let is_disabled = !pool.active && pool.size > 0;
    is_disabled.then(|| HealthProblemView::warning("pool_off", "The built-in pool is disabled.".to_owned()))
}

fn token_limit_problem(state: &State, now: WallMs) -> Option<HealthProblemView> {
    let tokens = state.access().tokens.len();
    let replaceable = state.departed_worker_tokens(now).count();
    if (tokens - replaceable) * 100 < TOKENS_MAX * NEARLY_FULL_PERCENT as usize {
        return None;
    }

    let text = format!(
        "The cluster has {tokens} of at most {TOKENS_MAX} tokens. Delete unused tokens with `raftq token delete`."
    );
    Some(HealthProblemView::warning("tokens", text))
}

fn failed_jobs_problem(state: &State, is_visible: impl Fn(&str) -> bool) -> Option<HealthProblemView> {
    let queues = state.queues().filter(|(name, _)| is_visible(name));
    let failed = queues.map(|(name, counts)| counts[JobStatus::Suspended as usize] - state.on_hold_count(name));
    let text = match failed.sum::<usize>() {
        0 => return None,
        1 => "1 job failed. Retry or cancel it.".to_owned(),
        failed => format!("{failed} jobs failed. Retry or cancel them."),
    };
    Some(HealthProblemView::warning("buried", text))
}

/// Reports work that raftq panicked on and postponed. The details are hidden from tokens with limited access.
fn panic_problem(faults: &PanicRecord, scope: Option<&ReadScope>) -> Option<HealthProblemView> {
    let suspended_tasks = faults.suspended();
    let listed: Vec<String> = match scope {
        None => suspended_tasks.iter().take(LISTED_MAX).map(|(task, _)| task.to_string()).collect(),
        Some(_) => Vec::new(),
    };
    let description = match (listed.len(), suspended_tasks.len()) {
        (_, 0) => return None,
        (0, _) => "some internal work".to_owned(),
        (count, total) if count == total => listed.join(", "),
        (count, total) => format!("{}, and {} more", listed.join(", "), total - count),
    };

    let text = format!(
        "Postponed after an internal error: {description}. raftq will retry later. Please report this bug with the node logs."
    );
    Some(HealthProblemView::warning("fault", text))
}

/// Reports the workers that hold leases without a sign of life, each with one of its jobs.
fn silent_worker_problems(state: &State, is_visible: impl Fn(&str) -> bool) -> Vec<HealthProblemView> {
    let problem = |mut jobs: Vec<&Job>, text: String| {
        jobs.retain(|job| is_visible(&job.shape.queue));
        let job = Some(jobs.first()?.id);
        Some((jobs.len(), HealthProblemView { job, ..HealthProblemView::warning("worker_silent", text) }))
    };

    let mut found = Vec::new();
    for worker in state.unregistered_holders().into_iter().filter(|worker| state.is_silent_holder(worker)) {
        let text = format!("Worker {worker} is silent, and {}.", raftq_api::eviction_advice(worker));
        found.extend(problem(state.leased_jobs(worker).collect(), text));
    }
    for worker in state.workers().keys() {
        let jobs = predecessors::abandoned_jobs(state, worker);
        if !jobs.is_empty() {
            found.extend(problem(jobs, format!("Worker {worker} was replaced: {}.", predecessors::describe(worker))));
        }
    }
    largest_problems(found, "workers are silent")
}

/// Reports unhealthy workers.
fn unhealthy_worker_problem(state: &State) -> Vec<HealthProblemView> {
    let troubles = state.workers().iter().filter_map(|(id, worker)| Some((id, unhealthy_reason(state, id, worker)?)));
    let problem = |(id, streak): (&Arc<str>, &StartFailureStreak)| {
        let text = format!("Worker {id} is unhealthy: {}.", format_unhealthy_reason(streak));
        HealthProblemView::warning("worker_trouble", text)
    };
    troubles.take(LISTED_MAX).map(problem).collect()
}

fn drain_problem(drain: &Drain) -> Option<HealthProblemView> {
    let reason = drain.reason.as_ref().map_or_default(|reason| format!(": {reason}"));
    let text = || format!("New jobs are rejected because {} drained the cluster{reason}.", drain.by);
    drain.drained.then(|| HealthProblemView::critical("closed", text()))
}

/// Reports that the live job limit is reached or nearly reached. New jobs are rejected at the limit.
/// Reports the count or the memory of the live jobs, whichever is closer to its limit.
fn job_limit_problem(state: &State) -> Option<HealthProblemView> {
    let percent = |used: u64, max: u64| used.saturating_mul(100).checked_div(max).unwrap_or(100);
    let live = state.live_count() as u64;
    let max = state.settings().live_jobs_max;
    let bytes = state.live_bytes();

    let (used, usage, limit) = match state.live_bytes_max() {
        Some(bytes_max) if percent(bytes, bytes_max) > percent(live, max) => (
            percent(bytes, bytes_max),
            format!("{live} unfinished jobs take {} MiB of memory", bytes >> 20),
            format!("{} MiB", bytes_max >> 20),
        ),
        _ => (percent(live, max), format!("{live} jobs are unfinished"), max.to_string()),
    };

    let hint = "Raise the limit with `raftq policy --live-jobs-max`.";
    if used >= 100 {
        let text = format!("New jobs are rejected because {usage}, which is the limit. {hint}");
        return Some(HealthProblemView::critical("full", text));
    }
    let text = format!("{usage}, and the limit is {limit}. {hint}");
    (used >= NEARLY_FULL_PERCENT).then(|| HealthProblemView::warning("nearly_full", text))
}

/// Capitalizes and punctuates an explanation.
fn to_sentence(explanation: &str) -> String {
    let mut letters = explanation.chars();
    let first = letters.next().map_or_default(|letter| letter.to_uppercase().to_string());
    format!("{first}{}.", letters.as_str().trim_end_matches('.'))
}

#[cfg(test)]
mod tests {
    use raftq_raft::{MemberStatus, RaftRole};
    use raftq_types::command::{Command, PoolChange};
    use serde_json::json;

    use super::*;
    use crate::views::testing::{TestQueue, reader_scope};

    /// Returns the status of the leader of a single-member cluster.
    fn alone() -> RaftStatus {
        let leader = LeaderInfo { id: 1, api: "n1:7401".to_owned() };
        let member = MemberStatus { id: 1, voter: true, reachable: Some(true), ..MemberStatus::default() };
        RaftStatus {
            id: 1,
            role: RaftRole::Leader,
            leader: Some(leader),
            members: vec![member],
            ..RaftStatus::default()
        }
    }

    fn health(queue: &TestQueue) -> HealthResponse {
        check_health(queue.state(), &alone(), HealthInputs::default())
    }

    fn codes(verdict: &HealthResponse) -> Vec<&str> {
        verdict.problems.iter().map(|problem| problem.code.as_str()).collect()
    }

    #[test]
    fn worst_problem_comes_first_with_location() {
        let mut queue = TestQueue::default();
        let healthy = health(&queue);
        assert_eq!(healthy.level, HealthLevel::Ok);
        assert!(healthy.problems.is_empty(), "{:?}", healthy.problems);
        assert_eq!(healthy.text, "All is well. Node 1 is the leader and the only member.");

        queue.submit(json!({ "kind": "x", "queue": "mail" }));
        let on_hold = queue.submit(json!({ "kind": "x" }));
        queue.apply(Command::Hold { ids: vec![on_hold], reason: None });
        assert_eq!(codes(&health(&queue)), [""; 0], "whoever has put a job aside knows of it");

        queue.submit(json!({ "kind": "x" }));
        let claimed = queue.claim(&json!({ "worker": { "id": "w" }, "queues": ["default"] }));
        queue.finish(&claimed[0], &json!({ "outcome": "failure", "fail_reason": "exit_nonzero" }));
        queue.apply(Command::Pause { queue: Some("mail".into()), paused: true });
        queue.apply(Command::Drain { drained: true, reason: Some("the disks move".into()) });

        let unhealthy = health(&queue);
        assert_eq!(codes(&unhealthy), ["closed", "queue_paused", "buried"]);
        assert_eq!(unhealthy.problems[2].text, "1 job failed. Retry or cancel it.");
        assert_eq!(unhealthy.level, HealthLevel::Critical);
        assert_eq!(unhealthy.text, "New jobs are rejected because test drained the cluster: the disks move.");
        assert_eq!(unhealthy.problems[1].queue.as_deref(), Some("mail"));
        assert_eq!(unhealthy.problems[1].level, HealthLevel::Warning);
    }

    #[test]
    fn job_suspended_by_policy_is_oversized_not_failed() {
        let mut queue = TestQueue::default();
        queue.register("small", &json!({ "ttl_ms": 60_000, "resources": { "cores": 2, "ram_mb": 1000 } }));
        queue.set_policy(&json!({ "bury_impossible": true }));

        let id = queue.submit(json!({ "kind": "x", "queue": "q", "needs": { "cores": 64 } }));
        assert_eq!(queue.state().job(id).map(|job| job.status()), Some(JobStatus::Suspended));

        let report = health(&queue);
        assert_eq!(codes(&report), vec!["job_too_large"]);
        assert_eq!(report.problems[0].job, Some(id));
        assert!(report.text.contains("needs 64 cores; the largest worker has 2"), "{}", report.text);
    }

    #[test]
    fn health_with_unserved_python_function_advises_python_worker() {
        let mut queue = TestQueue::default();
        queue.submit(json!({ "kind": "python:tasks.send" }));
        let inputs = HealthInputs { now: WallMs(u64::MAX), ..HealthInputs::default() };
        let text = check_health(queue.state(), &alone(), inputs).text;
        assert!(text.contains("`raftq-python worker MODULE`"), "{text}");
    }

    #[test]
    fn health_while_shedding_warns() {
        let inputs = HealthInputs { is_shedding: true, ..HealthInputs::default() };
        let report = check_health(TestQueue::default().state(), &alone(), inputs);
        assert_eq!(codes(&report), vec!["overloaded"]);
        assert_eq!(report.level, HealthLevel::Warning);
    }

    #[test]
    fn live_job_count_warns_before_limit() {
        let mut queue = TestQueue::default();
        queue.set_policy(&json!({ "live_jobs_max": 10 }));
        queue.submit_all(&vec![json!({ "kind": "x" }); 8]);
        for code in [None, Some("nearly_full"), Some("full")] {
            assert_eq!(codes(&health(&queue)).first().copied(), code);
            if code != Some("full") {
                queue.submit(json!({ "kind": "x" }));
            }
        }
    }

    #[test]
    fn queue_without_workers_is_compared_with_queues_in_scope() {
        let mut queue = TestQueue::default();
        let queues = Some(vec!["build".into()]);
        queue.apply(Command::Pool(PoolChange { active: Some(true), size: Some(1), queues }));
        queue.submit(json!({ "shell": "true", "queue": "buil" }));

        for (reach, is_named) in [("buil*", true), ("buil", false)] {
            let scope = reader_scope(reach);
            let inputs = HealthInputs { now: WallMs(u64::MAX), scope: Some(&scope), ..HealthInputs::default() };
            let report = check_health(queue.state(), &alone(), inputs);
            let problem = report.problems.iter().find(|problem| problem.code == "no_worker").expect("nobody serves it");
            assert_eq!(problem.text.contains("Did you mean queue `build`?"), is_named, "{reach}: {}", problem.text);
        }
    }
}

//! The cluster's health, with problems sorted by severity.
//!
//! The web UI and `raftq status` both display this response, so they can't disagree.

pub mod exec_disabled;
pub mod stalled_queue;

use std::{cmp::Reverse, sync::Arc};

use raftq_api::{HealthLevel, HealthProblemView, HealthResponse, PoolView, near};
use raftq_core::{
    State,
    query::jobs::{LiveJobFilter, WaitReason},
    rows::StartFailureStreak,
};
use raftq_raft::{DiskState, LeaderInfo, MemberStatus, RaftStatus};
use raftq_types::{
    command::panic_record::PanicRecord,
    ids::{JobId, WallMs},
    job::Status as JobStatus,
    limits::TOKENS_MAX,
    settings::Drain,
};

use super::{
    cluster::{self, clock_skew},
    health::stalled_queue::stalled_queue_problem,
    queues::{
        pool_view,
        workers::{format_unhealthy_reason, unhealthy_reason},
    },
    read_scope::ReadScope,
};

/// The percentage of the live job limit or the token limit at which a warning is reported.
const NEARLY_FULL_PERCENT: u64 = 90;
/// A member that lags by more entries than this triggers a warning.
const LAG_MAX: u64 = 5_000;
/// How long a job can wait without a known worker before that is a problem. By then, restarted workers are back, and
/// workers that never register have claimed the job.
const UNSERVED_MS: u64 = 60_000;
/// If a queue's oldest job is too large for every worker, this many jobs are examined to decide whether the queue is
/// stalled.
const OTHER_JOBS_SCANNED_MAX: usize = 20;
/// How many queues are checked for missing workers. The longest-waiting queues come first, so a queue without workers
/// is eventually checked.
const QUEUES_CHECKED_MAX: usize = 500;
/// How many queues are listed for each kind of problem. The rest are only counted.
const QUEUES_LISTED_MAX: usize = 10;

/// The inputs to the health check other than the state.
#[derive(Debug, Default)]
pub struct HealthInputs<'a> {
    pub now: WallMs,
    /// What the reader sees of the queues.
    pub sight: Option<&'a ReadScope>,
    /// Why this node cannot store command output, if it can't.
    pub no_outputs: Option<String>,
    /// Set if another node is the leader and did not report its status.
    pub unasked: Option<HealthProblemView>,
}

pub fn check_health(state: &State, status: &RaftStatus, around: HealthInputs<'_>) -> HealthResponse {
    let HealthInputs { now, sight, .. } = around;
    let mut problems: Vec<HealthProblemView> = around.unasked.into_iter().collect();
    problems.extend(cluster_problems(status));
    problems.extend(around.no_outputs.map(|why| output_problem(status.id, &why)));
    problems.extend(queue_problems(state, now, sight));
    problems.sort_by_key(|problem| problem.level);
    let level = problems.first().map_or(HealthLevel::Ok, |worst| worst.level);
    let well = || {
        healthy_summary(status, &pool_view(state, None)) + &stalled_queue_problem(state, now, sight).unwrap_or_default()
    };
    let text = problems.first().map_or_else(well, |worst| worst.text.clone());
    HealthResponse { level, text, problems, members: status.members.iter().map(cluster::member_view).collect() }
}

/// Returns the problem to report when member reachability cannot be obtained from the leader.
pub fn reachability_unknown(leader: &LeaderInfo, why: &str) -> HealthProblemView {
    let text = format!("Cannot determine which members are reachable: the leader, node {}, {why}.", leader.id);
    HealthProblemView { node: Some(leader.id), ..HealthProblemView::warning("unknown", text) }
}

fn healthy_summary(status: &RaftStatus, pool: &PoolView) -> String {
    let leads = status.leader.as_ref().map_or(status.id, |leader| leader.id);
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
        "All is well. Node {leads} is the leader{members}{slots}.{advice}{}",
        pinned_level_problem(status).unwrap_or_default()
    )
}

/// Returns a reminder that the feature level is pinned. An operator chose this, so it is not reported as a problem.
fn pinned_level_problem(status: &RaftStatus) -> Option<String> {
    let hold = status.level_hold.as_ref()?;
    let (level, nodes) = (hold.unpinned_level(status.feature_level)?, &hold.nodes);
    let nodes = nodes.iter().map(|id| format!("node {id}")).collect::<Vec<_>>().join(" and ");
    Some(format!(" Feature level {level} is available, but the level is pinned by {nodes}."))
}

fn cluster_problems(status: &RaftStatus) -> Vec<HealthProblemView> {
    let explained = cluster::leadership_problem(status);
    if status.leader.is_none() {
        let why = explained.unwrap_or_else(|| "more than half of the members must be up".to_owned());
        return vec![HealthProblemView::critical(
            "no_leader",
            format!("The cluster has no leader and cannot accept or start jobs: {why}."),
        )];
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
    let clocks = clock_skew::skew_warning(status);
    problems.extend(clocks.map(|what| HealthProblemView::critical("clocks", format!("Clocks differ: {what}."))));
    problems
}

fn output_problem(node: u64, why: &str) -> HealthProblemView {
    let text = format!("Node {node} cannot store complete command output: {why}.");
    HealthProblemView { node: Some(node), ..HealthProblemView::warning("output", text) }
}

fn disk_problem(status: &RaftStatus) -> Option<HealthProblemView> {
    let (code, what) = match status.space? {
        DiskState::Sufficient => return None,
        DiskState::Low => ("disks_low", "nearly full, so new jobs are rejected"),
        DiskState::Full => ("disks_full", "full, so jobs cannot be submitted or finished"),
    };
    Some(HealthProblemView::critical(code, format!("The disks of most members are {what}.")))
}

fn member_problems(members: &[MemberStatus]) -> Vec<HealthProblemView> {
    let voters = members.iter().filter(|member| member.voter);
    let up = voters.clone().filter(|member| member.reachable != Some(false)).count();
    let is_last = up <= voters.count() / 2 + 1;
    let problem = |member: &MemberStatus| {
        let name = format!("Node {} at {}", member.id, member.api);
        let problem = if member.reachable == Some(false) {
            match is_last && member.voter {
                true => HealthProblemView::critical(
                    "member_silent",
                    format!("{name} is not responding. If another member fails, the cluster stops."),
                ),
                false => HealthProblemView::warning("member_silent", format!("{name} is not responding.")),
            }
        } else {
            let lag = member.lag.filter(|lag| *lag > LAG_MAX)?;
            HealthProblemView::warning("member_behind", format!("{name} is {lag} entries behind."))
        };
        Some(HealthProblemView { node: Some(member.id), ..problem })
    };
    members.iter().filter_map(problem).collect()
}

/// Returns problems with the queues, without revealing queues that the token cannot access.
fn queue_problems(state: &State, now: WallMs, sight: Option<&ReadScope>) -> Vec<HealthProblemView> {
    let is_seen = |queue: &str| sight.is_none_or(|sight| sight.includes_queue(queue));
    let full = job_limit_problem(state.live_count() as u64, state.settings().live_jobs_max);
    let mut problems: Vec<HealthProblemView> = drain_problem(state.drain()).into_iter().chain(full).collect();
    if state.is_paused_all() {
        problems.push(HealthProblemView::critical("all_paused", "All queues are paused, so no jobs start.".to_owned()));
    } else {
        problems.extend(unserved_queue_problems(state, now, is_seen));
        problems.extend(paused_queue_problems(state, is_seen));
    }
    let pool = state.pool();
    // A cluster that has only remote workers has a pool of size 0.
    if !pool.active && pool.size > 0 {
        problems.push(HealthProblemView::warning("pool_off", "The built-in workers are disabled.".to_owned()));
    }
    let tokens = state.access().tokens.len();
    if tokens * 100 >= TOKENS_MAX * NEARLY_FULL_PERCENT as usize {
        let text = format!(
            "The cluster has {tokens} of at most {TOKENS_MAX} tokens. Delete unused tokens with `raftq token delete`."
        );
        problems.push(HealthProblemView::warning("tokens", text));
    }
    problems.extend(panic_problem(state.faults(), sight));
    if sight.is_none() {
        problems.extend(unhealthy_worker_problem(state));
    }
    problems
        .extend(exec_disabled::pool_warning(state).map(|text| HealthProblemView::warning("commands", text.to_owned())));
    let failed = state.failed_count();
    if failed > 0 {
        let text = match failed {
            1 => "1 job failed. Retry or cancel it.".to_owned(),
            _ => format!("{failed} jobs failed. Retry or cancel them."),
        };
        problems.push(HealthProblemView::warning("buried", text));
    }
    problems
}

/// Reports work that raftq panicked on and postponed. The details are hidden from tokens with limited access.
fn panic_problem(faults: &PanicRecord, sight: Option<&ReadScope>) -> Option<HealthProblemView> {
    let put_off = faults.suspended();
    let named: Vec<String> = match sight {
        None => put_off.iter().take(QUEUES_LISTED_MAX).map(|(chore, _)| chore.to_string()).collect(),
        Some(_) => Vec::new(),
    };
    let what = match (named.len(), put_off.len()) {
        (_, 0) => return None,
        (0, _) => "some internal work".to_owned(),
        (all, count) if all == count => named.join(", "),
        (some, count) => format!("{}, and {} more", named.join(", "), count - some),
    };
    let text = format!(
        "Postponed after an internal error: {what}. raftq will retry later. Please report this bug with the node logs."
    );
    Some(HealthProblemView::warning("fault", text))
}

/// Reports unhealthy workers.
fn unhealthy_worker_problem(state: &State) -> Vec<HealthProblemView> {
    let troubles = state.workers().iter().filter_map(|(id, worker)| Some((id, unhealthy_reason(state, id, worker)?)));
    let problem = |(id, trouble): (&Arc<str>, &StartFailureStreak)| {
        let text = format!("Worker {id} is unhealthy: {}.", format_unhealthy_reason(trouble));
        HealthProblemView::warning("worker_trouble", text)
    };
    troubles.take(QUEUES_LISTED_MAX).map(problem).collect()
}

fn drain_problem(drain: &Drain) -> Option<HealthProblemView> {
    let reason = drain.reason.as_ref().map(|reason| format!(": {reason}")).unwrap_or_default();
    let text = || format!("New jobs are rejected because {} drained the cluster{reason}.", drain.by);
    drain.drained.then(|| HealthProblemView::critical("closed", text()))
}

/// Reports that the live job limit is reached or nearly reached. New jobs are rejected at the limit.
fn job_limit_problem(live: u64, max: u64) -> Option<HealthProblemView> {
    let hint = "Raise the limit with `raftq policy --live-jobs-max`.";
    if live >= max {
        let text = format!("New jobs are rejected because {live} jobs are unfinished, which is the limit. {hint}");
        return Some(HealthProblemView::critical("full", text));
    }
    let is_near = live.saturating_mul(100) >= max.saturating_mul(NEARLY_FULL_PERCENT);
    is_near.then(|| {
        HealthProblemView::warning("nearly_full", format!("{live} jobs are unfinished, and the limit is {max}. {hint}"))
    })
}

/// Reports queues whose jobs are waiting for a worker that does not exist.
fn unserved_queue_problems(state: &State, now: WallMs, is_seen: impl Fn(&str) -> bool) -> Vec<HealthProblemView> {
    let open = state.queues().filter(|(name, _)| !state.is_paused(name) && is_seen(name));
    let waiting = open.filter_map(|(name, counts)| {
        let id =
            *state.ids(LiveJobFilter { queue: Some(name), status: Some(JobStatus::Queued) }, JobId(0), 1).first()?;
        Some((state.job(id)?.changed_at, id, name, counts[JobStatus::Queued as usize]))
    });
    let mut waiting: Vec<_> = waiting.filter(|(since, ..)| since.0 + UNSERVED_MS < now.0).collect();
    waiting.sort_unstable();
    let has_workers =
        state.pool().active && state.pool().size > 0 || state.workers().values().any(|one| !one.is_pool());
    // `still` holds stalled queues. `odd` holds single jobs with a misspelled queue or excessive resource requests.
    let (mut still, mut odd) = (Vec::new(), Vec::new());
    for (_, id, name, jobs) in waiting.into_iter().take(QUEUES_CHECKED_MAX) {
        let stands =
            |why: String| (&**name, jobs, format!("{} in queue {name}, but {why}", format_waiting_count(jobs)));
        match state.wait_reasons(id).into_iter().find(is_unserved) {
            Some(WaitReason::PoolInactive) => {
                still.push(stands("the built-in workers are disabled, and no other worker serves it.".to_owned()));
            }
            Some(WaitReason::NoWorker) => {
                let (_, _, text) = stands(format!("no worker serves it. {}", worker_hint(state, name, &is_seen)));
                match jobs == 1 && has_workers {
                    true => odd.push(job_problem(id, name, "no_worker", text)),
                    false => still.push((&**name, jobs, text)),
                }
            }
            Some(WaitReason::NoFittingWorker) if jobs > 1 && are_too_large(state, name) => {
                still.push(stands("each needs more than any worker has.".to_owned()));
            }
            Some(WaitReason::NoFittingWorker) => odd.push(oversized_job_problem(state, id, name)),
            _ => {}
        }
    }
    // The policy buried these jobs immediately, so there is no grace period.
    let buried = state.unschedulable_examples().filter_map(|id| Some((id, &*state.job(id)?.shape.queue)));
    let buried = buried.filter(|(_, name)| is_seen(name)).take(QUEUES_LISTED_MAX);
    odd.extend(buried.map(|(id, name)| oversized_job_problem(state, id, name)));
    odd.truncate(QUEUES_LISTED_MAX);
    let mut problems =
        problems_per_queue(HealthLevel::Critical, "no_worker", still, "queues have jobs that no worker serves");
    problems.extend(odd);
    problems
}

fn is_unserved(held: &WaitReason) -> bool {
    matches!(held, WaitReason::PoolInactive | WaitReason::NoWorker | WaitReason::NoFittingWorker)
}

/// Returns whether nothing in this queue can run, judging by its oldest jobs.
fn are_too_large(state: &State, queue: &str) -> bool {
    let waiting = LiveJobFilter { queue: Some(queue), status: Some(JobStatus::Queued) };
    let oldest = state.ids(waiting, JobId(0), OTHER_JOBS_SCANNED_MAX);
    oldest.into_iter().all(|id| state.wait_reasons(id).contains(&WaitReason::NoFittingWorker))
}

/// Suggests starting a worker, or a similar queue name in case this one is misspelled.
fn worker_hint(state: &State, queue: &str, is_seen: impl Fn(&str) -> bool) -> String {
    let served: Vec<&str> = state.pool().queues.iter().map(|name| &**name).filter(|name| is_seen(name)).collect();
    let meant = near(queue, &served).map_or_else(|| ".".to_owned(), |name| format!(", or is queue {name} meant?"));
    format!("Start one: `raftq worker --queue {queue}`{meant}")
}

fn job_problem(id: JobId, queue: &str, code: &'static str, text: String) -> HealthProblemView {
    HealthProblemView { queue: Some(queue.to_owned()), job: Some(id), ..HealthProblemView::warning(code, text) }
}

/// Reports a single oversized job in a queue that otherwise keeps running.
fn oversized_job_problem(state: &State, id: JobId, queue: &str) -> HealthProblemView {
    let lacks = state.shortfalls(id).first().map(ToString::to_string);
    let lacks = lacks.as_deref().and_then(|text| text.strip_prefix("it ")).unwrap_or("needs more than any worker has");
    let text = format!("Job {id} {lacks}. Lower its resource requests, cancel it, or start a larger worker.");
    job_problem(id, queue, "job_too_large", text)
}

fn paused_queue_problems(state: &State, is_seen: impl Fn(&str) -> bool) -> Vec<HealthProblemView> {
    let found = state.paused_queues().filter(|name| is_seen(name)).map(|name| match state.ready_count(name) {
        0 => (&**name, 0, format!("Queue {name} is paused.")),
        jobs => (&**name, jobs, format!("Queue {name} is paused, and {} in it.", format_waiting_count(jobs))),
    });
    problems_per_queue(HealthLevel::Warning, "queue_paused", found.collect(), "queues are paused")
}

/// Returns one problem per queue, with the most waiting jobs first. Queues beyond the limit are only counted.
fn problems_per_queue(
    level: HealthLevel,
    code: &'static str,
    mut queues: Vec<(&str, usize, String)>,
    what: &str,
) -> Vec<HealthProblemView> {
    queues.sort_by_key(|(_, jobs, _)| Reverse(*jobs));
    // List a single extra queue too, because that takes no more space than counting it.
    let count = if queues.len() == QUEUES_LISTED_MAX + 1 { queues.len() } else { QUEUES_LISTED_MAX };
    let others = queues.len().saturating_sub(count);
    let each = queues.into_iter().take(count);
    let each = each.map(|(name, _, text)| HealthProblemView {
        queue: Some(name.to_owned()),
        ..HealthProblemView::new(level, code, text)
    });
    let rest = (others > 0).then(|| HealthProblemView::new(level, code, format!("{others} more {what}.")));
    each.chain(rest).collect()
}

/// `1 job is waiting` or `2 jobs are waiting`.
fn format_waiting_count(jobs: usize) -> String {
    if jobs == 1 { "1 job is waiting".to_owned() } else { format!("{jobs} jobs are waiting") }
}

/// Capitalizes and punctuates an explanation.
fn to_sentence(explanation: &str) -> String {
    let mut letters = explanation.chars();
    let first = letters.next().map(|letter| letter.to_uppercase().to_string()).unwrap_or_default();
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
        let well = health(&queue);
        assert_eq!((well.level, &*well.problems), (HealthLevel::Ok, &[][..]));
        assert_eq!(well.text, "All is well. Node 1 is the leader and the only member.");
        queue.submit(json!({ "kind": "x", "queue": "mail" }));
        let aside = queue.submit(json!({ "kind": "x" }));
        queue.apply(Command::Bury { ids: vec![aside], reason: None });
        assert_eq!(codes(&health(&queue)), [""; 0], "whoever has put a job aside knows of it");
        queue.submit(json!({ "kind": "x" }));
        let claimed = queue.claim(&json!({ "worker": { "id": "w" }, "queues": ["default"] }));
        queue.finish(&claimed[0], &json!({ "outcome": "failure", "fail_reason": "exit_nonzero" }));
        queue.apply(Command::Pause { queue: Some("mail".into()), paused: true });
        queue.apply(Command::Drain { drained: true, reason: Some("the disks move".into()) });
        let ill = health(&queue);
        assert_eq!(codes(&ill), ["closed", "queue_paused", "buried"]);
        assert_eq!(ill.problems[2].text, "1 job failed. Retry or cancel it.");
        assert_eq!(ill.level, HealthLevel::Critical);
        assert_eq!(ill.text, "New jobs are rejected because test drained the cluster: the disks move.");
        assert_eq!((ill.problems[1].queue.as_deref(), ill.problems[1].level), (Some("mail"), HealthLevel::Warning));
    }

    #[test]
    fn job_buried_by_policy_is_oversized_not_failed() {
        let mut queue = TestQueue::default();
        queue.register("small", &json!({ "ttl_ms": 60_000, "resources": { "cores": 2, "ram_mb": 1000 } }));
        queue.set_policy(&json!({ "bury_impossible": true }));
        let id = queue.submit(json!({ "kind": "x", "queue": "q", "needs": { "cores": 64 } }));
        assert_eq!(queue.state().job(id).map(|job| job.status()), Some(JobStatus::Buried));
        let told = health(&queue);
        assert_eq!((codes(&told), told.problems[0].job), (vec!["job_too_large"], Some(id)));
        assert!(told.text.contains("needs 64 cores; the largest worker has 2"), "{}", told.text);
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
            let sight = reader_scope(reach);
            let around = HealthInputs { now: WallMs(u64::MAX), sight: Some(&sight), ..HealthInputs::default() };
            let told = check_health(queue.state(), &alone(), around);
            let problem = told.problems.iter().find(|problem| problem.code == "no_worker").expect("nobody serves it");
            assert_eq!(problem.text.contains("or is queue `build` meant?"), is_named, "{reach}: {}", problem.text);
        }
    }
}

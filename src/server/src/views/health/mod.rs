//! The cluster's health, with problems sorted by severity.
//!
//! The web UI and `raftq status` both display this response, so they can't disagree.

pub mod exec_disabled;
pub mod stalled_queue;

use std::{cmp::Reverse, sync::Arc};

use raftq_api::{PoolView, near};
use raftq_core::{
    State,
    query::jobs::{HeldBy, Listing},
    rows::Trouble,
};
use raftq_raft::{DiskState, LeaderInfo, MemberStatus, Status};
use raftq_types::{
    command::panic_record::Faults,
    ids::{JobId, WallMs},
    job::Status as JobStatus,
    limits::TOKENS_MAX,
    settings::Drain,
};
use serde::Serialize;
use serde_json::Value;

use super::{
    cluster::{self, clock_skew},
    health::stalled_queue::standstill,
    queues::{
        pool_view,
        workers::{trouble, trouble_text},
    },
    read_scope::Sight,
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
const OTHERS_LOOKED_AT: usize = 20;
/// How many queues are checked for missing workers. The longest-waiting queues come first, so a queue without workers
/// is eventually checked.
const QUEUES_LOOKED_AT_MAX: usize = 500;
/// How many queues are listed for each kind of problem. The rest are only counted.
const QUEUES_NAMED_MAX: usize = 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Level {
    /// Jobs are rejected or don't run, or one more failure would cause that.
    Critical,
    /// An operator should investigate.
    Warning,
    Ok,
}

#[derive(Debug, Serialize)]
pub struct Verdict {
    pub level: Level,
    /// A complete sentence that describes the worst problem or reports that all is well.
    pub text: String,
    pub problems: Vec<Problem>,
    /// The members, as in the leader's [`cluster::status`].
    pub members: Vec<Value>,
}

#[derive(Debug, PartialEq, Eq, Serialize)]
pub struct Problem {
    pub level: Level,
    pub code: &'static str,
    /// A whole sentence.
    pub text: String,
    /// The affected member. `queue` and `job` likewise identify an affected queue or job.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub queue: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub job: Option<JobId>,
}

impl Problem {
    fn new(level: Level, code: &'static str, text: String) -> Self {
        Self { level, code, text, node: None, queue: None, job: None }
    }

    fn critical(code: &'static str, text: String) -> Self {
        Self::new(Level::Critical, code, text)
    }

    fn warning(code: &'static str, text: String) -> Self {
        Self::new(Level::Warning, code, text)
    }
}

/// The inputs to the health check other than the state.
#[derive(Debug, Default)]
pub struct Around<'a> {
    pub now: WallMs,
    /// What the reader sees of the queues.
    pub sight: Option<&'a Sight>,
    /// Why this node cannot store command output, if it can't.
    pub no_outputs: Option<String>,
    /// Set if another node is the leader and did not report its status.
    pub unasked: Option<Problem>,
}

pub fn verdict(state: &State, status: &Status, around: Around<'_>) -> Verdict {
    let Around { now, sight, .. } = around;
    let mut problems: Vec<Problem> = around.unasked.into_iter().collect();
    problems.extend(of_cluster(status));
    problems.extend(around.no_outputs.map(|why| of_outputs(status.id, &why)));
    problems.extend(of_queues(state, now, sight));
    problems.sort_by_key(|problem| problem.level);
    let level = problems.first().map_or(Level::Ok, |worst| worst.level);
    let well = || all_well(status, &pool_view(state, None)) + &standstill(state, now, sight).unwrap_or_default();
    let text = problems.first().map_or_else(well, |worst| worst.text.clone());
    Verdict { level, text, problems, members: status.members.iter().map(cluster::member).collect() }
}

/// Returns the problem to report when member reachability cannot be obtained from the leader.
pub fn unknown(leader: &LeaderInfo, why: &str) -> Problem {
    let text = format!("Which members answer is not known: node {} leads, and {why}.", leader.id);
    Problem { node: Some(leader.id), ..Problem::warning("unknown", text) }
}

fn all_well(status: &Status, pool: &PoolView) -> String {
    let leads = status.leader.as_ref().map_or(status.id, |leader| leader.id);
    let members = match status.members.len() {
        1 => "it is the only member".to_owned(),
        2 => "both members answer".to_owned(),
        members => format!("all {members} members answer"),
    };
    let slots = match pool.size {
        0 => String::new(),
        size => format!(", {} of {size} slots are busy", pool.running),
    };
    let advice = if status.members.len() == 2 { " If one member is lost, the cluster stops: add a third." } else { "" };
    format!("All is well. Node {leads} leads, {members}{slots}.{advice}{}", held_level(status).unwrap_or_default())
}

/// Returns a reminder that the feature level is pinned. An operator chose this, so it is not reported as a problem.
fn held_level(status: &Status) -> Option<String> {
    let hold = status.level_hold.as_ref()?;
    let (level, nodes) = (hold.held_back(status.feature_level)?, &hold.nodes);
    let nodes = nodes.iter().map(|id| format!("node {id}")).collect::<Vec<_>>().join(" and ");
    Some(format!(" Feature level {level} is possible, and held back by {nodes}."))
}

fn of_cluster(status: &Status) -> Vec<Problem> {
    let explained = cluster::problem(status);
    if status.leader.is_none() {
        let why = explained.unwrap_or_else(|| "more than half of the members must be up".to_owned());
        return vec![Problem::critical(
            "no_leader",
            format!("No node leads, so no job is accepted or started: {why}."),
        )];
    }
    let mut problems: Vec<Problem> = disks(status).into_iter().collect();
    problems.extend(members(&status.members));
    match (explained, &status.voter_change) {
        (Some(why), _) => problems.push(Problem::critical("cluster", sentence(&why))),
        (None, Some(change)) => problems.push(Problem::warning("members_change", sentence(&change.to_string()))),
        (None, None) => {}
    }
    problems.extend(status.remarks.iter().map(|remark| Problem::warning("setup", sentence(remark))));
    let clocks = clock_skew::problem(status);
    problems.extend(clocks.map(|what| Problem::critical("clocks", format!("Clocks differ: {what}."))));
    problems
}

fn of_outputs(node: u64, why: &str) -> Problem {
    let text = format!("Node {node} keeps only the ends of what commands write: {why}.");
    Problem { node: Some(node), ..Problem::warning("output", text) }
}

fn disks(status: &Status) -> Option<Problem> {
    let (code, what) = match status.space? {
        DiskState::Plenty => return None,
        DiskState::Low => ("disks_low", "nearly full, so new jobs are refused"),
        DiskState::Full => ("disks_full", "full, so jobs can't even be finished"),
    };
    Some(Problem::critical(code, format!("The disks of a majority are {what}.")))
}

fn members(members: &[MemberStatus]) -> Vec<Problem> {
    let voters = members.iter().filter(|member| member.voter);
    let up = voters.clone().filter(|member| member.reachable != Some(false)).count();
    let is_last = up <= voters.count() / 2 + 1;
    let problem = |member: &MemberStatus| {
        let name = format!("Node {} at {}", member.id, member.api);
        let problem = if member.reachable == Some(false) {
            match is_last && member.voter {
                true => Problem::critical(
                    "member_silent",
                    format!("{name} does not answer. If another member fails, no job is accepted or started."),
                ),
                false => Problem::warning("member_silent", format!("{name} does not answer.")),
            }
        } else {
            let lag = member.lag.filter(|lag| *lag > LAG_MAX)?;
            Problem::warning("member_behind", format!("{name} is {lag} entries behind."))
        };
        Some(Problem { node: Some(member.id), ..problem })
    };
    members.iter().filter_map(problem).collect()
}

/// Returns problems with the queues, without revealing queues that the token cannot access.
fn of_queues(state: &State, now: WallMs, sight: Option<&Sight>) -> Vec<Problem> {
    let is_seen = |queue: &str| sight.is_none_or(|sight| sight.reaches(queue));
    let full = full(state.live_count() as u64, state.settings().live_jobs_max);
    let mut problems: Vec<Problem> = closed(state.drain()).into_iter().chain(full).collect();
    if state.is_paused_all() {
        problems.push(Problem::critical("all_paused", "All queues are paused, so no job is started.".to_owned()));
    } else {
        problems.extend(unserved(state, now, is_seen));
        problems.extend(paused(state, is_seen));
    }
    let pool = state.pool();
    // A cluster that has only remote workers has a pool of size 0.
    if !pool.active && pool.size > 0 {
        problems.push(Problem::warning("pool_off", "The built-in workers are switched off.".to_owned()));
    }
    let tokens = state.access().tokens.len();
    if tokens * 100 >= TOKENS_MAX * NEARLY_FULL_PERCENT as usize {
        let text =
            format!("There are {tokens} tokens, and {TOKENS_MAX} are allowed: delete some with `raftq token delete`.");
        problems.push(Problem::warning("tokens", text));
    }
    problems.extend(fails(state.faults(), sight));
    if sight.is_none() {
        problems.extend(troubled(state));
    }
    problems.extend(exec_disabled::of_pool(state).map(|text| Problem::warning("commands", text.to_owned())));
    let failed = state.failed();
    if failed > 0 {
        let text = match failed {
            1 => "1 job failed. Run it again, or discard it.".to_owned(),
            _ => format!("{failed} jobs failed. Run them again, or discard them."),
        };
        problems.push(Problem::warning("buried", text));
    }
    problems
}

/// Reports work that raftq panicked on and postponed. The details are hidden from tokens with limited access.
fn fails(faults: &Faults, sight: Option<&Sight>) -> Option<Problem> {
    let put_off = faults.held();
    let named: Vec<String> = match sight {
        None => put_off.iter().take(QUEUES_NAMED_MAX).map(|(chore, _)| chore.to_string()).collect(),
        Some(_) => Vec::new(),
    };
    let what = match (named.len(), put_off.len()) {
        (_, 0) => return None,
        (0, _) => "a part of its work".to_owned(),
        (all, count) if all == count => named.join(", "),
        (some, count) => format!("{}, and {} more", named.join(", "), count - some),
    };
    let text = format!(
        "raftq itself fails on this, and tries again later: {what}. The log of each node says more; report it."
    );
    Some(Problem::warning("fault", text))
}

/// Reports unhealthy workers.
fn troubled(state: &State) -> Vec<Problem> {
    let troubles = state.workers().iter().filter_map(|(id, worker)| Some((id, trouble(state, id, worker)?)));
    let problem = |(id, trouble): (&Arc<str>, &Trouble)| {
        let text = format!("Worker {id} is in trouble: {}.", trouble_text(trouble));
        Problem::warning("worker_trouble", text)
    };
    troubles.take(QUEUES_NAMED_MAX).map(problem).collect()
}

fn closed(drain: &Drain) -> Option<Problem> {
    let reason = drain.reason.as_ref().map(|reason| format!(": {reason}")).unwrap_or_default();
    let text = || format!("New jobs are refused, because {} has closed the queue{reason}.", drain.by);
    drain.drained.then(|| Problem::critical("closed", text()))
}

/// Reports that the live job limit is reached or nearly reached. New jobs are rejected at the limit.
fn full(live: u64, max: u64) -> Option<Problem> {
    let how = "`raftq policy --live-jobs-max` allows";
    if live >= max {
        let text = format!("New jobs are refused, because {live} have not ended yet, and {how} no more.");
        return Some(Problem::critical("full", text));
    }
    let is_near = live.saturating_mul(100) >= max.saturating_mul(NEARLY_FULL_PERCENT);
    is_near.then(|| Problem::warning("nearly_full", format!("{live} jobs have not ended yet, and {how} {max}.")))
}

/// Reports queues whose jobs are waiting for a worker that does not exist.
fn unserved(state: &State, now: WallMs, is_seen: impl Fn(&str) -> bool) -> Vec<Problem> {
    let open = state.queues().filter(|(name, _)| !state.is_paused(name) && is_seen(name));
    let waiting = open.filter_map(|(name, counts)| {
        let id = *state.ids(Listing { queue: Some(name), status: Some(JobStatus::Queued) }, JobId(0), 1).first()?;
        Some((state.job(id)?.changed_at, id, name, counts[JobStatus::Queued as usize]))
    });
    let mut waiting: Vec<_> = waiting.filter(|(since, ..)| since.0 + UNSERVED_MS < now.0).collect();
    waiting.sort_unstable();
    let has_workers =
        state.pool().active && state.pool().size > 0 || state.workers().values().any(|one| !one.is_pool());
    // `still` holds stalled queues. `odd` holds single jobs with a misspelled queue or excessive resource requests.
    let (mut still, mut odd) = (Vec::new(), Vec::new());
    for (_, id, name, jobs) in waiting.into_iter().take(QUEUES_LOOKED_AT_MAX) {
        let stands = |why: String| (&**name, jobs, format!("{} in queue {name}, but {why}", waits(jobs)));
        match state.held_by(id).into_iter().find(is_unserved) {
            Some(HeldBy::PoolInactive) => {
                still.push(stands("the built-in workers are switched off, and no other worker serves it.".to_owned()));
            }
            Some(HeldBy::NoWorker) => {
                let (_, _, text) = stands(format!("no worker serves it. {}", to_serve(state, name, &is_seen)));
                match jobs == 1 && has_workers {
                    true => odd.push(of_job(id, name, "no_worker", text)),
                    false => still.push((&**name, jobs, text)),
                }
            }
            Some(HeldBy::NoFittingWorker) if jobs > 1 && are_too_large(state, name) => {
                still.push(stands("each needs more than any worker has.".to_owned()));
            }
            Some(HeldBy::NoFittingWorker) => odd.push(too_large(state, id, name)),
            _ => {}
        }
    }
    // The policy buried these jobs immediately, so there is no grace period.
    let buried = state.unserved().filter_map(|id| Some((id, &*state.job(id)?.shape.queue)));
    let buried = buried.filter(|(_, name)| is_seen(name)).take(QUEUES_NAMED_MAX);
    odd.extend(buried.map(|(id, name)| too_large(state, id, name)));
    odd.truncate(QUEUES_NAMED_MAX);
    let mut problems = named(Level::Critical, "no_worker", still, "queues have jobs that no worker serves");
    problems.extend(odd);
    problems
}

fn is_unserved(held: &HeldBy) -> bool {
    matches!(held, HeldBy::PoolInactive | HeldBy::NoWorker | HeldBy::NoFittingWorker)
}

/// Returns whether nothing in this queue can run, judging by its oldest jobs.
fn are_too_large(state: &State, queue: &str) -> bool {
    let waiting = Listing { queue: Some(queue), status: Some(JobStatus::Queued) };
    let oldest = state.ids(waiting, JobId(0), OTHERS_LOOKED_AT);
    oldest.into_iter().all(|id| state.held_by(id).contains(&HeldBy::NoFittingWorker))
}

/// Suggests starting a worker, or a similar queue name in case this one is misspelled.
fn to_serve(state: &State, queue: &str, is_seen: impl Fn(&str) -> bool) -> String {
    let served: Vec<&str> = state.pool().queues.iter().map(|name| &**name).filter(|name| is_seen(name)).collect();
    let meant = near(queue, &served).map_or_else(|| ".".to_owned(), |name| format!(", or is queue {name} meant?"));
    format!("Start one: `raftq worker --queue {queue}`{meant}")
}

fn of_job(id: JobId, queue: &str, code: &'static str, text: String) -> Problem {
    Problem { queue: Some(queue.to_owned()), job: Some(id), ..Problem::warning(code, text) }
}

/// Reports a single oversized job in a queue that otherwise keeps running.
fn too_large(state: &State, id: JobId, queue: &str) -> Problem {
    let lacks = state.shortfalls(id).first().map(ToString::to_string);
    let lacks = lacks.as_deref().and_then(|text| text.strip_prefix("it ")).unwrap_or("needs more than any worker has");
    let text = format!("Job {id} {lacks}. Lower its needs, cancel it, or start a larger worker.");
    of_job(id, queue, "job_too_large", text)
}

fn paused(state: &State, is_seen: impl Fn(&str) -> bool) -> Vec<Problem> {
    let found = state.paused().filter(|name| is_seen(name)).map(|name| match state.ready_count(name) {
        0 => (&**name, 0, format!("Queue {name} is paused.")),
        jobs => (&**name, jobs, format!("Queue {name} is paused, and {} in it.", waits(jobs))),
    });
    named(Level::Warning, "queue_paused", found.collect(), "queues are paused")
}

/// Returns one problem per queue, with the most waiting jobs first. Queues beyond the limit are only counted.
fn named(level: Level, code: &'static str, mut queues: Vec<(&str, usize, String)>, what: &str) -> Vec<Problem> {
    queues.sort_by_key(|(_, jobs, _)| Reverse(*jobs));
    // List a single extra queue too, because that takes no more space than counting it.
    let count = if queues.len() == QUEUES_NAMED_MAX + 1 { queues.len() } else { QUEUES_NAMED_MAX };
    let others = queues.len().saturating_sub(count);
    let each = queues.into_iter().take(count);
    let each = each.map(|(name, _, text)| Problem { queue: Some(name.to_owned()), ..Problem::new(level, code, text) });
    let rest = (others > 0).then(|| Problem::new(level, code, format!("{others} more {what}.")));
    each.chain(rest).collect()
}

/// `1 job waits` or `2 jobs wait`.
fn waits(jobs: usize) -> String {
    if jobs == 1 { "1 job waits".to_owned() } else { format!("{jobs} jobs wait") }
}

/// Capitalizes and punctuates an explanation.
fn sentence(explanation: &str) -> String {
    let mut letters = explanation.chars();
    let first = letters.next().map(|letter| letter.to_uppercase().to_string()).unwrap_or_default();
    format!("{first}{}.", letters.as_str().trim_end_matches('.'))
}

#[cfg(test)]
mod tests {
    use raftq_raft::{MemberStatus, Role};
    use raftq_types::command::{Command, PoolChange};
    use serde_json::json;

    use super::*;
    use crate::views::testing::{Queue, sight_of_reader};

    /// Returns the status of the leader of a single-member cluster.
    fn alone() -> Status {
        let leader = LeaderInfo { id: 1, api: "n1:7401".to_owned() };
        let member = MemberStatus { id: 1, voter: true, reachable: Some(true), ..MemberStatus::default() };
        Status { id: 1, role: Role::Leader, leader: Some(leader), members: vec![member], ..Status::default() }
    }

    fn health(queue: &Queue) -> Verdict {
        verdict(queue.state(), &alone(), Around::default())
    }

    fn codes(verdict: &Verdict) -> Vec<&'static str> {
        verdict.problems.iter().map(|problem| problem.code).collect()
    }

    #[test]
    fn worst_comes_first_and_says_where_it_is() {
        let mut queue = Queue::default();
        let well = health(&queue);
        assert_eq!((well.level, &*well.problems), (Level::Ok, &[][..]));
        assert_eq!(well.text, "All is well. Node 1 leads, it is the only member.");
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
        assert_eq!(ill.problems[2].text, "1 job failed. Run it again, or discard it.");
        assert_eq!(ill.level, Level::Critical);
        assert_eq!(ill.text, "New jobs are refused, because test has closed the queue: the disks move.");
        assert_eq!((ill.problems[1].queue.as_deref(), ill.problems[1].level), (Some("mail"), Level::Warning));
    }

    #[test]
    fn job_that_the_policy_buried_is_too_large_and_has_not_failed() {
        let mut queue = Queue::default();
        queue.register("small", &json!({ "ttl_ms": 60_000, "resources": { "cores": 2, "ram_mb": 1000 } }));
        queue.set_policy(&json!({ "bury_impossible": true }));
        let id = queue.submit(json!({ "kind": "x", "queue": "q", "needs": { "cores": 64 } }));
        assert_eq!(queue.state().job(id).map(|job| job.status()), Some(JobStatus::Buried));
        let told = health(&queue);
        assert_eq!((codes(&told), told.problems[0].job), (vec!["job_too_large"], Some(id)));
        assert!(told.text.contains("needs 64 cores; the largest worker has 2"), "{}", told.text);
    }

    #[test]
    fn too_many_live_jobs_are_told_before_they_are_refused() {
        let mut queue = Queue::default();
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
    fn queue_without_workers_is_compared_with_those_in_reach() {
        let mut queue = Queue::default();
        let queues = Some(vec!["build".into()]);
        queue.apply(Command::Pool(PoolChange { active: Some(true), size: Some(1), queues }));
        queue.submit(json!({ "shell": "true", "queue": "buil" }));
        for (reach, is_named) in [("buil*", true), ("buil", false)] {
            let sight = sight_of_reader(reach);
            let around = Around { now: WallMs(u64::MAX), sight: Some(&sight), ..Around::default() };
            let told = verdict(queue.state(), &alone(), around);
            let problem = told.problems.iter().find(|problem| problem.code == "no_worker").expect("nobody serves it");
            assert_eq!(problem.text.contains("or is queue `build` meant?"), is_named, "{reach}: {}", problem.text);
        }
    }
}

//! Finds the jobs that no known worker claims. Each kind is checked, because a queue can serve one function while the
//! workers of another are gone.

use std::collections::{BTreeMap, BTreeSet};

use raftq_api::{
    HealthLevel, HealthProblemView, function_name, is_python_kind, near, spec::exec_args::format_command_line,
};
use raftq_core::{State, query::wait_reasons::WaitReason};
use raftq_types::{
    ids::WallMs,
    job::{Job, KIND_SLEEP, is_command},
};

/// How long a job can wait without a known worker before that is a problem. By then, restarted workers are back, and
/// workers that never register have claimed the job.
pub const UNSERVED_MS: u64 = 60_000;
const KINDS_PER_QUEUE_MAX: usize = 1_000;
/// How many kinds are checked in total. The longest-waiting kinds come first, so a kind without workers is eventually
/// checked.
const KINDS_CHECKED_MAX: usize = 1_000;
/// How many functions a problem names. The rest are only counted.
const FUNCTIONS_NAMED_MAX: usize = 3;

/// Returns the number of waiting jobs and the problem, for each queue's functions and for its other jobs.
pub fn unserved_jobs(
    state: &State,
    now: WallMs,
    is_visible: &impl Fn(&str) -> bool,
) -> Vec<(usize, HealthProblemView)> {
    // A worker does not have to register, so its leases also show what it serves.
    let mut served = BTreeSet::new();
    for worker in state.unregistered_holders().into_iter().filter(|worker| !state.is_silent_holder(worker)) {
        served.extend(state.leased_jobs(worker).map(|job| (&*job.shape.queue, kind_of(job))));
    }

    let mut groups: BTreeMap<(&str, bool), Vec<&Job>> = BTreeMap::new();
    for job in overdue_jobs(state, now, is_visible) {
        let is_served = served.contains(&(&*job.shape.queue, kind_of(job)));
        if !is_served && state.wait_reasons(job.id).contains(&WaitReason::NoWorker) {
            groups.entry((&job.shape.queue, function_name(kind_of(job)).is_some())).or_default().push(job);
        }
    }
    groups.values().map(|examples| describe(state, examples, is_visible)).collect()
}

/// Returns a job of each queue and kind that has been ready for [`UNSERVED_MS`], longest wait first.
pub fn overdue_jobs<'a>(state: &'a State, now: WallMs, is_visible: &impl Fn(&str) -> bool) -> Vec<&'a Job> {
    let open = state.queues().map(|(name, _)| name).filter(|name| !state.is_paused(name) && is_visible(name));
    let ready = open.flat_map(|name| state.ready_job_per_kind(name).take(KINDS_PER_QUEUE_MAX));

    let mut waiting: Vec<&Job> = ready.filter(|job| job.changed_at.0 + UNSERVED_MS < now.0).collect();
    waiting.sort_unstable_by_key(|job| (job.changed_at, job.id));
    waiting.truncate(KINDS_CHECKED_MAX);
    waiting
}

/// `1 job is waiting` or `2 jobs are waiting`.
pub fn format_waiting_count(jobs: usize) -> String {
    if jobs == 1 { "1 job is waiting".to_owned() } else { format!("{jobs} jobs are waiting") }
}

/// `examples` has one job of each kind, oldest first.
fn describe(state: &State, examples: &[&Job], is_visible: &impl Fn(&str) -> bool) -> (usize, HealthProblemView) {
    let oldest = examples[0];
    let queue = &*oldest.shape.queue;
    let jobs: usize = examples.iter().map(|job| state.ready_count_of_kind(queue, kind_of(job))).sum();

    let functions: BTreeMap<&str, &str> =
        examples.iter().filter_map(|job| Some((kind_of(job), function_name(kind_of(job))?))).collect();
    let cause = if functions.is_empty() {
        "no worker serves it".to_owned()
    } else {
        format!("no worker runs {}", list_functions(&functions.values().copied().collect::<Vec<_>>()))
    };
    let text =
        format!("{} in queue {queue}, but {cause}. {}", format_waiting_count(jobs), hint(state, oldest, is_visible));

    // A single job in a working cluster is probably a typo, and not an outage.
    let is_outlier = jobs == 1 && (state.is_pool_on() || state.workers().values().any(|worker| !worker.is_pool()));
    let level = if is_outlier { HealthLevel::Warning } else { HealthLevel::Critical };
    let problem = HealthProblemView {
        queue: Some(queue.to_owned()),
        job: is_outlier.then_some(oldest.id),
        kinds: functions.into_keys().map(str::to_owned).collect(),
        ..HealthProblemView::new(level, "no_worker", text)
    };
    (jobs, problem)
}

fn list_functions(names: &[&str]) -> String {
    match names {
        [others @ .., last] if !others.is_empty() && names.len() <= FUNCTIONS_NAMED_MAX + 1 => {
            format!("{} or {last}", others.join(", "))
        }
        _ if names.len() > FUNCTIONS_NAMED_MAX => {
            format!(
                "{} or {} more functions",
                names[..FUNCTIONS_NAMED_MAX].join(", "),
                names.len() - FUNCTIONS_NAMED_MAX
            )
        }
        _ => names.concat(),
    }
}

/// Says which worker to start, and suggests a similar queue that runs this kind, in case the name is misspelled.
fn hint(state: &State, job: &Job, is_visible: &impl Fn(&str) -> bool) -> String {
    let queue = &*job.shape.queue;
    let kind = kind_of(job);
    let declared = state.workers().values().filter_map(|worker| worker.more.claims.as_deref());
    let mut served: BTreeSet<&str> = declared
        .filter(|claims| claims.accepts_kind(kind))
        .flat_map(|claims| &claims.queues)
        .map(|name| &**name)
        .collect();

    let advice = if is_command(kind) || kind == KIND_SLEEP {
        served.extend(state.pool().queues.iter().map(|name| &**name));
        format!("Start a worker: `raftq worker --queue {}`.", format_command_line([queue]))
    } else if is_python_kind(kind) {
        "Start a worker for the module of its functions: `raftq-python worker MODULE`.".to_owned()
    } else {
        "Start the application's worker for this queue, or cancel the jobs.".to_owned()
    };

    let served: Vec<&str> = served.into_iter().filter(|name| *name != queue && is_visible(name)).collect();
    advice + &near(queue, &served).map_or_default(|name| format!(" Did you mean queue {name}?"))
}

fn kind_of(job: &Job) -> &str {
    &job.current_op().kind
}

#[cfg(test)]
mod tests {
    use raftq_api::Field;
    use serde_json::json;

    use super::*;
    use crate::views::testing::TestQueue;

    fn problems(queue: &TestQueue) -> Vec<HealthProblemView> {
        unserved_jobs(queue.state(), WallMs(u64::MAX), &|_| true).into_iter().map(|(_, problem)| problem).collect()
    }

    #[test]
    fn function_without_worker_is_named_although_its_queue_is_served() {
        let mut queue = TestQueue::default();
        let job = |kind: &str| json!({ "kind": kind, "queue": "media" });
        let ids = queue.submit_all(&["resize", "digest", "digest", "zip"].map(job));
        queue.register("a", &json!({ "queues": ["media"], "kinds": ["resize"] }));
        queue.register("b", &json!({ "queues": ["mail"], "kinds": ["digest", "zip"] }));

        let found = problems(&queue);
        let text = "3 jobs are waiting in queue media, but no worker runs digest or zip. Start the application's worker \
                    for this queue, or cancel the jobs.";
        assert_eq!(found.len(), 1);
        assert_eq!(found[0].level, HealthLevel::Critical);
        assert_eq!(&*found[0].text, text);
        assert_eq!(found[0].kinds, ["digest", "zip"]);
        let reasons = queue.job(ids[1], &[Field::WaitReasons]).wait_reasons;
        assert_eq!(reasons[0].message, "no known worker serves digest in queue media");

        queue.register("b", &json!({ "queues": ["media"] }));
        assert!(problems(&queue).is_empty(), "a worker without kinds claims every kind");
    }

    #[test]
    fn hint_fits_the_kind_and_suggests_a_queue_that_runs_it() {
        let mut queue = TestQueue::default();
        queue.register("w", &json!({ "queues": ["mail"], "kinds": ["python:app:send"] }));
        queue.submit(json!({ "kind": "python:app:send", "queue": "mial" }));
        queue.submit(json!({ "shell": "true", "queue": "mial" }));

        let found = problems(&queue);

        assert!(found.iter().all(|problem| problem.level == HealthLevel::Warning));
        assert!(found[0].text.ends_with("no worker serves it. Start a worker: `raftq worker --queue mial`."));
        assert!(found[1].text.contains("no worker runs app:send."), "{}", found[1].text);
        assert!(
            found[1].text.ends_with("`raftq-python worker MODULE`. Did you mean queue `mail`?"),
            "{}",
            found[1].text
        );
    }

    #[test]
    fn worker_without_declaration_is_assumed_to_run_any_function() {
        let mut queue = TestQueue::default();
        queue.submit(json!({ "kind": "digest" }));
        queue.register("old", &json!({ "kind": "typescript" }));
        assert!(problems(&queue).is_empty());
    }

    #[test]
    fn backlog_of_a_busy_unregistered_worker_is_served() {
        let mut queue = TestQueue::default();
        queue.submit_all(&["digest", "digest", "zip"].map(|kind| json!({ "kind": kind })));

        queue.claim(&json!({ "worker": { "id": "w" }, "queues": ["default"], "start": true }));

        assert_eq!(problems(&queue)[0].kinds, ["zip"]);
    }
}

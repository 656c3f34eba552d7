use raftq_api::{WaitCause, last_line};
use raftq_core::query::wait_reasons::WaitReason;
use raftq_types::{
    command::{CancelHow, Claim, ClaimTarget, Command, PoolChange},
    ids::JobId,
};
use serde_json::json;

use super::*;
use crate::views::testing::{TestQueue, reader_scope};

fn explain(queue: &TestQueue, id: JobId, redaction: &Redaction) -> WhyResponse {
    let mut parts = queue.job(id, &[Field::WaitReasons]);
    let context = WhyContext::collect(queue, &parts.job, redaction);
    serde_json::from_value(explain_job(queue.rows(), &mut parts, context, redaction)).expect("a valid response")
}

/// Returns the explanation of a job as an unrestricted reader sees it.
fn explain_lines(queue: &TestQueue, id: JobId) -> Vec<String> {
    explain(queue, id, &Redaction::default()).explanation
}

fn causes(queue: &TestQueue, id: JobId) -> Vec<WaitCause> {
    explain(queue, id, &Redaction::default()).wait_reasons.into_iter().map(|reason| reason.cause).collect()
}

fn claim(queue: &mut TestQueue) -> Option<raftq_types::applied::ClaimGrant> {
    queue.claim(&json!({ "worker": { "id": "w" }, "queues": ["default"], "start": true })).pop()
}

#[test]
fn jobs_ahead_in_queue_are_counted() {
    let mut queue = TestQueue::default();
    let spec = json!({ "kind": "x", "queue": "q" });
    queue.submit_all(&vec![spec.clone(); 40]);
    let last = queue.submit(spec.clone());
    let urgent = queue.submit(json!({ "kind": "y", "queue": "q", "priority": "high" }));
    let lone = queue.submit(json!({ "kind": "x", "queue": "other" }));

    for (id, first) in [(last, "41 jobs are ahead in the queue"), (JobId(2), "2 jobs are ahead in the queue")] {
        assert!(explain_lines(&queue, id).contains(&first.to_owned()), "{:?}", explain_lines(&queue, id));
    }
    for id in [urgent, lone] {
        assert!(!explain_lines(&queue, id).iter().any(|text| text.contains("ahead")), "{id}");
    }

    queue.submit_all(&vec![spec.clone(); 1000]);
    let last = queue.submit(spec);
    assert!(explain_lines(&queue, last).contains(&"at least 1000 jobs are ahead in the queue".to_owned()));
}

#[test]
fn prefetched_job_is_not_reported_as_running() {
    let mut queue = TestQueue::default();
    let job = queue.submit(json!({ "kind": "x" }));
    let wanted = ClaimTarget::Ahead { queues: vec!["default".into()], slots: 0 };

    queue.apply(Command::Claim(Claim { pool: true, start: true, ..Claim::of("pool-1", wanted) }));
    assert_eq!(explain_lines(&queue, job), ["the worker starts the job as soon as a slot is free"]);
    assert_eq!(queue.job(job, &[]).job.current_op().run_started_at(), None);

    let pool = |size| Command::Pool(PoolChange { size: Some(size), ..PoolChange::default() });
    let taken = [0, 1].map(|size| {
        queue.apply(pool(size));
        queue.state().pool_slots_taken()
    });
    assert_eq!(taken, [0, 1], "it may have started where there is a slot");
}

#[test]
fn busy_slots_are_counted() {
    let mut queue = TestQueue::default();
    queue.register("w", &json!({ "slots": 2, "ttl_ms": 60_000, "metadata": { "queues": ["default"] } }));
    let jobs = queue.submit_all(&vec![json!({ "kind": "x" }); 3]);
    for expected in ["2 jobs are ahead in the queue", "1 job is ahead in the queue", "all 2 slots are busy"] {
        assert_eq!(explain_lines(&queue, jobs[2]), [expected]);
        claim(&mut queue);
    }
}

#[test]
fn unsatisfiable_resource_request_is_reported() {
    let mut queue = TestQueue::default();
    let worker = |cores: u32| json!({ "ttl_ms": 60_000, "resources": { "cores": cores, "ram_mb": 1000 } });
    queue.register("small", &worker(2));
    queue.register("large", &worker(4));
    let id = queue.submit(json!({ "kind": "x", "queue": "q", "needs": { "cores": 64, "ram_mb": 500 } }));
    assert_eq!(
        explain_lines(&queue, id),
        ["no active worker has the requested resources", "it needs 64 cores; the largest worker has 4"]
    );

    let behind = queue.submit(json!({ "kind": "x", "queue": "q" }));
    let general = "ready to run when a worker claims the job";
    assert_eq!(explain_lines(&queue, behind), [general]);

    queue.set_policy(&json!({ "bury_impossible": true }));
    let suspended = queue.submit(json!({ "kind": "x", "queue": "q", "needs": { "cores": 65 } }));
    let not_run = "no known worker has the requested resources";
    assert_eq!(explain_lines(&queue, suspended)[..2], [not_run, "it needs 65 cores; the largest worker has 4"]);
}

#[test]
fn finished_job_reports_outcome_and_hint() {
    let mut queue = TestQueue::default();
    let failure = json!({ "outcome": "failure", "fail_reason": "exit_nonzero", "exit_code": 3, "retryable": false,
                          "stderr": "reading\nno such table: t\n" });
    let success = json!({ "outcome": "success", "exit_code": 0 });
    let failed = [
        "the last attempt failed: exit code 3",
        "last line of stderr: no such table: t",
        "see the output with `raftq logs ID`",
    ];
    let retry = "retry the job with `raftq retry ID`";

    for (on_failure, report, expected) in [
        ("bury", &failure, [&failed[..], &[retry]].concat()),
        ("error", &failure, [&failed[..], &[retry]].concat()),
        ("bury", &success, vec!["the last attempt succeeded"]),
    ] {
        let id = queue.submit(json!({ "kind": "x", "on_failure": on_failure }));
        let claimed = claim(&mut queue).unwrap();
        queue.finish(&claimed, report);
        let expected: Vec<String> = expected.iter().map(|text| text.replace("ID", &id.to_string())).collect();
        assert_eq!(explain_lines(&queue, id), expected);
    }

    let reason = || Some("not before Monday".into());
    let hold = |id| Command::Hold { ids: vec![id], reason: reason() };
    let cancel = |id| Command::Cancel { ids: vec![id], how: CancelHow::Waiting, reason: reason() };
    for (command, last) in
        [(&hold as &dyn Fn(JobId) -> Command, "lift the hold with `raftq unhold ID`"), (&cancel, retry)]
    {
        let id = queue.submit(json!({ "kind": "x", "reason": "for the report" }));
        queue.apply(command(id));
        assert_eq!(
            *explain_lines(&queue, id).last_chunk().expect("a reason and a hint"),
            ["reason (test): not before Monday".to_owned(), last.replace("ID", &id.to_string())]
        );
    }
}

#[test]
fn retried_job_reports_previous_failure() {
    let mut queue = TestQueue::default();
    let id = queue.submit(json!({ "kind": "x", "retries": 1 }));
    let claimed = claim(&mut queue).unwrap();
    let report =
        json!({ "outcome": "failure", "fail_reason": "exit_nonzero", "exit_code": 3, "stderr": "no such table: t\n" });
    queue.finish(&claimed, &report);

    let sentences = explain_lines(&queue, id);
    let failed = "the last attempt failed: exit code 3";
    assert_eq!(sentences[1..3], [failed, "last line of stderr: no such table: t"], "{sentences:?}");
}

#[test]
fn batch_system_status_from_runners_is_included() {
    let mut queue = TestQueue::default();
    let entry = json!({ "slots": 0, "ttl_ms": 60_000, "metadata": { "queues": ["etl"], "runners": "slurm: full" } });
    queue.register("runners", &entry);
    let served = queue.submit(json!({ "kind": "x", "queue": "etl" }));
    let other = queue.submit(json!({ "kind": "x" }));
    assert_eq!(explain_lines(&queue, served), ["batch system: slurm: full"]);
    assert!(!explain_lines(&queue, other).concat().contains("slurm"));
}

#[test]
fn last_line_skips_blank_lines() {
    assert_eq!(last_line("one\ntwo \n\n  \n"), Some("two"));
    assert_eq!(last_line("\n"), None);
}

#[test]
fn function_worker_does_not_count_for_commands() {
    let mut queue = TestQueue::default();
    let command = queue.submit(json!({ "shell": "true", "queue": "far" }));
    let call = queue.submit(json!({ "kind": "mail" }));
    let reasons = |queue: &TestQueue| [command, call].map(|id| queue.state().wait_reasons(id));
    assert_eq!(reasons(&queue), [[WaitReason::NoWorker], [WaitReason::NoWorker]]);
    queue.register("w", &json!({ "kind": "python", "metadata": { "queues": ["default"], "kinds": ["mail"] } }));
    assert_eq!(reasons(&queue), [vec![WaitReason::NoWorker], vec![]]);
}

/// Memory is learned in steps of 100 MB, and this worker has 250 MB.
#[test]
fn second_job_of_group_fits_same_worker_as_first() {
    let mut queue = TestQueue::default();
    queue.register("w", &json!({ "resources": { "ram_mb": 250, "time_s": 1200 } }));
    for _ in 0..2 {
        let job = queue.submit(json!({ "kind": "x", "resource_group": "g" }));
        assert_eq!(queue.state().wait_reasons(job), []);
        let claimed = claim(&mut queue).unwrap();
        queue.finish(&claimed, &json!({ "outcome": "success", "peak_ram_mb": 220, "wall_ms": 1000 }));
    }
    queue.register("large", &json!({ "resources": { "ram_mb": 4000, "time_s": 7200 } }));

    let job = queue.submit(json!({ "kind": "x", "resource_group": "g" }));
    let needs = queue.job(job, &[]).needs;

    assert_eq!(needs.ram_mb, 300);
    assert_eq!(needs.time_s, 1);
}

#[test]
fn why_in_pipeline_reports_failed_root_first() {
    let mut queue = TestQueue::default();
    let waiting = queue.submit(json!({ "kind": "x", "queue": "other" }));
    let failed = queue.submit(json!({ "kind": "x", "groups": ["extract"] }));
    let claimed = claim(&mut queue).unwrap();
    queue.finish(&claimed, &json!({ "outcome": "failure", "fail_reason": "exit_nonzero", "retryable": false }));

    let load = queue.submit(json!({ "kind": "x", "depends": [["group:extract"]] }));
    let clean = queue.submit(json!({ "kind": "x", "depends": [[failed, ["success"]], [waiting, ["success"]]] }));
    let report = queue.submit(json!({ "kind": "x", "depends": [[load], [clean]] }));

    let roots = |id| explain(&queue, id, &Redaction::default()).root_causes;
    let ids = |id| roots(id).iter().map(|root| JobId(root.id)).collect::<Vec<_>>();
    assert_eq!([ids(report), ids(load), ids(failed)], [vec![failed, waiting], vec![failed], vec![]]);
    assert_eq!(roots(report)[0].wait_reasons[0].cause, WaitCause::Failed);
}

#[test]
fn why_with_scoped_token_stops_at_hidden_dependency() {
    let mut queue = TestQueue::default();
    let root = queue.submit(json!({ "kind": "x" }));
    let hidden = queue.submit(json!({ "kind": "x", "queue": "prod", "depends": [[root]] }));
    let middle = queue.submit(json!({ "kind": "x", "depends": [[hidden]] }));
    let last = queue.submit(json!({ "kind": "x", "depends": [[middle]] }));

    let scoped = Redaction { scope: Some(reader_scope("default")), ..Redaction::default() };
    let roots = explain(&queue, last, &scoped).root_causes;

    assert_eq!(roots.iter().map(|root| JobId(root.id)).collect::<Vec<_>>(), [middle]);
    assert_eq!(roots[0].wait_reasons, [WaitCause::HiddenDependency.into()]);
}

#[test]
fn why_with_used_rate_reports_rate_limit() {
    let mut queue = TestQueue::default();
    let jobs = queue.submit_all(&vec![json!({ "kind": "x", "limits": ["smtp:1/h"] }); 2]);
    claim(&mut queue).unwrap();
    let causes = causes(&queue, jobs[1]);
    let is_limited = |cause: &WaitCause| matches!(cause, WaitCause::RateLimited { limit, .. } if limit == "smtp");
    assert!(causes.iter().any(is_limited), "{causes:?}");
}

#[test]
fn why_names_a_reservation_for_another_job_and_paused_gpus() {
    let mut queue = TestQueue::default();
    let offer =
        |free: [u32; 2]| json!({ "worker": { "id": "w" }, "queues": ["default"], "named_resources": { "gpu": free } });
    queue.register("w", &json!({ "ttl_ms": 60_000, "named_resources": { "gpu": [1, 1] }, "gpu_ids": ["0", "1"] }));
    let job = |gpus: u32, priority: i32| json!({ "kind": "x", "resources": { "gpu": gpus }, "priority": priority });

    queue.submit(job(1, 0));
    assert_eq!(queue.claim(&offer([1, 1])).len(), 1);

    let urgent = queue.submit(job(2, -1));
    let small = queue.submit(job(1, 0));
    assert_eq!(queue.claim(&offer([0, 1])).len(), 0);
    assert!(causes(&queue, small).contains(&WaitCause::ResourcesBusy { resources: vec!["gpu".into()] }));

    queue.apply(Command::PauseDevices { worker: "w".into(), gpus: vec!["1".into()], paused: true });
    assert!(causes(&queue, urgent).contains(&WaitCause::WorkerPaused));
}

#[test]
fn why_with_gpu_in_use_differs_from_missing_gpu() {
    let mut queue = TestQueue::default();
    queue.register("w", &json!({ "ttl_ms": 60_000, "named_resources": { "gpu": [1] } }));
    let jobs = queue.submit_all(&[1, 1, 2].map(|gpus| json!({ "kind": "x", "resources": { "gpu": gpus } })));

    let request = json!({ "worker": { "id": "w" }, "queues": ["default"], "named_resources": { "gpu": [1] } });
    assert_eq!(queue.claim(&request).len(), 1);

    assert_eq!(causes(&queue, jobs[1]), [WaitCause::ResourcesBusy { resources: vec!["gpu".into()] }]);
    let missing = WaitCause::InsufficientResource { resource: "gpu".into() };
    assert_eq!(causes(&queue, jobs[2]), [WaitCause::NoFittingWorker, missing]);
}

#[test]
fn why_in_fair_queue_reports_tenant_turn() {
    let mut queue = TestQueue::default();
    queue.apply(Command::Fair { queue: "default".into(), fair: true });
    let job = queue.submit_all(&vec![json!({ "kind": "x", "tenant": "acme" }); 2])[1];
    assert!(causes(&queue, job).contains(&WaitCause::TenantTurn { tenant: Some("acme".into()) }));
}

#[test]
fn why_after_too_many_failures_reports_max_fails() {
    let mut queue = TestQueue::default();
    let jobs = queue.submit_all(&vec![json!({ "kind": "x", "groups": ["sweep"], "max_fails": 1 }); 2]);
    let claimed = claim(&mut queue).unwrap();
    queue.finish(&claimed, &json!({ "outcome": "failure", "fail_reason": "exit_nonzero", "retryable": false }));
    assert_eq!(causes(&queue, jobs[1]), [WaitCause::OnHold, WaitCause::MaxFails { max_fails: 1 }]);
}

#[test]
fn explanation_of_failure_is_plain_text_with_retry_hint() {
    let mut queue = TestQueue::default();
    let id = queue.submit(json!({ "kind": "x" }));
    let claimed = claim(&mut queue).unwrap();
    let report = json!({ "outcome": "failure", "fail_reason": "exit_nonzero", "exit_code": 3, "retryable": false,
                         "stderr": "\u{1b}[31mno such table\u{1b}[0m\n::raftq progress 1\n" });
    queue.finish(&claimed, &report);
    let expected = [
        "the last attempt failed: exit code 3",
        "last line of stderr: no such table",
        "see the output with `raftq logs 1`",
        "retry the job with `raftq retry 1`",
    ];
    let response = explain(&queue, id, &Redaction::default());
    assert_eq!(response.explanation, expected);
    assert_eq!(response.why, expected);
}

#[test]
fn explanation_of_replaced_failure_names_the_successor() {
    let mut queue = TestQueue::default();
    let spec = json!({ "kind": "x", "unique": "index", "on_conflict": "replace" });
    let failed = queue.submit(spec.clone());
    let claimed = claim(&mut queue).unwrap();
    queue.finish(&claimed, &json!({ "outcome": "failure", "fail_reason": "exit_nonzero", "retryable": false }));

    queue.submit(spec);

    let mut response = explain(&queue, failed, &Redaction::default());
    let next_step = response.explanation.pop().expect("a next step");
    assert_eq!(next_step, "job 2 has replaced this job, so cancel this job with `raftq cancel 1`");
}

#[test]
fn explanation_of_canceled_dependent_says_to_retry_the_dependency_first() {
    let mut queue = TestQueue::default();
    let dependency = queue.submit(json!({ "kind": "x" }));
    let dependent = queue.submit(json!({ "kind": "x", "depends": [[dependency, ["success"]]] }));
    queue.apply(Command::Cancel { ids: vec![dependency], how: CancelHow::Kill, reason: None });
    let next_step = |id| explain(&queue, id, &Redaction::default()).explanation.pop().expect("a next step");
    assert_eq!(next_step(dependency), "retry the job with `raftq retry 1`");
    assert_eq!(next_step(dependent), "retry the dependency first, and then retry the job with `raftq retry 2`");
}

#[test]
fn explain_beyond_search_limit_says_that_it_is_partial() {
    let mut queue = TestQueue::default();
    queue.submit(json!({ "sleep": 1, "groups": ["g"] }));
    let waiters = queue.submit_all(&vec![json!({ "sleep": 1, "depends": [["group:g", []]] }); 21]);

    for (count, is_partial) in [(20, false), (21, true)] {
        let depends: Vec<_> = waiters[..count].iter().map(|id| json!([id, []])).collect();
        let id = queue.submit(json!({ "sleep": 1, "depends": depends }));
        let lines = explain(&queue, id, &Redaction::default()).explanation;
        assert_eq!(lines.iter().any(|line| line == PARTIAL_SEARCH), is_partial, "{lines:?}");
    }
}

#[test]
fn explain_beyond_suspended_limit_says_that_it_is_partial() {
    let mut queue = TestQueue::default();
    let member = queue.submit(json!({ "sleep": 1, "groups": ["g"] }));
    let waiter = queue.submit(json!({ "sleep": 1, "depends": [["group:g", []]] }));
    let batch = vec![json!({ "kind": "x" }); 500];
    let unrelated: Vec<JobId> = (0..20).flat_map(|_| queue.submit_all(&batch)).collect();

    for (ids, is_partial) in [(unrelated, false), (vec![member], true)] {
        // One entry's budget does not cover all jobs.
        for chunk in ids.chunks(500) {
            queue.apply(Command::Hold { ids: chunk.to_vec(), reason: None });
        }
        let lines = explain(&queue, waiter, &Redaction::default()).explanation;
        assert_eq!(lines.iter().any(|line| line == PARTIAL_SEARCH), is_partial, "{lines:?}");
    }
}

#[test]
fn full_limit_names_its_holders_only_to_readers_who_can_see_them() {
    for (max, expected) in [
        (1, "job 1 holds limit group db"),
        (2, "jobs 1, 2 hold limit group db"),
        (5, "jobs 1, 2, 3 and 2 more hold limit group db"),
    ] {
        let mut queue = TestQueue::default();
        for _ in 0..max {
            queue.submit(json!({ "kind": "x", "limits": [format!("db:{max}")] }));
            claim(&mut queue).expect("the group has room");
        }
        let waiting = queue.submit(json!({ "kind": "x", "queue": "mail", "limits": ["db"] }));

        let lines = explain(&queue, waiting, &Redaction::default()).explanation;
        assert_eq!(lines.last().unwrap(), expected);

        let restricted = Redaction { scope: Some(reader_scope("mail")), ..Redaction::default() };
        assert_eq!(explain(&queue, waiting, &restricted).explanation, lines[..lines.len() - 1]);
    }
}

"""Claiming jobs and reporting their outcomes."""

import pytest

from runner.markers import command_worker, every_worker, function_workers
from runner.messages import Request, Response, api_error, has_grant
from runner.polling import until
from runner.scenario import Scenario

KINDS = {"echo", "fail", "crash", "snooze", "hold", "report", "block", "exit", "workflow"}


def reject_lease_calls(scenario: Scenario, field: str) -> None:
    """Rejects each lease call that has this field. The scenario must have a single job."""

    def reject(request: Request, _forward: object) -> Response:
        rejected = {"ok": False, "error": api_error("too_large", {"field": field})}
        accepted = {"ok": True, "cancel": "none", "lease_ms": 3_600_000}
        return Response.of({"results": [rejected if call.get(field) else accepted for call in request.lease_calls()], "jobs": []})

    scenario.proxy.intercept(lambda request: any(call.get(field) for call in request.lease_calls()), reject)


def test_worker_claims_only_its_kinds(scenario: Scenario) -> None:
    foreign = scenario.enqueue("unknown")
    known = scenario.enqueue()
    scenario.worker()
    assert scenario.finished_job(known)["status"] == "success"
    assert scenario.job(foreign)["status"] == "queued"
    assert scenario.job(foreign)["attempts"] == 0
    assert all(set(request.claim["kinds"]) == KINDS for request in scenario.proxy.requests() if request.claim)


@function_workers
def test_worker_with_backlog_never_exceeds_slots(scenario: Scenario) -> None:
    # The `echo` jobs free their slots, which the worker must refill exactly once.
    quick = scenario.enqueue_all([scenario.spec()] * 10)
    held = scenario.enqueue_all([scenario.spec("hold", scenario.held_args())] * 8)

    worker = scenario.worker(slots=3)
    worker.wait_for_events("started", len(quick) + 3)

    assert {scenario.finished_job(job)["status"] for job in quick} == {"success"}
    assert [job["status"] for job in scenario.jobs()].count("queued") == len(held) - 3

    scenario.release()
    assert {scenario.finished_job(job)["status"] for job in held} == {"success"}
    assert all(request.claim.get("max", 1) <= 3 for request in scenario.proxy.requests() if request.claim)


@every_worker
@pytest.mark.parametrize(("permanent", "attempts"), [(False, [1, 2, 3]), (True, [1])], ids=["retryable", "permanent"])
def test_failing_handler_uses_retries_unless_permanent(scenario: Scenario, permanent: bool, attempts: list[int]) -> None:
    job_id = scenario.enqueue("fail", {"message": "mailbox is full", "permanent": permanent}, retries=2)

    worker = scenario.worker()
    job = scenario.finished_job(job_id)

    assert job["status"] == "buried"
    assert job["attempts"] == len(attempts)
    attempt = job["ops"][0]["history"][-1]
    assert "mailbox is full" in attempt["stderr" if scenario.client.name == "worker" else "error"]

    worker.wait_for_events("started", len(attempts))
    assert [event["attempt"] for event in worker.events("started")] == attempts


@pytest.mark.parametrize("padding", ["", "x"], ids=["aligned", "unaligned"])
def test_failure_with_huge_message_is_truncated(scenario: Scenario, padding: str) -> None:
    job_id = scenario.enqueue("fail", {"message": padding + "\U0001f600" * 5000 + padding, "permanent": True})
    scenario.worker()
    assert "\U0001f600" * 100 in scenario.finished_job(job_id)["ops"][0]["history"][-1]["error"]
    errors = [call["error"] for call in scenario.proxy.lease_calls("finish")]
    assert max(len(error.encode()) for error in errors) <= 4096


@function_workers
def test_crashing_handler_fails_only_its_job(scenario: Scenario) -> None:
    running = scenario.enqueue_held()
    crashing = scenario.enqueue("crash", retries=1)

    scenario.worker(slots=2)
    job = scenario.finished_job(crashing)

    assert job["status"] == "buried"
    assert job["attempts"] == 2
    assert job["lost"] == 0
    assert job["ops"][0]["history"][-1]["error"]

    scenario.release()
    assert scenario.finished_job(running)["status"] == "success"


@function_workers
def test_snoozing_handler_delays_job_without_using_retry(scenario: Scenario) -> None:
    job_id = scenario.enqueue("snooze", {"delay_ms": 3_600_000}, retries=1)
    scenario.worker()
    job = scenario.wait_for_job(job_id, "to be snoozed", lambda job: job["status"] in ("delayed", "buried", "success"))
    assert job["status"] == "delayed"
    assert job["retries_left"] == 1
    assert job["ready_at"] - job["received_at"] > 3_500_000


@function_workers
def test_snoozing_at_most_once_job_runs_again(scenario: Scenario) -> None:
    job_id = scenario.enqueue("snooze", {"delay_ms": 1, "times": 2}, rerun_on_loss=False)
    scenario.worker()
    job = scenario.finished_job(job_id)
    assert job["status"] == "success"
    assert job["attempts"] == 3
    assert job["lost"] == 0
    assert {call.get("cause") for call in scenario.proxy.lease_calls("release")} == {"snoozed"}


@function_workers
def test_running_handler_publishes_progress_and_log(scenario: Scenario) -> None:
    job_id = scenario.enqueue_held("report")
    scenario.worker()
    job = scenario.wait_for_job(job_id, "to show progress", lambda job: job["progress"] and job["log_serial"])
    assert job["status"] == "running"
    assert job["progress"] == {"percent": 50}


@every_worker
def test_log_line_before_return_with_lost_response_is_stored_once(scenario: Scenario) -> None:
    scenario.release()
    scenario.proxy.drop_response(lambda request: any(call.get("log") for call in request.lease_calls()))
    job_id = scenario.enqueue_held("report")
    scenario.worker()
    assert scenario.finished_job(job_id)["status"] == "success"
    log = scenario.cluster.request("GET", f"/v1/jobs/{job_id}/log")["log"]
    assert [line["text"] for line in log].count("halfway") == 1


def test_rejected_progress_renews_lease_without_progress(scenario: Scenario) -> None:
    reject_lease_calls(scenario, "progress")
    job_id = scenario.enqueue_held("report")
    scenario.worker()

    def is_plain_renewal(request: Request) -> bool:
        return any(not call.get("progress") for call in request.lease_calls("touch"))

    until("a renewal without progress", lambda: scenario.proxy.requests(is_plain_renewal))
    scenario.release()
    assert scenario.finished_job(job_id)["status"] == "success"


def test_rejected_result_fails_job_permanently(scenario: Scenario) -> None:
    reject_lease_calls(scenario, "result")
    job_id = scenario.enqueue("echo", "result", retries=2)
    scenario.worker()
    job = scenario.finished_job(job_id)
    assert job["status"] == "buried"
    assert job["attempts"] == 1
    assert api_error("too_large")["message"] in job["ops"][0]["history"][-1]["error"]


@command_worker
@pytest.mark.parametrize("call", ["claim", "finish"])
def test_worker_with_lost_response_runs_each_job_once(scenario: Scenario, call: str) -> None:
    jobs = scenario.enqueue_all([scenario.spec()] * 3)
    if call == "claim":
        dropped = scenario.proxy.drop_response(lambda request: request.claim, when=has_grant)
    else:
        dropped = scenario.proxy.drop_response(lambda request: request.lease_calls("finish"))

    worker = scenario.worker()

    assert [scenario.finished_job(job)["status"] for job in jobs] == ["success"] * 3
    assert dropped.is_set()
    worker.wait_for_events("started", 3)
    assert sorted(event["job"] for event in worker.events("started")) == jobs


@command_worker
def test_worker_with_full_disks_retries_claim_and_completion(scenario: Scenario) -> None:
    no_space = Response.error(507, "no_space")
    scenario.proxy.respond(lambda request: request.claim, no_space, times=1)
    scenario.proxy.respond(lambda request: request.lease_calls("finish"), no_space, times=1)

    job_id = scenario.enqueue("echo", "result")
    scenario.worker()

    job = scenario.finished_job(job_id)
    assert job["ops"][0]["result"] == "result"
    assert job["attempts"] == 1


@command_worker
def test_worker_with_rejected_registration_still_runs_jobs(scenario: Scenario) -> None:
    rejection = scenario.proxy.respond(lambda request: request.path.startswith("/v1/workers/"), Response.error(403, "forbidden"))
    scenario.worker()
    until("a registration", lambda: rejection.hits)
    assert scenario.finished_job(scenario.enqueue())["status"] == "success"

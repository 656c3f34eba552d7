"""Every step ends with an outcome, so a handler can react however the attempts ended."""

from collections import Counter

import pytest

from runner.markers import function_workers
from runner.scenario import Scenario, timing_sensitive
from runner.workflows import enqueue, held_step, lose_worker_during, result_of, step_names, step_statuses


@function_workers
@timing_sensitive
def test_time_limit_of_last_attempt_fails_running_step_and_compensates(scenario: Scenario) -> None:
    ship = held_step(scenario, "ship", compensate="refund")
    job_id = enqueue(scenario, {"run": "charge"}, ship, timeout_s=1.5 * scenario.short_ms / 1000)

    worker = scenario.worker()

    assert scenario.finished_job(job_id)["status"] == "buried"
    assert step_names(worker, job_id) == ["charge", "ship", "refund"]
    assert step_statuses(scenario, job_id) == {"charge": "success", "ship": "error", "refund": "success"}
    assert worker.wait_for_event("caught", name="ship")["reason"] == "time"
    assert "ship" in [step["name"] for call in scenario.proxy.lease_calls("record") for step in call.get("running", [])]


@pytest.mark.parametrize("fault", ["crash_in_first_step", "killed_in_later_step"])
def test_loss_of_last_attempt_fails_running_step_and_compensates(scenario: Scenario, fault: str) -> None:
    program = [{"run": "ship", "fail": "exit", "compensate": "refund"}]
    if fault == "killed_in_later_step":
        program = [{"run": "charge"}, held_step(scenario, "ship", compensate="refund")]
    job_id = enqueue(scenario, *program, lost_limit=0)
    lose_worker_during(scenario, "ship")

    successor = scenario.worker()
    assert scenario.finished_job(job_id)["status"] == "buried"
    assert step_names(successor, job_id) == ["refund"]
    assert successor.wait_for_event("caught", name="ship")["reason"] == "lost_contact"


def test_unstorable_result_fails_its_step_and_compensates(scenario: Scenario) -> None:
    faults = ("oversized", "unencodable")
    jobs = [enqueue(scenario, {"run": "book", "fail": fault, "compensate": "undo"}, retries=3) for fault in faults]
    worker = scenario.worker()
    for job_id in jobs:
        assert scenario.finished_job(job_id)["status"] == "buried"
        assert step_names(worker, job_id) == ["book", "undo"]
        assert worker.wait_for_event("caught", job=job_id)["reason"] == "invalid_result"


@function_workers
@timing_sensitive
def test_time_limit_and_retries_of_step_replace_those_of_job(scenario: Scenario) -> None:
    slow = held_step(scenario, "slow", timeout_ms=scenario.short_ms // 4, retries=1, catch=True)
    flaky = {"run": "flaky", "fail": "retryable", "retries": 2, "catch": True}
    with_more = enqueue(scenario, slow, flaky, retries=0)
    with_fewer = enqueue(scenario, {"run": "once", "fail": "retryable", "retries": 0, "catch": True}, retries=5)

    worker = scenario.worker()
    for job_id in (with_more, with_fewer):
        result_of(scenario, job_id)

    worker.wait_for_events("step", 6)
    assert Counter(event["name"] for event in worker.events("step")) == {"slow": 2, "flaky": 3, "once": 1}
    assert {event["reason"] for event in worker.events("caught", name="slow")} == {"time"}
    worker.wait_for_event("step_interrupted", name="slow")


def test_step_without_retries_runs_at_most_once_despite_crash(scenario: Scenario) -> None:
    charge = {"run": "charge", "fail": "exit", "retries": 0, "catch": True}
    job_id = enqueue(scenario, charge, {"run": "alert"}, retries=5)
    lose_worker_during(scenario, "charge")

    successor = scenario.worker()
    result_of(scenario, job_id)
    assert step_names(successor, job_id) == ["alert"]

"""Every step ends with an outcome, so compensation runs however the attempts ended."""

from collections import Counter

import pytest

from runner.markers import function_workers
from runner.messages import Json, is_stops_poll
from runner.polling import until
from runner.scenario import FINAL_STATUSES, Scenario, timing_sensitive
from runner.workflows import enqueue, held_step, result_of, step_names, step_statuses, wait_until_suspended_at


def lose_worker_during(scenario: Scenario, job_id: int, step: str) -> None:
    """Starts a worker, and kills it in this step unless the step has crashed it."""
    worker = scenario.driver()
    worker.send("work", queue=scenario.queue, slots=1, grace_ms=0)
    # After a stall, the short lease can expire before the step starts.
    until(f"the step {step}", lambda: worker.events("step", name=step) or scenario.job(job_id)["status"] in FINAL_STATUSES)
    assert worker.events("step", name=step), "the job ended before its step started"
    worker.close()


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
@timing_sensitive
def test_loss_of_last_attempt_fails_running_step_and_compensates(scenario: Scenario, fault: str) -> None:
    program = [{"run": "ship", "fail": "exit", "compensate": "refund"}]
    if fault == "killed_in_later_step":
        program = [{"run": "charge"}, held_step(scenario, "ship", compensate="refund")]
    successor = scenario.driver()
    job_id = enqueue(scenario, *program, lease_ms=scenario.short_ms, lost_limit=0)
    lose_worker_during(scenario, job_id, "ship")

    scenario.worker(driver=successor)
    assert scenario.finished_job(job_id)["status"] == "buried"
    assert step_names(successor, job_id) == ["refund"]
    assert successor.wait_for_event("caught", name="ship")["reason"] == "lost_contact"


@function_workers
def test_cancellation_compensates_only_if_handler_opts_in(scenario: Scenario) -> None:
    waiting_program = [{"run": "charge"}, {"wait": "approval", "compensate": "refund"}]
    plain = scenario.enqueue("workflow", waiting_program)
    waiting = scenario.enqueue("compensating_workflow", waiting_program)
    running = scenario.enqueue("compensating_workflow", [held_step(scenario, "ship", compensate="refund")])
    worker = scenario.worker(slots=3)
    worker.wait_for_event("step", job=running)
    for job_id in (plain, waiting):
        wait_until_suspended_at(scenario, job_id, "approval")

    jobs = (plain, waiting, running)
    for job_id in jobs:
        scenario.cancel(job_id)
    assert [scenario.finished_job(job_id)["status"] for job_id in jobs] == ["canceled"] * 3
    assert [step_names(worker, job_id) for job_id in jobs] == [["charge"], ["charge", "refund"], ["ship", "refund"]]
    assert [(event["reason"], event["class"]) for event in worker.events("caught")] == [("canceled", "canceled")] * 2


@function_workers
@pytest.mark.parametrize("options", [{}, {"timeout_s": 3600}], ids=["unlimited", "time_limit"])
def test_cancellation_in_result_of_record_stops_next_step(scenario: Scenario, options: Json) -> None:
    scenario.proxy.hold(is_stops_poll)
    program = [{"try": [{"run": "charge"}, {"run": "ship"}], "undo": [{"run": "refund", "compensation": True}]}]
    job_id = scenario.enqueue("compensating_workflow", program, **options)
    gate = scenario.proxy.hold(lambda request: any(call.get("steps") for call in request.lease_calls("record")))
    worker = scenario.worker()
    gate.wait_for_request()

    scenario.cancel(job_id)
    gate.open()
    assert scenario.finished_job(job_id)["status"] == "canceled"
    assert step_names(worker, job_id) == ["charge", "refund"]


@function_workers
def test_cancellation_arrives_at_next_step_and_spares_compensation(scenario: Scenario) -> None:
    charge = held_step(scenario, "charge")
    refund = {"run": "refund", "compensation": True}
    programs: list[list[Json]] = [
        [charge],
        [{"try": [charge, {"run": "ship"}], "undo": [refund]}],
        [{"try": [{"run": "ship", "fail": "permanent"}], "undo": [held_step(scenario, "restock", compensation=True), refund]}],
    ]
    at_last_step, midway, undoing = (scenario.enqueue("compensating_workflow", program) for program in programs)
    worker = scenario.worker(slots=3)
    worker.wait_for_events("step", 4)

    for job_id in (at_last_step, midway):
        scenario.cluster.request("POST", f"/v1/jobs/{job_id}/cancel", {})
    scenario.cancel(undoing)
    scenario.release()

    assert [scenario.finished_job(job_id)["status"] for job_id in (at_last_step, midway)] == ["success", "canceled"]
    assert step_statuses(scenario, midway) == {"charge": "success", "ship": "error", "refund": "success"}
    assert step_names(worker, midway) == ["charge", "refund"]
    scenario.finished_job(undoing)
    assert step_statuses(scenario, undoing) == {"ship": "error", "restock": "success", "refund": "success"}
    assert worker.events("step_interrupted") == []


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
    slow = held_step(scenario, "slow", timeout_ms=scenario.short_ms // 5, retries=1, catch=True)
    flaky = {"run": "flaky", "fail": "retryable", "retries": 2, "catch": True}
    with_more = enqueue(scenario, slow, flaky, retries=0)
    with_fewer = enqueue(scenario, {"run": "once", "fail": "retryable", "retries": 0, "catch": True}, retries=5)

    worker = scenario.worker()
    for job_id in (with_more, with_fewer):
        result_of(scenario, job_id)

    assert Counter(event["name"] for event in worker.events("step")) == {"slow": 2, "flaky": 3, "once": 1}
    assert {event["reason"] for event in worker.events("caught", name="slow")} == {"time"}
    worker.wait_for_event("step_interrupted", name="slow")


@timing_sensitive
def test_step_without_retries_runs_at_most_once_despite_crash(scenario: Scenario) -> None:
    successor = scenario.driver()
    charge = {"run": "charge", "fail": "exit", "retries": 0, "catch": True}
    job_id = enqueue(scenario, charge, {"run": "alert"}, lease_ms=scenario.short_ms, retries=5)
    lose_worker_during(scenario, job_id, "charge")

    scenario.worker(driver=successor)
    result_of(scenario, job_id)
    assert step_names(successor, job_id) == ["alert"]

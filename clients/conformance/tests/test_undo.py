"""After a cancellation or an uncaught step failure, every started step is undone or visibly pending."""

from contextlib import suppress

import pytest
from local_cluster import ClusterError

from runner.driver import Driver
from runner.markers import function_workers
from runner.messages import Json, is_stops_poll
from runner.polling import until
from runner.scenario import Scenario
from runner.workflows import (
    DAY_MS,
    deploy,
    enqueue,
    held_step,
    lose_worker_during,
    result_of,
    send_signal,
    step_names,
    step_statuses,
    summary_of,
    suspend_as_released_worker,
    wait_until_diverged,
    wait_until_suspended_at,
)

RESERVE: Json = {"run": "reserve", "result": "seat", "undo": {}}
CHARGE: Json = {"run": "charge", "result": 5, "undo": {}}
APPROVAL: Json = {"wait": "approval"}
FAILING_AUDIT: Json = {"run": "audit", "fail": "permanent"}


def undone(worker: Driver, job_id: int) -> list[str]:
    return [event["name"] for event in worker.events("undo", job=job_id)]


def pending_undos(scenario: Scenario, job_id: int) -> int:
    return int(summary_of(scenario, job_id).get("pending_undos", 0))


def assert_is_rejected(scenario: Scenario, method: str, path: str) -> None:
    with pytest.raises(ClusterError, match="status 409"):
        scenario.cluster.request(method, path)


@function_workers
def test_cancellation_undoes_started_steps_in_reverse_with_their_results(scenario: Scenario) -> None:
    pack = {"all": "pack", "jobs": [scenario.spec(args="box")], "undo": {}}
    race = {"race": [held_step(scenario, "quote", undo={}), {"wait": "skip"}]}
    waiting = enqueue(scenario, RESERVE, pack, race, {"run": "mail"}, CHARGE, APPROVAL | {"catch": True}, {"run": "ship"})
    running = enqueue(scenario, CHARGE, held_step(scenario, "ship", undo={}))
    worker = scenario.worker(slots=3)
    worker.wait_for_event("step", name="quote")
    send_signal(scenario, waiting, "skip")
    wait_until_suspended_at(scenario, waiting, "approval")
    worker.wait_for_event("step", job=running, name="ship")

    for job_id in (waiting, running):
        scenario.cancel(job_id)
    assert [scenario.finished_job(job_id)["status"] for job_id in (waiting, running)] == ["canceled"] * 2

    results = [[(event["name"], event["result"]) for event in worker.events("undo", job=job_id)] for job_id in (waiting, running)]
    assert results == [[("charge", 5), ("quote", None), ("pack", ["box"]), ("reserve", "seat")], [("ship", None), ("charge", 5)]]
    assert step_names(worker, waiting) == ["reserve", "quote", "mail", "charge"]
    assert worker.events("caught") == []


@function_workers
def test_cancellation_without_kill_lets_running_step_end_and_starts_no_other(scenario: Scenario) -> None:
    charge = held_step(scenario, "charge", result=5, undo={})
    at_last_step, midway = enqueue(scenario, charge), enqueue(scenario, charge, {"run": "ship"})
    # Only the result of a record can then tell the worker about the cancellation.
    scenario.proxy.hold(is_stops_poll)
    worker = scenario.worker(slots=2)
    worker.wait_for_events("step", 2)

    for job_id in (at_last_step, midway):
        scenario.cluster.request("POST", f"/v1/jobs/{job_id}/cancel", {})
    scenario.release()

    assert [scenario.finished_job(job_id)["status"] for job_id in (at_last_step, midway)] == ["success", "canceled"]
    assert step_names(worker, midway) == ["charge"]
    assert [(event["job"], event["result"]) for event in worker.events("undo")] == [(midway, 5)]
    assert worker.events("step_interrupted") == []


@function_workers
def test_only_uncaught_step_failure_undoes_and_no_retry_continues_after_it(scenario: Scenario) -> None:
    ship = {"run": "ship", "fail": "retryable", "unless": str(scenario.release_file), "undo": {}}
    uncaught = enqueue(scenario, {"run": "check"}, CHARGE, ship, retries=1)
    caught = enqueue(scenario, CHARGE, ship | {"catch": True}, {"run": "apologize"})
    worker = scenario.worker(slots=2)
    result_of(scenario, caught)
    job = scenario.finished_job(uncaught)
    assert job["status"] == "buried"
    assert "the step failed" in job["error_line"]
    assert [undone(worker, job_id) for job_id in (uncaught, caught)] == [["ship", "charge"], []]

    scenario.release()
    assert_is_rejected(scenario, "POST", f"/v1/jobs/{uncaught}/retry")
    worker.error("retry", job=uncaught, from_step="ship")
    worker.ok("retry", job=uncaught, from_step="charge")
    result_of(scenario, uncaught)
    assert step_names(worker, uncaught) == ["check", "charge", "ship", "ship", "charge", "ship"]


def test_failure_stops_other_branches_before_any_undo(scenario: Scenario) -> None:
    gate = scenario.release_file.with_suffix(".audit")
    hotel = [held_step(scenario, "hotel", undo={}), {"sleep": "night", "ms": DAY_MS}]
    car = [{"wait": "license"}, {"run": "car", "undo": {}}]
    job_id = enqueue(scenario, CHARGE, {"parallel": [hotel, [{"parallel": [car, [FAILING_AUDIT | {"hold": str(gate)}]]}]]})
    worker = scenario.worker(pending_work_ms=100)
    worker.wait_for_event("step", name="hotel")

    gate.touch()
    until("the failure to commit", lambda: step_statuses(scenario, job_id).get("audit") == "error")
    # A language's usual way to join branches can interrupt the others.
    assert not undone(worker, job_id) or worker.events("step_interrupted", name="hotel")

    scenario.release()
    assert scenario.finished_job(job_id)["status"] == "buried"
    assert undone(worker, job_id) == ["hotel", "charge"]
    assert sorted(step_names(worker, job_id)) == ["audit", "charge", "hotel"]
    assert step_statuses(scenario, job_id).get("license") != "waiting"


@function_workers
def test_bug_in_handler_undoes_nothing_until_job_is_canceled(scenario: Scenario) -> None:
    job_id = enqueue(scenario, CHARGE, {"bug": "no such key"}, retries=1, on_failure="error")
    worker = scenario.worker()
    assert scenario.finished_job(job_id)["status"] == "buried"
    assert pending_undos(scenario, job_id) == 1
    assert_is_rejected(scenario, "DELETE", f"/v1/jobs/{job_id}")
    assert undone(worker, job_id) == []

    scenario.cancel(job_id)
    scenario.wait_for_job(job_id, "to be canceled", lambda job: job["status"] == "canceled")
    assert undone(worker, job_id) == ["charge"]


@function_workers
def test_failed_undo_stays_pending_until_retry_or_force(scenario: Scenario) -> None:
    charge = CHARGE | {"undo": {"fail": "retryable", "unless": str(scenario.release_file)}}
    program = [RESERVE, charge, {"run": "pack", "undo": {}}, APPROVAL]
    retried, forced = jobs = [enqueue(scenario, *program, retries=1, on_failure="error") for _ in range(2)]
    worker = scenario.worker(slots=2)
    for job_id in jobs:
        wait_until_suspended_at(scenario, job_id, "approval")
        scenario.cancel(job_id)
    for job_id in jobs:
        assert scenario.finished_job(job_id)["status"] == "buried"
        assert undone(worker, job_id) == ["pack", "charge", "charge"]

    with suppress(ClusterError):
        scenario.cancel(retried)
    assert_is_rejected(scenario, "DELETE", f"/v1/jobs/{retried}")
    assert pending_undos(scenario, retried) == 2

    scenario.cluster.request("POST", f"/v1/jobs/{forced}/cancel", {"force": True})
    scenario.release()
    scenario.cluster.request("POST", f"/v1/jobs/{retried}/retry")
    assert [scenario.finished_job(job_id)["status"] for job_id in jobs] == ["canceled"] * 2
    assert [undone(worker, job_id)[3:] for job_id in jobs] == [["charge", "reserve"], []]


def test_undo_of_failed_or_canceled_step_receives_results_of_children_that_succeeded(scenario: Scenario) -> None:
    def book_beside(instruction: Json) -> int:
        children = [scenario.spec("workflow", [instruction]), scenario.spec(args="seat")]
        return enqueue(scenario, {"all": "book", "jobs": children, "undo": {}})

    def has_seat(job_id: int) -> bool:
        children = scenario.cluster.request("GET", f"/v1/jobs/{job_id}/steps")["children"]
        return any(child.get("status") == "success" for child in children)

    failed, canceled = book_beside(FAILING_AUDIT), book_beside(APPROVAL)
    worker = scenario.worker(slots=4)
    until("a child to succeed", lambda: has_seat(canceled))
    wait_until_suspended_at(scenario, canceled, "book")
    scenario.cancel(canceled)

    for job_id in (failed, canceled):
        scenario.finished_job(job_id)
        assert [event["result"] for event in worker.events("undo", job=job_id)] == [[None, "seat"]]


def test_parent_undoes_after_its_child(scenario: Scenario) -> None:
    child = scenario.spec("workflow", [CHARGE | {"undo": {"hold": str(scenario.release_file)}}, APPROVAL])
    parent = enqueue(scenario, RESERVE, {"all": "payment", "jobs": [child], "undo": {}})
    worker = scenario.worker(slots=3)
    wait_until_suspended_at(scenario, worker.wait_for_event("step", name="charge")["job"], "approval")
    wait_until_suspended_at(scenario, parent, "payment")

    scenario.cancel(parent)
    worker.wait_for_event("undo", name="charge")
    assert scenario.job(parent)["status"] == "blocked"

    scenario.release()
    assert scenario.finished_job(parent)["status"] == "canceled"
    assert [event["name"] for event in worker.events("undo")] == ["charge", "payment", "reserve"]


def test_cancellation_after_deploy_undoes_or_diverges_until_rollback(scenario: Scenario) -> None:
    mail: Json = {"run": "mail"}
    original = [RESERVE, CHARGE, mail, APPROVAL]
    harmless: list[list[Json]] = [[RESERVE, CHARGE, {"run": "added"}], [CHARGE, RESERVE, {"bug": "no such key"}]]
    harmful: list[list[Json]] = [[RESERVE, mail, APPROVAL, CHARGE], [RESERVE, {"run": "charge"}, mail, APPROVAL]]
    jobs = [enqueue(scenario, deploy(scenario, original, edited)) for edited in harmless + harmful]
    worker = scenario.worker(slots=len(jobs), pending_work_ms=100)
    for job_id in jobs:
        wait_until_suspended_at(scenario, job_id, "approval")

    scenario.release()
    for job_id in jobs:
        scenario.cancel(job_id)
    for job_id in jobs[: len(harmless)]:
        scenario.finished_job(job_id)
    for job_id in jobs[len(harmless) :]:
        assert wait_until_diverged(scenario, job_id) == ["charge"]
        assert undone(worker, job_id) == []

    scenario.release_file.unlink()
    for job_id in jobs:
        assert scenario.finished_job(job_id)["status"] == "canceled"
        assert step_names(worker, job_id) == ["reserve", "charge", "mail"]
        assert undone(worker, job_id) == ["charge", "reserve"]


def test_undos_run_up_to_the_first_that_the_code_lacks(scenario: Scenario) -> None:
    pack: Json = {"run": "pack", "undo": {}}
    job_id = enqueue(scenario, RESERVE, deploy(scenario, [CHARGE], [{"run": "charge"}]), pack, APPROVAL)
    worker = scenario.worker(pending_work_ms=100)
    wait_until_suspended_at(scenario, job_id, "approval")

    scenario.release()
    scenario.cancel(job_id)
    assert wait_until_diverged(scenario, job_id) == ["charge"]
    assert undone(worker, job_id) == ["pack"]

    scenario.release_file.unlink()
    assert scenario.finished_job(job_id)["status"] == "canceled"
    assert undone(worker, job_id) == ["pack", "charge", "reserve"]


def test_step_that_crashed_its_worker_at_once_is_undone(scenario: Scenario) -> None:
    job_id = enqueue(scenario, RESERVE, CHARGE | {"fail": "exit"}, lost_limit=0)
    lose_worker_during(scenario, "charge")

    successor = scenario.worker()
    assert scenario.finished_job(job_id)["status"] == "buried"
    assert step_names(successor, job_id) == []
    assert undone(successor, job_id) == ["charge", "reserve"]


def test_replay_supplies_undos_for_steps_of_released_worker(scenario: Scenario) -> None:
    job_id = enqueue(scenario, {"run": "mail"}, CHARGE, APPROVAL, FAILING_AUDIT)
    outcomes: list[Json] = [{"name": "mail", "type": "run"}, {"name": "charge", "type": "run", "result": 5}]
    suspend_as_released_worker(scenario, job_id, outcomes)

    send_signal(scenario, job_id, "approval")
    worker = scenario.worker()
    assert scenario.finished_job(job_id)["status"] == "buried"
    assert [(event["name"], event["result"]) for event in worker.events("undo")] == [("charge", 5)]

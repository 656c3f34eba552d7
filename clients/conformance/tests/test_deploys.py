"""Nothing final happens before a replay has caught up, and children end before their parent compensates."""

from pathlib import Path

import pytest

from runner.driver import Driver
from runner.messages import Json
from runner.scenario import Scenario
from runner.workflows import (
    enqueue,
    held_step,
    log_lines,
    result_of,
    send_signal,
    step_names,
    step_statuses,
    wait_until_suspended_at,
)

REFUND: Json = {"run": "refund", "compensation": True}
RESERVE: Json = {"run": "reserve"}
SHIP: Json = {"run": "ship"}
CHARGE: Json = {"run": "charge"}
APPROVAL: Json = {"try": [{"wait": "approval"}], "undo": [REFUND]}
FAILING_AUDIT: Json = {"run": "audit", "fail": "permanent"}
#: The handler refunds only what it knows it has charged.
ORDER = [CHARGE, APPROVAL]


def deploy(scenario: Scenario, before: list[Json], after: list[Json]) -> Json:
    return {"if": str(scenario.release_file), "then": after, "else": before}


def assert_failed_for(scenario: Scenario, job_id: int, step: str) -> None:
    """Checks that the job fails because its handler has skipped this step."""
    job = scenario.finished_job(job_id)
    assert job["status"] == "buried", job
    error = job["ops"][0]["history"][-1]["error"]
    assert "has not reached" in error
    assert step in error


def retry(scenario: Scenario, job_id: int, **options: object) -> None:
    scenario.cluster.request("POST", f"/v1/jobs/{job_id}/retry", options)


def cancel_after_deploys(scenario: Scenario, deploys: list[list[Json]]) -> tuple[Driver, list[int]]:
    """Lets an order wait for each of these programs, deploys the programs, and cancels the orders."""
    jobs = [scenario.enqueue("compensating_workflow", [deploy(scenario, [RESERVE, *ORDER, SHIP], new)]) for new in deploys]
    worker = scenario.worker(slots=len(jobs), pending_work_ms=100)
    for job_id in jobs:
        wait_until_suspended_at(scenario, job_id, "approval")

    scenario.release()
    for job_id in jobs:
        scenario.cancel(job_id)
    return worker, jobs


def test_cancellation_after_deploy_arrives_after_finished_steps(scenario: Scenario) -> None:
    deploys: list[list[Json]] = [
        [{"run": "audit", "compensation": True}, RESERVE, *ORDER],
        [{"sleep": "rest", "ms": 1, "compensation": True}, RESERVE, *ORDER],
        [CHARGE, RESERVE, APPROVAL],
        [RESERVE, CHARGE, {"try": [{"run": "added"}, {"wait": "approval"}], "undo": [REFUND]}],
    ]
    worker, jobs = cancel_after_deploys(scenario, deploys)

    for job_id in jobs:
        assert scenario.finished_job(job_id)["status"] == "canceled"
        assert [step for step in step_names(worker, job_id) if step != "audit"] == ["reserve", "charge", "refund"]


def test_cancellation_after_removal_of_finished_step_compensates_and_names_that_step(scenario: Scenario) -> None:
    deploys: list[tuple[list[Json], str]] = [
        (ORDER, "reserve"),
        ([RESERVE, APPROVAL], "charge"),
        ([RESERVE, APPROVAL, CHARGE], "charge"),
    ]
    worker, jobs = cancel_after_deploys(scenario, [program for program, _ in deploys])

    for job_id, (_, skipped) in zip(jobs, deploys, strict=True):
        assert scenario.finished_job(job_id)["status"] == "canceled"
        assert step_names(worker, job_id) == ["reserve", "charge", "refund"]
        (warning,) = [line for line in log_lines(scenario, job_id) if "without calling the finished steps" in line]
        assert skipped in warning


def test_cancellation_that_cannot_reach_finished_steps_fails_until_rollback(scenario: Scenario) -> None:
    deploys: list[tuple[list[Json], str]] = [
        ([{"run": "audit"}, RESERVE, *ORDER], "charge"),
        ([{"wait": "consent"}, RESERVE, *ORDER], "charge"),
        ([CHARGE, {"try": [{"wait": "consent"}, RESERVE], "undo": [REFUND]}, APPROVAL], "reserve"),
        ([RESERVE, SHIP], "charge"),
        ([SHIP], "charge"),
        ([RESERVE, {"wait": "approval"}, CHARGE], "charge"),
    ]
    worker, jobs = cancel_after_deploys(scenario, [program for program, _ in deploys])

    for job_id, (_, missed) in zip(jobs, deploys, strict=True):
        assert_failed_for(scenario, job_id, missed)
        assert "refund" not in step_names(worker, job_id)

    scenario.release_file.unlink()
    for job_id in jobs:
        retry(scenario, job_id)
    for job_id in jobs:
        assert scenario.finished_job(job_id)["status"] == "canceled"
        assert step_names(worker, job_id) == ["reserve", "charge", "refund"]


def test_deploy_during_compensation_cannot_undo_cancellation(scenario: Scenario) -> None:
    saga: list[Json] = [{"try": [{"wait": "approval"}], "undo": [REFUND, {"wait": "confirmation", "compensation": True}]}, SHIP]
    jobs = [scenario.enqueue("compensating_workflow", [RESERVE, deploy(scenario, saga, new)]) for new in ([SHIP], [])]
    worker = scenario.worker(slots=len(jobs), pending_work_ms=100)
    for job_id in jobs:
        wait_until_suspended_at(scenario, job_id, "approval")
        scenario.cancel(job_id)
    for job_id in jobs:
        wait_until_suspended_at(scenario, job_id, "confirmation")

    scenario.release()
    for job_id in jobs:
        send_signal(scenario, job_id, "confirmation")
        assert_failed_for(scenario, job_id, "approval")

    scenario.release_file.unlink()
    for job_id in jobs:
        retry(scenario, job_id)
        assert scenario.finished_job(job_id)["status"] == "canceled"
        assert step_names(worker, job_id) == ["reserve", "refund"]


def test_deploy_that_skips_undone_failure_fails_until_retry_from_step(scenario: Scenario) -> None:
    confirmation: Json = {"wait": "confirmation", "compensation": True}
    cases: list[tuple[list[Json], list[Json]]] = [
        ([REFUND], [SHIP]),
        ([REFUND], []),
        ([{"run": "refund"}], [SHIP]),
        ([REFUND, confirmation], [SHIP]),
    ]
    jobs = [enqueue(scenario, CHARGE, deploy(scenario, [{"try": [FAILING_AUDIT], "undo": undo}], new)) for undo, new in cases]
    *failed, waiting = jobs
    worker = scenario.worker(slots=len(jobs), pending_work_ms=100)
    wait_until_suspended_at(scenario, waiting, "confirmation")
    assert {scenario.finished_job(job_id)["status"] for job_id in failed} == {"buried"}

    scenario.release()
    send_signal(scenario, waiting, "confirmation")
    for job_id in failed:
        retry(scenario, job_id)
    for job_id in jobs:
        assert_failed_for(scenario, job_id, "audit")
        assert step_names(worker, job_id) == ["charge", "audit", "refund"]

    retry(scenario, waiting, from_step="charge")
    result_of(scenario, waiting)
    assert step_names(worker, waiting)[3:] == ["charge", "ship"]


def test_deploy_after_handler_has_carried_on_from_failure_adds_and_removes_steps(scenario: Scenario) -> None:
    caught = FAILING_AUDIT | {"catch": True}
    programs: list[list[Json]] = [[caught], [caught, {"run": "fallback"}], [caught, REFUND]]
    jobs = [enqueue(scenario, deploy(scenario, old, [RESERVE]), {"wait": "approval"}, SHIP) for old in programs]
    worker = scenario.worker(slots=len(jobs), pending_work_ms=100)
    for job_id in jobs:
        wait_until_suspended_at(scenario, job_id, "approval")

    scenario.release()
    for job_id in jobs:
        send_signal(scenario, job_id, "approval")
        result_of(scenario, job_id)
        assert step_names(worker, job_id)[-2:] == ["reserve", "ship"]


@pytest.mark.only("python", "python-process", "typescript")
@pytest.mark.parametrize("names", [["deposit-1"], ["renamed-0", "renamed-1"]], ids=["shortened", "renamed"])
def test_continuation_that_would_skip_received_signal_fails_until_rollback(scenario: Scenario, names: list[str]) -> None:
    def turns(names: list[str]) -> list[Json]:
        return [{"wait": name, "signal": "deposit", "note": name} for name in names]

    job_id = enqueue(scenario, deploy(scenario, turns(["deposit-0", "deposit-1"]), turns(names)), {"continue": turns(["next"])})
    worker = scenario.worker(pending_work_ms=100)
    send_signal(scenario, job_id, "deposit", 1)
    wait_until_suspended_at(scenario, job_id, "deposit-1")

    scenario.release()
    for amount in (2, 3):
        send_signal(scenario, job_id, "deposit", amount)
    assert_failed_for(scenario, job_id, "deposit-0")

    scenario.release_file.unlink()
    retry(scenario, job_id)
    assert worker.wait_for_event("noted", label="next")["value"] == 3
    assert worker.events("noted", label="deposit-1")[-1]["value"] == 2


def test_compensation_for_failure_waits_for_children_of_other_branch(scenario: Scenario) -> None:
    payment = {"all": "payment", "jobs": [{"kind": "echo", "queue": f"{scenario.queue}-unserved", "args": 1}]}
    job_id = enqueue(scenario, {"parallel": [[payment], [{"wait": "review"}, {"try": [FAILING_AUDIT], "undo": [REFUND]}]]})
    worker = scenario.worker(pending_work_ms=100)
    wait_until_suspended_at(scenario, job_id, "payment")

    send_signal(scenario, job_id, "review")
    worker.wait_for_event("caught", name="audit")
    scenario.wait_for_job(job_id, "to stop running", lambda job: job["status"] in ("blocked", "buried"))
    assert step_names(worker, job_id) == ["audit"]

    claim = {"worker": {"id": scenario.queue}, "queues": [f"{scenario.queue}-unserved"], "start": True}
    (grant,) = scenario.cluster.request("POST", "/v1/claim", claim)["jobs"]
    finish = {"job": grant["job"]["id"], "lease": grant["lease"], "do": "finish", "outcome": "success"}
    scenario.cluster.request("POST", "/v1/leases", {"items": [finish]})
    assert scenario.finished_job(job_id)["status"] == "buried"
    assert step_statuses(scenario, job_id)["refund"] == "success"


def compensation_beside(step: Json, scenario: Scenario) -> tuple[int, Path]:
    """Submits two branches. The first runs `step`, and the second fails and refunds once the returned file exists."""
    gate = scenario.release_file.with_suffix(".audit")
    saga = {"try": [{**FAILING_AUDIT, "hold": str(gate)}], "undo": [REFUND]}
    return enqueue(scenario, {"parallel": [[step], [saga]]}), gate


@pytest.mark.parametrize("ending", [{}, {"fail": "permanent", "catch": True}], ids=["success", "failure"])
def test_compensation_waits_for_running_step_of_other_branch(scenario: Scenario, ending: Json) -> None:
    job_id, gate = compensation_beside(held_step(scenario, "charge", **ending), scenario)
    worker = scenario.worker()
    worker.wait_for_event("step", name="charge")

    gate.touch()
    worker.wait_for_event("caught", name="audit")
    scenario.release()
    assert scenario.finished_job(job_id)["status"] == "buried"

    steps = scenario.cluster.request("GET", f"/v1/jobs/{job_id}/steps")["steps"]
    assert [step["name"] for step in sorted(steps, key=lambda step: step["order"])] == ["audit", "charge", "refund"]

    retry(scenario, job_id)
    assert scenario.finished_job(job_id)["status"] == "buried"
    assert step_names(worker, job_id).count("charge") == 1


def test_compensation_beside_endless_step_starts_with_a_warning(scenario: Scenario) -> None:
    job_id, gate = compensation_beside(held_step(scenario, "watch"), scenario)
    worker = scenario.worker(pending_work_ms=100)
    worker.wait_for_event("step", name="watch")

    gate.touch()
    worker.wait_for_event("step", name="refund")
    scenario.release()
    scenario.finished_job(job_id)

    assert [line for line in log_lines(scenario, job_id) if "other steps are still running" in line]


def test_parent_compensates_after_its_child_with_any_type_of_step(scenario: Scenario) -> None:
    child_program = [{"run": "charge"}, {"try": [{"wait": "approval"}], "undo": [held_step(scenario, "undo", compensation=True)]}]
    child: Json = {"kind": "compensating_workflow", "queue": scenario.queue, "args": child_program}
    undo: list[Json] = [
        {"all": "notify", "jobs": [{"kind": "echo", "queue": scenario.queue, "args": 1}], "compensation": True},
        {"sleep": "rest", "ms": 1, "compensation": True},
        {"wait": "confirmation", "compensation": True},
        REFUND,
    ]
    parent = scenario.enqueue("compensating_workflow", [{"try": [{"all": "payment", "jobs": [child]}], "undo": undo}])
    worker = scenario.worker(slots=3)
    wait_until_suspended_at(scenario, worker.wait_for_event("step", name="charge")["job"], "approval")
    wait_until_suspended_at(scenario, parent, "payment")

    scenario.cancel(parent)
    worker.wait_for_event("step", name="undo")
    assert scenario.job(parent)["status"] == "blocked"
    assert worker.events("caught", job=parent) == []

    scenario.release()
    wait_until_suspended_at(scenario, parent, "confirmation")
    scenario.cancel(parent)
    send_signal(scenario, parent, "confirmation")
    assert scenario.finished_job(parent)["status"] == "canceled"
    assert step_statuses(scenario, parent) == {"payment": "error"} | dict.fromkeys(
        ["notify", "rest", "confirmation", "refund"], "success"
    )


@pytest.mark.only("python", "python-process", "typescript")
def test_continuation_names_children_that_it_cancels(scenario: Scenario) -> None:
    child = {"all": "report", "jobs": [{"kind": "unserved", "queue": scenario.queue, "args": 1}]}
    job_id = enqueue(scenario, {"parallel": [[child], [{"wait": "rollover"}, {"continue": []}]]})
    scenario.worker(pending_work_ms=100)
    wait_until_suspended_at(scenario, job_id, "rollover")

    send_signal(scenario, job_id, "rollover")
    result_of(scenario, job_id)
    assert [line for line in log_lines(scenario, job_id) if "cancels the unfinished children" in line and "report" in line]

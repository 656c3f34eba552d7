"""Nothing final happens before a replay has caught up, and children end before their parent compensates."""

import pytest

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
#: The handler refunds only what it knows it has charged.
ORDER: list[Json] = [{"run": "charge"}, {"try": [{"wait": "approval"}], "undo": [REFUND]}]


def deploy(scenario: Scenario, before: list[Json], after: list[Json]) -> Json:
    return {"if": str(scenario.release_file), "then": after, "else": before}


def last_error(job: Json) -> str:
    return str(job["ops"][0]["history"][-1]["error"])


def skipped_steps(scenario: Scenario, job_id: int) -> list[str]:
    warnings = "".join(line for line in log_lines(scenario, job_id) if "without calling the finished steps" in line)
    return [name for name in ("audit", "reserve", "charge", "refund") if name in warnings]


def test_cancellation_after_deploy_arrives_after_finished_steps(scenario: Scenario) -> None:
    deploys: dict[str, list[Json]] = {
        "added": [{"run": "audit", "compensation": True}, RESERVE, *ORDER],
        "added sleep": [{"sleep": "rest", "ms": 1, "compensation": True}, RESERVE, *ORDER],
        "removed": ORDER,
        "removed last": [RESERVE, ORDER[1]],
        "reordered": [ORDER[0], RESERVE, ORDER[1]],
        "moved behind the wait": [RESERVE, ORDER[1], ORDER[0]],
    }
    skipped = {"removed": ["reserve"], "removed last": ["charge"], "moved behind the wait": ["charge"]}
    jobs = {
        name: scenario.enqueue("compensating_workflow", [deploy(scenario, [RESERVE, *ORDER], new)])
        for name, new in deploys.items()
    }
    worker = scenario.worker(slots=len(jobs), pending_work_ms=100)
    for job_id in jobs.values():
        wait_until_suspended_at(scenario, job_id, "approval")

    scenario.release()
    for job_id in jobs.values():
        scenario.cancel(job_id)
    for name, job_id in jobs.items():
        assert scenario.finished_job(job_id)["status"] == "canceled", name
        assert [step for step in step_names(worker, job_id) if step != "audit"] == ["reserve", "charge", "refund"], name
        assert skipped_steps(scenario, job_id) == skipped.get(name, []), name


def test_cancellation_that_cannot_reach_finished_steps_fails_until_rollback(scenario: Scenario) -> None:
    deploys: dict[str, list[Json]] = {
        "added": [{"run": "audit"}, RESERVE, *ORDER],
        "added wait": [{"wait": "consent"}, RESERVE, *ORDER],
        "reordered around a new wait": [ORDER[0], {"try": [{"wait": "consent"}, RESERVE], "undo": [REFUND]}, ORDER[1]],
        "removed gate": [RESERVE, SHIP],
        "removed everything before": [SHIP],
    }
    jobs = {
        name: scenario.enqueue("compensating_workflow", [deploy(scenario, [RESERVE, *ORDER, SHIP], new)])
        for name, new in deploys.items()
    }
    worker = scenario.worker(slots=len(jobs), pending_work_ms=100)
    for job_id in jobs.values():
        wait_until_suspended_at(scenario, job_id, "approval")

    scenario.release()
    for job_id in jobs.values():
        scenario.cancel(job_id)
    for name, job_id in jobs.items():
        job = scenario.finished_job(job_id)
        assert job["status"] == "buried", name
        assert "cannot compensate" in last_error(job), name
        assert ("reserve" if name.startswith("reordered") else "charge") in last_error(job), name

    scenario.release_file.unlink()
    for job_id in jobs.values():
        scenario.cluster.request("POST", f"/v1/jobs/{job_id}/retry", {})
    for name, job_id in jobs.items():
        assert scenario.finished_job(job_id)["status"] == "canceled", name
        assert step_names(worker, job_id) == ["reserve", "charge", "refund"], name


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
        job = scenario.finished_job(job_id)
        assert job["status"] == "buried"
        assert "approval" in last_error(job)

    scenario.release_file.unlink()
    for job_id in jobs:
        scenario.cluster.request("POST", f"/v1/jobs/{job_id}/retry", {})
        assert scenario.finished_job(job_id)["status"] == "canceled"
        assert step_names(worker, job_id) == ["reserve", "refund"]


def test_job_that_skips_stored_failure_names_it(scenario: Scenario) -> None:
    saga: list[Json] = [{"try": [{"run": "audit", "fail": "permanent"}], "undo": [REFUND]}]
    job_id = enqueue(scenario, RESERVE, deploy(scenario, saga, [SHIP]))
    scenario.worker(pending_work_ms=100)
    assert scenario.finished_job(job_id)["status"] == "buried"

    scenario.release()
    scenario.cluster.request("POST", f"/v1/jobs/{job_id}/retry", {})
    result_of(scenario, job_id)
    assert skipped_steps(scenario, job_id) == ["audit", "refund"]


@pytest.mark.only("python", "python-process", "typescript")
def test_continuation_that_would_skip_received_signal_fails_until_rollback(scenario: Scenario) -> None:
    turns: list[Json] = [{"wait": f"deposit-{turn}", "signal": "deposit"} for turn in range(2)]
    job_id = enqueue(scenario, deploy(scenario, turns, turns[1:]), {"continue": []})
    scenario.worker(pending_work_ms=100)
    send_signal(scenario, job_id, "deposit", 1)
    wait_until_suspended_at(scenario, job_id, "deposit-1")

    scenario.release()
    send_signal(scenario, job_id, "deposit", 2)
    job = scenario.finished_job(job_id)
    assert job["status"] == "buried"
    assert "deposit-0" in last_error(job)

    scenario.release_file.unlink()
    scenario.cluster.request("POST", f"/v1/jobs/{job_id}/retry", {})
    assert scenario.finished_job(job_id)["continued_as"]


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
    assert (scenario.job(parent)["status"], worker.events("caught", job=parent)) == ("blocked", [])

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

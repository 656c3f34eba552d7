"""A replay repeats its history or stops, and a change to the code is explicit."""

import pytest

from runner.driver import Driver
from runner.markers import function_workers
from runner.messages import Json
from runner.polling import until
from runner.scenario import Scenario
from runner.workflows import (
    deploy,
    enqueue,
    result_of,
    send_signal,
    step_names,
    step_statuses,
    stop,
    wait_until_diverged,
    wait_until_suspended_at,
)

CHARGE: Json = {"run": "charge", "result": 5}
APPROVAL: Json = {"wait": "approval"}
SHIP: Json = {"run": "ship", "result": "shipped"}


def worker_with_version(scenario: Scenario, version: int) -> Driver:
    return scenario.worker(driver=scenario.driver(environment={"CONFORMANCE_VERSION": str(version)}))


@function_workers
def test_edited_handler_starts_no_step_and_recovers_after_rollback(scenario: Scenario) -> None:
    def invoices(*customers: str) -> Json:
        return {"all": "render", "jobs": [scenario.spec(args=customer) for customer in customers]}

    render = invoices("bob", "dee")
    edits: dict[str, tuple[list[Json], str]] = {
        "early return": ([], "charge"),
        "renamed": ([{"run": "pay"}, render, APPROVAL, SHIP], "charge"),
        "inserted": ([CHARGE, {"run": "reset"}, render, APPROVAL, SHIP], "render"),
        "removed": ([render, APPROVAL, SHIP], "charge"),
        "other type": ([{"sleep": "charge", "ms": 1}, render, APPROVAL, SHIP], "charge"),
        "other children": ([CHARGE, invoices("dee", "bob"), APPROVAL, SHIP], "render"),
        "other signal": ([CHARGE, render, APPROVAL | {"signal": "approved"}, SHIP], "approval"),
    }
    original = [CHARGE, render, APPROVAL, SHIP]
    jobs = {name: enqueue(scenario, deploy(scenario, original, edited), retries=0) for name, (edited, _) in edits.items()}
    worker = scenario.worker(slots=2 * len(jobs), pending_work_ms=100)
    for job_id in jobs.values():
        wait_until_suspended_at(scenario, job_id, "approval")

    scenario.release()
    for name, job_id in jobs.items():
        send_signal(scenario, job_id, "approved" if name == "other signal" else "approval")
    for name, job_id in jobs.items():
        assert edits[name][1] in wait_until_diverged(scenario, job_id), name
        assert step_names(worker, job_id) == ["charge"], name

    scenario.release_file.unlink()
    send_signal(scenario, jobs["other signal"], "approval")
    for name, job_id in jobs.items():
        assert result_of(scenario, job_id) == [[5, ["bob", "dee"], None, "shipped"]], name
        assert step_names(worker, job_id) == ["charge", "ship"], name


def test_marked_change_survives_rollback_and_charges_once(scenario: Scenario) -> None:
    split = {"changed": "split", "then": [{"run": "authorize"}, {"run": "capture"}], "else": [CHARGE]}
    program: list[Json] = [{"version": 1, "then": [split], "else": [CHARGE]}, APPROVAL, {"wait": "pickup"}, SHIP]
    older = enqueue(scenario, *program)
    original = worker_with_version(scenario, 0)
    wait_until_suspended_at(scenario, older, "approval")
    stop(original)

    newer = enqueue(scenario, *program)
    deployed = worker_with_version(scenario, 1)
    for job_id in (older, newer):
        send_signal(scenario, job_id, "approval")
    for job_id in (older, newer):
        wait_until_suspended_at(scenario, job_id, "pickup")
    stop(deployed)

    rolled_back = worker_with_version(scenario, 0)
    for job_id in (older, newer):
        send_signal(scenario, job_id, "pickup")
    result_of(scenario, older)
    assert "changed(split)" in wait_until_diverged(scenario, newer)
    stop(rolled_back)

    workers = [original, deployed, rolled_back, worker_with_version(scenario, 1)]
    result_of(scenario, newer)
    assert [name for worker in workers for name in step_names(worker, older)] == ["charge", "ship"]
    assert [name for worker in workers for name in step_names(worker, newer)] == ["authorize", "capture", "ship"]


# Rust stores the marker without starting a step.
@pytest.mark.only("python", "python-process", "typescript", "go")
def test_marked_change_that_was_interrupted_takes_the_new_path(scenario: Scenario) -> None:
    job_id = enqueue(scenario, {"changed": "split", "then": [{"run": "authorize"}], "else": [CHARGE]})
    claim = {"worker": {"id": scenario.queue}, "queues": [scenario.queue], "kinds": ["workflow"], "start": True}
    (grant,) = scenario.cluster.request("POST", "/v1/claim", claim | {"steps": True, "step_outcomes": True})["jobs"]
    start = {"do": "record", "running": [{"name": "changed(split)"}], "reached": 0, "receipt": {"received": 0}}
    for call in (start, {"do": "release", "cause": "interrupted"}):
        item = {"job": job_id, "lease": grant["lease"], **call}
        assert scenario.cluster.request("POST", "/v1/leases", {"items": [item]})["results"][0]["ok"]

    worker = scenario.worker()

    result_of(scenario, job_id)
    assert step_names(worker, job_id) == ["authorize"]


def test_operator_repairs_diverged_job_by_accepting_code_or_retrying_from_step(scenario: Scenario) -> None:
    program = [CHARGE, deploy(scenario, [{"run": "audit"}], [{"run": "review"}]), APPROVAL, SHIP]
    accepted, restarted = jobs = [enqueue(scenario, *program) for _ in range(2)]
    worker = scenario.worker(slots=2, pending_work_ms=100)
    for job_id in jobs:
        wait_until_suspended_at(scenario, job_id, "approval")
    worker.error("retry", job=accepted, accept_code=True)

    scenario.release()
    for job_id in jobs:
        send_signal(scenario, job_id, "approval")
    for job_id in jobs:
        wait_until_diverged(scenario, job_id)
    # A diverged job runs again after its backoff, and a stop during that run would requeue it without the divergence.
    scenario.cluster.request("PUT", f"/v1/queues/{scenario.queue}", {"paused": True})
    until("the runs to end", lambda: all(job["status"] != "running" for job in scenario.jobs()))
    stop(worker)
    scenario.cluster.request("PUT", f"/v1/queues/{scenario.queue}", {"paused": False})

    successor = scenario.driver()
    successor.ok("retry", job=accepted, accept_code=True)
    successor.ok("retry", job=restarted, from_step="audit")
    send_signal(scenario, restarted, "approval")
    scenario.worker(driver=successor)
    for job_id in jobs:
        result_of(scenario, job_id)
        assert step_names(successor, job_id) == ["review", "ship"]


def test_branch_that_is_slow_to_reach_its_stored_steps_delays_the_others(scenario: Scenario) -> None:
    ready = scenario.release_file.with_suffix(".ready")
    slow = [{"pause": str(scenario.release_file)}, CHARGE, {"wait": "pickup"}]
    quick = [APPROVAL | {"note": "approved"}, {"if": str(ready), "then": [SHIP]}]
    job_id = enqueue(scenario, {"parallel": [slow, quick]})
    send_signal(scenario, job_id, "approval")
    first = scenario.worker()
    first.wait_for_event("noted", label="approved")
    scenario.release()
    until("the last wait to open", lambda: "pickup" in step_statuses(scenario, job_id))
    stop(first)

    scenario.release_file.unlink()
    ready.touch()
    send_signal(scenario, job_id, "pickup")
    second = scenario.worker()
    second.wait_for_event("noted", label="approved")
    assert step_names(second, job_id) == []

    scenario.release()
    result_of(scenario, job_id)
    assert step_names(second, job_id) == ["ship"]


def test_race_that_gains_a_branch_receives_the_oldest_signal(scenario: Scenario) -> None:
    approve: Json = {"wait": "approve"}
    reminder: Json = {"wait": "remind"}
    program = deploy(scenario, [{"race": [approve, reminder]}], [{"race": [approve, reminder, {"wait": "reject"}]}])
    rejected, contested = jobs = [enqueue(scenario, program) for _ in range(2)]
    first = scenario.worker(slots=2)
    for job_id in jobs:
        wait_until_suspended_at(scenario, job_id, "approve")
    stop(first)

    scenario.release()
    for job_id, name in [(rejected, "reject"), (contested, "reject"), (contested, "approve")]:
        send_signal(scenario, job_id, name)
    scenario.worker()
    for job_id in jobs:
        assert result_of(scenario, job_id) == [[{"winner": "reject", "value": None}]]


@pytest.mark.only("python", "python-process", "typescript")
def test_continuation_that_would_skip_received_signal_diverges_until_rollback(scenario: Scenario) -> None:
    def turns(*names: str) -> list[Json]:
        return [{"wait": name, "signal": "deposit", "note": name} for name in names]

    program = deploy(scenario, turns("deposit-0", "deposit-1"), turns("deposit-1"))
    job_id = enqueue(scenario, program, {"continue": turns("next")})
    worker = scenario.worker(pending_work_ms=100)
    send_signal(scenario, job_id, "deposit", 1)
    wait_until_suspended_at(scenario, job_id, "deposit-1")

    scenario.release()
    for amount in (2, 3):
        send_signal(scenario, job_id, "deposit", amount)
    assert wait_until_diverged(scenario, job_id) == ["deposit-0"]

    scenario.release_file.unlink()
    assert worker.wait_for_event("noted", label="next")["value"] == 3
    assert worker.events("noted", label="deposit-1")[-1]["value"] == 2

"""What a replay fetches and shows, also for histories that earlier releases have stored."""

import json

import pytest

from runner.markers import function_workers
from runner.messages import Json, Request
from runner.scenario import Scenario
from runner.workflows import (
    DAY_MS,
    enqueue,
    log_lines,
    result_of,
    send_signal,
    step_names,
    step_statuses,
    stop,
    suspend_as_released_worker,
    wait_until_suspended_at,
)

#: A history with this result is too large for a grant.
LARGE_RESULT = "0123456789" * 3000


def has_large_result(request: Request) -> bool:
    """Whether the response has the large result, other than in the job's own instructions."""
    if not (request.response and request.succeeded):
        return False
    body = request.response.json()
    histories = [body.get("steps"), body.get("results"), *(grant["job"].get("steps") for grant in body.get("jobs", []))]
    return LARGE_RESULT in json.dumps(histories)


def values_until_end(scenario: Scenario, job_id: int) -> list[str]:
    """Waits for the value `end`, and returns all values of the job."""

    def values() -> list[str]:
        events = scenario.cluster.request("GET", f"/v1/jobs/{job_id}/stream")["events"]
        return [event["value"] for event in events if event["type"] == "value"]

    scenario.wait_for_job(job_id, "to emit its last value", lambda _: "end" in values())
    return values()


def test_replay_on_same_worker_fetches_only_new_steps(scenario: Scenario) -> None:
    job_id = enqueue(scenario, {"run": "draft", "result": LARGE_RESULT}, {"wait": "first"}, {"wait": "second"})
    worker = scenario.worker()
    wait_until_suspended_at(scenario, job_id, "first")
    send_signal(scenario, job_id, "first", 1)
    wait_until_suspended_at(scenario, job_id, "second")
    assert scenario.proxy.requests(has_large_result) == []
    worker.send("stop")
    worker.assert_stops_cleanly()

    send_signal(scenario, job_id, "second", 2)
    successor = scenario.worker()
    assert result_of(scenario, job_id) == [LARGE_RESULT, 1, 2]
    assert step_names(successor, job_id) == []
    assert scenario.proxy.requests(has_large_result)


@function_workers
def test_replay_repeats_no_log_line_or_progress_and_sees_same_error(scenario: Scenario) -> None:
    pay = {"run": "pay", "fail": "permanent", "reason": "declined", "data": {"code": [51]}, "catch": True}
    job_id = enqueue(scenario, {"log": "begin"}, pay, {"log": "declined"}, {"wait": "card"}, {"log": "end"}, {"run": "ship"})
    worker = scenario.worker()
    wait_until_suspended_at(scenario, job_id, "card")
    earlier_calls = len(scenario.proxy.lease_calls())
    send_signal(scenario, job_id, "card")
    result_of(scenario, job_id)

    lines = ["begin", "declined", "end"]
    # A client can also log the original error of the step.
    assert [line for line in log_lines(scenario, job_id) if line in lines] == lines
    assert {call["progress"] for call in scenario.proxy.lease_calls()[earlier_calls:] if "progress" in call} <= {"end"}
    original, replayed = worker.events("caught")
    assert original == replayed
    assert original["reason"] == "declined"
    assert original["data"] == {"code": [51]}
    assert "the step failed" in original["error"]
    assert original["error_type"]


def test_replay_keeps_log_lines_after_new_outcomes(scenario: Scenario) -> None:
    branches = [[{"wait": name}, {"log": name}] for name in ("left", "right")]
    job_id = enqueue(scenario, {"parallel": branches})
    first = scenario.worker(pending_work_ms=100)
    wait_until_suspended_at(scenario, job_id, "left")
    stop(first)

    for name in ("left", "right"):
        send_signal(scenario, job_id, name)
    scenario.worker()
    result_of(scenario, job_id)
    assert {"left", "right"} <= set(log_lines(scenario, job_id))


@pytest.mark.only("python", "python-process", "typescript")
def test_replay_sends_value_that_earlier_run_did_not_reach(scenario: Scenario) -> None:
    # A branch that has not come this far looks the same to a replay as code that a deploy adds.
    late = {"if": str(scenario.release_file), "then": [{"emit": "late"}], "else": []}
    rest = [{"run": "draft"}, {"wait": "review"}, {"emit": "end"}]
    appended = enqueue(scenario, {"emit": "begin"}, late, *rest)
    inserted = enqueue(scenario, late, {"emit": "begin"}, *rest)
    changed = enqueue(scenario, late | {"else": [{"emit": "early"}]}, *rest)
    jobs = (appended, inserted, changed)
    worker = scenario.worker()
    for job_id in jobs:
        wait_until_suspended_at(scenario, job_id, "review")

    scenario.release()
    for job_id in jobs:
        send_signal(scenario, job_id, "review")
    assert [worker.ok("stream", job=job_id)["values"] for job_id in jobs] == [
        ["begin", "begin", "late", "end"],
        ["begin", "late", "begin", "end"],
        ["early", "end"],
    ]


@pytest.mark.only("python", "python-process", "typescript")
def test_replay_with_fewer_values_sends_new_value_in_order_however_it_ends(scenario: Scenario) -> None:
    deploy = {"if": str(scenario.release_file), "then": [{"emit": "new"}], "else": [{"emit": "old"}] * 3}
    endings: dict[str, list[Json]] = {
        "return": [],
        "continuation": [{"continue": []}],
        "failure": [{"run": "ship", "fail": "permanent"}],
        "last attempt": [{"run": "ship", "fail": "retryable"}],
        "suspension": [{"sleep": "rest", "ms": DAY_MS}],
        "endless step": [{"run": "ship", "hold": f"{scenario.release_file}-never"}],
    }
    jobs = {name: enqueue(scenario, deploy, {"wait": "review"}, {"emit": "end"}, *rest) for name, rest in endings.items()}
    scenario.worker(slots=2, pending_work_ms=100)
    for job_id in jobs.values():
        wait_until_suspended_at(scenario, job_id, "review")

    scenario.release()
    for name, job_id in jobs.items():
        send_signal(scenario, job_id, "review")
        assert values_until_end(scenario, job_id) == ["old", "old", "old", "new", "end"], name


@pytest.mark.only("python", "python-process", "typescript")
def test_replays_after_deploy_with_fewer_values_send_them_once(scenario: Scenario) -> None:
    deploy = {"if": str(scenario.release_file), "then": [{"emit": "new"}], "else": [{"emit": "old"}] * 3}
    job_id = enqueue(scenario, deploy, {"wait": "first"}, {"wait": "second"}, {"emit": "end"})
    scenario.worker()
    for name in ("first", "second"):
        wait_until_suspended_at(scenario, job_id, name)
        scenario.release()
        send_signal(scenario, job_id, name)

    assert values_until_end(scenario, job_id) == ["old", "old", "old", "new", "end"]


@pytest.mark.only("python", "python-process", "typescript")
def test_replay_sends_value_of_branch_that_overtakes_another(scenario: Scenario) -> None:
    slow = [{"pause": str(scenario.release_file)}, {"emit": "slow"}]
    quick = [{"run": "draft"}, {"emit": "quick"}, {"wait": "review"}]
    job_id = enqueue(scenario, {"parallel": [slow, quick]}, {"emit": "end"})
    first = scenario.worker(pending_work_ms=100)
    scenario.wait_for_job(job_id, "to open its wait", lambda _: "review" in step_statuses(scenario, job_id))
    scenario.kill_first_worker(first)

    scenario.release()
    send_signal(scenario, job_id, "review")
    scenario.worker()
    assert list(dict.fromkeys(values_until_end(scenario, job_id))) == ["quick", "slow", "end"]


@pytest.mark.only("python", "python-process", "typescript")
def test_replay_after_first_step_failed_sends_values_of_unfinished_branch(scenario: Scenario) -> None:
    deploy = {"if": str(scenario.release_file), "then": [{"emit": "new"}], "else": [{"emit": "old"}] * 2}
    branches = [[{"pause": str(scenario.release_file)}, {"emit": "end"}], [{"run": "draft", "fail": "retryable"}]]
    job_id = enqueue(scenario, deploy, {"parallel": branches}, retries=1, backoff={"base_ms": DAY_MS, "cap_ms": DAY_MS})
    first = scenario.worker(pending_work_ms=DAY_MS)
    first.wait_for_events("started", 2)
    scenario.kill_first_worker(first)

    scenario.release()
    scenario.worker(pending_work_ms=100)
    assert list(dict.fromkeys(values_until_end(scenario, job_id))) == ["old", "new", "end"]


@pytest.mark.only("python", "python-process", "typescript")
def test_replay_after_worker_without_receipts_withholds_no_value(scenario: Scenario) -> None:
    job_id = enqueue(scenario, {"emit": "begin"}, {"run": "charge"}, {"wait": "approval"}, {"emit": "end"})
    suspend_as_released_worker(scenario, job_id, [{"name": "charge", "type": "run"}])

    send_signal(scenario, job_id, "approval")
    scenario.worker()
    assert values_until_end(scenario, job_id) == ["begin", "end"]


@pytest.mark.only("python", "python-process", "typescript")
def test_replay_repeats_no_value_whose_content_differs(scenario: Scenario) -> None:
    def changing(label: str) -> Json:
        return {"if": str(scenario.release_file), "then": [{"emit": f"{label} again"}], "else": [{"emit": label}]}

    job_id = enqueue(scenario, changing("begin"), {"run": "draft"}, changing("drafted"), {"wait": "review"}, {"emit": "end"})
    scenario.worker()
    wait_until_suspended_at(scenario, job_id, "review")

    scenario.release()
    send_signal(scenario, job_id, "review")
    assert values_until_end(scenario, job_id) == ["begin", "drafted", "end"]


@pytest.mark.only("python", "python-process", "typescript")
def test_value_from_cleanup_after_continuation_precedes_those_of_new_job(scenario: Scenario) -> None:
    job_id = enqueue(scenario, {"run": "draft"}, {"continue": [{"emit": "end"}], "swallow": True}, {"emit": "cleanup"})
    assert scenario.worker().ok("stream", job=job_id)["values"] == ["cleanup", "end"]


def test_workflow_that_released_worker_suspended_resumes(scenario: Scenario) -> None:
    job_id = enqueue(
        scenario, {"run": "charge"}, {"run": "pay", "catch": True}, {"wait": "approval"}, {"run": "ship", "result": 2}
    )
    outcomes: list[Json] = [{"name": "charge", "type": "run", "result": 1}, {"name": "pay", "type": "run", "error": "declined"}]
    suspend_as_released_worker(scenario, job_id, outcomes)

    send_signal(scenario, job_id, "approval", True)
    worker = scenario.worker()
    assert result_of(scenario, job_id) == [1, {"failed": "pay", "timed_out": False, "children": []}, True, 2]
    assert step_names(worker, job_id) == ["ship"]

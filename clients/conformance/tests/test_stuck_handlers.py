"""Handlers that ignore the request to stop."""

import time
from collections.abc import Callable

import pytest

from runner.messages import Json
from runner.polling import until
from runner.scenario import Scenario, timing_sensitive

#: Enough to block every thread of the Rust driver's runtime.
BLOCKING_JOBS = 4
#: The scenarios wait for seconds, so the usual interval would keep the nodes busy.
POLL_PAUSE_S = 0.25


def enqueue_stubborn(scenario: Scenario, *, blocks_event_loop: bool = False, **fields: object) -> int:
    return scenario.enqueue("block", scenario.held_args() | {"async": not blocks_event_loop}, grace_s=1, **fields)


def registration(scenario: Scenario) -> Json:
    workers = scenario.cluster.request("GET", "/v1/workers")["workers"]
    return next((worker for worker in workers if worker["id"] == scenario.worker_name()), {})


def is_reported_as_stuck(scenario: Scenario) -> bool:
    problems = scenario.cluster.request("GET", "/v1/health")["problems"]
    return any(problem["code"] == "worker_stuck" and scenario.worker_name() in problem["text"] for problem in problems)


def until_slowly(description: str, probe: Callable[[], object]) -> None:
    def probe_after_pause() -> object:
        time.sleep(POLL_PAUSE_S)
        return probe()

    until(description, probe_after_pause)


@timing_sensitive
def test_stuck_handlers_are_reported_and_keep_their_slots_until_they_return(scenario: Scenario) -> None:
    timed_out = enqueue_stubborn(scenario, timeout_s=scenario.short_ms / 1000)
    worker = scenario.worker(slots=2)
    worker.wait_for_event("handler_stuck")
    metadata = until("the registration to change", lambda: (registration(scenario).get("metadata") or {}).get("stuck_handlers"))
    assert metadata == {"slots": 1, "job": timed_out}
    assert not is_reported_as_stuck(scenario)

    canceled = enqueue_stubborn(scenario)
    worker.wait_for_event("started", job=canceled)
    waiting = scenario.enqueue()
    scenario.cancel(canceled)
    worker.wait_for_events("handler_stuck", 2)
    until("the status to name the worker", lambda: is_reported_as_stuck(scenario))
    assert scenario.job(waiting)["status"] == "queued"
    assert scenario.worker_name() in str(scenario.cluster.request("GET", f"/v1/jobs/{waiting}/why")["explanation"])

    scenario.release()
    assert scenario.finished_job(waiting)["status"] == "success"
    until("the worker to recover", lambda: not registration(scenario).get("trouble"))
    assert not is_reported_as_stuck(scenario)


@pytest.mark.only("typescript", "rust")
@timing_sensitive
def test_event_loop_blocked_past_time_limit_is_reported_despite_free_slots(scenario: Scenario) -> None:
    for _ in range(BLOCKING_JOBS):
        enqueue_stubborn(scenario, blocks_event_loop=True, timeout_s=scenario.short_ms / 1000)
    scenario.worker(slots=2 * BLOCKING_JOBS)

    until_slowly("the status to name the worker", lambda: is_reported_as_stuck(scenario))

    scenario.release()
    until_slowly("the worker to recover", lambda: not is_reported_as_stuck(scenario))


@pytest.mark.parametrize("blocks_event_loop", [False, pytest.param(True, marks=pytest.mark.only("typescript"))])
@timing_sensitive
def test_stuck_worker_with_exit_option_unregisters_and_ends_its_process(scenario: Scenario, *, blocks_event_loop: bool) -> None:
    enqueue_stubborn(scenario, blocks_event_loop=blocks_event_loop, timeout_s=scenario.short_ms / 1000)
    worker = scenario.worker(exit_when_stuck_ms=500)

    assert worker.wait_for_exit() != 0

    path = f"/v1/workers/{scenario.worker_name()}"
    assert scenario.proxy.requests(lambda request: request.method == "DELETE" and request.path == path)

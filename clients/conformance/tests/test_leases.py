"""Renewing and losing leases."""

import pytest

from runner.markers import command_worker, every_worker
from runner.messages import Request, Response, api_error
from runner.polling import let_time_pass
from runner.scenario import Scenario, timing_sensitive


def is_renewal(request: Request) -> bool:
    return bool(request.lease_calls("touch"))


def assert_outlives_first_lease(scenario: Scenario, job_id: int) -> None:
    scenario.assert_lease_is_renewed(job_id)
    scenario.release()
    job = scenario.finished_job(job_id)
    assert job["status"] == "success"
    assert job["attempts"] == 1
    assert job["lost"] == 0


@every_worker
@timing_sensitive
def test_blocking_handler_keeps_lease(scenario: Scenario) -> None:
    job_id = scenario.enqueue_held("block", lease_ms=scenario.short_ms)
    scenario.worker()
    assert_outlives_first_lease(scenario, job_id)


@command_worker
@timing_sensitive
def test_renewal_during_long_poll_is_not_delayed(scenario: Scenario) -> None:
    job_id = scenario.enqueue_held(lease_ms=scenario.short_ms)
    scenario.worker(slots=2)
    assert_outlives_first_lease(scenario, job_id)
    assert scenario.proxy.requests(lambda request: request.is_long_poll)


@command_worker
@timing_sensitive
def test_job_after_long_poll_longer_than_lease_runs_once(scenario: Scenario) -> None:
    worker = scenario.idle_worker()
    let_time_pass(1.2 * scenario.short_ms)
    job_id = scenario.enqueue_held(lease_ms=scenario.short_ms)
    assert_outlives_first_lease(scenario, job_id)
    assert worker.wait_for_event("started")["attempt"] == 1
    assert not scenario.proxy.requests(lambda request: request.is_long_poll and request.json.get("start"))


@every_worker
@timing_sensitive
def test_worker_cut_off_from_cluster_signals_lost_lease(scenario: Scenario) -> None:
    job_id = scenario.enqueue_held(lease_ms=scenario.short_ms)
    # The worker gives up first, so an outcome that got through could end the lease before it expires in the cluster.
    scenario.proxy.hold(lambda request: request.lease_calls("touch", "release", "finish"))
    worker = scenario.worker()
    job = scenario.wait_for_job(job_id, "to lose its lease", lambda job: job["lost"])
    assert scenario.proxy.requests(is_renewal), job
    scenario.assert_interrupted(worker, job_id, "lost")


@pytest.mark.parametrize("code", [pytest.param("stale_lease", marks=every_worker), "not_claimed", "not_found", "finished"])
def test_rejected_renewal_signals_lost_lease_and_frees_slot(scenario: Scenario, code: str) -> None:
    def reject(request: Request, _forward: object) -> Response:
        return Response.of({"results": [{"ok": False, "error": api_error(code)}] * len(request.lease_calls()), "jobs": []})

    # The `report` handler causes a renewal without a short lease.
    lost = scenario.enqueue_held("report")
    scenario.proxy.intercept(
        lambda request: {call["job"] for call in request.lease_calls("touch", "finish", "release")} == {lost}, reject
    )
    worker = scenario.worker()
    scenario.assert_interrupted(worker, lost, "lost")
    assert scenario.finished_job(scenario.enqueue())["status"] == "success"


def test_eviction_during_long_lease_signals_lost_lease(worker_scenarios: list[Scenario]) -> None:
    evicted = []
    for scenario in worker_scenarios:
        job_id = scenario.enqueue_held()
        worker = scenario.worker()
        worker.wait_for_event("started", job=job_id)
        scenario.evict_first_worker()
        evicted.append((scenario, worker, job_id))

    # Only a renewal reveals the eviction, and that can take 20 seconds.
    for scenario, worker, job_id in evicted:
        print(f"waiting for {scenario.client.name}")
        scenario.assert_interrupted(worker, job_id, "lost")

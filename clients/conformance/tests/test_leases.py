"""Renewing leases, losing leases, and cancellation."""

import time

import pytest

from runner.messages import Request, Response, api_error
from runner.polling import until
from runner.scenario import Scenario, timing_sensitive


def is_renewal(request: Request) -> bool:
    return bool(request.lease_calls("touch"))


def assert_outlives_first_lease(scenario: Scenario, job_id: int) -> None:
    scenario.assert_lease_is_renewed(job_id)
    scenario.release()
    job = scenario.finished_job(job_id)
    assert (job["status"], job["attempts"], job["lost"]) == ("success", 1, 0)


@timing_sensitive
def test_blocking_handler_keeps_lease(scenario: Scenario) -> None:
    job_id = scenario.enqueue_held("block", lease_ms=scenario.short_ms)
    scenario.worker()
    assert_outlives_first_lease(scenario, job_id)


@timing_sensitive
def test_renewal_during_long_poll_is_not_delayed(scenario: Scenario) -> None:
    job_id = scenario.enqueue_held(lease_ms=scenario.short_ms)
    scenario.worker(slots=2)
    assert_outlives_first_lease(scenario, job_id)
    assert scenario.proxy.requests(lambda request: request.is_long_poll)


@timing_sensitive
def test_job_after_long_poll_longer_than_lease_runs_once(scenario: Scenario) -> None:
    worker = scenario.worker()
    poll = until("a long poll", lambda: scenario.proxy.requests(lambda request: request.is_long_poll))[0]
    assert poll.json["wait_ms"] <= 10_000
    assert not poll.json.get("start")
    until("the poll to outlast a lease", lambda: time.monotonic() - poll.received_at > 1.2 * scenario.short_ms / 1000)
    job_id = scenario.enqueue_held(lease_ms=scenario.short_ms)
    assert_outlives_first_lease(scenario, job_id)
    assert worker.wait_for_event("started")["attempt"] == 1


@timing_sensitive
def test_worker_cut_off_from_cluster_signals_lost_lease(scenario: Scenario) -> None:
    job_id = scenario.enqueue_held(lease_ms=scenario.short_ms)
    scenario.proxy.hold(is_renewal)
    worker = scenario.worker()
    job = scenario.wait_for_job(job_id, "to lose its lease", lambda job: job["lost"])
    assert scenario.proxy.requests(is_renewal), job
    assert worker.wait_for_event("interrupted", job=job_id)["cause"] == "lost"


@pytest.mark.parametrize("code", ["stale_lease", "not_claimed", "not_found", "finished"])
def test_rejected_renewal_signals_lost_lease_and_reports_nothing(scenario: Scenario, code: str) -> None:
    def reject(request: Request, _forward: object) -> Response:
        return Response.of({"results": [{"ok": False, "error": api_error(code)}] * len(request.lease_calls()), "jobs": []})

    # The `report` handler causes a renewal without a short lease.
    lost = scenario.enqueue_held("report")
    scenario.proxy.intercept(lambda request: any(call["job"] == lost for call in request.lease_calls("touch")), reject)
    worker = scenario.worker()
    assert worker.wait_for_event("interrupted", job=lost)["cause"] == "lost"

    # The next job needs the only slot, so any report for the lost job would come first.
    assert scenario.finished_job(scenario.enqueue())["status"] == "success"
    reports = [call for request in scenario.proxy.requests() for call in request.lease_calls("finish", "release", "bury")]
    assert lost not in [call["job"] for call in reports]


def test_canceled_job_signals_handler_and_frees_slot(scenario: Scenario) -> None:
    gate = scenario.proxy.hold(is_renewal)
    job_id = scenario.enqueue_held("report", retries=2)
    worker = scenario.worker()
    gate.wait_for_request()
    scenario.cluster.request("POST", f"/v1/jobs/{job_id}/cancel", {"kill": True})
    gate.open()
    assert worker.wait_for_event("interrupted", job=job_id)["cause"] == "canceled"
    assert scenario.finished_job(job_id)["status"] == "canceled"
    assert scenario.finished_job(scenario.enqueue())["status"] == "success"


@timing_sensitive
def test_canceled_job_keeps_lease_until_handler_returns(scenario: Scenario) -> None:
    job_id = scenario.enqueue_held("block", lease_ms=scenario.short_ms)
    scenario.worker().wait_for_event("started", job=job_id)
    scenario.cluster.request("POST", f"/v1/jobs/{job_id}/cancel", {"kill": True})
    scenario.assert_lease_is_renewed(job_id)
    scenario.release()
    assert scenario.finished_job(job_id)["status"] == "canceled"

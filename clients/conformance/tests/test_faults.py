"""Outages of the cluster, and workers that crash or hang."""

import json
import time

import pytest

from runner.markers import every_worker
from runner.messages import Request, Response
from runner.polling import let_time_pass, until
from runner.proxy import Forward
from runner.scenario import FINAL_STATUSES, Scenario, timing_sensitive

NEIGHBORS = 19


def is_completion(request: Request) -> bool:
    return bool(request.lease_calls("finish"))


@every_worker
@pytest.mark.usefixtures("_restore_nodes")
@timing_sensitive
def test_result_during_outage_longer_than_lease_is_delivered(scenario: Scenario) -> None:
    gate = scenario.proxy.hold(is_completion)
    job_id = scenario.enqueue("echo", "result", lease_ms=scenario.short_ms)
    worker = scenario.worker()
    gate.wait_for_request()

    for node in scenario.cluster.addresses:
        scenario.cluster.kill(node)
    expiry = time.monotonic() + scenario.short_ms / 1000
    gate.open()
    try:
        until("a try after the lease", lambda: scenario.proxy.requests(is_completion)[-1].received_at > expiry)
    finally:
        scenario.cluster.start()

    job = scenario.finished_job(job_id)
    assert job["status"] == "success"
    assert job["ops"][0]["result"] == "result"
    assert job["attempts"] == 1
    assert job["lost"] == 0
    assert len(worker.events("started")) == 1


@timing_sensitive
def test_success_after_local_lease_deadline_is_delivered(scenario: Scenario) -> None:
    # As after an outage, the lease has run out for the worker but not for the cluster.
    def shorten_lease(_request: Request, forward: Forward) -> Response | None:
        response = forward()
        if response and response.status == 200 and not worker.events("started"):
            body = response.json()
            body["jobs"] = [grant | {"lease_ms": scenario.short_ms} for grant in body["jobs"]]
            response.body = json.dumps(body).encode()
        return response

    worker = scenario.driver()
    scenario.proxy.intercept(lambda request: request.claim, shorten_lease)
    outage = scenario.proxy.drop_requests(lambda request: request.lease_calls("touch"))
    job_id = scenario.enqueue_held("block")
    scenario.worker(driver=worker).wait_for_event("started")
    let_time_pass(1.2 * scenario.short_ms)
    outage.remove()
    scenario.release()
    job = scenario.finished_job(job_id)
    assert job["status"] == "success"
    assert job["attempts"] == 1


@every_worker
@timing_sensitive
def test_job_that_crashes_worker_fails_alone(scenario: Scenario) -> None:
    # Starting a process for each slot can keep a small machine busy for longer than a short lease, so long leases come first.
    warm_up = scenario.enqueue_all([scenario.spec("hold", scenario.held_args())] * (NEIGHBORS + 1))
    worker = scenario.worker(slots=NEIGHBORS + 1)
    worker.wait_for_events("started", len(warm_up))
    scenario.release()
    until("the first jobs to succeed", lambda: all(job["status"] == "success" for job in scenario.jobs()))
    scenario.release_file.unlink()

    options = {"lease_ms": scenario.short_ms, "lost_limit": 1}
    neighbors = scenario.enqueue_all([scenario.spec("hold", scenario.held_args(), **options)] * NEIGHBORS)
    worker.wait_for_events("started", len(warm_up) + NEIGHBORS)
    culprit = scenario.enqueue("exit", **options)
    # Once all leases have expired, nothing but the rule keeps the next worker from claiming all jobs together.
    scenario.wait_for_job(culprit, "to be lost or fail", lambda job: job["lost"] or job["status"] in FINAL_STATUSES)
    scenario.release()
    until("the other leases to end", lambda: all(job["status"] != "running" for job in scenario.jobs()))

    def has_finished_all() -> bool:
        nonlocal worker
        if worker.has_exited():
            worker = scenario.driver()
            worker.send("work", queue=scenario.queue, slots=NEIGHBORS + 1, grace_ms=0)
        return all(job["status"] in FINAL_STATUSES for job in scenario.jobs())

    until("all jobs to finish", has_finished_all)
    statuses = {job["id"]: job["status"] for job in scenario.jobs()}
    assert statuses == dict.fromkeys(warm_up + neighbors, "success") | {culprit: "buried"}


@pytest.mark.only("typescript")
def test_stuck_event_loop_stops_claiming_and_returns_unstarted_jobs(scenario: Scenario) -> None:
    def is_claim(request: Request) -> bool:
        return bool(request.claim)

    def has_given_up() -> bool:
        is_claiming = any(request.is_open for request in scenario.proxy.requests(is_claim))
        return not is_claiming and [scenario.job(job)["status"] for job in waiting] == ["queued"] * len(waiting)

    blocking = scenario.enqueue_held("block")
    scenario.idle_worker(slots=8).wait_for_event("started", job=blocking)
    waiting = scenario.enqueue_all([scenario.spec(), scenario.spec(rerun_on_loss=False)])
    until("a release", lambda: scenario.proxy.lease_calls("release"))
    until("the worker to return its jobs and stop claiming", has_given_up)
    claims = len(scenario.proxy.requests(is_claim))

    healthy = scenario.worker(driver=scenario.driver(scenario.cluster.addresses.values()))
    assert [(job["status"], job["attempts"]) for job in map(scenario.finished_job, waiting)] == [("success", 1)] * 2
    healthy.send("stop")
    healthy.assert_stops_cleanly()
    assert len(scenario.proxy.requests(is_claim)) == claims

    scenario.release()
    assert scenario.finished_job(blocking)["status"] == "success"
    assert scenario.finished_job(scenario.enqueue())["status"] == "success"

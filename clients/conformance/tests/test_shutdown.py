"""Stopping a worker gracefully."""

from runner.driver import Driver
from runner.polling import until
from runner.scenario import Scenario, timing_sensitive


def assert_stops_cleanly(worker: Driver) -> None:
    assert not worker.wait_for_event("stopped").get("error")
    assert worker.wait_for_exit() == 0


def test_stop_idle_worker_during_long_poll_unregisters(scenario: Scenario) -> None:
    gate = scenario.proxy.hold(lambda request: request.is_long_poll)
    worker = scenario.worker(slots=4)
    gate.wait_for_request()
    name = scenario.proxy.requests(lambda request: request.is_long_poll)[0].json["worker"]["id"]

    def registrations() -> list[dict]:
        return [entry for entry in scenario.cluster.request("GET", "/v1/workers")["workers"] if entry["id"] == name]

    assert until("the registration", registrations)[0]["slots"] == 4
    worker.send("stop")
    assert_stops_cleanly(worker)
    assert scenario.proxy.requests(lambda request: request.method == "DELETE" and request.path.startswith("/v1/workers/"))


def test_stop_within_grace_period_finishes_running_job_and_claims_no_more(scenario: Scenario) -> None:
    running, waiting = scenario.enqueue_held(), scenario.enqueue()
    worker = scenario.worker()
    worker.wait_for_event("started", job=running)
    worker.ok("stop")
    scenario.release()
    assert_stops_cleanly(worker)
    assert (scenario.job(running)["status"], scenario.job(waiting)["status"]) == ("success", "queued")
    assert not worker.events("interrupted")


@timing_sensitive
def test_stop_within_grace_period_keeps_renewing_lease(scenario: Scenario) -> None:
    job_id = scenario.enqueue_held(lease_ms=scenario.short_ms)
    worker = scenario.worker()
    worker.wait_for_event("started", job=job_id)
    worker.send("stop")
    scenario.assert_lease_is_renewed(job_id)
    scenario.release()
    assert_stops_cleanly(worker)
    assert scenario.job(job_id)["status"] == "success"


def test_stop_after_grace_period_requeues_job_without_using_retry(scenario: Scenario) -> None:
    job_id = scenario.enqueue_held(retries=1)
    worker = scenario.worker(slots=2, grace_ms=100)
    worker.wait_for_event("started", job=job_id)
    worker.send("stop")
    assert_stops_cleanly(worker)
    job = scenario.wait_for_job(job_id, "to be requeued", lambda job: job["status"] != "running")
    assert (job["status"], job["retries_left"], job["lost"]) == ("queued", 1, 0)
    assert all(event["cause"] == "shutdown" for event in worker.events("interrupted"))


def test_stop_with_lost_completion_retries_before_returning(scenario: Scenario) -> None:
    dropped = scenario.proxy.drop_requests(lambda request: request.lease_calls("finish"), times=3)
    job_id = scenario.enqueue_held()
    worker = scenario.worker()
    worker.wait_for_event("started", job=job_id)
    worker.ok("stop")
    scenario.release()
    assert_stops_cleanly(worker)
    assert (dropped.hits, scenario.job(job_id)["status"]) == (3, "success")

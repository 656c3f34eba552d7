"""A handler that returns after an interruption might have skipped work, so its result does not count."""

from runner.messages import Request
from runner.polling import until
from runner.scenario import LONG_GRACE_S, Scenario, timing_sensitive


def reports_timeout(request: Request) -> bool:
    results = request.response.json()["results"] if request.response and request.lease_calls() and request.succeeded else []
    return any(result.get("stop") == "timeout" for result in results)


def test_return_after_shutdown_requeues_job_without_using_retry(scenario: Scenario) -> None:
    job_id = scenario.enqueue("block", scenario.held_args() | {"async": True}, retries=1, grace_s=LONG_GRACE_S)
    witness = scenario.enqueue_held()
    worker = scenario.worker(slots=2, grace_ms=100)
    worker.wait_for_events("started", 2)
    worker.send("stop")
    scenario.wait_for_job(witness, "to be interrupted", lambda job: job["status"] == "queued")

    scenario.release()
    worker.assert_stops_cleanly()

    job = scenario.job(job_id)
    assert job["status"] == "queued"
    assert job["retries_left"] == 1
    assert job["lost"] == 0


@timing_sensitive
def test_return_after_time_limit_fails_attempt_and_uses_retry(scenario: Scenario) -> None:
    job_id = scenario.enqueue_held("block", timeout_s=scenario.short_ms / 4000, grace_s=LONG_GRACE_S, retries=1)
    scenario.worker()
    until("the time limit", lambda: scenario.proxy.requests(reports_timeout))

    scenario.release()

    job = scenario.finished_job(job_id)
    assert [attempt["fail_reason"] for attempt in job["ops"][0]["history"]] == ["time", None]
    assert job["status"] == "success"

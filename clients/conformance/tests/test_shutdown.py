"""Stopping a worker gracefully."""

from runner.markers import command_worker, every_worker, function_workers
from runner.messages import has_grant
from runner.polling import let_time_pass
from runner.scenario import LONG_GRACE_S, Scenario, timing_sensitive
from runner.workflows import log_lines

DEFAULT_GRACE_MS = 5000


@function_workers
def test_stop_within_grace_period_finishes_running_job_and_claims_no_more(scenario: Scenario) -> None:
    running = scenario.enqueue_held()
    waiting = scenario.enqueue()
    worker = scenario.worker()
    worker.wait_for_event("started", job=running)

    worker.ok("stop")
    scenario.release()
    worker.assert_stops_cleanly()

    assert scenario.job(running)["status"] == "success"
    assert scenario.job(waiting)["status"] == "queued"
    assert not worker.events("interrupted")
    assert log_lines(scenario, running) == []


@function_workers
@timing_sensitive
def test_stop_within_grace_period_keeps_renewing_lease(scenario: Scenario) -> None:
    job_id = scenario.enqueue_held(lease_ms=scenario.short_ms)
    worker = scenario.worker()
    worker.wait_for_event("started", job=job_id)

    worker.send("stop")
    scenario.assert_lease_is_renewed(job_id)
    scenario.release()

    worker.assert_stops_cleanly()
    assert scenario.job(job_id)["status"] == "success"


@every_worker
def test_stop_after_grace_period_requeues_job_without_using_retry(scenario: Scenario) -> None:
    job_id = scenario.enqueue_held(retries=1)
    worker = scenario.worker(slots=2, grace_ms=100)
    worker.wait_for_event("started", job=job_id)

    worker.send("stop")
    worker.assert_stops_cleanly()

    job = scenario.wait_for_job(job_id, "to be requeued", lambda job: job["status"] != "running")
    assert job["status"] == "queued"
    assert job["retries_left"] == 1
    assert job["lost"] == 0
    assert all(event.get("cause", "shutdown") == "shutdown" for event in worker.events("interrupted"))


@command_worker
def test_stop_with_lost_completion_retries_before_returning(scenario: Scenario) -> None:
    gate = scenario.proxy.hold(lambda request: request.lease_calls("finish"))
    dropped = scenario.proxy.drop_requests(lambda request: request.lease_calls("finish"), times=3)
    job_id = scenario.enqueue()
    worker = scenario.worker()
    gate.wait_for_request()

    worker.ok("stop")
    gate.open()
    worker.assert_stops_cleanly()

    assert dropped.hits == 3
    assert scenario.job(job_id)["status"] == "success"


@every_worker
def test_stop_after_grace_period_fails_interrupted_at_most_once_job(scenario: Scenario) -> None:
    job_id = scenario.enqueue_held(retries=1, rerun_on_loss=False)
    worker = scenario.worker(grace_ms=100)
    worker.wait_for_event("started", job=job_id)

    worker.send("stop")
    worker.assert_stops_cleanly()

    job = scenario.finished_job(job_id)
    assert job["status"] == "buried"
    assert job["fail_reason"] == "lost_contact"
    assert job["attempts"] == 1


@every_worker
def test_stop_gives_interrupted_job_its_own_grace_period(scenario: Scenario) -> None:
    job_id = scenario.enqueue("block", scenario.held_args() | {"async": True}, grace_s=LONG_GRACE_S)
    witness = scenario.enqueue_held()
    worker = scenario.worker(slots=2, grace_ms=100)
    worker.wait_for_events("started", 2)

    worker.send("stop")
    scenario.wait_for_job(witness, "to be interrupted", lambda job: job["status"] == "queued")
    let_time_pass(DEFAULT_GRACE_MS + 600)
    assert scenario.job(job_id)["status"] == "running"
    assert worker.events("stopped") == []

    scenario.release()
    worker.wait_for_event("ended", job=job_id)
    worker.assert_stops_cleanly()
    assert scenario.job(job_id)["status"] == "queued"


@every_worker
@timing_sensitive
def test_stop_during_starting_claim_returns_at_most_once_job_unused(scenario: Scenario) -> None:
    gate = scenario.proxy.hold_responses(lambda request: request.claim, when=has_grant)
    job_id = scenario.enqueue(rerun_on_loss=False)
    worker = scenario.worker()
    gate.wait_for_request()

    worker.ok("stop")
    # Nothing on the wire shows when the worker has noticed the stop.
    let_time_pass(scenario.short_ms / 4)
    gate.open()
    worker.assert_stops_cleanly()

    job = scenario.job(job_id)
    assert job["status"] == "queued"
    assert job["attempts"] == 0
    assert job["lost"] == 0
    assert worker.events("started") == []


@function_workers
def test_repeated_stops_under_load_fail_no_at_most_once_job_and_use_no_attempt(scenario: Scenario) -> None:
    runs = []
    for _ in range(3):
        worker = scenario.worker(slots=4)
        scenario.enqueue_all([scenario.spec(rerun_on_loss=False)] * 100)
        worker.wait_for_events("started", 8)
        worker.send("stop")
        worker.assert_stops_cleanly()
        runs += [event["job"] for event in worker.events("started")]

    jobs = scenario.jobs()
    assert {(job["status"], job["ops"][0]["attempts"]) for job in jobs} <= {("success", 1), ("queued", 0)}
    assert sorted(runs) == sorted(job["id"] for job in jobs if job["status"] == "success")

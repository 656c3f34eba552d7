"""Cancellation and time limits. Unless a scenario sets a short lease, no renewal is due that could deliver the request."""

import pytest

from runner.markers import every_worker
from runner.messages import Request, Response, is_offer, is_stops_poll
from runner.polling import until
from runner.proxy import Forward
from runner.scenario import LONG_GRACE_S, Scenario, timing_sensitive


@every_worker
@pytest.mark.parametrize("fault", ["none", "rejected_poll", "killed_leader"])
@pytest.mark.usefixtures("_restore_nodes")
def test_cancel_with_long_lease_and_busy_slots_stops_only_that_job(scenario: Scenario, fault: str) -> None:
    if fault == "rejected_poll":
        scenario.proxy.respond(is_stops_poll, Response.error(403, "forbidden"), times=1)
    canceled = scenario.enqueue_held(retries=2)
    other = scenario.enqueue_held()
    worker = scenario.worker(slots=2)
    worker.wait_for_events("started", 2)
    until("a poll for stop requests", lambda: scenario.proxy.requests(is_stops_poll))
    if fault == "killed_leader":
        scenario.cluster.kill(scenario.cluster.leader())

    scenario.cancel(canceled)
    scenario.assert_interrupted(worker, canceled, "canceled")
    assert scenario.finished_job(canceled)["status"] == "canceled"
    assert scenario.finished_job(scenario.enqueue())["status"] == "success"
    scenario.release()
    job = scenario.finished_job(other)
    assert job["status"] == "success"
    assert job["attempts"] == 1


@every_worker
def test_cancel_that_overtakes_grant_stops_job(scenario: Scenario) -> None:
    # The worker watches for stop requests only while it holds a job.
    first = scenario.enqueue_held()
    gate = scenario.proxy.hold_responses(is_offer, when=lambda it: any(job["job"]["id"] != first for job in it.json()["jobs"]))
    scenario.worker(slots=2).wait_for_event("started")
    until("an open offer", lambda: scenario.proxy.requests(lambda request: is_offer(request) and request.is_open))

    job_id = scenario.enqueue_held()
    gate.wait_for_request()
    scenario.cancel(job_id)
    until("the next poll", lambda: any(poll.query.get("since", "0") != "0" for poll in scenario.proxy.requests(is_stops_poll)))
    gate.open()

    assert scenario.finished_job(job_id)["status"] == "canceled"


@every_worker
def test_cancel_without_stop_requests_arrives_with_renewal(scenario: Scenario) -> None:
    scenario.proxy.hold(is_stops_poll)
    gate = scenario.proxy.hold(lambda request: request.lease_calls("touch"))
    job_id = scenario.enqueue_held("report")
    worker = scenario.worker()
    gate.wait_for_request()

    scenario.cancel(job_id)
    gate.open()

    scenario.assert_interrupted(worker, job_id, "canceled")
    assert scenario.finished_job(job_id)["status"] == "canceled"


@every_worker
@timing_sensitive
def test_canceled_job_within_grace_period_keeps_lease_until_handler_returns(scenario: Scenario) -> None:
    job_id = scenario.enqueue_held("block", lease_ms=scenario.short_ms, grace_s=LONG_GRACE_S)
    scenario.worker().wait_for_event("started", job=job_id)
    scenario.cancel(job_id)
    scenario.assert_lease_is_renewed(job_id)
    scenario.release()
    assert scenario.finished_job(job_id)["status"] == "canceled"


@every_worker
@timing_sensitive
def test_time_limit_signals_handler_and_uses_retry(scenario: Scenario) -> None:
    job_id = scenario.enqueue_held(timeout_s=scenario.short_ms / 2000, retries=1, rerun_on_loss=False)

    worker = scenario.worker()
    job = scenario.finished_job(job_id)

    assert job["status"] == "buried"
    assert job["attempts"] == 2
    assert job["lost"] == 0
    assert [attempt["fail_reason"] for attempt in job["ops"][0]["history"]] == ["time", "time"]

    worker.ok("ping")
    assert len(worker.events("interrupted")) == 2
    scenario.assert_interrupted(worker, job_id, "timeout")


@every_worker
@pytest.mark.parametrize("stop", ["timeout", "canceled"])
@timing_sensitive
def test_handler_that_ignores_signal_ends_as_stopped_and_not_lost(scenario: Scenario, stop: str) -> None:
    limit = {"timeout_s": scenario.short_ms / 4000} if stop == "timeout" else {}
    job_id = scenario.enqueue_held("block", lease_ms=scenario.short_ms, grace_s=0.1, lost_limit=0, **limit)

    worker = scenario.worker()
    if stop == "canceled":
        worker.wait_for_event("started", job=job_id)
        scenario.cancel(job_id)

    job = scenario.finished_job(job_id)
    status, reason = {"timeout": ("buried", "time"), "canceled": ("canceled", "killed")}[stop]
    assert job["status"] == status
    assert job["fail_reason"] == reason
    assert job["attempts"] == 1
    assert job["lost"] == 0


@pytest.mark.only("python", "typescript")
@timing_sensitive
def test_return_after_grace_period_delivers_its_values(scenario: Scenario) -> None:
    def delay_values(request: Request, forward: Forward) -> Response | None:
        for call in request.lease_calls():
            if call["do"] == "touch":
                scenario.release()  # The first renewal is the one at the time limit.
            if "log" in call:
                wait_out_grace_period(call["lease"])
        return forward()

    def wait_out_grace_period(lease: int) -> None:
        touch = {"items": [{"job": job_id, "lease": lease, "do": "touch"}]}
        until("a rejected renewal", lambda: not scenario.cluster.request("POST", "/v1/leases", touch)["results"][0]["ok"])

    program = [{"pause": str(scenario.release_file), "swallow": True}, {"emit": "late"}]
    job_id = scenario.enqueue("workflow", program, timeout_s=scenario.short_ms / 4000, grace_s=0.05)
    scenario.proxy.intercept(Request.lease_calls, delay_values)
    worker = scenario.worker()
    assert scenario.finished_job(job_id)["fail_reason"] == "time"
    assert worker.ok("stream", job=job_id)["values"] == ["late"]

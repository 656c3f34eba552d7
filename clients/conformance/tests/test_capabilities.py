"""Working with a cluster that lists no capabilities."""

import json

from runner.markers import every_worker
from runner.messages import Request, Response, has_grant, is_stops_poll, is_withdrawal
from runner.polling import until
from runner.proxy import Forward
from runner.scenario import Scenario, timing_sensitive

CLAIM_FIELDS = ("prefetch", "start_rerunnable")
LEASE_CALL_FIELDS = ("cause", "signal", "process_started", "disk_full", "worker_expired")


def strip_capabilities(_request: Request, forward: Forward) -> Response | None:
    if response := forward():
        response.body = json.dumps({name: value for name, value in response.json().items() if name != "capabilities"}).encode()
    return response


def needs_capability(request: Request) -> bool:
    in_claim = any(field in (request.claim or {}) for field in CLAIM_FIELDS)
    in_lease_call = any(field in call for call in request.lease_calls() for field in LEASE_CALL_FIELDS)
    return in_claim or in_lease_call or is_stops_poll(request) or is_withdrawal(request)


@every_worker
def test_worker_without_capabilities_uses_no_optional_field_or_route(scenario: Scenario) -> None:
    scenario.proxy.intercept(bool, strip_capabilities)
    worker = scenario.worker(slots=2, grace_ms=100)
    until("a long poll", lambda: scenario.proxy.requests(lambda request: request.is_long_poll))

    jobs = scenario.enqueue_all([scenario.spec("fail", {"message": "no", "permanent": True}), *[scenario.spec()] * 4])
    assert [scenario.finished_job(job)["status"] for job in jobs] == ["buried", *["success"] * 4]

    interrupted = scenario.enqueue_held()
    worker.wait_for_event("started", job=interrupted)
    worker.send("stop")
    worker.assert_stops_cleanly()

    assert interrupted in [call["job"] for call in scenario.proxy.lease_calls("release", "finish")]
    assert scenario.proxy.requests(needs_capability) == []


@timing_sensitive
def test_stop_without_release_causes_fails_no_job_in_flight(scenario: Scenario) -> None:
    gate = scenario.proxy.hold_responses(lambda request: request.claim, when=has_grant)
    scenario.proxy.intercept(bool, strip_capabilities)
    job_id = scenario.enqueue(rerun_on_loss=False)
    worker = scenario.worker()
    gate.wait_for_request()

    worker.ok("stop")
    gate.open()
    worker.assert_stops_cleanly()

    job = scenario.job(job_id)
    assert (job["status"], job["attempts"]) in [("success", 1), ("queued", 0)]

"""Waiting claims: what they cost, when their jobs start, and how a worker ends them."""

import json

import pytest

from runner.markers import every_worker
from runner.messages import Request, Response, has_grant, is_offer, is_withdrawal
from runner.polling import let_time_pass, until
from runner.proxy import Forward
from runner.scenario import Scenario, timing_sensitive

pytestmark = every_worker


def test_idle_worker_adds_no_log_entries(scenario: Scenario) -> None:
    def shorten_wait(request: Request, forward: Forward) -> Response | None:
        request.body = json.dumps(request.json | {"wait_ms": 20}).encode()
        return forward()

    def log_index() -> int:
        return scenario.cluster.request("GET", "/v1/cluster", node=scenario.cluster.leader())["committed"]

    def completed_offers() -> int:
        return len(scenario.proxy.requests(lambda request: is_offer(request) and request.succeeded))

    def claims_without_entry() -> bool:
        index = log_index()
        offers = completed_offers()
        until("three more offers", lambda: completed_offers() >= offers + 3)
        return log_index() == index

    scenario.proxy.intercept(is_offer, shorten_wait)
    scenario.worker(slots=2)
    # The cluster's clock and the registration also add entries, but unlike a logged claim, they leave gaps.
    assert until("a series of claims that adds no log entry", claims_without_entry)


def is_start(request: Request) -> bool:
    return bool(request.lease_calls("start"))


def test_rerunnable_job_on_waiting_worker_runs_without_start_call(scenario: Scenario) -> None:
    gate = scenario.proxy.hold(is_start)
    worker = scenario.idle_worker()

    job_id = scenario.enqueue()
    assert worker.wait_for_event("started")["attempt"] == 1
    gate.open()

    job = scenario.finished_job(job_id)
    assert job["status"] == "success"
    assert job["attempts"] == 1
    # `raftq worker` also uses this call to report the process ID of a running command.
    assert all("pid" in call for call in scenario.proxy.lease_calls("start"))


def test_at_most_once_job_on_waiting_worker_runs_only_after_start_call(scenario: Scenario) -> None:
    gate = scenario.proxy.hold(is_start)
    worker = scenario.idle_worker()

    job_id = scenario.enqueue(rerun_on_loss=False)
    gate.wait_for_request()
    worker.ok("ping")
    assert scenario.job(job_id)["attempts"] == 0
    assert worker.events("started") == []

    gate.open()
    job = scenario.finished_job(job_id)
    assert job["status"] == "success"
    assert job["attempts"] == 1
    assert worker.wait_for_event("started")["attempt"] == 1


@timing_sensitive
def test_grant_with_less_than_half_of_lease_left_is_renewed_by_start_call(scenario: Scenario) -> None:
    gate = scenario.proxy.hold_responses(is_offer, when=has_grant)
    start_gate = scenario.proxy.hold(is_start)
    worker = scenario.idle_worker()
    job_id = scenario.enqueue(lease_ms=scenario.short_ms)

    gate.wait_for_request()
    let_time_pass(0.55 * scenario.short_ms)
    gate.open()
    start_gate.wait_for_request()
    worker.ok("ping")
    assert worker.events("started") == []

    start_gate.open()
    job = scenario.finished_job(job_id)
    assert job["status"] == "success"
    assert job["attempts"] == 1
    assert worker.wait_for_event("started")["attempt"] == 1


@pytest.mark.only("worker")
@timing_sensitive
def test_offer_ends_when_finished_job_frees_resources(scenario: Scenario) -> None:
    def open_offers() -> list[Request]:
        return scenario.proxy.requests(lambda request: is_offer(request) and request.is_open)

    worker = scenario.idle_worker(slots=2)
    ram_mb = scenario.proxy.requests(is_offer)[0].json["free"]["ram_mb"] * 2 // 3
    worker.wait_for_event("started", job=scenario.enqueue_held(needs={"ram_mb": ram_mb}))
    waiting = scenario.enqueue(needs={"ram_mb": ram_mb})
    offer = until("a small offer", lambda: [offer for offer in open_offers() if offer.json["free"]["ram_mb"] < ram_mb])[-1]
    scenario.release()
    assert scenario.finished_job(waiting)["status"] == "success"
    until("the small offer to end", lambda: not offer.is_open)
    assert offer.succeeded
    assert offer.response.json().get("waited_ms", 0) < offer.json["wait_ms"]


def test_stop_with_overtaken_offer_repeats_withdrawal_and_unregisters(scenario: Scenario) -> None:
    gate = scenario.proxy.hold(is_offer)
    # Once its offer returns, a worker need not wait for the response to the withdrawal.
    response_gate = scenario.proxy.hold_responses(is_offer, when=bool)
    worker = scenario.idle_worker(slots=4)
    name = scenario.proxy.requests(is_offer)[0].json["worker"]["id"]

    def registrations() -> list[dict]:
        return [entry for entry in scenario.cluster.request("GET", "/v1/workers")["workers"] if entry["id"] == name]

    def withdrawn_counts() -> list[int]:
        completed = scenario.proxy.requests(lambda request: is_withdrawal(request) and request.succeeded)
        return [request.response.json()["withdrawn"] for request in completed]

    assert until("the registration", registrations)[0]["slots"] == 4
    worker.send("stop")
    until("a withdrawal", withdrawn_counts)
    gate.open()
    until("a withdrawal that ends the offer", lambda: any(withdrawn_counts()))
    response_gate.open()
    worker.assert_stops_cleanly()
    assert scenario.proxy.requests(lambda request: request.method == "DELETE" and not is_withdrawal(request))


@pytest.mark.parametrize("rerun_on_loss", [True, False], ids=["rerunnable", "at_most_once"])
def test_stop_with_grant_in_flight_releases_job_as_unstarted(scenario: Scenario, rerun_on_loss: bool) -> None:
    gate = scenario.proxy.hold_responses(is_offer, when=has_grant)
    worker = scenario.idle_worker()
    job_id = scenario.enqueue(rerun_on_loss=rerun_on_loss)
    gate.wait_for_request()

    worker.send("stop")
    until("a withdrawal", lambda: scenario.proxy.requests(is_withdrawal))
    gate.open()
    worker.assert_stops_cleanly()

    job = scenario.job(job_id)
    assert job["status"] == "queued"
    assert job["attempts"] == 0
    assert job["lost"] == 0
    assert worker.events("started") == []

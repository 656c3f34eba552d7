"""Finding the leader, and finding the next leader after a failure."""

from contextlib import closing

import pytest

from runner.messages import Request, Response, is_offer, is_submission
from runner.polling import PATIENCE_S, let_time_pass, until
from runner.proxy import MEMBERS_HEADER, Forward, Proxy
from runner.scenario import Scenario, timing_sensitive


def test_submit_to_follower_redirects_and_remembers_leader(scenario: Scenario) -> None:
    def submit_twice_through_follower() -> bool:
        follower = scenario.address(next(node for node in scenario.cluster.addresses if node != scenario.cluster.leader()))
        driver = scenario.driver([follower])
        driver.ok("submit", job=scenario.spec())
        earlier = len(scenario.proxy.requests(is_submission))
        driver.ok("submit", job=scenario.spec())
        return scenario.proxy.requests(is_submission)[earlier].address != follower

    # An election can make the follower the leader, in which case the client has nothing to remember.
    assert until("a write that goes directly to the leader", submit_twice_through_follower)


def test_submit_with_first_node_down_uses_next_node(scenario: Scenario) -> None:
    driver = scenario.driver([scenario.closed_address(), scenario.address(1)])
    submitted = driver.ok("submit", job=scenario.spec())
    assert [job["id"] for job in scenario.jobs()] == [submitted["job"]]


def test_submit_with_unreachable_leader_requests_forwarding(scenario: Scenario) -> None:
    redirect = Response.redirect(scenario.closed_address(), "/v1/jobs")
    scenario.proxy.respond(lambda request: request.headers.get("raftq-forward") != "1", redirect)
    submitted = scenario.driver([scenario.address(1)]).ok("submit", job=scenario.spec())
    assert [job["id"] for job in scenario.jobs()] == [submitted["job"]]


def test_submit_in_redirect_loop_fails_at_deadline(scenario: Scenario) -> None:
    first = scenario.address(1)
    second = scenario.address(2)
    scenario.proxy.respond(lambda request: request.address == first, Response.redirect(second, "/v1/jobs"))
    scenario.proxy.respond(is_submission, Response.redirect(first, "/v1/jobs"))
    assert "error" in scenario.driver([first], timeout_ms=500).send("submit", job=scenario.spec()).response()


@pytest.mark.usefixtures("_restore_nodes")
def test_calls_and_worker_with_killed_leader_continue(scenario: Scenario) -> None:
    running = scenario.enqueue_held()
    worker = scenario.worker(slots=2)
    worker.wait_for_event("started", job=running)
    driver = scenario.driver()
    driver.ok("submit", job=scenario.spec())
    waiting = driver.send("wait", job=running, timeout_ms=int(PATIENCE_S * 1000))
    until("the wait to begin", lambda: scenario.proxy.requests(lambda request: request.awaited_jobs))
    gate = scenario.proxy.hold(is_submission)
    calls = [driver.send("submit", job=scenario.spec(args=number)) for number in range(10)]
    gate.wait_for_request()

    gate.open()
    scenario.cluster.kill(scenario.cluster.leader())
    scenario.release()

    assert waiting.ok() == {"result": None}
    assert [scenario.finished_job(call.ok()["job"])["ops"][0]["result"] for call in calls] == list(range(10))
    assert len(scenario.jobs()) == 12
    worker.wait_for_events("started", 12)
    assert len(worker.events("started")) == 12


@pytest.mark.usefixtures("_restore_nodes")
def test_submit_with_frozen_leader_reaches_new_leader(scenario: Scenario) -> None:
    driver = scenario.driver()
    driver.ok("submit", job=scenario.spec())
    scenario.cluster.freeze(scenario.cluster.leader())
    driver.ok("submit", job=scenario.spec())
    scenario.cluster.start()
    assert len(scenario.jobs()) == 2


def test_client_and_worker_without_any_configured_node_use_learned_members(scenario: Scenario) -> None:
    def corrupt_members(_request: Request, forward: Forward) -> Response | None:
        if response := forward():
            response.headers[MEMBERS_HEADER] = "no port,/:x"
        return response

    configured = scenario.enter(closing(Proxy(scenario.cluster.addresses.values())))
    configured.member_addresses = scenario.proxy.addresses
    submitter = scenario.driver(configured.addresses.values())
    scenario.worker(driver=scenario.driver(configured.addresses.values()))
    scenario.finished_job(submitter.ok("submit", job=scenario.spec())["job"])
    configured.intercept(bool, corrupt_members)
    scenario.finished_job(submitter.ok("submit", job=scenario.spec())["job"])

    configured.close()
    assert scenario.finished_job(submitter.ok("submit", job=scenario.spec())["job"])["status"] == "success"
    assert scenario.proxy.requests(is_submission)


@timing_sensitive
def test_worker_without_leader_reports_loss_of_contact_once_and_recovers(scenario: Scenario) -> None:
    worker = scenario.worker(contact_ms=scenario.short_ms // 2)
    until("an offer", lambda: scenario.proxy.requests(is_offer))
    let_time_pass(scenario.short_ms)
    assert worker.events("contact_lost") == []

    outage = scenario.proxy.respond(bool, Response.error(503, "no_leader"))
    scenario.proxy.break_connections()
    worker.wait_for_event("contact_lost")
    let_time_pass(scenario.short_ms)
    assert worker.events("contact_restored") == []
    outage.remove()
    assert scenario.finished_job(scenario.enqueue())["status"] == "success"
    worker.wait_for_event("contact_restored")
    assert len(worker.events("contact_lost")) == 1

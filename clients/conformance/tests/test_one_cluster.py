"""A client stays with its cluster if an advertised address leads to another one, as it can behind a tunnel."""

import os
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest
from local_cluster import Cluster

from runner.markers import every_worker
from runner.messages import Response, is_claim, is_offer, is_submission
from runner.polling import until
from runner.proxy import Proxy
from runner.scenario import Scenario


@pytest.fixture(scope="session")
def other_cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    release = os.environ.get("RAFTQ_CONFORMANCE_OTHER_BIN")
    with Cluster(tmp_path_factory.mktemp("other"), 1, program=Path(release) if release else None) as cluster:
        yield cluster


@pytest.fixture
def other(scenario: Scenario, other_cluster: Cluster) -> Iterator[Scenario]:
    """The same queue in another cluster, to which the advertised addresses of the scenario's cluster lead."""
    with closing(Scenario(other_cluster, scenario.client, scenario.directory)) as other:
        other.queue = scenario.queue
        scenario.proxy.member_addresses = dict.fromkeys(scenario.proxy.addresses, other.address(1))
        yield other


@pytest.mark.also("asyncio")
@pytest.mark.parametrize("checks_token_first", [False, True])
def test_submit_during_outage_returns_to_own_cluster(scenario: Scenario, other: Scenario, checks_token_first: bool) -> None:
    if checks_token_first:
        rejection = Response.error(401, "unauthorized")
        rejection.headers["raftq-index"] = "other.1"
        other.proxy.respond(bool, rejection)
    driver = scenario.driver()
    driver.ok("submit", job=scenario.spec())

    outage = scenario.proxy.drop_requests(bool)
    call = driver.send("submit", job=scenario.spec())
    until("a try at the learned address", lambda: other.proxy.requests(is_submission))
    outage.remove()
    call.ok()
    driver.ok("submit", job=scenario.spec())

    assert other.jobs() == []
    assert len(scenario.jobs()) == 3


@pytest.mark.also("cli", "asyncio")
def test_submit_redirected_to_other_cluster_requests_forwarding(scenario: Scenario, other: Scenario) -> None:
    redirect = Response.redirect(other.address(1), "/v1/jobs")
    redirect.headers["raftq-index"] = scenario.cluster.request("GET", "/v1/cluster")["cluster"] + ".1"
    scenario.proxy.respond(lambda request: is_submission(request) and request.headers.get("raftq-forward") != "1", redirect)

    scenario.driver([scenario.address(1)]).ok("submit", job=scenario.spec())

    assert other.jobs() == []
    assert len(scenario.jobs()) == 1


@every_worker
def test_worker_during_outage_claims_nothing_from_other_cluster(scenario: Scenario, other: Scenario) -> None:
    foreign_job = other.enqueue()
    scenario.worker()
    scenario.finished_job(scenario.enqueue())
    until("an open offer", lambda: scenario.proxy.requests(lambda request: is_offer(request) and request.is_open))

    outage = scenario.proxy.drop_requests(bool)
    scenario.proxy.break_connections()
    until("an offer at the learned address", lambda: other.proxy.requests(lambda request: is_offer(request) and request.response))
    assert other.job(foreign_job)["attempts"] == 0

    outage.remove()
    assert scenario.finished_job(scenario.enqueue())["status"] == "success"


@pytest.mark.only("worker")
def test_command_inherits_no_address_of_other_cluster(scenario: Scenario, other: Scenario) -> None:
    file = scenario.directory / "servers"
    scenario.worker()

    job = {"queue": scenario.queue, "argv": ["sh", "-c", f"echo $RAFTQ_SERVER > '{file}'"]}
    scenario.finished_job(scenario.cluster.request("POST", "/v1/jobs", {"jobs": [job]})["results"][0]["id"])

    inherited = file.read_text().strip().split(",")
    assert other.address(1) not in inherited
    assert scenario.address(1) in inherited


@every_worker
def test_worker_follows_new_cluster_at_configured_address(scenario: Scenario, other: Scenario) -> None:
    """To a client, a restore is a new cluster ID at the configured address."""
    old = scenario.enter(closing(Proxy([scenario.cluster.addresses[scenario.cluster.leader()]])))
    old.member_addresses = scenario.proxy.member_addresses
    new = scenario.enter(closing(Proxy(other.cluster.addresses.values())))
    new.member_addresses = other.proxy.addresses
    before_restore = new.drop_requests(bool)
    scenario.worker(driver=scenario.driver([*old.addresses.values(), *new.addresses.values()]))
    scenario.finished_job(scenario.enqueue())

    old.close()
    before_restore.remove()
    assert other.finished_job(other.enqueue())["status"] == "success"

    new.close()
    assert other.finished_job(other.enqueue())["status"] == "success", "the learned address is of the new cluster"


def restore_stand_in(scenario: Scenario, other: Scenario) -> tuple[Proxy, Proxy, list[str]]:
    """Returns the proxies of an old and a new cluster, and the addresses of both."""
    old = scenario.enter(closing(Proxy([scenario.cluster.addresses[scenario.cluster.leader()]])))
    new = scenario.enter(closing(Proxy(other.cluster.addresses.values())))
    return old, new, [*old.addresses.values(), *new.addresses.values()]


@pytest.mark.also("asyncio")
def test_submit_during_outage_does_not_return_to_former_cluster(scenario: Scenario, other: Scenario) -> None:
    old, new, addresses = restore_stand_in(scenario, other)
    before_restore = new.drop_requests(bool)
    driver = scenario.driver(addresses)
    driver.ok("submit", job=scenario.spec())

    power_failure = old.drop_requests(bool)
    before_restore.remove()
    driver.ok("submit", job=scenario.spec())

    restart = new.drop_requests(bool)
    power_failure.remove()
    earlier = len(old.requests(is_submission))
    call = driver.send("submit", job=scenario.spec())
    until("a response of the old cluster", lambda: any(request.response for request in old.requests(is_submission)[earlier:]))
    restart.remove()
    call.ok()

    assert len(scenario.jobs()) == 1
    assert len(other.jobs()) == 2


@every_worker
def test_worker_during_outage_claims_nothing_from_former_cluster(scenario: Scenario, other: Scenario) -> None:
    old, new, addresses = restore_stand_in(scenario, other)
    before_restore = new.drop_requests(bool)
    scenario.worker(driver=scenario.driver(addresses))
    scenario.finished_job(scenario.enqueue())

    # If both proxies failed at once, `raftq worker` would reach the old cluster at the members' own addresses.
    before_restore.remove()
    power_failure = old.drop_requests(bool)
    old.break_connections()
    other.finished_job(other.enqueue())

    # The worker repeats the request that the outage interrupts. That can be an offer, or a report that carries a claim.
    restart = new.drop_requests(bool)
    new.break_connections()
    stranded = scenario.enqueue()
    earlier = len(old.requests(is_claim))
    power_failure.remove()
    until("a response of the old cluster", lambda: any(request.response for request in old.requests(is_claim)[earlier:]))
    assert scenario.job(stranded)["attempts"] == 0

    restart.remove()
    assert other.finished_job(other.enqueue())["status"] == "success"

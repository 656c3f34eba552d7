"""Proxies, names with several addresses, slow lookups and certificate chains."""

import itertools
import time
from contextlib import closing
from pathlib import Path

import pytest
from local_cluster import HOST

from runner.driver import Driver
from runner.markers import command_worker
from runner.messages import Request, Response, distinct, is_read, is_submission
from runner.network import Names, build_resolver, certificate_chain, other_host, silent_address
from runner.polling import PATIENCE_S, until
from runner.proxy import Proxy
from runner.scenario import Scenario, timing_sensitive

NAME = "cluster.test"
FOREIGN_RESPONSES = {
    "not_found": Response.foreign(404),
    "web_page": Response.foreign(200),
    "plain_text": Response(200, b"Down for maintenance", {"content-type": "text/plain"}),
}

every_transport = pytest.mark.also("cli", "asyncio")


@pytest.fixture(scope="session")
def resolver(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return build_resolver(tmp_path_factory.mktemp("resolver"))


def is_job_read(request: Request) -> bool:
    return is_read(request) and request.path.startswith("/v1/jobs")


def named_proxy(scenario: Scenario, resolver: Path, *hosts: str) -> tuple[Proxy, Names]:
    """Starts a proxy for the leader on `HOST`. The proxy's name resolves to `hosts`."""
    names = Names(resolver, scenario.directory / f"names-{scenario.queue}")
    names.define(NAME, *hosts)
    proxy = Proxy([scenario.cluster.addresses[scenario.cluster.leader()]], name=NAME)
    return scenario.enter(closing(proxy)), names


def port_of(proxy: Proxy) -> int:
    (address,) = proxy.addresses.values()
    return int(address.rpartition(":")[2])


def foreign_server(scenario: Scenario, response: Response, host: str = HOST, port: int = 0) -> Proxy:
    server = scenario.enter(closing(Proxy(["no node"], host, port=port)))
    server.respond(bool, response)
    return server


def assert_submits_one_job(scenario: Scenario, driver: Driver) -> int:
    submitted = driver.ok("submit", job=scenario.spec())["job"]
    assert [job["id"] for job in scenario.jobs()] == [submitted]
    return submitted


@every_transport
@timing_sensitive
def test_write_and_read_with_gateway_errors_are_retried(scenario: Scenario) -> None:
    rules = [
        scenario.proxy.respond(match, Response.foreign(status), times=1)
        for match in (is_submission, is_job_read)
        for status in (502, 503, 504)
    ]
    # With one address, a client that treats these statuses like any other foreign response gives up.
    driver = scenario.driver([scenario.address(scenario.cluster.leader())])

    job = assert_submits_one_job(scenario, driver)

    assert len(distinct(scenario.proxy.requests(is_submission))) == 1
    assert driver.ok("get", job=job) == {"status": "queued"}
    assert all(rule.hits for rule in rules)


@every_transport
@timing_sensitive
def test_wait_with_gateway_errors_beyond_call_deadline_continues(scenario: Scenario) -> None:
    job = scenario.enqueue()
    driver = scenario.driver([scenario.address(scenario.cluster.leader())], timeout_ms=scenario.short_ms)
    waiting = driver.send("wait", job=job, timeout_ms=int(PATIENCE_S * 1000))
    # A wait begins with a request that returns immediately, and a client may give up on an address that has never responded.
    version = scenario.cluster.request("GET", f"/v1/jobs/{job}")["version"]
    until("a long poll", lambda: scenario.proxy.requests(lambda r: r.query.get("since") == str(version) or "wait_ms" in r.query))

    statuses = itertools.cycle((502, 503, 504))
    outage = scenario.proxy.intercept(bool, lambda _request, _forward: Response.foreign(next(statuses)))
    scenario.proxy.break_connections()
    deadline = time.monotonic() + 1.5 * scenario.short_ms / 1000
    until("the outage to outlast a call", lambda: time.monotonic() > deadline)
    outage.remove()

    claim = {"worker": {"id": scenario.queue}, "queues": [scenario.queue], "kinds": ["echo"], "start": True}
    (granted,) = scenario.cluster.request("POST", "/v1/claim", claim)["jobs"]
    finish = {"job": job, "lease": granted["lease"], "do": "finish", "outcome": "success"}
    scenario.cluster.request("POST", "/v1/leases", {"items": [finish]})
    assert waiting.ok() == {"result": None}
    assert outage.hits


@every_transport
@pytest.mark.parametrize("response", FOREIGN_RESPONSES.values(), ids=FOREIGN_RESPONSES)
@timing_sensitive
def test_call_with_foreign_response_uses_next_address(scenario: Scenario, response: Response) -> None:
    foreign = foreign_server(scenario, response)
    servers = [*foreign.addresses.values(), scenario.address(1)]
    job = assert_submits_one_job(scenario, scenario.driver(servers))
    assert scenario.driver(servers).ok("get", job=job) == {"status": "queued"}
    assert foreign.requests(is_submission)
    assert foreign.requests(is_job_read)


@every_transport
@timing_sensitive
def test_call_with_foreign_response_and_failing_node_keeps_trying(scenario: Scenario) -> None:
    scenario.proxy.respond(is_submission, Response.error(503, "no_leader"), times=2)
    servers = [*foreign_server(scenario, Response.foreign(404)).addresses.values(), scenario.address(1)]
    assert_submits_one_job(scenario, scenario.driver(servers))


@every_transport
@timing_sensitive
def test_submit_with_foreign_response_from_leader_requests_forwarding(scenario: Scenario) -> None:
    (leader,) = foreign_server(scenario, Response.foreign(404)).addresses.values()
    scenario.proxy.respond(lambda request: request.headers.get("raftq-forward") != "1", Response.redirect(leader, "/v1/jobs"))
    assert_submits_one_job(scenario, scenario.driver([scenario.address(1)], timeout_ms=2 * scenario.short_ms))


@every_transport
@timing_sensitive
def test_call_with_foreign_response_from_every_address_fails(scenario: Scenario) -> None:
    scenario.proxy.respond(bool, Response.foreign(404))
    error = scenario.driver().error("submit", job=scenario.spec())
    assert error["code"] == "unexpected_response"
    assert "404" in error["message"]
    assert sorted(request.address for request in scenario.proxy.requests(is_submission)) == sorted(
        scenario.proxy.addresses.values()
    )


@every_transport
@timing_sensitive
def test_submit_with_foreign_size_limit_is_too_large(scenario: Scenario) -> None:
    scenario.proxy.respond(is_submission, Response.foreign(413))
    assert scenario.driver().error("submit", job=scenario.spec())["code"] == "too_large"


@every_transport
@timing_sensitive
def test_name_with_silent_and_refusing_addresses_reaches_last_address(scenario: Scenario, resolver: Path) -> None:
    silent = other_host(1)
    refusing = other_host(2)
    proxy, names = named_proxy(scenario, resolver, silent, refusing, HOST)
    scenario.enter(silent_address(silent, port_of(proxy)))
    driver = scenario.driver(proxy.addresses.values(), timeout_ms=2 * scenario.short_ms, environment=names.environment)
    assert_submits_one_job(scenario, driver)


@every_transport
@pytest.mark.parametrize("status", [404, 502])
@timing_sensitive
def test_name_with_failing_proxy_at_first_address_reaches_next_address(scenario: Scenario, resolver: Path, status: int) -> None:
    proxy, names = named_proxy(scenario, resolver, other_host(1), HOST)
    foreign = foreign_server(scenario, Response.foreign(status), other_host(1), port_of(proxy))
    driver = scenario.driver(proxy.addresses.values(), timeout_ms=2 * scenario.short_ms, environment=names.environment)
    assert_submits_one_job(scenario, driver)
    assert foreign.requests()


@command_worker
@timing_sensitive
def test_worker_with_stalled_lookups_keeps_lease_through_failover(scenario: Scenario, resolver: Path) -> None:
    first, names = named_proxy(scenario, resolver, HOST)
    # The worker has no reason to connect to this name before the lookups stall.
    names.define("spare.test", HOST)
    spare = scenario.enter(closing(Proxy(first.addresses, name="spare.test")))
    job_id = scenario.enqueue_held(lease_ms=2 * scenario.short_ms)
    servers = [*first.addresses.values(), *spare.addresses.values()]
    scenario.worker(driver=scenario.driver(servers, environment=names.environment))
    until("a renewal", lambda: any(proxy.requests(lambda request: request.lease_calls("touch")) for proxy in (first, spare)))

    names.stall()
    first.close()
    spare.break_connections()
    scenario.assert_lease_is_renewed(job_id)
    scenario.release()
    job = scenario.finished_job(job_id)
    assert job["status"] == "success"
    assert job["attempts"] == 1
    assert job["lost"] == 0


@every_transport
@timing_sensitive
def test_ca_file_with_only_intermediate_ca_is_accepted(scenario: Scenario) -> None:
    context, intermediate = certificate_chain(scenario.directory, HOST)
    proxy = scenario.enter(closing(Proxy(scenario.cluster.addresses.values(), tls=context)))
    environment = {"RAFTQ_CA": str(intermediate)}
    assert_submits_one_job(
        scenario, scenario.driver(proxy.addresses.values(), timeout_ms=2 * scenario.short_ms, environment=environment)
    )


@timing_sensitive
def test_ca_file_is_reloaded_unless_it_is_empty(scenario: Scenario) -> None:
    def start_proxy(name: str) -> tuple[Proxy, str]:
        directory = scenario.directory / f"{name}-{scenario.queue}"
        directory.mkdir()
        context, ca = certificate_chain(directory, HOST)
        return scenario.enter(closing(Proxy(scenario.cluster.addresses.values(), tls=context))), ca.read_text()

    def install(certificates: str) -> None:
        replacement = scenario.directory / "ca.new"
        replacement.write_text(certificates)
        replacement.replace(ca_file)

    old_proxy, old_ca = start_proxy("old")
    new_proxy, new_ca = start_proxy("new")
    ca_file = scenario.directory / "ca.pem"
    install(old_ca)
    servers = [*old_proxy.addresses.values(), *new_proxy.addresses.values()]
    driver = scenario.driver(servers, timeout_ms=3 * scenario.short_ms, environment={"RAFTQ_CA": str(ca_file)})
    driver.ok("submit", job=scenario.spec())

    install("")
    # The retry needs a new connection.
    old_proxy.drop_requests(is_submission, times=1)
    driver.ok("submit", job=scenario.spec())

    install(new_ca)
    old_proxy.close()
    until("the client to trust the new CA", lambda: "ok" in driver.send("submit", job=scenario.spec()).response())
    assert new_proxy.requests(is_submission)


@every_transport
@timing_sensitive
def test_read_with_slow_node_among_refusing_addresses_names_slow_node(scenario: Scenario) -> None:
    scenario.proxy.hold(is_read)
    slow = scenario.address(1)
    # The deadline outlasts the first try, so that later tries reach the addresses that refuse connections.
    driver = scenario.driver([slow, scenario.closed_address(), scenario.closed_address()], timeout_ms=3 * scenario.short_ms)
    error = driver.error("get", job=1)
    assert error["code"] == "timeout"
    assert slow in error["message"]
    assert "slow" in error["message"]

"""TLS and tokens. These scenarios connect directly to a second cluster, so they use the server's own TLS stack."""

import ssl
import subprocess
from collections.abc import Iterator
from contextlib import closing

import pytest
from local_cluster import Cluster, binary, clean_environment, run_raftq

from runner.driver import Driver
from runner.messages import Response
from runner.polling import PATIENCE_S, until
from runner.proxy import Proxy
from runner.scenario import Scenario, create_cluster, timing_sensitive


@pytest.fixture(scope="session")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with create_cluster(tmp_path_factory.mktemp("secure"), tls=True) as cluster:
        cluster.require_tokens()
        yield cluster


@pytest.fixture(scope="session")
def token(cluster: Cluster) -> str:
    return cluster.create_token("application", "read,submit,work")


def connect(scenario: Scenario, servers: list[str] | None = None, **environment: str) -> Driver:
    variables = {"RAFTQ_CA": str(scenario.cluster.ca), **environment}
    return scenario.driver(servers or scenario.cluster.addresses.values(), environment=variables)


def test_submit_through_any_node_keeps_tls_and_token(scenario: Scenario, token: str) -> None:
    for node, address in scenario.cluster.addresses.items():
        # With a CA, a server without a scheme also uses TLS.
        driver = connect(scenario, [address if node == 1 else f"https://{address}"], RAFTQ_TOKEN=token)
        job = driver.ok("submit", job=scenario.spec())["job"]
        assert scenario.job(job)["submitted_by"] == "application"


def test_worker_with_tls_and_token_renews_and_finishes_job(scenario: Scenario, token: str) -> None:
    driver = scenario.worker(driver=connect(scenario, RAFTQ_TOKEN=token))
    job = scenario.enqueue_held("report")
    scenario.wait_for_job(job, "to show progress", lambda job: job["progress"])
    scenario.release()
    assert driver.ok("wait", job=job, timeout_ms=int(PATIENCE_S * 1000)) == {"result": None}


@timing_sensitive
def test_submit_without_valid_token_is_unauthorized(scenario: Scenario, token: str) -> None:
    assert connect(scenario).error("submit", job=scenario.spec())["code"] == "unauthorized"
    wrong_token = token[:-4] + ("aaaa" if not token.endswith("aaaa") else "bbbb")
    error = connect(scenario, RAFTQ_TOKEN=wrong_token).error("submit", job=scenario.spec())
    assert error["code"] == "unauthorized"
    assert wrong_token not in str(error)


@timing_sensitive
def test_worker_without_work_role_stops_with_error(scenario: Scenario) -> None:
    worker = connect(scenario, RAFTQ_TOKEN=scenario.cluster.create_token(scenario.queue, "submit"))
    worker.send("work", queue=scenario.queue, slots=1, grace_ms=0)
    assert worker.wait_for_event("stopped")["error"]["code"] == "forbidden"


def test_token_file_overrides_variable_and_is_reloaded(scenario: Scenario, token: str) -> None:
    file = scenario.directory / "token"
    replacement = scenario.directory / "token.new"
    file.write_text(scenario.cluster.create_token("before", "submit") + "\n")
    driver = connect(scenario, RAFTQ_TOKEN_FILE=str(file), RAFTQ_TOKEN=token)

    def submitter() -> str:
        return scenario.job(driver.ok("submit", job=scenario.spec())["job"])["submitted_by"]

    assert submitter() == "before"
    replacement.write_text(scenario.cluster.create_token("after", "submit") + "\n")
    replacement.replace(file)
    until("the client to use the new token", lambda: submitter() == "after")


@pytest.mark.only("python", "asyncio", "typescript")
def test_credentials_directory_applies_only_to_its_cluster(scenario: Scenario, token: str) -> None:
    variables = {"RAFTQ_CREDENTIALS": str(scenario.directory / "credentials")}
    addresses = scenario.cluster.addresses

    def log_in(secret: str, *flags: str) -> None:
        subprocess.run([binary(), *flags, "login"], input=secret, text=True, env=clean_environment() | variables, check=True)

    def submitter(driver: Driver) -> str:
        return scenario.job(driver.ok("submit", job=scenario.spec())["job"])["submitted_by"]

    log_in(token, "--server", addresses[1], "--ca", str(scenario.cluster.ca))
    without_servers = scenario.driver([""], environment=variables)
    assert submitter(without_servers) == "application"
    assert submitter(scenario.driver([addresses[2]], environment=variables)) == "application"

    log_in(scenario.cluster.create_token("successor", "submit"))
    until("the client to use the new token", lambda: submitter(without_servers) == "successor")

    scenario.proxy.respond(bool, Response.error(403, "forbidden"))
    assert scenario.driver(environment=variables).error("submit", job=scenario.spec())["code"] == "forbidden"
    assert not scenario.proxy.requests(lambda request: "authorization" in request.headers)


@pytest.mark.parametrize("fault", ["unknown_ca", "wrong_host"])
@timing_sensitive
def test_submit_with_untrusted_certificate_sends_nothing(scenario: Scenario, token: str, fault: str) -> None:
    ca = scenario.directory / f"ca-{scenario.queue}"
    certificate = scenario.directory / f"tls-{scenario.queue}"
    run_raftq("certs", "init", ca)
    host = "127.0.0.2"
    run_raftq("certs", "node", 1, "--ca", ca, "--host", host if fault == "unknown_ca" else "127.0.0.3", "--out", certificate)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(certificate / "api.pem", certificate / "api.key")
    trusted = scenario.cluster.ca if fault == "unknown_ca" else ca / "api-ca.pem"

    with closing(Proxy([scenario.cluster.addresses[1]], host, context)) as server:
        server.respond(bool, Response.error(403, "forbidden"))
        environment = {"RAFTQ_CA": str(trusted), "RAFTQ_TOKEN": token}
        # A deadline that ends before the first handshake would hide the cause.
        driver = scenario.driver(server.addresses.values(), timeout_ms=3 * scenario.short_ms, environment=environment)
        assert driver.error("submit", job=scenario.spec())["code"] == "unreachable"
        assert server.requests() == []

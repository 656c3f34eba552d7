"""Runs every scenario once for each selected client."""

import os
import tempfile
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from pathlib import Path

import pytest
from local_cluster import Cluster

from runner.clients import BUILDS_VARIABLE, CLIENTS_WITHOUT_WORKER, PARTIAL_CLIENTS, Client, driver_command, find_clients
from runner.scenario import Scenario, create_cluster


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--client", action="append", default=[], metavar="NAME", help="test only this client (repeatable)")


def pytest_configure(config: pytest.Config) -> None:
    # The workers of pytest-xdist inherit the directory from the main process.
    if not hasattr(config, "workerinput"):
        builds = tempfile.TemporaryDirectory(prefix="raftq-conformance-")
        config.add_cleanup(builds.cleanup)
        os.environ[BUILDS_VARIABLE] = builds.name


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    clients = find_clients()
    selected = metafunc.config.getoption("--client") or list(clients)
    for name in selected:
        if name not in clients:
            raise pytest.UsageError(f"cannot find the client {name}: expected one of {', '.join(clients)}")

    if "client" in metafunc.fixturenames:
        metafunc.parametrize("client", [clients[name] for name in selected], ids=selected, indirect=True)
    if "peer" in metafunc.fixturenames:
        # Python needs no build, so a single selected client is still tested against another language.
        peers = [name for name in dict.fromkeys(["python", *selected]) if name not in PARTIAL_CLIENTS]
        metafunc.parametrize("peer", [clients[name] for name in peers], ids=[f"peer_{name}" for name in peers])


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Function]) -> None:
    config.hook.pytest_deselected(items=[item for item in items if not applies(item)])
    items[:] = filter(applies, items)


def applies(item: pytest.Function) -> bool:
    """Whether the scenario's markers select the client."""
    if "client" not in item.fixturenames:
        return True
    name = item.callspec.params["client"].name
    if only := item.get_closest_marker("only"):
        return name in only.args
    return name not in PARTIAL_CLIENTS or any(name in marker.args for marker in item.iter_markers("also"))


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    for reports in terminalreporter.stats.values():
        for report in reports:
            if isinstance(report, pytest.TestReport) and report.when == "teardown":
                for _, text in report.user_properties:
                    terminalreporter.write_line(text)


@pytest.fixture
def note(request: pytest.FixtureRequest) -> Callable[[str], None]:
    """Adds a line to the summaries of pytest and of `scripts/test`, even if the test passes."""
    return lambda text: request.node.user_properties.append(("note", f"{request.node.name}: {text}"))


@pytest.fixture(scope="session")
def client(request: pytest.FixtureRequest) -> Client:
    # Build here, so that a failed build is reported as a setup error and is not repeated for every scenario.
    driver_command(request.param)
    return request.param


@pytest.fixture(scope="session")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with create_cluster(tmp_path_factory.mktemp("cluster")) as cluster:
        yield cluster


@pytest.fixture
def _restore_nodes(cluster: Cluster) -> Iterator[None]:
    yield
    cluster.start()


@pytest.fixture
def scenario(cluster: Cluster, client: Client, tmp_path: Path, note: Callable[[str], None]) -> Iterator[Scenario]:
    scenario = Scenario(cluster, client, tmp_path)
    yield scenario
    scenario.close()
    for reason in scenario.retries:
        note(f"retried {reason}")
    # Pytest shows this output if the scenario failed.
    print(*scenario.proxy.requests()[-20:], sep="\n")


@pytest.fixture
def worker_scenarios(cluster: Cluster, tmp_path: Path, pytestconfig: pytest.Config) -> Iterator[list[Scenario]]:
    """A scenario for each selected worker, so that the workers can share a long wait."""
    clients = find_clients()
    names = [name for name in pytestconfig.getoption("--client") or clients if name not in CLIENTS_WITHOUT_WORKER]
    with ExitStack() as stack:
        yield [stack.enter_context(closing(Scenario(cluster, clients[name], tmp_path))) for name in names]

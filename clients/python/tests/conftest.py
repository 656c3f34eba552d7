"""Shared fixtures and helpers."""

from __future__ import annotations

import compileall
import os
import pathlib
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator

import pytest
from fake_node import Mock
from local_cluster import Cluster, binary

import raftq
from raftq.testing import Node

PACKAGE = pathlib.Path(__file__).parents[1]

# The lease for tests in which a lease must not expire. A busy machine can stall for two thirds of this time.
LEASE_S = 5
# A duration that needs more than one renewal.
OUTLIVED_S = 1.5 * LEASE_S

# A shell ignores SIGINT in background commands, and the workers that the tests start would inherit that setting.
signal.signal(signal.SIGINT, signal.default_int_handler)


def pytest_configure(config: pytest.Config) -> None:
    # With PYTHONDONTWRITEBYTECODE, every process that a test starts would otherwise compile the package again.
    if not hasattr(config, "workerinput"):
        compileall.compile_dir(PACKAGE / "src", quiet=2)


@pytest.fixture(scope="session")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """One cluster for all tests, at the newest feature level. Each test uses separate queues."""
    with Cluster(tmp_path_factory.mktemp("cluster")) as cluster:
        yield cluster


@pytest.fixture
def client(cluster: Cluster) -> Iterator[raftq.Client]:
    with raftq.Client(cluster.servers) as client:
        yield client


@pytest.fixture
def node() -> Iterator[Node]:
    """A node of the test's own, for `node.worker(client)`."""
    with Node(binary()) as node:
        yield node


@pytest.fixture
def queue(request: pytest.FixtureRequest) -> str:
    """A queue named after the test."""
    name: str = request.node.name
    return name.replace("[", ".").replace("]", "")


@pytest.fixture
def mock() -> Iterator[Mock]:
    with Mock() as mock:
        yield mock


Run = Callable[..., "subprocess.Popen[str]"]


@pytest.fixture
def run(cluster: Cluster, tmp_path: pathlib.Path) -> Iterator[Run]:
    """Returns a function that starts Python with this package and the cluster, in the test's directory."""
    started: list[subprocess.Popen[str]] = []

    def start(*arguments: str, path: str = "") -> subprocess.Popen[str]:
        """`path` is searched for modules before this package."""
        paths = os.pathsep.join(filter(None, [path, str(PACKAGE / "src")]))
        environment = {**os.environ, "RAFTQ_SERVER": cluster.servers, "PYTHONPATH": paths}
        command = [sys.executable, *arguments]
        started.append(
            subprocess.Popen(command, cwd=tmp_path, env=environment, text=True, stdout=subprocess.PIPE, stderr=subprocess.PIPE)
        )
        return started[-1]

    yield start
    for process in started:
        process.kill()
        process.communicate()


def until(job: raftq.Job, seconds: float = 60, **expected: object) -> None:
    """Waits until the job's fields have the expected values."""
    deadline = time.monotonic() + seconds
    while any(job.refresh().fields[name] != value for name, value in expected.items()):
        assert time.monotonic() < deadline, {name: job.fields[name] for name in expected}
        time.sleep(0.02)


def eventually(holds: Callable[[], object], seconds: float = 30) -> None:
    """Waits for a condition. The default timeout is shorter than the default lease, so an expiry can't satisfy the condition."""
    deadline = time.monotonic() + seconds
    while not holds():
        assert time.monotonic() < deadline
        time.sleep(0.02)

"""What several tests share."""

from __future__ import annotations

import os
import pathlib
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator

import pytest
from cluster import Cluster
from fake_node import Mock

import raftq

PACKAGE = pathlib.Path(__file__).parents[1]

# For tests in which a lease has to hold. A busy machine may stand still for two thirds of it.
LEASE_S = 5
# One renewal is not enough for this time.
OUTLIVED_S = 1.5 * LEASE_S

# A script that starts the tests with `&` lets them ignore Ctrl-C, and the workers that they start would inherit that.
signal.signal(signal.SIGINT, signal.default_int_handler)


@pytest.fixture(scope="session")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """One cluster for all tests. Each takes queues of its own."""
    started = Cluster(tmp_path_factory.mktemp("cluster"))
    yield started
    started.stop()


@pytest.fixture
def client(cluster: Cluster) -> Iterator[raftq.Client]:
    with raftq.Client(cluster.servers) as client:
        yield client


@pytest.fixture
def queue(request: pytest.FixtureRequest) -> str:
    """A queue with the name of the test."""
    name: str = request.node.name
    return name.replace("[", ".").replace("]", "")


@pytest.fixture
def mock() -> Iterator[Mock]:
    with Mock() as mock:
        yield mock


Run = Callable[..., "subprocess.Popen[str]"]


@pytest.fixture
def run(cluster: Cluster, tmp_path: pathlib.Path) -> Iterator[Run]:
    """Starts Python with this package and this cluster, in a directory of the test."""
    started: list[subprocess.Popen[str]] = []

    def start(*arguments: str, path: str = "") -> subprocess.Popen[str]:
        """With `path` modules are found there as well, and before those of this package."""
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
    """Waits until the job has these fields."""
    end = time.monotonic() + seconds
    while any(job.refresh().fields[name] != value for name, value in expected.items()):
        assert time.monotonic() < end, {name: job.fields[name] for name in expected}
        time.sleep(0.02)


def eventually(holds: Callable[[], object], seconds: float = 30) -> None:
    """Waits until it holds, but not for so long that the default lease would end."""
    end = time.monotonic() + seconds
    while not holds():
        assert time.monotonic() < end
        time.sleep(0.02)

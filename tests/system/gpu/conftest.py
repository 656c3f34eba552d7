"""Each test has its own node, worker and working directory, and starts and ends with an idle card."""

import subprocess

import card
import pytest
import raftq
from local_cluster import ROOT, Cluster, clean_environment


@pytest.fixture
def cluster(tmp_path):
    with Cluster(tmp_path / "cluster", 1) as cluster:
        yield cluster


@pytest.fixture
def client(cluster):
    with raftq.Client(cluster.servers) as client:
        yield client


@pytest.fixture
def start_worker(cluster, tmp_path):
    """Returns a function that starts a worker's command with `--gpus auto`, which can find only the card under test."""
    assert card.is_idle(), f"another program is using {card.UUID}"
    environment = {
        **clean_environment(),
        "RAFTQ_SERVER": cluster.servers,
        "CUDA_VISIBLE_DEVICES": card.UUID,
        "PYTHONPATH": f"{ROOT / 'clients/python/src'}:{card.PROGRAMS}",
    }
    workers = []

    def start(*command):
        workers.append(subprocess.Popen([*command, "--gpus", "auto"], cwd=tmp_path, env=environment, stdin=subprocess.DEVNULL))
        return workers[-1]

    yield start

    for worker in workers:
        worker.terminate()
        try:
            worker.wait(card.TIMEOUT_S)
        finally:
            worker.kill()
    card.until("a stopped worker leaves nothing on the card", card.is_idle)

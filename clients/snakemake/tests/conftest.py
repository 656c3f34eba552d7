"""A cluster with one worker, and a way to run the real Snakemake against that cluster."""

import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
from runner.cluster import Cluster, binary, clean_environment
from workflow import Workflow


@pytest.fixture(scope="session")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    cluster = Cluster(tmp_path_factory.mktemp("cluster"))
    command = [binary(), "--server", ",".join(cluster.addresses.values()), "worker", "--queue", "default,large"]
    command += ["--slots", "4", "--cores", "4", "--ram", "8G", "--lease", "1h", "--gpus", "3,5"]
    try:
        cluster.start()
        with subprocess.Popen(command, env=clean_environment()) as worker:
            yield cluster
            worker.terminate()
    finally:
        cluster.stop()


@pytest.fixture
def workflow(cluster: Cluster, tmp_path: Path) -> Iterator[Workflow]:
    workflow = Workflow(cluster, tmp_path)
    yield workflow
    workflow.close()
    cluster.start()

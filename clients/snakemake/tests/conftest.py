"""A cluster with one worker, and a way to run the real Snakemake against that cluster."""

import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
from local_cluster import Cluster, clean_environment
from runner.scenario import create_cluster
from workflow import Workflow


@pytest.fixture(scope="session")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with create_cluster(tmp_path_factory.mktemp("cluster")) as cluster:
        command = [cluster.program, "--server", cluster.servers, "worker", "--queue", "default,large"]
        command += ["--slots", "4", "--cores", "4", "--ram", "8G", "--lease", "1h", "--gpus", "3,5"]
        with subprocess.Popen(command, env=clean_environment()) as worker:
            yield cluster
            worker.terminate()


@pytest.fixture
def workflow(cluster: Cluster, tmp_path: Path) -> Iterator[Workflow]:
    workflow = Workflow(cluster, tmp_path)
    yield workflow
    workflow.close()
    cluster.start()

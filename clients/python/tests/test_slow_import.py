"""A worker whose module waits for a job when it is imported."""

from __future__ import annotations

import os
import pathlib
import subprocess
import sys

import pytest
from conftest import eventually
from local_cluster import Cluster
from package import PACKAGE

import raftq

WORKER = """
import sys
import raftq.__main__ as command
command._SLOW_LOAD_S = 0.1
sys.exit(command.main(sys.argv[1:]))
"""
MODULE = """
import raftq
client = raftq.Client({servers!r})

@client.task(queue={queue!r})
def answer(): return 42

client.job({blocker}).wait()
print("imported", flush=True)
"""


@pytest.mark.parametrize("options", [[], ["--preload"], ["--threads"]])
def test_import_waiting_for_job_warns_and_continues(
    cluster: Cluster, client: raftq.Client, queue: str, tmp_path: pathlib.Path, options: list[str]
) -> None:
    blocker = client.submit(queue=queue, body="x")
    (tmp_path / "tasks.py").write_text(MODULE.format(servers=cluster.servers, queue=queue, blocker=blocker.id))
    command = [sys.executable, "-c", WORKER, "worker", "tasks", "--slots", "1", *options]
    environment = {**os.environ, "PYTHONPATH": str(PACKAGE / "src")}
    log = tmp_path / "log"
    with log.open("w") as output:
        process = subprocess.Popen(command, cwd=tmp_path, env=environment, stdout=output, stderr=output)

    try:
        eventually(lambda: 'if __name__ == "__main__"' in log.read_text())
        with client.worker(queue) as worker, next(iter(worker)):
            pass
        eventually(lambda: "imported" in log.read_text().splitlines())
        assert log.read_text().count("still loading tasks") == 1
    finally:
        process.kill()
        process.wait()

"""A worker whose module patches the standard library with gevent."""

import pathlib

from conftest import PATIENCE_S, eventually, running
from local_cluster import clean_environment

from raftq.testing import Node

MODULE = """
from gevent import monkey
monkey.patch_all()

import raftq, time
client = raftq.Client()
double = client.task("double", queue="gevent", kind="double")(lambda number: 2 * number)
nap = client.task("nap", queue="gevent", kind="nap")(lambda seconds: time.sleep(seconds))
"""


def test_threads_with_patching_module_run_jobs_and_stop(node: Node, tmp_path: pathlib.Path) -> None:
    (tmp_path / "patched.py").write_text(MODULE)
    environment = {**clean_environment(), "RAFTQ_SERVER": node.address}
    with running("-m", "raftq", "worker", "patched", "--threads", "--grace", "1", cwd=tmp_path, env=environment) as worker:
        assert node.client().submit(queue="gevent", kind="double", args=21).wait(PATIENCE_S).result == 42
        unfinished = node.client().submit(queue="gevent", kind="nap", args=3600)
        eventually(lambda: unfinished.refresh().status == "running")
    assert worker.returncode == 0
    eventually(lambda: unfinished.refresh().status == "queued")

"""A worker whose module patches the standard library with gevent."""

import pathlib

from conftest import PATIENCE_S, running
from local_cluster import clean_environment

from raftq.testing import Node

MODULE = """
from gevent import monkey
monkey.patch_all()

import raftq
double = raftq.Client().task("double", queue="gevent", kind="double")(lambda number: 2 * number)
"""


def test_threads_with_patching_module_run_jobs_and_stop(node: Node, tmp_path: pathlib.Path) -> None:
    (tmp_path / "patched.py").write_text(MODULE)
    environment = {**clean_environment(), "RAFTQ_SERVER": node.address}
    with running("-m", "raftq", "worker", "patched", "--threads", cwd=tmp_path, env=environment) as worker:
        assert node.client().submit(queue="gevent", kind="double", args=21).wait(PATIENCE_S).result == 42
    assert worker.returncode == 0

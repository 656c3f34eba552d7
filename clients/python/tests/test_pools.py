"""A pool of processes or threads works for the job that is running, and never for an earlier one."""

from __future__ import annotations

import contextvars
import pathlib
from typing import Any

from conftest import Run

import raftq
from raftq._running_job import parent_header
from raftq.testing import Node

MODULE = """
import contextvars, functools, multiprocessing, os
from concurrent.futures import ProcessPoolExecutor
import raftq
from raftq._running_job import parent_header

client = raftq.Client()
contexts = []

def new_pool(method):
    return ProcessPoolExecutor(1, multiprocessing.get_context(method))

shared_pool = functools.cache(new_pool)

@client.task("senders", queue={queue!r})
def senders():
    # Free-threaded Python gives each thread of a pool the context of the job that starts it.
    contexts.append(contextvars.copy_context())
    headers = [shared_pool(method).submit(parent_header).result() for method in ("fork", "forkserver")]
    with new_pool("forkserver") as pool:
        return [pool.submit(os.getenv, "RAFTQ_JOB_ID").result(), contexts[0].run(parent_header), *headers]
"""


def test_pools_of_a_worker_process_name_the_current_job(
    run: Run, client: raftq.Client, queue: str, tmp_path: pathlib.Path
) -> None:
    (tmp_path / "pools.py").write_text(MODULE.format(queue=queue))
    run("-m", "raftq", "worker", "pools", "--slots", "1")

    for _ in range(2):
        job = client.submit(queue=queue, kind="python:senders", args={"function": "senders"}).wait(60)
        assert job.result == [str(job.id), *[f"raftq-parent-job: {job.id}\r\n"] * 3]


def test_context_of_a_finished_job_names_no_job(node: Node) -> None:
    client = node.client()
    contexts: list[contextvars.Context] = []

    @client.task
    def sender() -> Any:
        contexts.append(contextvars.copy_context())
        return contexts[0].run(parent_header)

    with node.worker(client, slots=1):
        assert [sender.delay().get(60) for _ in range(2)] == ["raftq-parent-job: 1\r\n", ""]

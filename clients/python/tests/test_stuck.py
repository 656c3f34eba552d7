"""Stuck handlers, where the conformance suite can't observe them."""

from __future__ import annotations

import pathlib

import pytest
from conftest import Run

import raftq

FUNCTIONS = """
import time
import raftq
from raftq.worker import _stuck

_stuck.STUCK_AFTER_GRACE_S = _stuck.LOOP_BLOCKED_AFTER_S = 0
client = raftq.Client()

@client.task(kind="block")
async def block():
    time.sleep(600)
"""

SINGLE_LOOP = """
import sys, time
from stubborn import client

with client.worker(sys.argv[1], "block", slots=4, exit_when_stuck=0.1) as worker:
    for task in worker:
        time.sleep(600)
"""


@pytest.fixture(autouse=True)
def _module(tmp_path: pathlib.Path) -> None:
    (tmp_path / "stubborn.py").write_text(FUNCTIONS)


def test_blocked_event_loop_ends_worker_despite_free_slots(client: raftq.Client, queue: str, run: Run) -> None:
    client.submit(queue=queue, kind="block", timeout_s=1, grace_s=1)

    worker = run("-m", "raftq", "worker", "stubborn", "-q", queue, "--threads", "--slots", "4")

    assert worker.wait(120) == 1


def test_stuck_single_loop_ends_worker_despite_prefetched_tasks(client: raftq.Client, queue: str, run: Run) -> None:
    client.submit(queue=queue, kind="block", timeout_s=1, grace_s=1)
    client.submit(queue=queue, kind="block")

    worker = run("-c", SINGLE_LOOP, queue)

    assert worker.wait(120) == 1


@pytest.mark.parametrize("seconds", [-1, float("nan")])
def test_invalid_exit_delay_is_rejected(client: raftq.Client, seconds: float) -> None:
    with pytest.raises(ValueError, match="invalid exit_when_stuck"):
        client.worker(exit_when_stuck=seconds)

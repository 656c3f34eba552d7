"""Workflows that a worker of 0.15.0 has left waiting, or half compensated, continue with code that declares its undos."""

from __future__ import annotations

import pathlib
import subprocess
import sys
from typing import Any

from conftest import eventually, until
from local_cluster import ROOT, clean_environment
from test_step_outcomes import divergence_of, suspended_at

import raftq
from raftq.testing import Node, check_replays

RELEASE = "c0f1c4f"

RELEASED_CODE = """
import raftq

client = raftq.Client()

@client.task("trip", compensate_on_cancel=True)
def trip():
    task = raftq.current_task()
    try:
        for item in ("flight", "hotel"):
            task.step(f"book-{item}", str.upper, item)
        task.wait_for("approval")
    except raftq.StepFailed:
        task.using(compensation=True).step("unbook-hotel", str, "hotel")
        task.using(compensation=True).wait_for("confirmation")
        task.using(compensation=True).step("unbook-flight", str, "flight")
        raise
"""


def leave_workflows(node: Node, client: raftq.Client, directory: pathlib.Path) -> list[raftq.Job]:
    """Returns three waiting jobs, and two whose compensations are open."""
    archive = subprocess.run(["git", "archive", f"{RELEASE}:clients/python/src"], cwd=ROOT, check=True, capture_output=True)
    subprocess.run(["tar", "-x", "-C", directory], input=archive.stdout, check=True)
    (directory / "tasks.py").write_text(RELEASED_CODE)

    environment = {**clean_environment(), "RAFTQ_SERVER": node.address, "PYTHONPATH": str(directory)}
    with subprocess.Popen([sys.executable, "-m", "raftq", "worker", "tasks"], cwd=directory, env=environment) as worker:
        try:
            jobs = [suspended_at(client.submit(kind="python:trip", args={"function": "trip"}), "approval") for _ in range(5)]
            for job in jobs[3:]:
                suspended_at(job.cancel(), "confirmation")
        finally:
            worker.terminate()
    return jobs


def test_rewritten_code_resumes_undoes_or_stops_repairably(node: Node, tmp_path: pathlib.Path) -> None:
    client = node.client()
    approved, canceled, canceled_early, finished, accepted = leave_workflows(node, client, tmp_path)
    effects: dict[int, list[Any]] = {job.id: [] for job in (approved, canceled, canceled_early, finished, accepted)}
    keeps_old_steps: set[int] = set()

    def effect(item: str, result: str | None = None) -> None:
        effects[raftq.current_task().id].append([item, result])

    @client.task("trip")
    def trip() -> None:
        task = raftq.current_task()
        try:
            for item in ("flight", "hotel"):
                task.step(f"book-{item}", effect, item, undo=None if task.id in keeps_old_steps else effect)
            task.wait_for("approval")
        except raftq.StepFailed:
            if task.id in keeps_old_steps:
                task.step("unbook-hotel", effect, "hotel")
                task.wait_for("confirmation")
                task.step("unbook-flight", effect, "flight")
            raise

    assert check_replays(client, ids=[approved.id, canceled.id]) == 2
    canceled_early.cancel()
    with node.worker(client):
        approved.send_signal("approval").wait(60)
        for job in (canceled.cancel(), canceled_early):
            until(job, status="canceled")

        for job in (finished, accepted):
            job.send_signal("confirmation")
            eventually(lambda job=job: divergence_of(job))  # type: ignore[misc]
            assert "unbook-hotel" in divergence_of(job)["steps"]
        keeps_old_steps.add(finished.id)
        accepted.retry(accept_code=True)
        for job in (finished, accepted):
            until(job, status="canceled")

    undone = [["hotel", "HOTEL"], ["flight", "FLIGHT"]]
    assert list(effects.values()) == [[], undone, undone, [["flight", None]], undone]

"""Workflows that wait while they might have other work leave their slots to other jobs, in each kind of worker."""

from __future__ import annotations

import asyncio
import contextlib
import pathlib
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest
from conftest import eventually, until
from test_runtime import App
from test_runtime import app as app  # noqa: PLC0414  Makes the fixture available.
from test_workflows import Flows, failure

import raftq
from raftq.worker import slots

DAY_S = 86_400

WORKFLOWS = """
from concurrent.futures import ThreadPoolExecutor

def use_slot():
    os.mkdir("slot")  # Fails if another job is in here.
    time.sleep(0.2)
    os.rmdir("slot")

@task
def in_thread():
    job = raftq.current_task()
    with ThreadPoolExecutor() as pool:
        pool.submit(job.wait_for, "paid").result()
    job.step("ship", use_slot)
    return job.attempt

@task
async def under_timeout():
    job = raftq.current_task()
    await asyncio.wait_for(job.aio.wait_for("paid"), 600)
    await job.aio.step("ship", asyncio.to_thread, use_slot)
    return job.attempt

@task
def crash_on_file():
    ThreadPoolExecutor().submit(raftq.current_task().wait_for, "paid")
    while not os.path.exists("crash"):
        time.sleep(0.01)
    os._exit(3)

@task
def exclusive():
    use_slot()
"""


@pytest.fixture
def flows(client: raftq.Client, queue: str) -> Iterator[Flows]:
    with contextlib.ExitStack() as stack:
        yield Flows(client, queue, stack)


def wait_in_thread(task: raftq.Task) -> Any:
    with ThreadPoolExecutor() as pool:
        return pool.submit(task.wait_for, "paid").result()


@pytest.mark.parametrize("mode", [(), ("--preload",), ("--threads",)], ids=["processes", "preload", "threads"])
def test_waiting_workflows_lend_the_only_slot_and_take_turns_afterward(app: App, mode: tuple[str, ...]) -> None:
    tasks = app.load(WORKFLOWS)
    workflows = [function.delay() for function in (tasks.in_thread, tasks.under_timeout) * 2]
    plain = tasks.exclusive.delay()

    app.start(f"--pending-work-timeout={DAY_S}", *mode)
    assert plain.job.wait(60).state == "succeeded"

    for workflow in workflows:
        workflow.job.send_signal("paid")
    attempts = [workflow.get(60) for workflow in workflows]
    assert attempts == [1, 1, 1, 1]


def test_crash_of_waiting_workflow_leaves_one_slot(app: App, tmp_path: pathlib.Path) -> None:
    tasks = app.load(WORKFLOWS)
    workflow = tasks.crash_on_file.delay()
    app.start(f"--pending-work-timeout={DAY_S}")
    tasks.exclusive.delay().get(60)

    (tmp_path / "crash").touch()
    until(workflow.job, state="failed")

    later = [tasks.exclusive.delay() for _ in range(3)]
    assert [pending.job.wait(60).state for pending in later] == ["succeeded"] * 3


def test_timer_beyond_the_limit_of_loans_fails_its_job_when_another_needs_the_slot(
    flows: Flows, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def order() -> Any:
        return await asyncio.wait_for(raftq.current_task().aio.wait_for("paid"), DAY_S)

    monkeypatch.setattr(slots, "WAITING_THREADS_MAX", 0)
    flows.worker_options["pending_work_timeout"] = 0.01
    plain = flows.define(lambda: "done")
    lender = flows.start(order)
    surplus = flows.start(order)

    assert plain.delay().get(60) == "done"
    assert "another job needs its slot" in failure(surplus).error
    assert lender.job.send_signal("paid", 5).wait(60).result == 5


def test_workflow_that_got_no_slot_back_keeps_its_slot_in_the_next_run(flows: Flows) -> None:
    has_borrower = threading.Event()
    can_finish = threading.Event()

    def borrow() -> None:
        has_borrower.set()
        can_finish.wait(60)

    async def order() -> None:
        steps = raftq.current_task().aio
        paid = asyncio.ensure_future(steps.wait_for("paid"))
        await asyncio.to_thread(has_borrower.wait)
        await asyncio.sleep(0.5)  # This work outlasts the quiet period in every run.
        await steps.step("ask", flows.effect, "ask")
        paid.cancel()

    borrower = flows.define(borrow)
    backlog = flows.define(lambda: flows.effect("backlog"), priority="very-low")
    workflow = flows.start(order, timeout_s=20)
    borrower.delay()
    assert has_borrower.wait(60)
    until(workflow.job, status="queued")

    backlog.delay()
    can_finish.set()
    eventually(lambda: len(flows.effects) == 2)
    assert flows.effects == ["ask", "backlog"]


def test_loop_over_worker_runs_other_job_after_suspending_waiting_workflow(client: raftq.Client, queue: str) -> None:
    workflow = client.submit(queue=queue, body="workflow")
    client.submit(queue=queue, body="plain")

    with client.worker(queue, pending_work_timeout=0.1) as worker:
        for task in worker:
            with task:
                task.result = wait_in_thread(task) if task.body == "workflow" else workflow.send_signal("paid", 5).id
            if task.result == 5:
                break

    assert workflow.wait(60).result == 5

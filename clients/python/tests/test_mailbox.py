"""Continuations, receipts and backoffs, in the forms that only Python has."""

from __future__ import annotations

import asyncio
import contextlib
import threading
import uuid
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest
from conftest import eventually, until
from test_step_outcomes import DAY_S, statuses, suspended_at
from test_step_outcomes import flows as flows  # noqa: PLC0414  Makes the fixture available.
from test_workflows import Flows, failure

import raftq
from raftq import current_task


def values_of(job: raftq.Job, **options: Any) -> list[Any]:
    return [event.value for event in job.stream(**options) if event.type == "value"]


def test_continuation_is_followed_by_waits_streams_and_signals(flows: Flows) -> None:
    async def count(total: int = 0) -> int:
        task = current_task()
        amount = await task.aio.wait_for("add")
        task.emit(amount)
        if amount:
            with contextlib.suppress(BaseException):
                task.continue_as(counter.with_args(total + amount))
        return total

    counter: Any = flows.define(count)
    pending = flows.start(count)
    first = pending.job.send_signal("add", 1)
    until(first, status="success")
    assert values_of(first, follow=False) == [1]
    with pytest.raises(TimeoutError):
        pending.get(0)
    with pytest.raises(TimeoutError):
        values_of(first, timeout=0.01)

    recipient = first.send_signal("add", 2)
    first.send_signal("add", 0)
    assert recipient.id != first.id
    assert [pending.get(60), pending.get(0), asyncio.run(pending.aget(0))] == [3, 3, 3]
    assert values_of(first) == [1, 2, 0]
    assert values_of(recipient, after=recipient.stream_after) == [2, 0]


def test_signal_with_conflict_policy_submits_under_its_own_key(flows: Flows) -> None:
    def chat() -> Any:
        return current_task().wait_for("message")

    function: Any = flows.define(chat)
    key = f"chat-{uuid.uuid4()}"

    job = flows.client.send_signal(key, "message", "hi", submit=function.using(on_conflict="retry_failed").spec())

    assert job.refresh().fields["unique"] == key


def test_continuation_keeps_choices_of_submitter_over_defaults_of_function(flows: Flows) -> None:
    def count(turn: int = 0) -> list[Any]:
        task = current_task()
        if turn < 2:
            task.continue_as((counter.using(lost_limit=8) if turn else counter).with_args(turn + 1))
        fields = flows.client.job(task.id).refresh().fields
        return [fields[name] for name in ("name", "retries", "lost_limit", "meta")]

    counter: Any = flows.define(count, retries=1)
    flows.start(lambda: None)
    pending = counter.using(name="ann", retries=7, lost_limit=9, meta={"bank": "north"}).delay()
    assert pending.get(60) == ["ann", 7, 8, {"bank": "north"}]


def test_continuation_with_remove_leaves_no_job_of_its_chain(flows: Flows) -> None:
    def count(turn: int = 0) -> None:
        task = current_task()
        if task.step("note", flows.effect, task.id) and turn < 3:
            task.continue_as(counter.with_args(turn + 1))

    counter: Any = flows.define(count, remove=True)
    flows.start(count, remove=True)
    eventually(lambda: len(flows.effects) == 4 and not flows.client.request("GET", f"/v1/jobs?queue={flows.queue}")["jobs"])


def test_run_that_suspends_emits_nothing_while_it_unwinds(flows: Flows) -> None:
    def chat() -> None:
        task = current_task()
        task.emit(task.attempt)
        try:
            task.wait_for("message")
        finally:
            task.emit("closed")

    job = suspended_at(flows.start(chat).job, "message")
    job.send_signal("message")
    assert values_of(job) == [1, "closed"]


def test_signal_to_failed_job_reports_its_state(flows: Flows, caplog: pytest.LogCaptureFixture) -> None:
    failure(flows.start(lambda: flows.failing("chat"), unique=flows.queue))
    assert flows.client.send_signal(flows.queue, "message").fields["state"] == "failed"
    assert "will not receive the signal" in caplog.text


def test_waits_that_end_during_one_suspension_each_emit_their_value(flows: Flows) -> None:
    async def relay(name: str) -> None:
        current_task().emit(await current_task().aio.wait_for(name))

    async def render() -> None:
        current_task().emit("begin")
        await asyncio.gather(*map(relay, "abc"))

    job = suspended_at(flows.start(render).job, "a")
    flows.client.pause(flows.queue)
    for name in "cab":
        job.send_signal(name, name)
    flows.client.resume(flows.queue)
    assert values_of(job) == ["begin", "c", "a", "b"]


def test_step_that_lost_its_race_emits_nothing(flows: Flows) -> None:
    has_emitted = threading.Event()

    def talk() -> None:
        eventually(lambda: current_task().stop_cause)
        current_task().emit("late")
        has_emitted.set()

    def chat() -> bool:
        task = current_task()
        task.race({"talk": task.branch.step("talk", talk), "quick": task.branch.step("quick", int)})
        return has_emitted.wait(60)

    job = flows.start(chat).job.wait(60)
    assert job.result is True
    assert values_of(job) == []


def test_backoff_of_one_branch_does_not_delay_another(flows: Flows) -> None:
    def pay() -> None:
        raise raftq.Fail(flows.effect("pay"), delay=DAY_S)

    async def order() -> None:
        steps = current_task().aio
        payment = asyncio.create_task(steps.step("pay", pay))
        for name in ("pack", "label"):
            await steps.step(name, flows.effect, name)
        await steps.wait_for("give-up")
        payment.cancel()

    job = flows.start(order, retries=5).job
    eventually(lambda: statuses(job).get("give-up") == "waiting" and job.refresh().status == "delayed")
    job.send_signal("give-up").wait(60)
    assert sorted(flows.effects) == ["label", "pack", "pay"]


def test_thread_of_shared_pool_that_calls_step_late_resumes_job(flows: Flows) -> None:
    was_suspended = threading.Event()

    def ask(task: raftq.Task) -> None:
        was_suspended.wait(60)
        task.step("ask", lambda: flows.client.job(task.id).send_signal("answer", 42).id)

    def order() -> Any:
        asked = pool.submit(ask, current_task())
        answer = current_task().wait_for("answer")
        asked.result()
        return answer

    with ThreadPoolExecutor(1) as pool:
        pool.submit(int).result()
        job = suspended_at(flows.start(order).job, "answer")
        was_suspended.set()
        assert job.wait(60).result == 42

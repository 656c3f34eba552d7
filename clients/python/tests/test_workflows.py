"""Durable steps."""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
import datetime
import decimal
import pathlib
import re
import sys
import threading
import time
import uuid
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest
from conftest import eventually, until
from local_cluster import ROOT, Cluster
from test_runtime import MODES, App
from test_runtime import app as app  # noqa: PLC0414  Makes the fixture available.

import raftq
from raftq import current_task

ORDERS = """
def effect(name):
    with open("effects", "a") as file:
        print(name, file=file)
    return name

@client.task(queue=QUEUE, expire_ms=3_600_000)
def purchase(count):
    job = raftq.current_task()
    job.step("charge", effect, "charge")
    parts = job.all("parts", map(part.with_args, range(count)))
    return [sum(parts), job.wait_for("approval"), job.step("ship", effect, "ship")]

@task
async def purchase_async(count):
    job = raftq.current_task().aio
    async def branch(number):
        return await job.step(f"step-{number}", effect, "step"), await job.call(f"part-{number}", part.with_args(number))
    return await asyncio.gather(*map(branch, range(count)))

@task
def stall():
    job = raftq.current_task()
    job.step("first", effect, "first")
    try:
        job.step("second", lambda: job.attempt > 1 or (job.progress("stalled"), time.sleep(600)))
    except BaseException:
        job.step("fallback", effect, "fallback")
"""


@dataclasses.dataclass
class Receipt:
    day: datetime.date


class Till:
    @staticmethod
    def issue(day: datetime.date) -> Receipt:
        return Receipt(day)

    def receipts(self, day: datetime.date) -> list[Receipt]:
        return [Receipt(day)]


class Flows:
    """Registers functions, and runs them in one thread of a worker."""

    def __init__(self, client: raftq.Client, queue: str, stack: contextlib.ExitStack) -> None:
        self.client = client
        self.queue = queue
        self._stack = stack
        self._has_worker = False
        self.effects: list[Any] = []
        self.worker_options: dict[str, Any] = {}

    def define(self, body: Callable[..., Any], **options: Any) -> Any:
        return self.client.task(f"{self.queue}.{body.__name__}", queue=self.queue, backoff={"base_ms": 1}, **options)(body)

    def start(self, body: Callable[..., Any], **options: Any) -> raftq.Pending[Any]:
        function = self.define(body, **options)
        if not self._has_worker:
            self._has_worker = True
            worker = self.client.worker(self.queue, self.client.functions.kinds, grace=0, **self.worker_options)
            thread = threading.Thread(target=worker.run, args=(self.client.functions.run_in_thread,))
            self._stack.callback(thread.join)
            self._stack.enter_context(worker)
            thread.start()
        pending: raftq.Pending[Any] = function.delay()
        return pending

    def resume(self, pending: raftq.Pending[Any], signal: str) -> raftq.Pending[Any]:
        """Sends a signal once the job is suspended, which forces a replay."""
        until(pending.job, status="blocked")
        pending.job.send_signal(signal)
        return pending

    def effect(self, value: Any) -> Any:
        self.effects.append(value)
        return value

    def failing(self, name: str, times: int = 1000) -> str:
        if self.effects.count(self.effect(name)) <= times:
            raise ValueError(f"{name} is broken")
        return name


@pytest.fixture
def flows(client: raftq.Client, queue: str) -> Iterator[Flows]:
    with contextlib.ExitStack() as stack:
        yield Flows(client, queue, stack)


def failure(pending: raftq.Pending[Any]) -> raftq.JobFailed:
    with pytest.raises(raftq.JobFailed) as raised:
        pending.get(60)
    return raised.value


def test_steps_of_every_type_run_once_and_keep_their_types(flows: Flows) -> None:
    def issue(day: int) -> Receipt:
        return Receipt(datetime.date(2026, 1, flows.effect(day)))

    child = flows.define(issue)

    def parent() -> Any:
        task = current_task()
        assert task.step("pair", lambda: (1, 2)) == [1, 2]  # type: ignore[comparison-overlap]
        receipts = [task.step("own", issue, 1), *task.all("all", map(child.with_args, (2, 3))), task.call("one", child.spec(4))]
        assert task.all("none", []) == []
        task.sleep("nap", datetime.timedelta(milliseconds=1))
        return [receipt.day.day for receipt in receipts], [task.wait_for(f"vote-{n}", signal="vote") for n in range(2)]

    pending = flows.start(parent)
    pending.job.send_signal("vote", "a", key="k").send_signal("vote", "b", key="k").send_signal("vote")
    assert pending.get(60) == [[1, 2, 3, 4], ["a", None]]
    assert flows.effects == [1, 2, 3, 4]
    with pytest.raises(raftq.Finished):
        pending.job.send_signal("vote")


def test_step_without_annotation_keeps_standard_types_in_a_replay(flows: Flows) -> None:
    nested = {"price": decimal.Decimal("1.10"), "files": [{pathlib.Path("a")}, b"\xff"], "wait": datetime.timedelta(1)}
    functions: list[Callable[[], object]] = [uuid.uuid4, datetime.datetime.now, datetime.date.today, time.time, lambda: nested]

    def parent() -> None:
        flows.effect([current_task().step(f"step-{number}", function) for number, function in enumerate(functions)])
        if current_task().attempt == 1:
            raise raftq.Snooze(0)

    flows.start(parent).get(60)
    first, replayed = flows.effects
    assert list(map(type, first)) == [uuid.UUID, datetime.datetime, datetime.date, float, dict]
    assert repr(first[-1]) == repr(nested)
    assert repr(replayed) == repr(first)


def test_step_that_returns_handles_keeps_them_in_a_replay(flows: Flows) -> None:
    def issue(day: int) -> Receipt:
        return Receipt(datetime.date(2026, 1, day))

    child = flows.define(issue)
    idle: Any = {"kind": "idle", "queue": flows.queue, "unique": flows.queue}
    waiting = flows.client.submit(**idle)

    def parent() -> None:
        task = current_task()
        calls = [task.step("bound", child.delay, 1), *task.step("twice", lambda: [child.delay(2)] * 2)]
        job = task.step("submit", lambda: flows.client.submit(**idle))
        told = task.step("tell", job.send_signal, "go")
        flows.effect((calls, job, told))
        if task.attempt == 1:
            raise raftq.Snooze(0)

    flows.start(parent).get(60)
    assert len({tuple(call.id for call in calls) for calls, _, _ in flows.effects}) == 1
    assert len(flows.effects) == 2
    for calls, job, told in flows.effects:
        assert [call.get(60).day.day for call in calls] == [1, 2, 2]
        assert (job, job.existed, job.submit_outcome, job.status) == (waiting, True, "existing", "queued")
        assert (told, told.stream_after) == (waiting, 0)


def test_step_that_returns_an_asyncio_handle_receives_one(flows: Flows) -> None:
    async def parent() -> object:
        async with raftq.aio.Client(**flows.client.settings) as client:
            job = await current_task().aio.step("submit", client.submit, kind="idle", queue=flows.queue)
        return (await job.refresh()).status

    assert flows.start(parent).get(60) == "queued"


def test_step_that_returns_a_handle_of_another_cluster_fails(flows: Flows) -> None:
    def parent() -> None:
        current_task().step("submit", lambda: raftq.Job(raftq.Client("127.0.0.1:21799"), 1))

    assert "return its `id`" in failure(flows.start(parent)).error


def test_lambda_step_uses_the_annotation_of_its_callee_in_a_replay(flows: Flows) -> None:
    day = datetime.date(2026, 1, 1)
    till = Till()

    def parent() -> None:
        task = current_task()
        functions: list[Callable[[], object]] = [lambda: Receipt(day), lambda: Till.issue(day), lambda: till.receipts(day)]
        flows.effect([task.step(f"step-{number}", function) for number, function in enumerate(functions)])
        if task.attempt == 1:
            raise raftq.Snooze(0)

    flows.start(parent).get(60)
    assert flows.effects == [[Receipt(day), Receipt(day), [Receipt(day)]]] * 2


def test_lambda_step_whose_callee_has_lost_its_annotation_fails_its_replay(flows: Flows) -> None:
    def parent() -> None:
        issue: Any = Till.issue if current_task().attempt == 1 else lambda day: Receipt(day)  # noqa: PLW0108
        current_task().step("issue", lambda: issue(datetime.date(2026, 1, 1)))
        raise raftq.Snooze(0)

    assert "no longer calls an annotated function" in failure(flows.start(parent)).error


def test_lambda_step_that_returns_an_undeclared_dataclass_names_the_form_that_works(flows: Flows) -> None:
    def parent() -> None:
        current_task().step("issue", lambda: [Receipt(datetime.date(2026, 1, 1))])

    assert "`task.step(name, function, *args)`" in failure(flows.start(parent)).error


def test_broad_catch_cannot_undo_suspension_or_retry(flows: Flows) -> None:
    def parent() -> str:
        task = current_task()
        try:
            with contextlib.suppress(Exception):
                task.sleep("nap", 0)
            return task.step("flaky", flows.failing, "flaky", 1)
        except BaseException:  # noqa: BLE001
            with contextlib.suppress(BaseException):
                task.step("fallback", flows.effect, "fallback")
            task.succeed("corrupt")
            return "corrupt"

    assert flows.start(parent, retries=1).get(60) == "flaky"
    assert flows.effects == ["flaky", "flaky"]


def test_each_step_gets_all_retries_and_final_error_replays(flows: Flows) -> None:
    def parent() -> Any:
        task = current_task()
        errors = []
        task.step("a", flows.failing, "a", 1)

        try:
            task.step("b", flows.failing, "b")
        except raftq.StepFailed as error:
            errors.append([error.step, error.error, error.timed_out])

        try:
            task.wait_for("never", timeout=0.001)
        except raftq.StepFailed as error:
            errors.append([error.step, error.timed_out])
        return errors

    assert flows.start(parent, retries=1).get(60) == [["b", "ValueError: b is broken", False], ["never", True]]
    assert flows.effects == ["a", "a", "b", "b"]


def test_step_error_outside_retry_on_uses_no_retry(flows: Flows) -> None:
    def parent() -> None:
        current_task().step("pay", flows.failing, "pay", 1)

    assert failure(flows.start(parent, retries=5, retry_on=KeyError)).reason == "step_failed"
    assert flows.effects == ["pay"]


def test_failed_children_step_exposes_each_outcome(flows: Flows) -> None:
    def part(times: int) -> str:
        return flows.failing(f"part-{times}", times)

    child = flows.define(part)

    def parent() -> None:
        try:
            current_task().all("parts", map(child.with_args, (0, 1)))
        except raftq.StepFailed as error:
            good, bad = error.children
            with pytest.raises(raftq.JobFailed, match="ValueError"):
                _ = bad.result
            current_task().step("refund", flows.effect, [good.result, bad.status])
            raise

    error = failure(flows.start(parent))
    assert error.reason == "step_failed"
    assert "1 of its 2 children did not succeed" in error.error
    assert flows.effects == ["part-0", "part-1", ["part-0", "error"]]


def test_snooze_in_step_is_not_recorded(flows: Flows) -> None:
    def throttled() -> int:
        if current_task().attempt == 1:
            raise raftq.Snooze(0)
        return 7

    def parent() -> int:
        return current_task().step("call", throttled)

    assert flows.start(parent).get(60) == 7


MISUSES: dict[str, Callable[[Any], object]] = {
    "already used": lambda task: [task.step("a", int) for _ in range(2)],
    "inside step": lambda task: task.step("a", task.sleep, "b", 1),
    "asynchronous": lambda task: task.step("a", asyncio.sleep, 0),
    "expected a name": lambda task: task.step("", int),
    "expected calls": lambda task: task.all("a", [1]),
    "takes the step's arguments": lambda task: task.step("a", divmod, 1, 2, undo=lambda: None),
    "parameter `undo`": lambda task: task.step("a", lambda undo: undo, undo=True),
    "reserved": lambda task: task.step("undo(a)", int),
    "190 bytes": lambda task: task.step("a" * 191, int, undo=int),
    "colour": lambda task: task.call("a", {"colour": 1}),
    "cannot record": lambda task: task.all("a", [{"kind": "part"}] * 10_001),
}


@pytest.mark.parametrize("message", MISUSES, ids=lambda message: re.sub(r"\W+", "-", message))
def test_misuse_fails_job_without_retry(flows: Flows, message: str) -> None:
    def parent() -> None:
        with contextlib.suppress(BaseException):
            MISUSES[message](current_task())

    error = failure(flows.start(parent, retries=3))
    reasons = [attempt["fail_reason"] for attempt in error.fields["ops"][0]["history"] if attempt["fail_reason"] != "released"]
    assert error.reason == "invalid_step"
    assert reasons == ["invalid_step"]
    assert message in error.error


@pytest.mark.parametrize("result", [object, lambda: "x" * (3 << 20)], ids=["unencodable", "oversized"])
def test_unstorable_result_fails_its_step_without_retry(flows: Flows, result: Callable[[], object]) -> None:
    def parent() -> None:
        current_task().step("book", lambda: flows.effect("book") and result(), undo=lambda: flows.effect("undo"))

    assert "cannot store the result" in failure(flows.start(parent, retries=3)).error
    assert flows.effects == ["book", "undo"]


def test_failure_hooks_receive_each_original_exception_of_a_step_once(flows: Flows) -> None:
    def parent() -> None:
        with contextlib.suppress(raftq.StepFailed):
            current_task().step("caught", int, "x")
        current_task().step("uncaught", divmod, 1, 0)

    flows.client.functions.on_failed(lambda failed: flows.effect((failed.step, type(failed.error), failed.is_final)))
    assert failure(flows.start(parent)).reason == "step_failed"
    assert flows.effects == [("caught", ValueError, False), (None, ZeroDivisionError, True)]


def test_race_keeps_its_winner_in_replays(flows: Flows) -> None:
    async def parent() -> Any:
        steps = current_task().aio
        has_winner = asyncio.Event()
        slow = asyncio.ensure_future(steps.step("slow", has_winner.wait))
        fast = asyncio.ensure_future(asyncio.wait_for(steps.step("fast", int), 600))
        never = asyncio.ensure_future(steps.wait_for("never"))

        done, _ = await asyncio.wait([slow, fast, never], return_when=asyncio.FIRST_COMPLETED)
        flows.effect(done == {fast})

        has_winner.set()
        never.cancel()
        await slow
        await steps.wait_for("go")

    flows.resume(flows.start(parent), "go").get(60)
    assert flows.effects == [True, True]


def test_concurrent_steps_commit_before_suspension_or_retry(flows: Flows) -> None:
    async def slow(name: str) -> None:
        for _ in range(1000):
            await asyncio.sleep(0)
        flows.effect(name)

    async def parent() -> Any:
        steps = current_task().aio
        await asyncio.gather(steps.sleep("nap", 0), steps.step("a", slow, "a"))
        results = await asyncio.gather(
            steps.step("b", slow, "b"), steps.step("flaky", flows.failing, "flaky", 1), return_exceptions=True
        )
        return flows.effect(results[1])

    assert flows.start(parent, retries=1).get(60) == "flaky"
    assert flows.effects == ["a", "flaky", "b", "flaky", "flaky"]


if sys.version_info >= (3, 11):

    def test_task_group_does_not_continue_after_suspension(flows: Flows) -> None:
        async def parent() -> None:
            steps = current_task().aio
            async with asyncio.TaskGroup() as group:
                group.create_task(steps.wait_for("go"))
            flows.effect("after")
            async with asyncio.TaskGroup() as group:
                group.create_task(steps.wait_for("never", timeout=0))

        pending = flows.start(parent, retries=3)
        until(pending.job, status="blocked")
        assert flows.effects == []
        assert failure(flows.resume(pending, "go")).reason == "step_failed"
        assert set(flows.effects) == {"after"}


def test_steps_in_threads_are_all_recorded(flows: Flows) -> None:
    def parent() -> Any:
        task = current_task()
        with ThreadPoolExecutor(8) as pool:
            results = list(pool.map(lambda number: task.step(f"step-{number}", flows.effect, number), range(40)))
        task.sleep("nap", 0)
        return results

    assert flows.start(parent).get(60) == sorted(flows.effects) == list(range(40))


def test_inputs_report_results_and_failures(flows: Flows) -> None:
    def part(times: int = 0) -> str:
        return flows.failing(f"part-{times}", times)

    async def report() -> Any:
        good, bad = await current_task().aio.inputs()
        with pytest.raises(raftq.JobFailed):
            _ = bad.result
        return good.result, bad.status

    parts = flows.define(part, on_failure="error").map([0, 1])
    assert flows.start(report, depends=[parts.dependency("error")]).get(60) == ["part-0", "error"]


def test_loop_over_worker_replays_several_pages(client: raftq.Client, queue: str) -> None:
    job = client.submit(queue=queue, kind="order")

    with client.worker(queue, "order") as worker:
        for task in worker:
            with task:
                sizes = [len(task.step(f"big-{number}", lambda: "x" * 1_500_000)) for number in range(4)]
                if task.attempt == 1:
                    raise raftq.Snooze(0)
                task.result = [sum(sizes), task.job["steps"]["next"] is not None]
                break

    assert job.wait(60).result == [6_000_000, True]


@MODES
def test_worker_with_one_slot_resumes_after_kill(app: App, tmp_path: Any, mode: tuple[str, ...]) -> None:
    tasks = app.load(ORDERS)
    app.start(*mode)
    pending = tasks.purchase.delay(20)
    assert tasks.purchase_async.delay(3).get(60) == [["step", number] for number in range(3)]
    eventually(lambda: [reason["code"] for reason in pending.job.refresh().wait_reasons] == ["signal"])

    app.worker.kill()
    app.worker.wait()
    app.start(*mode)

    assert pending.job.send_signal("approval", True).wait(60).result == [190, True, "ship"]
    assert sorted((tmp_path / "effects").read_text().split()) == ["charge", "ship", "step", "step", "step"]


def test_shutdown_inside_step_is_not_recorded(app: App, tmp_path: Any) -> None:
    tasks = app.load(ORDERS)
    app.start("--grace", "0")
    pending = tasks.stall.delay()
    until(pending.job, progress="stalled")

    app.stop()
    app.start()

    pending.get(60)
    assert (tmp_path / "effects").read_text() == "first\n"


def test_async_client_sends_signal(cluster: Cluster, client: raftq.Client, queue: str) -> None:
    async def submit() -> int:
        async with raftq.aio.Client(cluster.servers) as other:
            return (await (await other.submit(queue=queue, kind="order")).send_signal("go", [1])).id

    async def serve() -> None:
        with client.worker(queue, "order") as worker:
            for task in worker:
                with task:
                    task.result = await task.aio.wait_for("go")
                    return

    job_id = asyncio.run(submit())
    asyncio.run(serve())
    assert client.job(job_id).result == [1]


def test_guide_shows_the_example() -> None:
    shown = (ROOT / "docs/guides/workflows.md").read_text().split("```python\n")[2].split("```")[0]
    assert shown in (ROOT / "examples/orders/orders.py").read_text()

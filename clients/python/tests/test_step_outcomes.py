"""Final runs, abandonment, pending work, quiet replays and streams, in the forms that only Python has."""

from __future__ import annotations

import asyncio
import contextlib
import pathlib
import sys
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest
from conftest import eventually, until
from local_cluster import Cluster, binary
from test_runtime import MODES, App
from test_runtime import app as app  # noqa: PLC0414  Makes the fixture available.
from test_workflows import Flows, failure

import raftq
from raftq import current_task
from raftq.testing import Node
from raftq.worker.workflow import suspender
from raftq.worker.workflow.call import Call
from raftq.worker.workflow.history import History, HistoryCache

DAY_S = 86_400

SAGAS = """
def effect(name):
    with open("effects", "a") as file:
        print(name, file=file)

@client.task(queue=QUEUE, timeout_s=3)
def overdue():
    job = raftq.current_task()
    job.step("charge", effect, "charge")
    try:
        job.step("ship", time.sleep, 600)
    except raftq.StepFailed as error:
        job.step("refund", effect, f"refund-{error.reason}")
        raise

@task
def crashing():
    try:
        raftq.current_task().step("ship", os._exit, 3)
    except raftq.StepFailed as error:
        return error.reason

@task
def stubborn():
    job = raftq.current_task()
    job.race({"slow": job.branch.step("slow", time.sleep, 600), "go": job.branch.sleep("go", 0.05)})
    return os.getpid()

def held(number):
    effect(number)
    job = raftq.current_task()
    job.progress(number)
    while job.attempt == 1 and not job.link.is_stopping(): time.sleep(0.01)

@client.task(queue=QUEUE, rerun_on_loss=False)
def long_loop():
    for number in range(3):
        raftq.current_task().step(f"step-{number}", held, number)
"""


class CardDeclined(raftq.Fail):
    pass


@pytest.fixture
def flows(client: raftq.Client, queue: str, monkeypatch: pytest.MonkeyPatch) -> Iterator[Flows]:
    monkeypatch.setattr(suspender, "LINGER_S", 0.05)
    with contextlib.ExitStack() as stack:
        yield Flows(client, queue, stack)


def statuses(job: raftq.Job) -> dict[str, str]:
    return {step["name"]: step["status"] for step in job.client.request("GET", f"/v1/jobs/{job.id}/steps")["steps"]}


def suspended_at(job: raftq.Job, step: str) -> raftq.Job:
    eventually(lambda: statuses(job).get(step) == "waiting" and job.refresh().status == "blocked")
    return job


def divergence_of(job: raftq.Job) -> Any:
    return job.client.request("GET", f"/v1/jobs/{job.id}/steps/summary").get("diverged")


def log_of(job: raftq.Job) -> list[str]:
    return [line["text"] for line in job.log()]


async def hang(flows: Flows, name: str) -> Any:
    flows.effect(name)
    await asyncio.sleep(DAY_S)


def test_time_limit_and_crash_of_process_end_in_final_run(app: App, tmp_path: pathlib.Path) -> None:
    tasks = app.load(SAGAS)
    app.start()
    assert tasks.crashing.delay().get(60) == "exited"
    assert failure(tasks.overdue.delay()).reason == "step_failed"
    assert (tmp_path / "effects").read_text().split() == ["charge", "refund-time"]
    assert tasks.stubborn.delay().get(60) != tasks.nap.delay(0).get(60)


@MODES
def test_graceful_stop_commits_running_step_and_starts_no_other(app: App, tmp_path: pathlib.Path, mode: tuple[str, ...]) -> None:
    tasks = app.load(SAGAS)
    app.start("--grace", "60", *mode)
    pending = tasks.long_loop.delay()
    until(pending.job, progress=0)

    app.worker.terminate()
    assert app.worker.wait(60) == 0
    assert statuses(pending.job) == {"step-0": "success"}

    app.start(*mode)
    pending.get(60)
    assert (tmp_path / "effects").read_text().split() == ["0", "1", "2"]


def test_step_that_asyncio_timed_out_never_runs_again(flows: Flows) -> None:
    async def order() -> Any:
        steps = current_task().aio
        try:
            paid: Any = await asyncio.wait_for(steps.step("card", hang, flows, "card"), 0.3)
        except asyncio.TimeoutError:
            paid = await steps.step("invoice", flows.effect, "invoice")
        await steps.wait_for("settle")
        return paid

    pending = flows.start(order)
    assert suspended_at(pending.job, "settle").send_signal("settle").wait(60).result == "invoice"
    assert flows.effects in (["card", "invoice"], ["invoice"])  # A stalled machine can time out before the step starts.
    assert statuses(pending.job)["card"] == "abandoned"


@pytest.mark.parametrize(("later_timeout_s", "expected"), [(None, "diverged"), (0.3, "timed out")], ids=["idle", "timer"])
def test_replay_of_abandoned_wait_allows_its_duration_only_for_a_timer(
    flows: Flows, monkeypatch: pytest.MonkeyPatch, later_timeout_s: float | None, expected: str
) -> None:
    deployed = threading.Event()

    async def order() -> Any:
        task = current_task()
        if not deployed.is_set():
            await task.aio.race({"answer": task.branch.wait_for("answer"), "due": task.branch.sleep("due", 0.001)})
            await task.aio.wait_for("settle")

        await task.aio.sleep("due", 0.001)
        try:
            await asyncio.wait_for(task.aio.wait_for("answer"), later_timeout_s)
        except asyncio.TimeoutError:
            await task.aio.wait_for("settle")

    monkeypatch.setattr(Call, "recorded_duration_s", DAY_S)
    flows.worker_options["pending_work_timeout"] = 0.01
    job = suspended_at(flows.start(order).job, "settle")
    deployed.set()
    job.send_signal("settle")
    eventually(lambda: job.refresh().status == "success" or divergence_of(job))
    assert ("diverged" if divergence_of(job) else "timed out") == expected


def test_replay_that_waits_for_a_timeout_does_not_time_out_a_finished_step(flows: Flows) -> None:
    async def order() -> Any:
        task = current_task()
        is_invoiced = asyncio.Event()

        async def pay() -> None:
            with contextlib.suppress(asyncio.TimeoutError):
                await asyncio.wait_for(task.aio.step("card", asyncio.sleep, DAY_S), 0.3)
            await task.aio.step("invoice", is_invoiced.set)

        # In a replay, this timeout is certain to expire while the outcome waits for the card's outcome.
        limit_s = 0.1 if task.is_replaying else DAY_S
        mail = asyncio.wait_for(task.aio.step("mail", is_invoiced.wait), limit_s)
        results = await asyncio.gather(pay(), mail)
        await task.aio.wait_for("settle")
        return results

    pending = flows.start(order)
    assert suspended_at(pending.job, "settle").send_signal("settle").wait(60).result == [None, True]


if sys.version_info >= (3, 11):

    def test_step_that_task_group_canceled_does_not_run_again(flows: Flows) -> None:
        async def reserve() -> None:
            while "card" not in flows.effects:  # noqa: ASYNC110
                await asyncio.sleep(0.001)
            raise ValueError("sold out")

        async def order() -> None:
            steps = current_task().aio
            try:
                async with asyncio.TaskGroup() as group:
                    group.create_task(steps.step("card", hang, flows, "card"))
                    group.create_task(steps.step("stock", reserve))
            except Exception:  # noqa: BLE001
                await steps.step("void", flows.effect, "void")
            await steps.wait_for("settle")

        pending = flows.start(order)
        suspended_at(pending.job, "settle").send_signal("settle").wait(60)
        assert flows.effects == ["card", "void"]


@pytest.mark.parametrize("style", ["race", "wait"])
def test_wait_that_lost_a_round_consumes_no_signal(flows: Flows, style: str) -> None:
    async def first_verdict(number: int) -> Any:
        task = current_task()
        names = {verdict: f"{verdict}-{number}" for verdict in ("approve", "revise")}
        if style == "race":
            return (await task.aio.race({key: task.branch.wait_for(name, signal=key) for key, name in names.items()})).key
        waits = {asyncio.create_task(task.aio.wait_for(name, signal=key)): key for key, name in names.items()}
        done, losers = await asyncio.wait(waits, return_when=asyncio.FIRST_COMPLETED)
        for loser in losers:
            loser.cancel()
        return waits[done.pop()]

    async def review() -> Any:
        return [await first_verdict(number) for number in range(2)]

    job = suspended_at(flows.start(review).job, "approve-0")
    assert job.send_signal("revise").send_signal("approve").wait(60).result == ["revise", "approve"]


def test_async_race_and_time_limit_stop_blocking_and_async_code(flows: Flows) -> None:
    def block() -> None:
        while current_task().stop_cause is None:
            time.sleep(0.005)

    async def order() -> Any:
        task = current_task()
        branches = {"thread": task.branch.step("thread", block), "coroutine": task.branch.step("coroutine", asyncio.sleep, DAY_S)}
        winner = await task.aio.race({**branches, "fast": task.branch.step("fast", int, "7")})
        with pytest.raises(raftq.StepFailed) as raised:
            await task.aio.using(timeout_s=0.05, retries=1).step("slow", hang, flows, "slow")
        return [*winner, raised.value.reason, task.attempt]

    pending = flows.start(order)
    assert pending.get(60) == ["fast", 7, "time", 2]
    assert statuses(pending.job) == {"thread": "abandoned", "coroutine": "abandoned", "fast": "success", "slow": "error"}
    eventually(lambda: not any(thread.name == "raftq step" for thread in threading.enumerate()))


async def in_thread() -> None:
    await asyncio.to_thread(time.sleep, 0.2)


async def on_plain_future() -> None:
    loop = asyncio.get_running_loop()
    future = loop.create_future()
    threading.Timer(0.2, loop.call_soon_threadsafe, [future.set_result, None]).start()
    await future


@pytest.mark.parametrize("load", [lambda: asyncio.sleep(0.2), in_thread, on_plain_future], ids=["timer", "thread", "future"])
def test_io_outside_steps_postpones_suspension(flows: Flows, load: Callable[[], Any]) -> None:
    async def ask() -> Any:
        steps = current_task().aio
        answer = asyncio.create_task(steps.wait_for("answer"))
        await load()
        await steps.step("mail", flows.effect, "mail")
        return await answer

    job = flows.start(ask).job
    eventually(lambda: job.refresh().status == "blocked")
    assert flows.effects == ["mail"]
    assert job.send_signal("answer", 42).wait(60).result == 42


def test_tasks_that_wait_for_each_other_or_belong_to_a_step_are_not_pending_work(flows: Flows) -> None:
    async def connect() -> None:
        flows.effect(asyncio.create_task(asyncio.sleep(DAY_S)))

    async def order() -> Any:
        steps = current_task().aio
        await steps.step("connect", connect)
        answers: asyncio.Queue[Any] = asyncio.Queue()

        async def listen() -> None:
            await answers.put(await asyncio.create_task(steps.wait_for("answer")))

        return (await asyncio.gather(listen(), answers.get()))[1]

    flows.worker_options["pending_work_timeout"] = 0.01
    job = suspended_at(flows.start(order).job, "answer")
    assert job.send_signal("answer", 42).wait(60).result == 42
    assert log_of(job) == []
    (keeper,) = flows.effects
    keeper.get_loop().call_soon_threadsafe(keeper.cancel)


def test_future_that_a_step_might_complete_only_delays_suspension(flows: Flows) -> None:
    async def order() -> Any:
        return await asyncio.shield(current_task().aio.wait_for("answer"))

    flows.worker_options["pending_work_timeout"] = 0.1
    job = suspended_at(flows.start(order).job, "answer")
    assert job.send_signal("answer", 42).wait(60).result == 42


@pytest.mark.parametrize("style", ["timeout", "thread"])
def test_timer_that_outlasts_the_time_limit_fails_job_and_is_named(flows: Flows, style: str) -> None:
    async def timeout() -> None:
        await asyncio.wait_for(current_task().aio.wait_for("answer"), DAY_S)

    def thread() -> None:
        with ThreadPoolExecutor() as pool:
            pool.submit(current_task().wait_for, "answer").result(DAY_S)

    flows.worker_options["pending_work_timeout"] = 0.01
    error = failure(flows.start({"timeout": timeout, "thread": thread}[style], timeout_s=2.5))
    assert error.reason == "invalid_step"
    assert style in error.error.partition("would drop")[2].partition(";")[0]


def test_asyncio_timeout_around_wait_outlasts_pending_work_timeout_and_expires(flows: Flows) -> None:
    async def order() -> str:
        with contextlib.suppress(asyncio.TimeoutError):
            await asyncio.wait_for(current_task().aio.wait_for("answer"), 0.5)
        return "gave up"

    flows.worker_options["pending_work_timeout"] = 0.01
    assert flows.start(order).get(60) == "gave up"


def test_replay_is_quiet_and_sees_the_same_error_and_results(flows: Flows) -> None:
    def charge() -> None:
        raise CardDeclined("declined", "no funds", data={"code": (51,)})

    def order() -> None:
        task = current_task()
        task.log("begin")
        task.step("cart", lambda: ["book"]).append("changed")
        try:
            task.step("charge", charge)
        except raftq.StepFailed as error:
            flows.effect([error.error_type, error.reason, error.data, error.__cause__, error.__context__, task.is_replaying])
        task.emit("declined")
        task.wait_for("card")
        task.log("end")

    job = suspended_at(flows.start(order).job, "card").send_signal("card").wait(60)
    assert flows.effects == [["CardDeclined", "declined", {"code": [51]}, None, None, replays] for replays in (False, True)]
    assert log_of(job) == ["begin", '"declined"', "end"]


def test_retry_from_step_repeats_it_after_a_later_step(flows: Flows) -> None:
    def order() -> None:
        task = current_task()
        task.step("charge", flows.effect, "charge")
        try:
            task.step("ship", flows.failing, "ship", 1)
        except raftq.StepFailed:
            task.step("alert", flows.effect, "alert")
            raise

    pending = flows.start(order)
    assert "ValueError: ship is broken" in str(failure(pending).summary)
    pending.job.retry(from_step="ship").wait(60)
    assert flows.effects == ["charge", "ship", "alert", "ship"]


def test_failed_child_is_described_by_its_exception(flows: Flows) -> None:
    def part() -> None:
        flows.failing("part")

    child = flows.define(part)
    assert "ValueError: part is broken" in str(
        failure(flows.start(lambda: current_task().call("part", child.with_args()))).summary
    )


@MODES
def test_stream_has_values_in_order_marks_retry_and_resumes(app: App, cluster: Cluster, mode: tuple[str, ...]) -> None:
    tasks = app.load("""
def talk():
    job = raftq.current_task()
    for number in range(1500 if job.attempt == 2 else 1):
        job.emit(number)
    return 1 / (job.attempt - 1)

@client.task(queue=QUEUE, retries=1, backoff={"base_ms": 1})
def chat():
    raftq.current_task().step("turn", talk)
    raftq.current_task().emit(None)
""")
    app.start(*mode)
    pending = tasks.chat.delay()
    events = list(pending.stream())
    expected = [("value", 0, "turn"), ("retry", None, None), *(("value", n, "turn") for n in range(1500)), ("value", None, None)]
    assert [(event.type, event.value, event.step) for event in events] == expected

    async def resume() -> list[raftq.StreamEvent]:
        async with raftq.aio.Client(cluster.servers) as client:
            return [event async for event in (await client.job(pending.id)).stream(after=events[-3].id)]

    assert asyncio.run(resume()) == events[-2:]


def test_stream_from_several_threads_keeps_the_order_of_each(app: App) -> None:
    tasks = app.load("""
import random, sys, time
from concurrent.futures import ThreadPoolExecutor

@client.task(queue=QUEUE)
def chorus():
    task = raftq.current_task()

    def preempt_at_random(frame, event, argument):
        if random.random() < 0.02:
            time.sleep(random.random() / 1000)

    def sing(voice):
        sys.setprofile(preempt_at_random)
        for number in range(100):
            task.emit([voice, number])

    with ThreadPoolExecutor(4) as pool:
        list(pool.map(lambda voice: task.step(f"voice-{voice}", sing, voice), range(4)))
""")
    app.start()
    values = [event.value for event in tasks.chorus.delay().stream()]
    assert sorted(values, key=lambda value: value[0]) == [[voice, number] for voice in range(4) for number in range(100)]


def test_timeout_and_then_signal_can_be_tested_with_the_clock() -> None:
    client = raftq.Client()

    @client.task("remind")
    def remind() -> Any:
        with contextlib.suppress(raftq.StepFailed):
            return ["early", current_task().wait_for("first", signal="reply", timeout=DAY_S)]
        return ["late", current_task().wait_for("second", signal="reply", timeout=DAY_S)]

    with Node(binary()) as node, node.worker(client):
        pending = remind.using(unique="ann").delay()
        node.wait_until_idle()
        node.advance(DAY_S)
        suspended_at(pending.job, "second")
        assert client.send_signal("ann", "reply", "yes").wait(60).result == ["late", "yes"]


def page(version: str, *steps: dict[str, Any]) -> list[dict[str, Any]]:
    return [{"steps": steps, "children": [], "next": None, "version": version}]


def test_overtaken_read_does_not_undo_an_outcome() -> None:
    history = History()
    history.apply(page("2", {"name": "wait", "type": "signal", "status": "success", "order": 1}), None)
    stale = page(
        "1",
        {"name": "wait", "type": "signal", "status": "waiting"},
        {"name": "run", "type": "run", "status": "success", "order": 0},
    )

    history.apply(stale, None, {"run": [1]})
    (history.record("run") or {})["result"].append(2)

    assert {name: step.order for name, step in history.steps.items()} == {"run": 0, "wait": 1}
    assert (history.record("run") or {})["result"] == [1]


def test_cache_drops_least_recently_used_history() -> None:
    history = History()
    history.apply(page("1", {"name": "run", "type": "run", "status": "success", "order": 0}), None)
    cache = HistoryCache(2 * history.size)
    for job_id in (1, 2, 1, 3):
        cache.put(job_id, history)
    assert [cache.take(job_id) is not None for job_id in (1, 2, 3, 3)] == [True, False, True, False]

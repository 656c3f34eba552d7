"""Undos, divergence and what cannot be replayed, in the forms that only Python has."""

from __future__ import annotations

import asyncio
import contextlib
import datetime
import functools
import pathlib
import sys
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest
from conftest import eventually, until
from test_runtime import MODES, App
from test_runtime import app as app  # noqa: PLC0414  Makes the fixture available.
from test_step_outcomes import DAY_S, divergence_of, statuses, suspended_at
from test_step_outcomes import flows as flows  # noqa: PLC0414  Makes the fixture available.
from test_workflows import Flows, Receipt, failure

import raftq
from raftq import current_task
from raftq.testing import Node, check_replays

TRIP = """
def effect(name):
    with open("effects", "a") as file:
        print(name, file=file)

@client.around
def with_tenant(job):
    tenant.set("ann")
    yield

async def book(item):
    if item == "flight":
        await asyncio.sleep(0.05)
        raise LookupError(item)
    await asyncio.sleep(0.3)
    effect(f"book-{item}")
    return item.upper()

async def unbook(item, result):
    await asyncio.sleep(0)
    effect(f"unbook-{item}-{result}-{tenant.get()}")

@task
async def trip():
    steps = raftq.current_task().aio
    async def car():
        await steps.sleep("later", 600)
        await steps.step("car", book, "car", undo=unbook)
    await asyncio.gather(*(steps.step(item, book, item, undo=unbook) for item in ("hotel", "flight")), car())
"""


def sold_out() -> None:
    raise raftq.Fail("sold_out", retryable=False)


@MODES
def test_failed_gather_lets_running_step_end_and_undoes_inside_middleware(
    app: App, tmp_path: pathlib.Path, mode: tuple[str, ...]
) -> None:
    tasks = app.load(TRIP)
    app.start(*mode)

    assert failure(tasks.trip.delay()).reason == "step_failed"
    assert (tmp_path / "effects").read_text().split() == ["book-hotel", "unbook-flight-None-ann", "unbook-hotel-HOTEL-ann"]


def test_undo_receives_arguments_and_typed_results(flows: Flows) -> None:
    def issue(day: int) -> Receipt:
        return Receipt(datetime.date(2026, 1, day))

    def void(day: int, result: Receipt) -> None:
        flows.effect([day, result.day.day])

    child = flows.define(issue)

    def order() -> None:
        task = current_task()
        task.step("plain", issue, day=1, undo=lambda day: flows.effect(day))  # noqa: PLW0108
        task.step("own", issue, 2, undo=void)
        task.call("one", child.with_args(3), undo=lambda result: flows.effect(result.day.day))
        task.all("all", [child.with_args(4)], undo=lambda result: flows.effect([receipt.day.day for receipt in result]))
        task.wait_for("approval")

    until(suspended_at(flows.start(order).job, "approval").cancel(), status="canceled")
    assert flows.effects == [[4], 3, [2, 2], 1]


def wrap_explicitly(error: Exception) -> None:
    raise LookupError from error


def raise_own_error(_: Exception) -> None:
    raise LookupError


@pytest.mark.parametrize(("handle", "undone"), [(wrap_explicitly, ["refund"]), (raise_own_error, [])], ids=["from", "bug"])
def test_only_error_that_names_its_cause_undoes(flows: Flows, handle: Callable[[Exception], None], undone: list[str]) -> None:
    def order() -> None:
        current_task().step("charge", int, undo=lambda: flows.effect("refund"))
        try:
            current_task().step("ship", sold_out)
        except raftq.StepFailed as error:
            handle(error)

    assert failure(flows.start(order, retries=1)).reason == "LookupError"
    assert flows.effects == undone


if sys.version_info >= (3, 11):

    def test_failed_task_group_undoes_the_step_that_it_canceled(flows: Flows) -> None:
        async def order() -> None:
            steps = current_task().aio
            has_started = asyncio.Event()

            async def charge() -> None:
                has_started.set()
                await asyncio.sleep(DAY_S)

            async def ship() -> None:
                await has_started.wait()
                sold_out()

            async with asyncio.TaskGroup() as group:
                group.create_task(steps.step("charge", charge, undo=lambda: flows.effect("refund")))
                group.create_task(steps.step("ship", ship))

        assert failure(flows.start(order)).reason == "step_failed"
        assert flows.effects == ["refund"]


def test_step_inside_undo_fails_job_and_keeps_undo_pending(flows: Flows) -> None:
    def order() -> None:
        task = current_task()
        task.step("charge", int, undo=lambda: task.step("refund", flows.effect, "refund"))
        task.step("ship", sold_out)

    error = failure(flows.start(order))
    assert "its undo calls a step" in error.error
    assert flows.effects == []


def test_loop_over_worker_undoes_although_its_handler_reports_success(client: raftq.Client, queue: str) -> None:
    job = client.submit(queue=queue, kind="order")
    refunds: list[str] = []

    async def refund() -> None:
        refunds.append("refund")

    with client.worker(queue, "order") as worker:
        for task in worker:
            with task:
                task.step("charge", int, undo=refund)
                if task.attempt == 1:
                    task.step("ship", sold_out)
                task.succeed("shipped")
            if task.attempt == 2:
                break

    until(job, state="failed")
    assert refunds == ["refund"]


def test_compensation_options_are_rejected(flows: Flows) -> None:
    task: Any = raftq.Task({"job": {"id": 1}, "op": {}, "lease": 1, "lease_ms": 1}, 0, None)  # type: ignore[arg-type]
    with pytest.raises(TypeError, match="its own undo"):
        flows.define(int, compensate_on_cancel=True)
    with pytest.raises(TypeError, match="no such option"):
        task.using(compensation=True)
    with pytest.raises(AttributeError, match="compensate_on_cancel"):
        task.compensate_on_cancel = True


def test_caught_failures_in_a_thread_pool_replay_without_delay(flows: Flows) -> None:
    def order() -> None:
        task = current_task()

        def branch(name: str) -> None:
            with contextlib.suppress(raftq.StepFailed):
                task.step(f"try-{name}", sold_out)
            task.step(f"fallback-{name}", flows.effect, name)

        with ThreadPoolExecutor() as pool:
            list(pool.map(branch, "ab"))
        if task.attempt == 1:
            raise raftq.Snooze(0)

    flows.worker_options["pending_work_timeout"] = DAY_S
    flows.start(order).get(60)
    assert sorted(flows.effects) == ["a", "b"]


def test_children_in_another_order_diverge_but_sets_and_options_do_not(flows: Flows) -> None:
    def render(names: set[str]) -> None:
        pass

    child = flows.define(render)
    calls = [child.with_args({"ann", "bob"}), child.with_args({"dee"})]

    def invoices() -> None:
        current_task().all("render", calls)
        current_task().wait_for("go")

    job = suspended_at(flows.start(invoices).job, "go")
    calls.reverse()
    eventually(lambda: divergence_of(job.send_signal("go", key="once")))
    assert divergence_of(job)["steps"] == ["render"]

    calls[:] = [child.using(remove=False, priority=5).with_args({"bob", "ann"}), child.with_args({"dee"})]
    job.wait(60)


def test_async_change_has_one_answer_and_accepted_code_continues(flows: Flows) -> None:
    deployed = threading.Event()

    async def order() -> list[bool]:
        steps = current_task().aio
        answers = await asyncio.gather(steps.changed("split"), steps.changed("split")) if deployed.is_set() else []
        await steps.step("authorize" if deployed.is_set() else "charge", int)
        await steps.wait_for("go")
        return list(answers)

    old = suspended_at(flows.start(order).job, "go")
    deployed.set()
    new = suspended_at(flows.start(order).job, "go")
    assert new.send_signal("go").wait(60).result == [True, True]

    eventually(lambda: divergence_of(old.send_signal("go", key="once")))
    assert flows.client.retry(queue=flows.queue, filter="diverged = true", accept_code=True).changed == 1
    assert old.wait(60).result == [False, False]


@pytest.mark.parametrize("ending", ["return", "continue"])
@pytest.mark.parametrize("is_canceled", [False, True], ids=["forgotten", "canceled"])
def test_end_beside_unawaited_step_waits_unless_it_is_canceled(flows: Flows, ending: str, is_canceled: bool) -> None:
    async def order(is_last: bool = False) -> None:
        task = current_task()
        if is_last:
            return
        has_started = asyncio.Event()

        async def mail() -> None:
            has_started.set()
            await asyncio.sleep(DAY_S if is_canceled else 0.1)

        background = asyncio.ensure_future(task.aio.step("mail", mail))
        await has_started.wait()
        if is_canceled:
            background.cancel()
        if ending == "continue":
            task.continue_as(workflow.with_args(True))

    workflow: Any = flows.define(order)
    pending = flows.start(order)
    pending.get(60)
    assert statuses(pending.job) == {"mail": "abandoned" if is_canceled else "success"}


@pytest.mark.parametrize("ending", ["return", "continue", "caught"])
def test_end_after_caught_gather_lets_sibling_finish_through_a_retry(flows: Flows, ending: str) -> None:
    async def order(is_last: bool = False) -> str:
        task = current_task()
        if is_last:
            return "handled"
        is_ending = asyncio.Event()

        async def sibling() -> None:
            await task.aio.step("hotel", is_ending.wait)
            await asyncio.sleep(0.01)
            await task.aio.step("car", lambda: flows.effect("car") if task.attempt > 1 else 1 / 0)
            await task.aio.sleep("dropped", DAY_S)

        with contextlib.suppress(raftq.StepFailed):
            await asyncio.gather(sibling(), task.aio.step("flight", sold_out))
        is_ending.set()
        if ending == "continue":
            task.continue_as(workflow.with_args(True))
        if ending == "caught":
            with contextlib.suppress(BaseException):
                task.continue_as(workflow.with_args(True))
            await task.aio.step("late", flows.effect, "late")
        return "handled"

    workflow: Any = flows.define(order, retries=1)
    assert flows.start(order, retries=1).get(60) == "handled"
    assert flows.effects == ["car"]


def test_return_right_after_creating_task_of_a_child_fails(flows: Flows) -> None:
    mail = flows.define(int)

    async def order() -> None:
        flows.effect(asyncio.ensure_future(current_task().aio.call("mail", mail.with_args())))

    assert "'mail'" in failure(flows.start(order)).error


def test_replay_waits_for_the_timeout_that_led_to_a_step(flows: Flows) -> None:
    async def order() -> None:
        steps = current_task().aio
        has_warned = asyncio.Event()
        work = asyncio.ensure_future(steps.step("work", has_warned.wait))
        _, late = await asyncio.wait([work], timeout=0.05)
        if late:
            await steps.step("warn", flows.effect, "warn")
        has_warned.set()
        await work
        await steps.wait_for("go")

    suspended_at(flows.start(order).job, "go").send_signal("go").wait(20)
    assert flows.effects == ["warn"]


@pytest.mark.parametrize("style", ["wait", "sleep", "shield"])
def test_step_that_a_timer_has_overtaken_without_a_trace_fails_job(flows: Flows, style: str) -> None:
    async def order() -> None:
        is_late = asyncio.Event()
        work = asyncio.ensure_future(current_task().aio.step("work", is_late.wait))
        if style == "wait":
            await asyncio.wait([work, asyncio.ensure_future(asyncio.to_thread(int))], timeout=0.05)
        elif style == "sleep":
            await asyncio.wait([work, asyncio.ensure_future(asyncio.sleep(0.01))], return_when=asyncio.FIRST_COMPLETED)
        else:
            with contextlib.suppress(asyncio.TimeoutError):
                await asyncio.wait_for(asyncio.shield(work), 0.01)
        is_late.set()
        await work

    assert "'work': a timer has expired first" in failure(flows.start(order)).error


def test_timeout_that_expires_only_in_a_replay_diverges(flows: Flows) -> None:
    async def order() -> Any:
        task = current_task()
        quote = asyncio.ensure_future(task.aio.step("quote", int, "7"))
        if task.is_replaying:
            asyncio.get_running_loop().call_later(0, quote.cancel)
            await asyncio.sleep(0)
        (price,) = await asyncio.gather(quote, return_exceptions=True)
        await task.aio.wait_for("go")
        return price == 7

    job = suspended_at(flows.start(order).job, "go").send_signal("go")
    eventually(lambda: job.refresh().status == "success" or divergence_of(job))
    assert "a timer has expired" in divergence_of(job)["message"]


def test_undo_that_reads_an_item_that_has_changed_fails(flows: Flows) -> None:
    def order() -> None:
        task = current_task()
        ids = ["earlier"]
        state = {"id": "order", "status": "new"}
        ids.append(task.step("book", str, "booking", undo=lambda _: flows.effect(ids[-1])))
        task.step("charge", int, undo=lambda: flows.effect(state["id"]))
        state["status"] = "paid"
        task.step("ship", sold_out)

    assert "the item -1 in the variable 'ids'" in failure(flows.start(order)).error
    assert flows.effects == ["order"]


def test_undo_waits_for_the_cleanup_of_its_interrupted_coroutine(flows: Flows) -> None:
    is_undone = threading.Event()

    async def book() -> None:
        try:
            is_started.set()
            await asyncio.sleep(DAY_S)
        finally:
            await asyncio.to_thread(is_undone.wait, 0.5)
            flows.effect("book")

    def unbook() -> None:
        flows.effect("unbook")
        is_undone.set()

    async def order() -> None:
        task = current_task()
        branches = {"book": task.branch.step("book", book, undo=unbook), "ship": task.branch.step("ship", ship)}
        await task.aio.race(branches)

    def ship() -> None:
        is_started.wait(60)
        sold_out()

    is_started = threading.Event()
    failure(flows.start(order))
    assert flows.effects == ["book", "unbook"]


def test_undo_sees_the_values_that_its_step_saw(flows: Flows) -> None:
    undone: list[str] = []

    def order() -> None:
        task = current_task()
        cart: dict[str, list[str]] = {"items": []}

        def unbook() -> None:
            undone.append(item)

        for item in "ab":
            cart["items"].append(item)
            task.step(f"variable-{item}", int, undo=lambda: unbook())  # noqa: PLW0108
            task.step(f"argument-{item}", len, cart, undo=lambda cart: undone.append("".join(cart["items"])))
        for item in "c":
            label = item.upper()
            task.step(f"derived-{item}", int, undo=lambda: undone.append(label))  # noqa: B023
        booking: str = task.step("unbound", str, "booking", undo=lambda _: undone.append(booking))
        task.wait_for("approval")

    until(suspended_at(flows.start(order).job, "approval").cancel(), status="canceled")
    assert undone == ["booking", "C", "ab", "b", "a", "a"]


def test_undo_in_another_asyncio_task_sees_its_turn_of_the_loop(flows: Flows) -> None:
    async def order() -> None:
        steps = current_task().aio
        for item in "ab":
            await asyncio.gather(steps.step(item, int, undo=lambda: flows.effect(item)))  # noqa: B023
        await steps.step("ship", sold_out)

    assert failure(flows.start(order)).reason == "step_failed"
    assert flows.effects == ["b", "a"]


@pytest.mark.parametrize("state", ["charge_id", "ids", "record", "partial", "response"])
def test_undo_that_reads_what_the_handler_sets_later_fails(flows: Flows, state: str) -> None:
    def order() -> None:
        task = current_task()
        charge_id = None
        ids: list[str] = []
        record: dict[str, str] = {}
        undos: dict[str, Callable[[], object]] = {
            "charge_id": lambda: charge_id and flows.effect(charge_id),
            "ids": lambda: [flows.effect(each) for each in ids],
            "record": lambda: flows.effect(record.get("id")),
            "partial": functools.partial(flows.effects.extend, ids),
            "response": lambda: flows.effect(response),
        }
        response: str = task.step("charge", lambda: "ch-1", undo=undos[state])
        charge_id = record["id"] = response
        ids.append(response)
        response = task.step("pack", lambda: "parcel")
        task.step("ship", sold_out)

    error = failure(flows.start(order)).error
    assert "has changed since its step was called" in error
    assert state in error
    assert flows.effects == []


def test_undo_that_would_use_an_earlier_result_is_refused(flows: Flows) -> None:
    def looping() -> None:
        for item in "ab":
            response = current_task().step(item, str, item, undo=lambda _: flows.effect(booking))  # noqa: B023
            booking: str = response.upper()

    async def initialized() -> None:
        booking = ""
        booking = await current_task().aio.step("a", str, undo=lambda: flows.effect(booking))

    flows.define(initialized)
    jobs = [flows.start(looping), flows.start(initialized)]
    for pending in jobs:
        assert "'booking'" in failure(pending).error
        assert "`result`" in failure(pending).error
    until(jobs[0].job.cancel(), status="canceled")
    assert flows.effects == ["A"]


def test_undo_waits_for_the_thread_of_its_timed_out_step(flows: Flows) -> None:
    is_undone = threading.Event()

    def book() -> None:
        is_undone.wait(1)
        flows.effect("book")

    def unbook() -> None:
        flows.effect("unbook")
        is_undone.set()

    def order() -> None:
        current_task().using(timeout_s=0.01).step("book", book, undo=unbook)

    failure(flows.start(order))
    assert flows.effects == ["book", "unbook"]


def test_submission_outside_steps_before_wait_fails_in_any_form(flows: Flows) -> None:
    mail = flows.define(int)

    async def order() -> None:
        await mail.adelay()
        await current_task().aio.sleep("cool-off", DAY_S)

    assert "outside steps" in failure(flows.start(order)).error


def test_submissions_of_middleware_and_of_cleanup_are_not_refused(flows: Flows) -> None:
    def submit(name: str) -> None:
        flows.effect(flows.client.submit(queue=f"{flows.queue}-unserved", body=name) and name)

    @flows.client.around
    def audit(_: raftq.Task) -> Iterator[None]:
        submit("audit")
        yield

    def order() -> None:
        try:
            current_task().wait_for("go")
        finally:
            submit("cleanup")

    suspended_at(flows.start(order).job, "go").send_signal("go").wait(60)
    assert flows.effects == ["audit", "audit", "cleanup"]


def test_check_of_replays_names_each_problem_and_changes_nothing(node: Node) -> None:
    client = node.client()
    effects: list[str] = []
    edits: dict[str, Callable[[raftq.Task], object]] = {
        "kept": lambda task: task.step("charge", effects.append, "charge", undo=effects.append),
        "guarded": lambda task: task.step("new", effects.append, "new") if task.changed("split") else edits["kept"](task),
        "renamed": lambda task: task.step("pay", effects.append, "pay"),
        "retyped": lambda task: task.sleep("charge", 1),
        "no-undo": lambda task: task.step("charge", effects.append, "charge"),
        "bug": lambda _: 1 / 0,
        "submits": lambda _: order.delay("kept"),
        "writes": lambda task: client.job(task.id).cancel(),
    }
    deployed = threading.Event()

    @client.task("order")
    async def order(edit: str) -> None:
        edits[edit if deployed.is_set() else "kept"](current_task())
        await current_task().aio.inputs()
        await current_task().aio.wait_for("approval")

    with node.worker(client):
        jobs = {edit: suspended_at(order.delay(edit).job, "approval") for edit in edits}
    assert check_replays(client) == len(edits)
    before = [job.refresh().fields for job in client.jobs()]

    deployed.set()
    with pytest.raises(AssertionError) as raised:
        check_replays(client)

    problems = {int(line.split()[1]): line for line in str(raised.value).splitlines()[1:]}
    expected = {
        "renamed": "has not called the stored steps 'charge'",
        "retyped": "type 'run'",
        "no-undo": "no undo for the steps 'charge'",
        "bug": "ZeroDivisionError",
        "submits": "outside steps",
        "writes": "cannot send POST",
    }
    assert sorted(problems) == [jobs[edit].id for edit in expected]
    assert all(text in problems[jobs[edit].id] for edit, text in expected.items()), problems
    assert effects == ["charge"] * len(edits)
    assert [job.refresh().fields for job in client.jobs()] == before

    with node.worker(client):
        eventually(lambda: divergence_of(jobs["renamed"].send_signal("approval", key="once")))
    with pytest.raises(AssertionError, match=f"job {jobs['renamed'].id} "):
        check_replays(client)

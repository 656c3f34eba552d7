"""An undo run performs every undo for its own step, or stops."""

from __future__ import annotations

import asyncio
import json
import pathlib
from collections.abc import AsyncIterator, Awaitable, Callable
from typing import Any

import pytest
from test_runtime import App
from test_runtime import app as app  # noqa: PLC0414  Makes the fixture available.
from test_step_outcomes import flows as flows  # noqa: PLC0414  Makes the fixture available.
from test_undo import TRIP, sold_out
from test_workflows import Flows, failure

from raftq import current_task

HANDLE = """
@task
def notify():
    pass

@task
def order():
    steps = raftq.current_task()
    steps.step("notify", lambda: notify.delay(), undo=lambda result: effect(type(result).__name__))
    steps.step("upload", lambda: 1 / 0)
"""

LARGE_RESULTS = """
@task
def export():
    steps = raftq.current_task()
    for name in "ab":
        steps.step(name, lambda: "x" * 900_000, undo=lambda result: effect(len(result)))
    steps.step("upload", lambda: 1 / 0)
"""


def test_undo_receives_the_handle_of_its_step_in_a_child_process(app: App, tmp_path: pathlib.Path) -> None:
    tasks = app.load(TRIP + HANDLE)
    app.start()

    assert failure(tasks.order.delay()).reason == "step_failed"
    assert (tmp_path / "effects").read_text().split() == ["Pending"]


def test_undos_of_steps_with_large_results_all_run_in_a_child_process(app: App, tmp_path: pathlib.Path) -> None:
    tasks = app.load(TRIP + LARGE_RESULTS)
    app.start()

    assert failure(tasks.export.delay()).reason == "step_failed"
    assert (tmp_path / "effects").read_text().split() == ["900000", "900000"]


@pytest.mark.parametrize("is_list", [False, True])
def test_undo_that_only_describes_a_call_fails_job_and_holds_back_earlier_undos(flows: Flows, *, is_list: bool) -> None:
    refund = flows.define(int)

    def order() -> None:
        task = current_task()
        task.step("reserve", int, undo=lambda: flows.effect("release"))
        task.step("charge", int, undo=lambda: [refund.with_args()] if is_list else refund.with_args())
        task.step("ship", sold_out)

    assert "its undo returns a call" in failure(flows.start(order)).error
    assert flows.effects == []


def test_undo_that_returns_a_list_of_coroutines_runs_them_before_earlier_undos(flows: Flows) -> None:
    async def unbook(item: str) -> None:
        flows.effect(item)

    async def order() -> None:
        steps = current_task().aio
        await steps.step("reserve", int, undo=lambda: flows.effect("release"))
        await steps.step("book", lambda: ["a", "b"], undo=lambda result: [unbook(item) for item in result])
        await steps.step("ship", sold_out)

    assert failure(flows.start(order)).reason == "step_failed"
    assert flows.effects == ["a", "b", "release"]


@pytest.mark.parametrize("method", ["step", "call", "all"])
def test_undo_of_steps_gathered_from_a_loop_sees_its_own_item(flows: Flows, method: str) -> None:
    child = flows.define(int)
    work = {"step": int, "call": child.with_args(), "all": [child.with_args()]}[method]

    async def order() -> None:
        steps = current_task().aio
        start = getattr(steps, method)
        await asyncio.gather(*[start(item, work, undo=lambda: flows.effect(item)) for item in "abc"])  # noqa: B023
        await steps.step("ship", sold_out)

    assert failure(flows.start(order)).reason == "step_failed"
    assert sorted(flows.effects) == ["a", "b", "c"]


@pytest.mark.parametrize(
    "use", [json.dumps, lambda order: isinstance(order, dict), lambda order: order | {}], ids=["json", "isinstance", "operator"]
)
def test_undo_that_passes_on_a_changed_dict_names_cause_and_way_out(flows: Flows, use: Callable[[Any], object]) -> None:
    def checkout() -> None:
        order = {"status": "new"}
        current_task().step("charge", int, undo=lambda: use(order))
        order["status"] = "paid"
        current_task().step("ship", sold_out)

    error = failure(flows.start(checkout)).error
    assert "has changed since its step was called" in error
    assert "argument" in error


@pytest.mark.filterwarnings("ignore:coroutine .* was never awaited")
def test_return_without_awaiting_steps_fails_job_and_names_them(flows: Flows) -> None:
    async def order() -> None:
        steps: Any = current_task().aio
        await asyncio.gather(steps.step("reserve", int))
        steps.step("charge", int)
        steps.wait_for("approval")
        steps.changed("split")
        steps.step("skipped", int).close()

    assert "never awaited the steps 'charge', 'approval', 'changed(split)';" in failure(flows.start(order)).error


@pytest.mark.filterwarnings("ignore:coroutine .* was never awaited")
@pytest.mark.parametrize("is_wrapped", [False, True], ids=["direct", "wrapped"])
def test_step_whose_task_is_canceled_before_its_start_is_skipped(flows: Flows, is_wrapped: bool) -> None:
    async def wrap(step: Awaitable[None]) -> None:
        await step

    async def order() -> None:
        step = current_task().aio.step("mail", flows.effect, "mail")
        asyncio.ensure_future(wrap(step) if is_wrapped else step).cancel()

    flows.start(order).get(60)
    assert flows.effects == []


@pytest.mark.parametrize("form", ["spec", "specs", "map", "generator", "async_generator"])
def test_undo_that_returns_work_which_nothing_runs_fails_job(flows: Flows, form: str) -> None:
    refund = flows.define(int)

    async def unbook() -> AsyncIterator[None]:
        yield flows.effect("unbook")

    undos: dict[str, Callable[[], object]] = {
        "spec": refund.spec,
        "specs": lambda: [refund.spec()],
        "map": lambda: map(flows.effect, "ab"),
        "generator": lambda: (flows.effect(item) for item in "ab"),
        "async_generator": unbook,
    }

    def order() -> None:
        task = current_task()
        task.step("reserve", int, undo=lambda: flows.effect("release"))
        task.step("charge", int, undo=undos[form])
        task.step("ship", sold_out)

    assert "which runs nothing" in failure(flows.start(order)).error
    assert flows.effects == []


def test_undo_that_returns_a_cursor_or_a_response_is_done(flows: Flows) -> None:
    def order() -> None:
        task = current_task()
        task.step("reserve", int, undo=lambda: flows.effect("release"))
        task.step("insert", int, undo=lambda: iter([]))
        task.step("charge", int, undo=lambda: {"kind": "refund", "args": {}})
        task.step("ship", sold_out)

    assert failure(flows.start(order)).reason == "step_failed"
    assert flows.effects == ["release"]

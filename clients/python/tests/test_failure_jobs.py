"""The option `on_failure_job`."""

from __future__ import annotations

import os
import uuid
from collections.abc import Callable
from datetime import timedelta
from typing import Any

import pytest
from conftest import eventually
from test_runtime import App
from test_runtime import app as app  # noqa: PLC0414  Makes the fixture available.

import raftq
from raftq.testing import Node


@pytest.fixture
def client() -> raftq.Client:
    return raftq.Client("127.0.0.1:1")


@pytest.fixture
def handler(client: raftq.Client) -> raftq.Function[..., Any]:
    @client.task("handler")
    def handler(order: Any = None, *, note: str = "") -> list[Any]:
        task = raftq.current_task()
        (failed,) = task.inputs()
        return [order, note, failed.id, failed.reason, task.job["meta"]]

    return handler


def ship(order: Any = None, *, note: str = "") -> None:
    raise LookupError(note)


def handled(client: raftq.Client, name: str = "handler") -> list[Any]:
    eventually(lambda: client.count(name=name))
    return [raftq.Pending(job).get(60) for job in client.jobs(name=name)]


def test_named_handler_gets_arguments_and_context_once_after_the_retries(
    client: raftq.Client, node: Node, handler: raftq.Function[..., Any]
) -> None:
    function = client.task("ship", on_failure_job=handler, retries=1, backoff={"base_ms": 1, "cap_ms": 1})(ship)
    client.before_submit(lambda spec: spec.update({"tenant": "acme", "meta": {"account": "acme"}}))
    order = uuid.uuid4()

    with node.worker(client):
        pending = function.delay(order, note="fragile")
        assert handled(client) == [[order, "fragile", pending.id, "LookupError", {"account": "acme"}]]
        assert pending.job.refresh().fields["ops"][0]["attempts"] == 2


def test_explicit_call_follows_a_missed_deadline(client: raftq.Client, node: Node, handler: raftq.Function[..., Any]) -> None:
    function = client.task("ship")(ship)
    with node.worker(client):
        late = function.using(queue="idle", expire_ms=timedelta(minutes=5), on_failure_job=handler.spec(note="late")).delay()
        node.advance(timedelta(minutes=6))
        assert handled(client) == [[None, "late", late.id, "expired", None]]


def test_periodic_function_has_its_handler(client: raftq.Client, node: Node, handler: raftq.Function[..., Any]) -> None:
    client.task("ship", cron="@yearly", on_failure_job=handler)(ship)
    with node.worker(client):
        run = client.run_schedule("ship")
        assert handled(client) == [[None, "", run.id, "LookupError", None]]


def test_handler_follows_the_crash_of_a_worker(app: App) -> None:
    tasks = app.load("""
@task
def clean_up(path):
    return [path, raftq.current_task().inputs()[0].reason]

@client.task(queue=QUEUE, rerun_on_loss=False, on_failure_job=clean_up)
def convert(path):
    os.kill(os.getpid(), signal.SIGKILL)
""")
    app.start("--threads", "--name", f"doomed-{os.getpid()}")
    tasks.convert.delay("a.mov")
    app.worker.wait(60)
    tasks.client.evict_worker(f"doomed-{os.getpid()}", force=True)
    app.start("--threads")
    assert handled(tasks.client, tasks.clean_up.name) == [["a.mov", "lost_contact"]]


def test_inline_mode_runs_the_handler_unless_a_call_removes_it(client: raftq.Client, handler: raftq.Function[..., Any]) -> None:
    function = client.task("ship", on_failure_job=handler)(ship)
    with client.testing() as jobs:
        function.using(on_failure_job=None).delay()
        function.delay(note="fragile")
        assert [job.result for job in jobs[2:]] == [[None, "fragile", 2, "LookupError", None]]


@pytest.mark.parametrize(
    "body",
    [
        pytest.param(lambda: None, id="too few"),
        pytest.param(lambda user, path: None, id="needs the optional one"),
        pytest.param(lambda user, file="": None, id="other name"),
        pytest.param(lambda path="", user="": None, id="other order"),
    ],
)
def test_handler_with_other_parameters_is_rejected_at_the_decorator(client: raftq.Client, body: Callable[..., None]) -> None:
    with pytest.raises(TypeError, match=r"cannot take the arguments of load.*handler\.spec"):
        client.task("load", on_failure_job=client.task("handler")(body))(lambda user, path="": None)


def test_handler_that_the_cluster_would_reject_raises_at_the_call(
    client: raftq.Client, handler: raftq.Function[..., Any]
) -> None:
    function = client.task("ship", on_failure_job=client.task("any")(lambda *args, **kwargs: None))(ship)
    with pytest.raises(TypeError, match="expected a registered function"):
        function.using(on_failure_job=ship)  # type: ignore[arg-type]
    with pytest.raises(TypeError, match="cannot have unique"):
        function.using(on_failure_job=handler.using(unique_call=True)).delay()
    with pytest.raises(ValueError, match="it declares on_failure_job"):
        client.chain(handler.spec(), function)

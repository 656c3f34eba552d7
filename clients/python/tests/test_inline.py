"""Inline mode gives the same result as a node, or rejects the call."""

from __future__ import annotations

import asyncio
import contextlib
import os
import sys
from collections.abc import Callable
from typing import Any

import pytest
from package import PACKAGE, run

import raftq
from raftq.testing import Node

NEEDS_NODE = "in inline mode: test with raftq.testing.Node"


@pytest.fixture
def client() -> raftq.Client:
    """A client whose address has no server."""
    return raftq.Client("127.0.0.1:1", timeout=0.1)


def observe(pending: raftq.Pending[Any]) -> tuple[object, ...]:
    try:
        outcome = pending.get(60)
    except raftq.JobFailed as error:
        outcome = (str(error).splitlines()[0], error.reason, error.summary, error.status)
    job = pending.job
    return job.id, outcome, job.state, job.status, job.suspended, job.submit_outcome, job.fields["progress"]


def test_inline_mode_and_node_agree(client: raftq.Client, node: Node) -> None:
    @client.task("act", queue="mail", timeout_s=600, tenant="acme")
    def act(how: str) -> object:
        task = raftq.current_task()
        task.progress(how)
        if how == "raise" or (how == "raise twice" and task.attempt <= 2):
            raise ValueError(how)
        if how == "give up":
            raise raftq.Fail("declined", "no funds", retryable=False)
        if how == "unencodable":
            return {1j}
        return asyncio.sleep(0, (task.attempt, task.failures, task.retries, task.tenant, task.job["queue"]))

    def observe_all() -> list[object]:
        return [
            observe(act.using(retries=3, unique="once").delay("return")),
            observe(act.using(unique="once", limits=["smtp:1"]).delay("return")),
            observe(act.using(retries=2, backoff={"base_ms": 0, "cap_ms": 0}).delay("raise twice")),
            observe(act.using(retries=1, backoff={"base_ms": 0, "cap_ms": 0}).delay("raise twice")),
            observe(act.delay("raise")),
            observe(act.using(on_failure="error").delay("raise")),
            observe(act.using(retries=3).delay("give up")),
            observe(act.delay("unencodable")),
            act.map(["return", "return"]).results(60),
        ]

    with client.testing():
        inline = observe_all()
    with node.worker(client):
        assert inline == observe_all()


@pytest.mark.parametrize("options", [{"delay_ms": 1000}, {"depends": [(1, ["success"])]}, {"expire_ms": 0}, {"novelty": 1}])
@pytest.mark.filterwarnings("ignore:the cluster may reject")
def test_option_with_an_effect_is_rejected_before_the_call(
    client: raftq.Client, options: dict[str, Any], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setitem(raftq.spec.Spec.__annotations__, "novelty", int)
    function = client.task("one")(lambda: 1).using(**options)

    with client.testing() as jobs, pytest.raises(NotImplementedError, match=f"{next(iter(options))} {NEEDS_NODE}"):
        function.delay()

    assert not jobs


def test_debounced_function_runs_at_each_call(client: raftq.Client) -> None:
    function = client.task("one", debounce_ms=60_000)(lambda: 1)
    with client.testing():
        assert [function.delay().get(), function.delay().get()] == [1, 1]


def test_job_above_the_size_limit_is_rejected(client: raftq.Client) -> None:
    with client.testing(run=False), pytest.raises(NotImplementedError, match=f"1 MiB {NEEDS_NODE}"):
        client.submit(kind="act", args="x" * 1_500_000)


HANDLERS: dict[str, Callable[[raftq.Task], object]] = {
    "step": lambda task: task.step("a", int),
    "sleep": lambda task: task.sleep("a", 0),
    "signal": lambda task: task.aio.wait_for("a"),
    "continuation": lambda task: task.continue_as({"kind": "act"}),
    "inputs": lambda task: task.inputs(),
    "default tenant": lambda task: task.tenant,
    "emit": lambda task: task.emit(1),
    "retry": lambda _: 1 / 0,
    "snooze": lambda task: task.release(60),
    "bury": lambda task: task.bury(),
    "follow-up": lambda task: task.succeed(jobs=[{"kind": "act"}]),
    "removal": lambda task: task.succeed(remove=True),
    "large result": lambda _: "x" * (3 << 20),
    "time limit": lambda task: task.stop.limit(0),
}


@pytest.mark.parametrize("action", HANDLERS)
def test_action_that_needs_a_node_is_rejected(client: raftq.Client, action: str) -> None:
    with client.testing(handlers={"act": HANDLERS[action]}), pytest.raises(NotImplementedError, match=NEEDS_NODE):
        client.submit(kind="act", retries=1, no_retry_after_ms=1)


def test_rejection_that_a_function_catches_still_reaches_the_test(client: raftq.Client) -> None:
    @client.task
    def careless() -> None:
        with contextlib.suppress(Exception):
            client.submit(kind="later").cancel()

    with client.testing(), pytest.raises(NotImplementedError, match="/cancel"):
        careless.delay()


@pytest.mark.parametrize("key", [{"unique": "k"}, {"idempotency_key": "k"}])
def test_second_use_of_a_key_is_rejected(client: raftq.Client, key: dict[str, Any]) -> None:
    with client.testing(run=False):
        client.submit(body="x", **key)
        with pytest.raises(NotImplementedError, match=f"key k twice {NEEDS_NODE}"):
            client.submit(body="x", **key)


def test_calls_without_run_are_only_recorded(client: raftq.Client) -> None:
    @client.task(queue="mail")
    def send(to: list[str]) -> None: ...

    to = ["ann"]
    with client.testing(run=False) as jobs:
        specs = [send.using(delay_ms=60_000).spec(to)]
        to[0] = "bob"
        delayed, ready = client.submit_all([*specs, send.spec(to)])

        assert ready.status == "queued"
        for read in (ready.wait, delayed.refresh, lambda: ready.title, client.queues):
            with pytest.raises(NotImplementedError, match=NEEDS_NODE):
                read()

    assert [job.fields["args"]["args"] for job in jobs] == [[["ann"]], [["bob"]]]
    assert jobs[0].fields["delay_ms"] == 60_000
    with pytest.raises(raftq.Unreachable):
        send.delay(to)


def test_import_of_the_package_omits_the_fixtures() -> None:
    program = "import sys, raftq; raftq.Client(); print([name for name in sys.modules if 'raftq.testing' in name])"
    assert run(sys.executable, "-c", program, env={**os.environ, "PYTHONPATH": str(PACKAGE / "src")}) == "[]\n"

"""Test mode gives the same results as a real node, or warns that it doesn't."""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Iterator
from typing import Any

import pytest
from local_cluster import binary

import raftq
from raftq.testing import IgnoredOptionWarning, Node


@pytest.fixture(scope="module")
def node() -> Iterator[Node]:
    with Node(binary()) as node:
        yield node


def outcomes(client: raftq.Client, act: raftq.Function[[str], Any]) -> dict[str, Any]:
    quick = act.using(backoff={"base_ms": 1, "cap_ms": 1})
    calls = {
        "failure": act.delay("fail"),
        "failure as error": act.using(on_failure="error").delay("fail"),
        "failed chain": client.chain(act.spec("fail"), act),
        "buried by the function": act.using(on_failure="error").delay("bury"),
        "success after retry": quick.using(retries=1).delay("flaky"),
        "snooze at most once": act.using(rerun_on_loss=False).delay("snooze"),
        "failure after snoozes": quick.using(retries=1).delay("snooze and fail"),
        "release at most once": act.using(rerun_on_loss=False).delay("release"),
        "return at the time limit": quick.using(timeout_s=0.01, retries=1).delay("watch"),
        "coroutine at the time limit": act.using(timeout_s=0.01).delay("sleep"),
    }

    observations: dict[str, Any] = {}
    for name, pending in calls.items():
        with contextlib.suppress(raftq.JobFailed):
            pending.get(60)
        observations[name] = (
            pending.job.state,
            pending.job.status,
            pending.job.suspended,
            pending.job.fields["fail_reason"],
            pending.job.fields["ops"][-1]["attempts"],
        )

    keyed = act.using(idempotency_key="order", on_failure="error")
    first = keyed.delay("fail")
    with pytest.raises(raftq.JobFailed):
        first.get(60)
    observations["repeated key"] = keyed.delay("fail").job.id == first.job.id
    with pytest.raises(raftq.Conflict):
        keyed.delay("flaky")

    observations["retry of a success"] = calls["success after retry"].job.retry().status
    observations["other kind"] = client.submit(kind="other", args={"function": "act", "args": ["fail"]}).status
    observations["by state"] = [job.id for job in client.jobs(state=["failed", "on_hold"])], client.count(state="succeeded")
    observations["listing"] = [job.id for job in client.jobs(status="failed", order="newest")], client.count(queue="default")
    return observations


@pytest.mark.filterwarnings("ignore::raftq.testing.IgnoredOptionWarning")
def test_fake_and_node_agree(node: Node) -> None:
    client = raftq.Client("127.0.0.1:1")

    @client.task("act")
    def act(how: str) -> object:
        task = raftq.current_task()
        if how == "bury":
            task.bury("by the function")
        elif how.startswith("snooze") and task.attempt <= 2:
            raise raftq.Snooze(0)
        elif how == "release":
            task.release()
        elif how == "watch":
            while not task.stop_cause:
                time.sleep(0.005)
        elif how == "sleep":
            return asyncio.sleep(600)
        elif how.endswith("fail") or task.attempt == 1:
            raise ValueError
        return None

    with client.testing():
        simulated = outcomes(client, act)
    with node.worker(client):
        assert simulated == outcomes(client, act)


@pytest.mark.parametrize(
    "options",
    [
        {"delay_ms": 1000},
        {"limits": ["smtp:1"]},
        {"depends": [(1, ["success"])]},
        {"depends": [("group:g", [])]},
    ],
    ids=lambda options: next(iter(options)),
)
def test_ignored_option_warns_at_caller(options: dict[str, Any]) -> None:
    client = raftq.Client("127.0.0.1:1")
    function = client.task("one")(lambda: 1).using(**options)
    with client.testing(), pytest.warns(IgnoredOptionWarning, match=f"ignores the option {next(iter(options))}") as caught:
        assert function.delay().get() == 1
    assert [warning.filename for warning in caught] == [__file__]


@pytest.mark.parametrize("spec", [{"kind": "one", "novelty": 1}, {"ops": [{"kind": "one", "novelty": 1}]}], ids=["job", "op"])
def test_field_of_later_version_warns_and_names_node(spec: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(raftq.spec.Spec.__annotations__, "novelty", int)
    client = raftq.Client("127.0.0.1:1")
    with client.testing(handlers={"one": lambda _: 1}):
        with pytest.warns(IgnoredOptionWarning, match="ignores the option novelty; use raftq.testing.Node"):
            job = client.submit(**spec)
        assert job.wait().result == 1


def test_job_that_always_snoozes_stays_queued_until_kicked_or_awaited() -> None:
    def snooze(_: raftq.Task) -> None:
        raise raftq.Snooze(3600)

    client = raftq.Client("127.0.0.1:1")
    with client.testing(handlers={"snooze": snooze}):
        job = client.submit(kind="snooze", rerun_on_loss=False).refresh()
        assert job.status == "queued"
        assert job.fields["ops"][0]["attempts"] == 1
        assert job.kick().fields["ops"][0]["attempts"] == 2
        with pytest.raises(RuntimeError, match="is queued"):
            job.wait()


def test_group_wait_in_test_mode_reruns_snoozed_members() -> None:
    client = raftq.Client("127.0.0.1:1")

    @client.task("patient")
    def patient(number: int) -> int:
        if raftq.current_task().attempt == 1:
            raise raftq.Snooze(3600)
        return number

    with client.testing():
        assert patient.map([1, 2]).results(60) == [1, 2]


def test_ignored_setting_warns() -> None:
    client = raftq.Client("127.0.0.1:1")
    with client.testing(), pytest.warns(IgnoredOptionWarning, match="queue settings"):
        client.pause("mail")


@pytest.mark.filterwarnings("error::raftq.testing.IgnoredOptionWarning")
def test_recorded_or_supported_option_does_not_warn() -> None:
    client = raftq.Client("127.0.0.1:1")
    function = client.task("one", retries=1, unique_call=True)(lambda: 1)
    with client.testing(run=False):
        assert function.using(delay_ms=1000).delay().status == "queued"
    with client.testing():
        assert function.using(depends=[("group:g", ["success"])]).delay().get() == 1

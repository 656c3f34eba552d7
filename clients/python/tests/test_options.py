"""Function options and chains."""

from __future__ import annotations

import asyncio
import datetime
from typing import Any
from unittest.mock import Mock

import pytest
from conftest import until

import raftq
from raftq.testing import Node


@pytest.fixture
def client() -> raftq.Client:
    return raftq.Client("127.0.0.1:1")


def chain(client: raftq.Client, first: dict[str, Any], second: dict[str, Any]) -> raftq.Pending[Any]:
    fetch: Any = client.task("fetch", **first)(lambda: 1)
    charge: Any = client.task("charge", **second)(abs)
    return client.chain(fetch, charge)


@pytest.mark.parametrize(
    ("first", "second"),
    [
        ({"retries": 3}, {"retries": 0}),
        ({}, {"rerun_on_loss": False}),
        ({"limits": ["web:5"]}, {"limits": ["smtp:1"]}),
        ({}, {"queue": "gpu"}),
        ({}, {"needs": {"ram_mb": 8000}}),
        ({}, {"unique_call": True}),
    ],
)
def test_chain_with_conflicting_step_raises(client: raftq.Client, first: dict[str, Any], second: dict[str, Any]) -> None:
    with client.testing() as jobs, pytest.raises(ValueError, match=f"cannot chain charge: it declares {next(iter(second))}="):
        chain(client, first, second)
    assert not jobs


@pytest.mark.parametrize(
    ("first", "second"),
    [
        ({"retries": 3, "queue": "web"}, {"retries": 3}),
        ({}, {"retries": 0, "rerun_on_loss": True, "queue": "default"}),
        ({"limits": ["web:5", "smtp:1"]}, {"limits": ["smtp:1"]}),
        ({}, {"timeout_s": 5, "retry_on": OSError, "priority": "high"}),
    ],
)
def test_chain_with_compatible_step_is_submitted(client: raftq.Client, first: dict[str, Any], second: dict[str, Any]) -> None:
    with client.testing(run=False) as jobs:
        chain(client, first, second)
    assert jobs[0].fields["ops"][1].get("priority") == second.get("priority")


@pytest.mark.parametrize(
    ("limits", "expected"),
    [(["customer-1:2"], ["partner:5/s", "customer-1:2"]), (["partner:5/s"], ["partner:5/s"]), (None, ["partner:5/s"]), ([], [])],
)
def test_limits_of_a_call_add_to_those_of_its_function(client: raftq.Client, limits: Any, expected: list[str]) -> None:
    sync = client.task("sync", limits=["partner:5/s"])(lambda: None)
    assert sync.using(limits=limits).spec()["limits"] == expected


@pytest.mark.parametrize(
    ("name", "value", "expected"),
    [
        ("timeout_s", datetime.timedelta(minutes=1), 60),
        ("grace_s", datetime.timedelta(minutes=2), 120),
        ("delay_ms", datetime.timedelta(seconds=-1), 0),
        ("delay_ms", 49.9, 50),
        ("run_at_ms", 1_800_000_000_000.4, 1_800_000_000_000),
        ("backoff", {"base_ms": datetime.timedelta(seconds=1)}, {"base_ms": 1000}),
    ],
)
def test_time_is_converted_to_the_unit_of_its_field(client: raftq.Client, name: str, value: Any, expected: Any) -> None:
    options: dict[str, Any] = {name: value}
    spec: Any = client.task("timed")(lambda: None).using(**options).spec()
    assert spec[name] == expected


def test_duration_as_start_time_raises(client: raftq.Client) -> None:
    options: dict[str, Any] = {"run_at_ms": datetime.timedelta(hours=1)}
    with pytest.raises(TypeError, match="use delay_ms"):
        client.submit(sleep=0, **options)


def test_start_time_of_a_call_replaces_the_delay_of_its_function(client: raftq.Client) -> None:
    spec = client.task("remind", delay_ms=60_000)(lambda: None).using(run_at_ms=1_800_000_000_000).spec()
    assert spec["run_at_ms"] == 1_800_000_000_000
    assert "delay_ms" not in spec


def test_chain_with_expired_step_fails(client: raftq.Client, node: Node) -> None:
    with node.connect(client):
        pending = chain(client, {}, {"expire_ms": 1000})
        node.advance(60)
    with node.worker(client), pytest.raises(raftq.JobFailed, match="expired"):
        pending.get(60)


@pytest.mark.parametrize(("name", "meant"), [("crontab", "cron"), ("every", "every_ms"), ("every_s", "every_ms")])
def test_misspelled_schedule_is_rejected(client: raftq.Client, name: str, meant: str) -> None:
    typo: Any = {name: 60}
    with pytest.raises(TypeError, match=f"did you mean {meant}"):
        client.task("report", **typo)(lambda: None)


def test_schedule_for_one_call_is_rejected(client: raftq.Client) -> None:
    with pytest.raises(TypeError, match="cannot set cron for one call"):
        client.task("report")(lambda: None).using(cron="@daily")


def test_misspelled_option_warns_and_is_rejected_at_submission(client: raftq.Client, node: Node) -> None:
    typo: Any = {"retrys": 3}
    with pytest.warns(UserWarning, match="did you mean retries") as warnings:
        function = client.task(**typo)(print)
    assert warnings[0].filename == __file__

    with pytest.warns(UserWarning, match="did you mean retries"):
        client.task(print).using(**typo)

    with node.connect(client):
        with pytest.raises(raftq.Invalid, match="retrys"):
            function.delay()
        with pytest.raises(raftq.Invalid, match="retrys"):
            client.submit(body="x", **typo)
        assert [type(result) for result in client.submit_each([{"body": "x"}, typo])] == [raftq.Job, raftq.Invalid]
        assert client.count() == 1


def test_unique_call_after_failure_retries_the_same_job(client: raftq.Client, node: Node) -> None:
    @client.task(unique_call=True)
    def flaky() -> int:
        return 1 // (raftq.current_task().attempt - 1)

    with node.worker(client):
        until(flaky.delay().job, state="failed")
        assert flaky.delay().get(60) == 1
        assert client.count() == 1
        assert flaky.delay().id == 2


def test_ready_after_removal_is_true(client: raftq.Client, node: Node) -> None:
    forget = client.task("forget", remove=True)(lambda: 1)
    with node.worker(client):
        pending = forget.delay()
        node.wait_until_idle()
        assert pending.ready()


def test_delay_of_async_function_inside_running_loop_runs(client: raftq.Client) -> None:
    @client.task
    async def count(depth: int) -> int:
        await asyncio.sleep(0)
        return count.delay(depth - 1).get() + 1 if depth else 0

    async def main() -> int:
        return count.delay(3).get()

    with client.testing():
        assert asyncio.run(main()) == 3


@pytest.mark.parametrize("filler", ["x", "\N{GRINNING FACE}", "\ud83d", "line\n"])
def test_failure_with_huge_message_keeps_traceback_and_both_ends(
    client: raftq.Client, filler: str, caplog: pytest.LogCaptureFixture
) -> None:
    # pytest-xdist cannot transmit a captured log that contains a lone surrogate.
    caplog.set_level("CRITICAL", logger="raftq")

    @client.task
    def explode() -> None:
        raise ValueError(f"start {filler * 12_000} finish")

    with client.testing(), pytest.raises(raftq.JobFailed) as raised:
        explode.delay().get()
    error = raised.value.error
    assert len(error.encode()) <= 4096
    assert [part for part in ("Traceback", "in explode", "ValueError: start", " finish") if part not in error] == []


def test_snooze_requeues_without_a_failure() -> None:
    holder = Mock()
    with raftq.Task(
        {"job": {"id": 1}, "op": {"kind": "body", "attempts": 1}, "lease": 2, "lease_ms": 1000}, float("inf"), holder
    ):
        raise raftq.Snooze(datetime.timedelta(minutes=1))
    assert holder.end.call_args.args[1] == b'{"job":1,"lease":2,"do":"release","delay_ms":60000,"cause":"snoozed"}'


def test_testing_with_handler_runs_custom_kind(client: raftq.Client) -> None:
    with client.testing(handlers={"sum": lambda task: sum(task.args)}):
        assert client.submit(kind="sum", args=[1, 2]).wait().result == 3
        assert client.submit(kind="other").refresh().status == "queued"

"""Groups and conflict policies of functions."""

from __future__ import annotations

import asyncio
from datetime import datetime, timezone
from typing import Any
from unittest import mock

import pytest
from conftest import until

import raftq
from raftq.testing import Node


@pytest.fixture
def client() -> raftq.Client:
    return raftq.Client("127.0.0.1:1")


def test_map_returns_results_in_order(client: raftq.Client, node: Node) -> None:
    square = client.task("square")(lambda number: number**2)
    with node.worker(client):
        group = square.map(range(3), group="squares")
        assert group.wait().outcome == "success"
        assert group.results() == [0, 1, 4]
        assert asyncio.run(square.amap([3])).results() == [9]
        assert [listed.name for listed in client.groups("squ")] == ["squares"]


def test_array_of_custom_kind_has_task_index(client: raftq.Client) -> None:
    with client.testing(handlers={"index": lambda task: task.index}):
        assert client.submit_array([4, 7], kind="index").results() == [4, 7]


def test_max_fails_and_callbacks_follow_group_outcome(client: raftq.Client, node: Node) -> None:
    divisors = [0]
    divide = client.task("divide", max_fails=1)(lambda number: number // divisors[-1])
    notify = client.task("notify")(lambda: "notified")

    with node.worker(client, slots=1):
        group = divide.map([2, 4, 6])
        on_success = notify.using(depends=[group.dependency("success")]).delay()
        with pytest.raises(raftq.GroupFailed, match="1 failed, 2 on hold"):
            group.wait(60)
        assert on_success.status == "blocked"

        divisors.append(2)
        assert client.retry(group=group.name).changed == 1
        client.unhold(group=group.name)
        assert group.results(60) == [1, 2, 3]
        assert on_success.get(60) == "notified"
        assert [copy.wait(60).result for copy in client.rerun_all(group.jobs[::-1])] == [3, 2, 1]


@pytest.mark.parametrize(
    ("policy", "after_failure", "after_success"),
    [
        ("keep", "existing", "created"),
        ("retry_failed", "retried", "created"),
        ("skip_succeeded", "retried", "existing"),
        ("add_if_failed", "created", "created"),
        ("replace", "created", "created"),
    ],
)
def test_conflict_policy_decides_outcome(
    client: raftq.Client, policy: Any, after_failure: str, after_success: str, node: Node
) -> None:
    invert = client.task("invert", on_conflict=policy)(lambda number: 1 / number)
    with node.worker(client):
        outcomes = []
        for number in (0, 0, 1, 1):
            outcomes.append(invert.delay(number).job.submit_outcome)
            node.wait_until_idle()
    assert outcomes == ["created", after_failure, "created", after_success]


def test_debounce_replaces_arguments_of_waiting_call(client: raftq.Client, node: Node) -> None:
    index = client.task("index", unique="index", debounce_ms=5000, gpus=0.5, resources={"io": 1})(lambda version: version)
    with node.connect(client):
        assert [index.delay(version).id for version in (1, 2)] == [1, 1]
        job = client.job(1)
    assert job.fields["ops"][0]["args"]["args"] == [2]
    assert job.state == "scheduled"
    assert job.fields["resources"] == {"io": 1, "gpu": 0.5}


def test_task_reports_failures_retries_and_scheduled_time(client: raftq.Client, node: Node) -> None:
    start = datetime(2020, 1, 1, tzinfo=timezone.utc)
    observations = []

    @client.task(retries=1, run_at_ms=start, tenant="acme", limits=["smtp:5/s"])
    def send() -> None:
        task = raftq.current_task()
        observations.append((task.failures, task.retries, task.scheduled_at, task.tenant))
        raise raftq.Fail("throttled", delay=0.01, delay_limit="smtp")

    with node.worker(client):
        until(send.delay().job, state="failed")
    assert observations == [(0, 1, start, "acme"), (1, 1, start, "acme")]


def test_fail_with_delay_limit_but_no_delay_raises() -> None:
    with pytest.raises(ValueError, match="also pass `delay`"):
        raftq.Fail("throttled", delay_limit=True)


def test_adelay_calls_patched_delay(client: raftq.Client) -> None:
    function = client.task("patched")(lambda number: number)
    with mock.patch.object(function, "delay") as delay:
        assert asyncio.run(function.adelay(1)) is delay.return_value
    delay.assert_called_once_with(1)


def test_snooze_with_limit_that_the_job_lacks_still_snoozes(client: raftq.Client, node: Node) -> None:
    @client.task
    def patient() -> int:
        if raftq.current_task().attempt == 1:
            raise raftq.Snooze(0, delay_limit="unrelated")
        return raftq.current_task().attempt

    with node.worker(client):
        assert patient.delay().get(60) == 2

"""Groups, conflict policies and settings in test mode."""

from __future__ import annotations

import asyncio
from datetime import datetime, timezone
from typing import Any
from unittest import mock

import pytest

import raftq

pytestmark = pytest.mark.filterwarnings("ignore::raftq.testing.IgnoredOptionWarning")


@pytest.fixture
def client() -> raftq.Client:
    return raftq.Client("127.0.0.1:1")


def test_map_returns_results_in_order(client: raftq.Client) -> None:
    square = client.task("square")(lambda number: number**2)
    with client.testing():
        group = square.map(range(3), group="squares")
        assert group.wait().outcome == "success"
        assert group.results() == [0, 1, 4]
        assert asyncio.run(square.amap([3])).results() == [9]
        assert [listed.name for listed in client.groups("squ")] == ["squares"]


def test_array_of_custom_kind_has_task_index(client: raftq.Client) -> None:
    with client.testing(handlers={"index": lambda task: task.index}):
        assert client.submit_array([4, 7], kind="index").results() == [4, 7]


def test_group_wait_without_running_jobs_raises(client: raftq.Client) -> None:
    with client.testing(), pytest.raises(RuntimeError, match="nothing runs them"):
        client.submit_array([0], shell="true").wait()


def test_max_fails_and_callbacks_follow_group_outcome(client: raftq.Client) -> None:
    divisors = [0]
    divide = client.task("divide", max_fails=1)(lambda number: number // divisors[-1])
    notify = client.task("notify")(lambda: None)

    with client.testing():
        group = divide.map([2, 4, 6])
        on_error, on_success = (notify.using(depends=[group.dependency(outcome)]).delay() for outcome in ("error", "success"))
        with pytest.raises(raftq.GroupFailed, match="1 failed, 2 on hold"):
            group.wait()
        assert on_error.status == "success"
        assert on_success.status == "blocked"

        divisors.append(2)
        assert client.retry(group=group.name) == (1, 0, 2)
        assert client.unhold(group=group.name).changed == 2
        assert group.results() == [1, 2, 3]
        assert on_success.status == "success"

        assert notify.using(depends=[group.dependency("error")]).delay().status == "canceled"
        assert [copy.wait().result for copy in client.rerun_all(group.jobs[::-1])] == [3, 2, 1]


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
def test_conflict_policy_decides_outcome(client: raftq.Client, policy: Any, after_failure: str, after_success: str) -> None:
    invert = client.task("invert", on_conflict=policy)(lambda number: 1 / number)
    with client.testing():
        outcomes = [invert.delay(number).job.submit_outcome for number in (0, 0, 1, 1)]
    assert outcomes == ["created", after_failure, "created", after_success]


def test_debounce_replaces_arguments_of_waiting_call(client: raftq.Client) -> None:
    index = client.task("index", unique="index", debounce_ms=5000, gpus=0.5, resources={"io": 1})(lambda version: version)
    with client.testing(run=False) as jobs:
        assert [index.delay(version).id for version in (1, 2)] == [1, 1]
    (job,) = jobs
    assert job.fields["args"]["args"] == [2]
    assert job.fields["delay_ms"] == 5000
    assert job.fields["resources"] == {"io": 1, "gpu": 0.5}


def test_task_reports_failures_retries_and_scheduled_time(client: raftq.Client) -> None:
    start = datetime(2030, 1, 1, tzinfo=timezone.utc)
    observations = []

    @client.task(retries=1, run_at_ms=start, tenant="acme", limits=["smtp:5/s"])
    def send() -> None:
        task = raftq.current_task()
        observations.append((task.failures, task.retries, task.scheduled_at, task.tenant))
        raise raftq.Fail("throttled", delay=30, delay_limit="smtp")

    with client.testing():
        assert send.delay().job.refresh().suspended == "failed"
    assert observations == [(0, 1, start, "acme"), (1, 1, start, "acme")]


def test_fail_with_delay_limit_but_no_delay_raises() -> None:
    with pytest.raises(ValueError, match="also pass `delay`"):
        raftq.Fail("throttled", delay_limit=True)


def test_settings_are_recorded(client: raftq.Client) -> None:
    with client.testing():
        client.set_limit("smtp", rate="5/s")
        client.set_limit("smtp", max=2)
        client.set_queue("mail", fair=True)
        client.pause_worker("gpu-1", wait=True)

        assert client.limits() == [{"name": "smtp", "rate": "5/s", "max": 2}]
        assert client.request("GET", "/v1/queues/mail")["fair"]
        assert client.workers() == [{"id": "gpu-1", "paused": True}]
        assert client.evict_worker("gpu-1") == []


def test_adelay_outside_test_mode_calls_patched_delay(client: raftq.Client) -> None:
    function = client.task("patched")(lambda number: number)
    with mock.patch.object(function, "delay") as delay:
        assert asyncio.run(function.adelay(1)) is delay.return_value
    delay.assert_called_once_with(1)

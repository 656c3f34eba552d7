"""A unique key never swallows a call whose work is still needed."""

from __future__ import annotations

import threading
from typing import Any

import pytest

import raftq
from raftq.testing import Node


@pytest.fixture
def client() -> raftq.Client:
    return raftq.Client("127.0.0.1:1")


def test_function_submits_its_next_page_under_its_own_key(client: raftq.Client, node: Node) -> None:
    pages = []

    @client.task("fetch", unique="pages")
    def fetch(page: int) -> None:
        pages.append(page)
        if page < 5:
            fetch.delay(page + 1)

    with node.worker(client):
        fetch.delay(1)
        node.wait_until_idle()
    assert pages == [1, 2, 3, 4, 5]


def test_unique_poller_continues_by_submitting_itself(client: raftq.Client, node: Node) -> None:
    @client.task("poll", unique_call=True)
    def poll() -> int:
        return poll.using(delay_ms=3_600_000).delay().id

    with node.worker(client):
        successor = poll.delay().get(60)
        assert (client.job(successor).state, poll.delay().id) == ("scheduled", successor)


def test_call_during_a_run_is_processed_if_the_key_ends_at_the_start(client: raftq.Client, node: Node) -> None:
    row = {"version": 1}
    has_read, may_finish = threading.Event(), threading.Event()

    @client.task("index", unique_call=True, unique_until="start", limits=["index:1"])
    def index() -> int:
        version = row["version"]
        has_read.set()
        may_finish.wait(60)
        return version

    with node.worker(client):
        index.delay()
        assert has_read.wait(60)
        row["version"] = 2
        second = index.delay()
        may_finish.set()
        assert second.get(60) == 2


def test_call_that_matches_a_job_that_cannot_run_again_raises(client: raftq.Client, node: Node) -> None:
    charge = client.task("charge", unique_call=True, rerun_on_loss=False)(lambda: 1 / 0)
    with node.worker(client):
        with pytest.raises(raftq.JobFailed):
            charge.delay().get(60)
        with pytest.raises(raftq.Conflict) as raised:
            charge.delay()
    assert raised.value.details["cause"] == "key_of_failed_job"


@pytest.mark.parametrize("old_options", [{"debounce_ms": 3_600_000}, {}], ids=["debounced", "failed"])
def test_renamed_function_runs_while_an_old_call_has_the_key(
    client: raftq.Client, node: Node, old_options: dict[str, Any]
) -> None:
    old = client.task("sync", unique="sync:17", **old_options)(lambda: 1 / 0)
    new = client.task("sync_v2", unique="sync:17")(lambda account: account)
    with node.worker(client):
        old.delay()
        node.wait_until_idle()
        assert new.delay(17).get(60) == 17

"""The test clock of a real node, and the Python examples in docs/clients/testing.md."""

from __future__ import annotations

import os
import pathlib
import re
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime, timedelta, timezone
from typing import Any

import pytest
from conftest import PACKAGE
from local_cluster import ROOT, binary
from package import run

import raftq
from raftq import _endpoints as endpoints
from raftq.testing import Node

HOUR = timedelta(hours=1)
DAY = timedelta(days=1)


@pytest.fixture
def node() -> Iterator[Node]:
    with Node(binary()) as node:
        yield node


def claim(client: raftq.Client, queue: str) -> list[Any]:
    """Claims and starts a job as the worker `w`, which never renews its lease."""
    request = {"worker": {"id": "w"}, "queues": [queue], "kinds": ["body"], "start": True, "lease_ms": 600_000}
    grants: list[Any] = client.request("POST", "/v1/claim", request)["jobs"]
    return grants


def report(client: raftq.Client, grant: Any, **call: object) -> Any:
    item = {"job": grant["job"]["id"], "lease": grant["lease"], **call}
    return client.request("POST", "/v1/leases", {"items": [item]})["results"][0]


def test_advance_ends_only_the_waits_that_are_due(node: Node) -> None:
    client = node.client()
    retried = client.submit(queue="retry", body="x", retries=1, backoff={"base_ms": 7_200_000, "cap_ms": 7_200_000})
    assert report(client, claim(client, "retry")[0], do="finish", outcome="failure", fail_reason="broken")["ok"]
    delayed = client.submit(queue="q", body="x", delay_ms=DAY)
    timed = client.submit(queue="q", body="x", run_at_ms=datetime.now(timezone.utc) + 3 * DAY)

    statuses = []
    for duration in (HOUR / 10, 3 * HOUR, DAY, 2 * DAY):
        node.advance(duration)
        statuses.append([job.refresh().status for job in (retried, delayed, timed)].count("queued"))

    assert statuses == [0, 1, 2, 3]


def test_advance_reopens_rate_limit_and_paused_queue(node: Node) -> None:
    client = node.client()
    client.set_limit("api", rate="1/h")
    client.submit_all([{"queue": "limited", "body": "x", "limits": ["api"]}] * 2)
    client.submit(queue="paused", body="x")
    client.pause("paused", 3600)

    assert report(client, claim(client, "limited")[0], do="finish", outcome="success")["ok"]
    node.wait_until_idle()
    assert claim(client, "limited") == claim(client, "paused") == []

    node.advance(2 * HOUR)
    with pytest.raises(TimeoutError, match="0 running and 2 ready jobs"):
        node.wait_until_idle(0)
    assert len(claim(client, "limited") + claim(client, "paused")) == 2


def test_advance_treats_schedules_like_an_outage(node: Node) -> None:
    client = node.client()
    client.set_schedule("once", {"queue": "once", "body": "x"}, every_ms=DAY)
    client.set_schedule("skip", {"queue": "skip", "body": "x"}, every_ms=DAY, missed="skip")

    counts = []
    for duration in (DAY + HOUR, DAY, 5 * DAY):
        node.advance(duration)
        counts.append(client.count(queue="once"))

    assert counts == [1, 2, 3]
    assert client.count(queue="skip") == 0


def test_advance_keeps_leases_and_registrations(node: Node) -> None:
    client = node.client()
    client.enter_worker("w", ttl_ms=600_000)
    job = client.submit(queue="q", body="x", rerun_on_loss=False)
    (grant,) = claim(client, "q")

    for duration in (3 * DAY, HOUR / 12, HOUR / 12, HOUR / 12, 3650 * DAY):
        node.advance(duration)
        assert "w" in [worker["id"] for worker in client.workers()]

    assert report(client, grant, do="finish", outcome="success")["ok"]
    assert job.wait(60).fields["ops"][0]["attempts"] == 1
    assert client.submit(shell="echo later").wait(60).output()["stdout"] == "later\n"
    assert client.request("GET", "/v1/stats/history")


def test_advance_during_claims_loses_no_job(node: Node) -> None:
    client = node.client()
    client.submit_all([{"queue": "q", "body": "x", "rerun_on_loss": False}] * 100)

    with ThreadPoolExecutor(4) as threads:
        claims = [threads.submit(claim, client, "q") for _ in range(100)]
        while not claims[-1].done():
            node.advance(DAY)
    node.advance(DAY)

    assert client.count(queue="q", status="running") == 100


def test_advance_counts_toward_time_limit(node: Node) -> None:
    client = node.client()
    client.submit(queue="q", body="x", timeout_s=3600, grace_s=600)
    (grant,) = claim(client, "q")
    node.advance(2 * HOUR)
    assert report(client, grant, do="touch")["stop"] == "timeout"


def test_advance_with_repeated_key_skips_once_and_rejects_overflow(node: Node) -> None:
    client = node.client()
    skip = endpoints.custom_request("POST", "/v1/test/clock", {"advance_ms": 86_400_000}, None).with_key("skip/1")

    assert [client.call(skip)["skipped_ms"] for _ in range(2)] == [86_400_000] * 2

    with pytest.raises(raftq.Invalid) as error:
        client.request("POST", "/v1/test/clock", {"advance_ms": 2**64 - 1})
    assert error.value.details["cause"] == "out_of_range"

    with pytest.raises(ValueError, match="not negative"):
        node.advance(-1)


def test_other_node_rejects_test_clock(client: raftq.Client) -> None:
    with pytest.raises(raftq.Conflict, match="--test-clock") as error:
        client.request("POST", "/v1/test/clock", {"advance_ms": 1})
    assert error.value.details["cause"] == "no_test_clock"


def test_test_node_rejects_members(node: Node) -> None:
    with Node(binary()) as other:
        peer = other.client().request("GET", "/v1/cluster")["members"][0]["peer"]
        with pytest.raises(raftq.Conflict) as error:
            node.client().request("POST", "/v1/cluster/members", {"peer": peer})
    assert error.value.details["cause"] == "test_clock"
    with pytest.raises(RuntimeError, match="not the only initial member"), Node(binary(), options=["--id", "2"]):
        pass


def test_test_clock_with_existing_data_changes_nothing(node: Node, tmp_path: pathlib.Path) -> None:
    (tmp_path / "data").touch()
    # The node's addresses are taken, so a faulty check could not start a second node.
    (member,) = node.client().request("GET", "/v1/cluster")["members"]
    addresses = ["--api", member["api"], "--peer", member["peer"]]
    command = [str(binary()), "node", "--test-clock", "--data-dir", str(tmp_path), *addresses]

    started = subprocess.run(command, capture_output=True, text=True, check=False, timeout=60)

    assert started.returncode == 2
    assert "is not empty" in started.stderr
    assert os.listdir(tmp_path) == ["data"]


def test_examples_of_the_manual_pass(tmp_path: pathlib.Path) -> None:
    examples = re.findall(r"```python\n(.*?)```", (ROOT / "docs/clients/testing.md").read_text(), re.DOTALL)
    names = ["tasks.py", "test_node.py", "test_inline.py"]
    assert len(examples) == len(names)
    for name, example in zip(names, examples):
        (tmp_path / name).write_text(example)
    environment = {**os.environ, "RAFTQ_BIN": str(binary()), "PYTHONPATH": str(PACKAGE / "src")}
    assert "4 passed" in run(sys.executable, "-m", "pytest", "-q", "-p", "no:cacheprovider", cwd=tmp_path, env=environment)

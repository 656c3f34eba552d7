"""The real node that applications use in their tests."""

from __future__ import annotations

import asyncio
import os
import pathlib
import subprocess
import sys
import tempfile
from collections.abc import AsyncIterator

import pytest
from conftest import PACKAGE, eventually
from fake_node import Mock
from local_cluster import binary

import raftq
from raftq.testing import Node


def test_node_ignores_environment_and_leaves_nothing_behind(monkeypatch: pytest.MonkeyPatch, tmp_path: pathlib.Path) -> None:
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    monkeypatch.setenv("RAFTQ_BIN", str(binary()))
    for name in ("RAFTQ_CONFIG", "RAFTQ_CA", "RAFTQ_TOKEN_FILE"):
        monkeypatch.setenv(name, str(tmp_path / "missing"))

    with Node() as first, Node() as second:
        jobs = [node.client().submit(shell="echo hello") for node in (first, second)]
        assert [(job.id, job.wait(60).output()["stdout"]) for job in jobs] == [(1, "hello\n")] * 2

    assert list(tmp_path.iterdir()) == []
    with pytest.raises(RuntimeError, match="not running"):
        first.client()


def test_worker_runs_functions_of_redirected_client(mock: Mock) -> None:
    client = raftq.Client(mock.address, token="secret")
    events = []

    @client.lifespan
    async def resources() -> AsyncIterator[None]:
        events.append("up")
        yield
        events.append("down")

    @client.task("double", queue="numbers")
    def double(number: int) -> int:
        return 2 * number

    @client.task("quadruple")
    async def quadruple(number: int) -> int:
        return 2 * await (await double.adelay(number)).aget(60)

    with Node(binary()) as node, node.worker(client, slots=1):
        assert asyncio.run(quadruple.delay(3).aget(60)) == 12
        assert double.using(delay_ms=3_600_000).delay(1).status == "delayed"
        assert events == ["up"]
        assert client.token is None
    assert events == ["up", "down"]
    assert mock.requests == []
    assert client.servers == mock.address
    assert client.token == "secret"


def test_attached_node_starts_each_test_empty_and_runs_schedules(monkeypatch: pytest.MonkeyPatch) -> None:
    application = raftq.Client("127.0.0.1:1")
    application.task("report", queue="reports", every_ms=86_400_000, limits=["reports:1/d"])(lambda: "done")
    with Node(binary()) as shared:
        monkeypatch.setenv("RAFTQ_TEST_SERVER", shared.address)
        for _ in range(2):
            with Node() as node, node.worker(application) as client:
                assert node.address == shared.address
                assert client.count(archived=True) == 0
                node.advance(86_400)
                assert [job.wait(60).archive().result for job in client.jobs()] == ["done"]

                running = client.submit(kind="abandoned")
                client.submit(kind="abandoned", depends=[[running.id, ["success"]]])
                client.enter_worker("dead")
                client.request("POST", "/v1/claim", {"worker": {"id": "dead"}, "ids": [running.id], "start": True})
                client.request("PUT", "/v1/queues/reports", {"paused": True})


def test_attach_without_test_clock_changes_nothing(client: raftq.Client, queue: str) -> None:
    job = client.submit(queue=queue, kind="kept")
    with pytest.raises(raftq.Conflict, match="test"), Node(address=client.servers.split(",")[0]):
        pass
    assert job.refresh().status == "queued"


def test_killed_test_process_leaves_no_node_and_no_data(tmp_path: pathlib.Path) -> None:
    program = (
        "import os, raftq.testing\nwith raftq.testing.Node() as node: print(node.address, flush=True); os.kill(os.getpid(), 9)"
    )
    environment = {**os.environ, "RAFTQ_BIN": str(binary()), "TMPDIR": str(tmp_path), "PYTHONPATH": str(PACKAGE / "src")}

    killed = subprocess.run([sys.executable, "-c", program], env=environment, stdout=subprocess.PIPE, text=True, check=False)

    assert killed.returncode == -9
    eventually(lambda: not list(tmp_path.iterdir()))
    with pytest.raises(raftq.Unreachable):
        raftq.Client(killed.stdout.strip(), timeout=0.2).queues()


def test_start_failure_explains_cause(tmp_path: pathlib.Path) -> None:
    with pytest.raises(FileNotFoundError, match="set RAFTQ_BIN"), Node(tmp_path / "raftq"):
        pass
    with pytest.raises(RuntimeError, match=r"(?s)exited with code 2.*--no-such-flag"), Node(binary(), options=["--no-such-flag"]):
        pass

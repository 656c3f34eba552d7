"""Runs TaskFlow's board and conductor tests against this board. TaskFlow's wheel includes them for Python 3.11 and newer."""

from __future__ import annotations

import datetime
import os
import pathlib
import queue as queues
import subprocess
import sys
import time
from typing import Any
from unittest import mock

import pytest
from conftest import LEASE_S, OUTLIVED_S, eventually

import raftq

pytest.importorskip("taskflow")

import dying_conductor
from oslo_utils import uuidutils
from package import install
from taskflow import engines, exceptions, states, test
from taskflow.conductors import backends as conductors
from taskflow.jobs import base as jobs
from taskflow.persistence import backends as persistences
from taskflow.persistence.backends import impl_memory
from taskflow.tests import utils
from taskflow.tests.unit.jobs import base
from taskflow.utils import persistence_utils

# The module probes for ZooKeeper on import, and skips its tests without it.
with mock.patch.object(utils, "zookeeper_available", return_value=True):
    from taskflow.tests.unit import test_conductors

from raftq.taskflow import RaftqJobBoard


@pytest.fixture(autouse=True)
def servers(cluster: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    """Points boards without a `host` at the test cluster."""
    monkeypatch.setenv("RAFTQ_SERVER", cluster.servers)


def make_board(persistence: Any = None) -> RaftqJobBoard:
    conf = {"board": "raftq", "queue": f"board-{uuidutils.generate_uuid()}"}
    return RaftqJobBoard("test-board", conf, persistence=persistence)


class TestBoard(test.TestCase, base.BoardTestMixin):
    def setUp(self) -> None:
        super().setUp()
        self.client, self.board = self.create_board()

    def create_board(self, persistence: Any = None) -> tuple[None, RaftqJobBoard]:
        board = make_board(persistence)
        self.addCleanup(board.close)
        return None, board

    # TaskFlow tests these behaviors only for its Redis and etcd boards.

    def test_claim_with_an_expiry_ends(self) -> None:
        with base.connect_close(self.board):
            self.board.post("test", persistence_utils.temporary_log_book())
            (job,) = self.board.iterjobs(only_unclaimed=True)

            self.board.claim(job, self.board.name, expiry=LEASE_S)
            assert self.board.find_owner(job) == self.board.name
            assert job.state == states.CLAIMED

            eventually(lambda: job.state == states.UNCLAIMED, 3 * LEASE_S)
            assert list(self.board.iterjobs(only_unclaimed=True)) == [job]

    def test_claim_without_an_expiry_is_kept(self) -> None:
        board = RaftqJobBoard("short", {"queue": self.board.queue, "lease": LEASE_S})
        with base.connect_close(self.board, board):
            job = board.post("test", persistence_utils.temporary_log_book())
            board.claim(job, "me")

            time.sleep(OUTLIVED_S)
            assert self.board.find_owner(job) == "me"
            with pytest.raises(exceptions.UnclaimableJob):
                board.claim(job, "me")
            with pytest.raises(exceptions.JobFailure):
                self.board.consume(job, "me")  # A different board uses the same owner name.

            board.consume(job, "me")

    def test_jobs_come_by_priority_and_age(self) -> None:
        with base.connect_close(self.board):
            posted = [
                self.board.post(name, details={"at": datetime.datetime(2026, 1, 1)}, priority=priority)  # noqa: DTZ001
                for name, priority in [("c", "LOW"), ("b1", "NORMAL"), ("a", "VERY_HIGH"), ("b2", "NORMAL")]
            ]

            assert [job.name for job in self.board.iterjobs()] == ["a", "b1", "b2", "c"]
            assert [job.name for job in sorted(posted)] == ["a", "b1", "b2", "c"]
            assert next(self.board.iterjobs()).priority == jobs.JobPriority.VERY_HIGH

    def test_trashed_job_can_be_retried(self) -> None:
        removed: queues.Queue[Any] = queues.Queue()
        posted: queues.Queue[Any] = queues.Queue()
        with base.connect_close(self.board):
            self.board.notifier.register(jobs.REMOVAL, lambda _, details: removed.put(details["job"]))
            self.board.notifier.register(jobs.POSTED, lambda _, details: posted.put(details["job"]))

            job = self.board.post("test")
            assert posted.get(timeout=10) == job

            self.board.claim(job, "me")
            self.board.trash(job, "me")
            assert removed.get(timeout=10) == job
            assert job.state == states.COMPLETE
            assert self.board.job_count == 0

            raftq.Client().job(job.id).retry()
            assert posted.get(timeout=10) == job
            assert job.state == states.UNCLAIMED


def test_conductor_killed_between_two_tasks_loses_and_repeats_none(tmp_path: pathlib.Path, queue: str) -> None:
    log = tmp_path / "log"
    directory = tmp_path / "books"
    # TaskFlow finds the board through the installed package's entry point.
    environment = {**os.environ, "PYTHONPATH": str(install("wheel", tmp_path))}
    expected = [f"{name} {step}" for name in ("a", "b", "c") for step in dying_conductor.STEPS]

    with persistences.backend({"connection": "dir", "path": str(directory)}) as persistence:
        persistence.get_connection().upgrade()
        board = RaftqJobBoard("flows", {"queue": queue}, persistence=persistence)
        with base.connect_close(board):
            for name in ("a", "b", "c"):
                book, flow = persistence_utils.temporary_flow_detail(persistence)
                engines.save_factory_details(flow, dying_conductor.make_flow, [], {}, backend=persistence)
                board.post(name, book, details={"store": {"path": str(log), "job": name}})

            # The third crash comes after a flow's last step, but before its job is consumed.
            for steps in (1, 5, 2, 100):
                command = [sys.executable, dying_conductor.__file__, queue, str(directory), str(steps)]
                with subprocess.Popen(command, env=environment) as conductor:
                    while conductor.poll() is None and board.job_count:
                        time.sleep(0.05)
                    died = conductor.poll() is not None
                    conductor.kill()
                assert died == (steps < 100)

            assert sorted(log.read_text().splitlines()) == sorted(expected)
            assert [job.status for job in raftq.Client().jobs(queue=queue)] == ["success"] * 3


class Components:
    """Replaces the ZooKeeper components of the conductor tests."""

    kind: str
    conductor_kwargs: dict[str, Any]

    def make_components(self) -> Any:
        persistence = impl_memory.MemoryBackend()
        board = make_board(persistence)
        conductor = conductors.fetch(self.kind, "testing", board, persistence=persistence, **self.conductor_kwargs)
        return test_conductors.ComponentBundle(board, persistence, conductor)


# Create a class for each scenario, because pytest doesn't support testscenarios.
for name, attributes in test_conductors.ManyConductorTest.scenarios:
    bases = (Components, test_conductors.ManyConductorTest)
    globals()[f"Test_{name}"] = type(f"Test_{name}", bases, {**attributes, "scenarios": []})

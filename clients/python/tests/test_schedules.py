"""Periodic functions."""

from __future__ import annotations

import datetime
import pathlib
import time
from typing import Any

import pytest
from conftest import Run
from fake_node import Mock, Request, refusal

import raftq
from raftq.functions.schedules import sync_schedules

MODULE = """
import pathlib, raftq
client = raftq.Client()

@client.task(queue={queue!r}, every_ms=1000)
def tick():
    pathlib.Path("ticks").open("a").write("tick ")
"""


class Schedules:
    """A mock node that stores a schedule."""

    def __init__(self, mock: Mock, level: int = 10) -> None:
        self._level = level
        self.defined: list[Any] = []
        self._mock = mock
        mock.otherwise = self.answer

    def answer(self, request: Request) -> tuple[int, Any]:
        if request.path == "/v1/cluster":
            return 200, {"feature_level": self._level}
        if request.method == "PUT":
            self.defined.append(request.body)
            return 200, {}
        if not self.defined:
            return refusal("not_found", 404)
        spec = self.defined[-1]["spec"]
        return 200, {"spec": {"ops": [{"kind": spec["kind"], "args": spec["args"]}]}}

    def start_worker(self, **options: Any) -> None:
        """Synchronizes the schedule of one function, as a starting worker does."""
        client = raftq.Client(self._mock.address)
        client.task("report", **options)(lambda: None)
        sync_schedules(client, client.functions.schedules)


def test_schedule_is_defined_once_and_again_if_it_has_changed(mock: Mock) -> None:
    schedules = Schedules(mock)
    daily = {"cron": "30 2 * * *", "time_zone": "Europe/Berlin", "overlap": "skip"}

    for _ in range(2):
        schedules.start_worker(queue="mail", **daily)
    (first,) = schedules.defined
    spec = first["spec"]
    assert first == {**daily, "spec": spec}
    assert spec["kind"] == "python"
    assert spec["queue"] == "mail"
    assert spec["args"]["function"] == "report"

    schedules.start_worker(queue="mail", every_ms=datetime.timedelta(minutes=5))
    assert [schedule.get("every_ms") for schedule in schedules.defined] == [None, 300_000]


def test_schedule_at_level_11_is_defined_without_hash(mock: Mock) -> None:
    schedules = Schedules(mock, level=11)
    schedules.start_worker(cron="@daily")
    assert [schedule["spec"]["args"] for schedule in schedules.defined] == [{"function": "report", "args": [], "kwargs": {}}]


def test_rejected_schedule_is_not_retried(mock: Mock) -> None:
    schedules = Schedules(mock)
    mock.answers = [(200, {"feature_level": 11}), refusal("forbidden", 403)]
    schedules.start_worker(cron="@daily")
    assert not schedules.defined


def test_forbidden_schedules_share_one_warning(mock: Mock, caplog: pytest.LogCaptureFixture) -> None:
    mock.answers = [refusal("forbidden", 403)] * 2
    client = raftq.Client(mock.address)
    for name in ("report", "cleanup"):
        client.task(name, cron="@daily")(lambda: None)

    sync_schedules(client, client.functions.schedules, lambda _: True)

    (record,) = caplog.records
    assert record.levelname == "WARNING"
    assert "report, cleanup" in record.getMessage()
    assert "this is expected if" in record.getMessage()


def test_periodic_function_with_required_arguments_is_rejected() -> None:
    with pytest.raises(TypeError, match="missing a required argument"):
        raftq.Client().task(cron="@daily")(lambda number: number)


def test_periodic_function_runs(run: Run, tmp_path: pathlib.Path, queue: str) -> None:
    (tmp_path / "periodic.py").write_text(MODULE.format(queue=queue))
    run("-m", "raftq", "worker", "periodic", "--slots", "1")
    deadline = time.monotonic() + 30
    while not (tmp_path / "ticks").exists() or (tmp_path / "ticks").read_text() < "tick tick ":
        assert time.monotonic() < deadline
        time.sleep(0.05)

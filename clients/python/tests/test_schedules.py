"""Periodic functions."""

from __future__ import annotations

import datetime
import os
import pathlib
import subprocess
import sys
import time
from typing import Any, cast

import pytest
from conftest import PACKAGE, Run, eventually
from local_cluster import Cluster, binary

import raftq
from raftq.functions.schedules import sync_schedules
from raftq.testing import Node

MODULE = """
import pathlib, raftq
client = raftq.Client()

@client.task(queue={queue!r}, every_ms=1000)
def tick():
    pathlib.Path("ticks").open("a").write("tick ")
"""


def test_starting_worker_updates_schedule(node: Node) -> None:
    for timing in ({"cron": "30 2 * * *"}, {"every_ms": datetime.timedelta(minutes=5)}):
        client = node.client()
        client.task("report", queue="mail", **cast("Any", timing))(lambda: None)
        sync_schedules(client, client.functions.schedules)

    schedule = client.request("GET", "/v1/schedules/report")
    assert schedule["every_ms"] == 300_000
    assert schedule["spec"]["queue"] == "mail"
    assert schedule["spec"]["ops"][0]["kind"] == "python:report"


@pytest.mark.parametrize(("options", "is_deployed"), [({}, False), ({"kind": "purge"}, True)])
def test_run_of_undeclared_schedule_waits_until_a_deploy_removes_it(options: dict[str, Any], is_deployed: bool) -> None:
    old, new = raftq.Client("127.0.0.1:1"), raftq.Client("127.0.0.1:1")
    old.task("purge", cron="@yearly", **options)(lambda: "purged")
    purge = new.task("purge", **options)(lambda: "purged")

    with Node(binary()) as node:
        admin = node.client()
        sync_schedules(admin, old.functions.schedules)
        if is_deployed:
            admin.request("PUT", "/v1/applications/shop", {"schedules": old.functions.schedules})

        with node.worker(new):
            run = admin.job(admin.request("POST", "/v1/schedules/purge/run")["id"])
            assert purge.delay().get(60) == "purged"
            node.wait_until_idle()
            assert run.refresh().status == "delayed"
            assert "no longer declares its schedule" in str(run.why())
            assert [schedule["name"] for schedule in admin.schedules()] == ["purge"]

            assert new.deploy("shop", prune=True) == [("schedule", "purge", "remove")]
            assert (run.refresh().status, admin.schedules()) == ("canceled", [])

            # A schedule that the program itself sets is not the decorator's, although it has the same name.
            admin.set_schedule("purge", purge.spec(), cron="@yearly")
            assert new.deploy("shop", prune=True) == []
            assert admin.job(admin.request("POST", "/v1/schedules/purge/run")["id"]).wait(60).result == "purged"


def test_worker_exits_if_another_queue_has_its_schedule(
    run: Run, client: raftq.Client, tmp_path: pathlib.Path, queue: str
) -> None:
    client.set_schedule("rival:tick", {"queue": "other", "body": "x"}, cron="@yearly")
    (tmp_path / "rival.py").write_text(MODULE.format(queue=queue))

    worker = run("-m", "raftq", "worker", "rival", "--slots", "1")

    assert "cannot create the schedule for rival:tick" in worker.communicate(timeout=60)[1]
    assert worker.returncode == 2
    assert client.request("GET", "/v1/schedules/rival:tick")["spec"]["queue"] == "other"


def test_prune_leaves_schedule_and_runs_of_another_queue(node: Node) -> None:
    staging, production = node.client(), node.client()
    staging.task("purge", queue="staging", cron="@yearly")(lambda: None)
    production.task("purge", queue="production")(lambda: None)
    sync_schedules(staging, staging.functions.schedules)
    run = staging.run_schedule("purge")
    assert production.deploy("shop", prune=True) == []

    staging.remove_schedule("purge")
    periodic = node.client()
    periodic.task("purge", queue="production", cron="@yearly")(lambda: None)
    periodic.deploy("shop")
    assert production.deploy("shop", prune=True) == [("schedule", "purge", "remove")]
    assert run.refresh().status == "queued"


def test_worker_that_may_not_create_its_schedule_starts_only_after_a_deploy(tmp_path: pathlib.Path) -> None:
    (tmp_path / "periodic.py").write_text(MODULE.format(queue="ticks"))
    command = [sys.executable, "-m", "raftq", "worker", "periodic", "--slots", "1", "--ready-file", "ready"]

    with Cluster(tmp_path / "cluster", 1) as cluster:
        cluster.require_tokens()

        def options(user: str, roles: str, queue: str = "ticks") -> dict[str, Any]:
            variables = {"RAFTQ_SERVER": cluster.servers, "RAFTQ_TOKEN": cluster.create_token(user, roles, "--queue", queue)}
            return {"cwd": tmp_path, "env": {**os.environ, **variables, "PYTHONPATH": str(PACKAGE / "src")}}

        as_worker = options("worker", "work,submit")
        early = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False, **as_worker)
        assert early.returncode == 2
        assert "cannot create the missing schedule for periodic:tick" in early.stderr

        subprocess.run([*command[:3], "deploy", "periodic", "--app", "shop"], check=True, **options("deploy", "operate"))
        for queue, settings in (("ticks", as_worker), ("mail", options("mailer", "work,submit", "mail"))):
            with subprocess.Popen([*command, "--queue", queue], **settings) as worker:
                try:
                    eventually((tmp_path / "ready").exists)
                finally:
                    worker.terminate()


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

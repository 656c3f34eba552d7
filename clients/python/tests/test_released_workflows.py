"""The workflows, unique calls and schedules that released clients have stored continue with today's client and node.

`scripts/dev/release_recording/clients.py` has recorded them.
"""

from __future__ import annotations

import json
import pathlib
import subprocess
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import pytest
from conftest import PACKAGE, eventually, until
from local_cluster import Cluster, clean_environment
from released_clients import RELEASES, stored_node
from test_step_outcomes import divergence_of

import raftq
from raftq.testing import check_replays

#: The fixture of this release has the workflows that a worker of 0.15.0 has left waiting, or half compensated.
COMPENSATING_FIXTURE = "71a590e"


@contextmanager
def run_shop(node: Cluster, *arguments: str) -> Iterator[subprocess.Popen[str]]:
    """Runs Python in the directory of the fixture's application, `shop.py`."""
    variables = {"RAFTQ_SERVER": node.servers, "PYTHONPATH": str(PACKAGE / "src"), "SHOP_LEDGER": "ledger"}
    environment = {**clean_environment(), **variables}
    with subprocess.Popen(
        [sys.executable, *arguments], cwd=node.directory, env=environment, stdout=subprocess.PIPE, text=True
    ) as process:
        try:
            yield process
        finally:
            process.terminate()


@contextmanager
def serving(client: raftq.Client) -> Iterator[None]:
    worker = client.worker(client.functions.queues, client.functions.kinds, 4)
    thread = threading.Thread(target=worker.run, args=(client.functions.run_in_thread,), daemon=True)
    with worker:
        thread.start()
        try:
            yield
        finally:
            worker.stop()
            thread.join()


@pytest.mark.parametrize("release", RELEASES)
def test_unchanged_application_finds_its_keys_and_schedules_and_resumes_its_workflows(
    release: str, tmp_path: pathlib.Path
) -> None:
    with stored_node(release, tmp_path) as (node, answers), raftq.Client(node.servers) as client:
        shop = answers["shop"]
        script = "import json, shop; print(json.dumps([shop.call_unique_functions(), shop.reindex.delay('home').id]))"
        with run_shop(node, "-c", script) as caller:
            calls, debounced = json.loads(caller.communicate()[0])
        assert calls == shop["calls"]
        assert debounced == shop["debounced"]["home"]

        approved, canceled = shop["orders"]["approved"], shop["orders"]["canceled"]
        client.job(approved["waiter"]).send_signal("approval")
        client.job(canceled["job"]).cancel()
        with run_shop(node, "-m", "raftq", "worker", "shop", "--threads", "--queue", "orders,periodic"):
            client.job(approved["job"]).wait(60)
            # The second job of the family is the continuation.
            until(client.job(canceled["family"][1]), status="canceled")
            assert sorted(client.job(run).wait(60).result for run in shop["runs"].values()) == ["report", "sweep"]

        schedules = node.request("GET", "/v1/schedules")["schedules"]
        assert [(now["name"], now["next_at"]) for now in schedules] == [
            (then["name"], then["next_at"]) for then in answers["schedules"]
        ]

    # The child `book` has succeeded, and the first job has continued, so both have dropped their undos.
    ledger = (tmp_path / "ledger").read_text().splitlines()
    assert sorted(ledger, key=lambda line: line[0]) == ["1 ship", "2 undo pack", "2 undo charge"]


@pytest.fixture
def trips(tmp_path: pathlib.Path) -> Iterator[list[raftq.Job]]:
    """Three waiting jobs, and two whose compensations are open."""
    with stored_node(COMPENSATING_FIXTURE, tmp_path) as (node, answers), raftq.Client(node.servers) as client:
        yield [client.job(job) for job in answers["compensating"]]


def test_rewritten_code_resumes_undoes_or_stops_repairably(trips: list[raftq.Job]) -> None:
    approved, canceled, canceled_early, finished, accepted = trips
    client = approved.client
    effects: dict[int, list[Any]] = {job.id: [] for job in (approved, canceled, canceled_early, finished, accepted)}
    keeps_old_steps: set[int] = set()

    def effect(item: str, result: str | None = None) -> None:
        effects[raftq.current_task().id].append([item, result])

    @client.task("trip", queue="trips")
    def trip() -> None:
        task = raftq.current_task()
        try:
            for item in ("flight", "hotel"):
                task.step(f"book-{item}", effect, item, undo=None if task.id in keeps_old_steps else effect)
            task.wait_for("approval")
        except raftq.StepFailed:
            if task.id in keeps_old_steps:
                task.step("unbook-hotel", effect, "hotel")
                task.wait_for("confirmation")
                task.step("unbook-flight", effect, "flight")
            raise

    assert check_replays(client, ids=[approved.id, canceled.id]) == 2
    canceled_early.cancel()
    with serving(client):
        approved.send_signal("approval").wait(60)
        for job in (canceled.cancel(), canceled_early):
            until(job, status="canceled")

        for job in (finished, accepted):
            job.send_signal("confirmation")
            eventually(lambda job=job: divergence_of(job))  # type: ignore[misc]
            assert "unbook-hotel" in divergence_of(job)["steps"]
        keeps_old_steps.add(finished.id)
        accepted.retry(accept_code=True)
        for job in (finished, accepted):
            until(job, status="canceled")

    undone = [["hotel", "HOTEL"], ["flight", "FLIGHT"]]
    assert list(effects.values()) == [[], undone, undone, [["flight", None]], undone]

"""Submissions on psycopg's connections, with a real relay."""

from __future__ import annotations

import asyncio
import pathlib
import re
import sys
from collections.abc import Iterator
from contextlib import AbstractContextManager
from datetime import timedelta
from decimal import Decimal
from subprocess import check_output
from typing import Any

import psycopg
import pytest
from conftest import HERE, PATIENCE_S, Postgres, Relay, eventually, relaying, running
from local_cluster import clean_environment

import raftq
from raftq.testing import Node


class Shop:
    """An application with its own node and database. Its worker runs, and its relay does not."""

    def __init__(self, node: Node, database: str, db: psycopg.Connection) -> None:
        self.node = node
        self.database = database
        self.db = db
        self.client = node.client()
        self.echo = self.client.task("echo")(lambda value: value)

    def relay(self) -> AbstractContextManager[Relay]:
        return relaying(self.database, {"RAFTQ_SERVER": self.node.address})

    def rows(self) -> list[Any]:
        return self.db.execute("SELECT id::text, error FROM raftq_outbox ORDER BY position").fetchall()

    def problems(self) -> set[str]:
        codes = {problem["code"] for problem in self.client.request("GET", "/v1/health")["problems"]}
        return codes & {"relay_stopped", "relay_behind", "outbox_rejected"}

    def backdate(self, age: timedelta) -> None:
        self.db.execute("UPDATE raftq_outbox SET created_at = created_at - %s", [age])


@pytest.fixture
def shop(postgres: Postgres) -> Iterator[Shop]:
    database = postgres.new_database()
    with Node() as node, psycopg.connect(database, autocommit=True) as db:
        shop = Shop(node, database, db)
        with node.worker(shop.client):
            yield shop


def test_handle_gives_the_job_of_a_committed_row_only(shop: Shop) -> None:
    with shop.relay():
        with shop.db.transaction(force_rollback=True):
            dropped = shop.echo.delay_in(shop.db, "dropped")
        with shop.db.transaction(), shop.db.cursor() as cursor:
            cursor.execute("VALUES (1.5), (2.5)")
            entries = [shop.echo.delay_in(cursor, price) for (price,) in cursor]
            command = shop.client.submit_in(shop.db, body=b"\0\xff", queue="idle")
            with pytest.raises(TimeoutError, match="has committed"):
                entries[0].get(0)

        assert [shop.client.outbox_entry(entry.id).get(PATIENCE_S) for entry in entries] == [Decimal("1.5"), Decimal("2.5")]
        assert command.job(PATIENCE_S).refresh().fields["ops"][0]["body"] == {"base64": "AP8="}
        with pytest.raises(TimeoutError):
            dropped.job(0)
        assert shop.client.count() == 3


def test_asynchronous_connection_works_with_both_clients(shop: Shop) -> None:
    async def submit() -> list[Any]:
        async with await psycopg.AsyncConnection.connect(shop.database) as db, raftq.aio.Client(shop.node.address) as client:
            with pytest.raises(TypeError, match="adelay_in"):
                shop.echo.delay_in(db, 0)
            first = await shop.echo.using(remove=True).adelay_in(db.cursor(), 1)
            second = await client.submit_in(db, **shop.echo.spec(2))
            await db.commit()
            return [await first.aget(PATIENCE_S), await client.outbox_entry(second.id).get(PATIENCE_S)]

    with shop.relay():
        assert asyncio.run(submit()) == [1, 2]


def test_call_without_the_table_names_the_relay(postgres: Postgres) -> None:
    with psycopg.connect(postgres.new_database(has_outbox=False)) as db, pytest.raises(raftq.Error, match="start `raftq relay`"):
        raftq.Client().submit_in(db, body="")


def test_keys_deadlines_and_tenants_keep_their_meaning(shop: Shop) -> None:
    idle = shop.echo.using(queue="idle")
    with shop.db.transaction():
        unique = [idle.using(unique_call=True).delay_in(shop.db, "same") for _ in range(5)]
        debounced = [idle.using(unique="doc", debounce_ms=timedelta(hours=1)).delay_in(shop.db, edit) for edit in range(5)]
        expired = shop.echo.using(expire_ms=timedelta(minutes=5)).delay_in(shop.db, "late")
        due = shop.echo.using(delay_ms=timedelta(minutes=5)).delay_in(shop.db, "due")
        current = {}
        shop.client.before_submit(lambda spec: spec.update(current))
        for current["tenant"] in ("acme", "globex"):
            idle.delay_in(shop.db, None)
    shop.backdate(timedelta(minutes=10))

    with shop.relay():
        assert due.get(PATIENCE_S) == "due"
        with pytest.raises(raftq.JobFailed, match="expired"):
            expired.get(PATIENCE_S)
        eventually(lambda: not shop.rows())

    assert len({entry.job(0) for entry in unique}) == 1
    (job,) = {entry.job(0) for entry in debounced}
    assert job.refresh().fields["ops"][0]["args"]["args"] == [4]
    assert [job.refresh().fields["tenant"] for job in shop.client.jobs(queue="idle")][2:] == ["acme", "globex"]


def test_backlog_above_the_request_limit_arrives_in_order(shop: Shop) -> None:
    with shop.db.transaction():
        for number in range(700):
            shop.client.submit_in(shop.db, queue="idle", name=str(number), body="x" * 50_000)
    with shop.relay():
        eventually(lambda: not shop.rows())
    assert [job.fields["name"] for job in shop.client.jobs(fields="id,name")] == [str(number) for number in range(700)]


def test_rejected_row_blocks_no_other_and_can_be_submitted_again(shop: Shop) -> None:
    with shop.db.transaction():
        rejected = shop.echo.using(limits=["smtp"]).delay_in(shop.db, "limited")
        shop.db.execute("""INSERT INTO raftq_outbox (spec) VALUES ('{"colour": 1}'), ('7')""")
        later = shop.echo.delay_in(shop.db, "later")

    with shop.relay():
        assert later.get(PATIENCE_S) == "later"
        with pytest.raises(raftq.Invalid, match="smtp"):
            rejected.get(PATIENCE_S)
        eventually(lambda: [bool(error) for _, error in shop.rows()] == [True] * 3)
        assert "smtp" in dict(shop.rows())[rejected.id]
        eventually(lambda: shop.problems() == {"outbox_rejected"})

        shop.client.set_limit("smtp", max=1)
        shop.db.execute("DELETE FROM raftq_outbox WHERE id <> %s", [rejected.id])
        shop.db.execute("UPDATE raftq_outbox SET error = NULL")
        eventually(lambda: not shop.rows())
        assert rejected.get(PATIENCE_S) == "limited"

    with shop.relay():  # A new relay reports at once.
        eventually(lambda: not shop.problems())


def test_rows_wait_through_a_drain_and_health_reports_the_relay(shop: Shop) -> None:
    shop.client.request("PUT", "/v1/drain", {"drained": True})
    entry = shop.echo.delay_in(shop.db, "patient")
    shop.backdate(timedelta(hours=1))

    with shop.relay():
        eventually(lambda: shop.problems() == {"relay_behind"})
        assert shop.rows() == [(entry.id, None)]
        shop.client.request("PUT", "/v1/drain", {"drained": False})
        assert entry.get(PATIENCE_S) == "patient"
        eventually(lambda: not shop.problems())

    shop.node.advance(timedelta(minutes=2))
    eventually(lambda: shop.problems() == {"relay_stopped"})


def test_examples_of_the_guide_run(shop: Shop, tmp_path: pathlib.Path) -> None:
    page = (HERE.parent / "outbox.md").read_text()
    tasks, program, _django_settings = re.findall(r"```python\n(.*?)```", page, re.DOTALL)
    insert, rejected_rows, retry = re.findall(r"```sql\n(.*?)```", page, re.DOTALL)
    (tmp_path / "tasks.py").write_text(tasks)
    variables = {**clean_environment(), "RAFTQ_SERVER": shop.node.address, "DATABASE_URL": shop.database}
    variables.pop("DJANGO_SETTINGS_MODULE", None)
    shop.db.execute("CREATE TABLE users (name text)")

    with shop.relay(), running("-m", "raftq", "worker", "tasks", "--threads", cwd=tmp_path, env=variables):
        printed = check_output([sys.executable, "-c", program], cwd=tmp_path, env=variables, text=True, timeout=PATIENCE_S)
        assert printed.splitlines() == re.findall(r"print\(.*\)  # (.*)", program)

        ((row_id,),) = shop.db.execute(insert).fetchall()
        job = shop.client.outbox_entry(row_id).job(PATIENCE_S).refresh()
        assert job.fields["ops"][0]["args"] == {"to": "ann"}
        assert shop.db.execute(rejected_rows).fetchall() == []
        shop.db.execute(retry)

"""`raftq relay` between a real PostgreSQL and a real cluster, while each of the three fails."""

from __future__ import annotations

import collections
import itertools
import pathlib
import signal
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from datetime import timedelta

import psycopg
import pytest
from conftest import PATIENCE_S, Postgres, Relay, eventually, relaying
from local_cluster import Cluster

import raftq
from raftq.testing import Node

#: Keeps the relay from deleting rows that it has submitted. A crash at that point is what could cause a duplicate.
BLOCK_DELETIONS = """
CREATE FUNCTION wait_for_test() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM pg_advisory_xact_lock(7); RETURN OLD; END';
CREATE TRIGGER wait_for_test BEFORE DELETE ON raftq_outbox FOR EACH ROW EXECUTE FUNCTION wait_for_test();
"""
BLOCKED = "SELECT pid FROM pg_locks WHERE locktype = 'advisory' AND objid = 7 AND NOT granted"


@contextmanager
def blocking_deletions(database: str) -> Iterator[psycopg.Connection]:
    with psycopg.connect(database, autocommit=True) as db:
        db.execute("SELECT pg_advisory_lock(7)")
        yield db


def abort_deletion(db: psycopg.Connection) -> None:
    """The server would otherwise complete the statement of a client that has died."""
    db.execute(f"SELECT pg_terminate_backend(pid, 60000) FROM ({BLOCKED}) AS blocked")


def sign_up_until(is_done: threading.Event, database: str) -> None:
    """Writes each number to both tables. The table `users` thus knows the outcome of a commit that a crash has interrupted."""
    client = raftq.Client()
    numbers = itertools.count()
    while not is_done.wait(0.01):
        with suppress(psycopg.OperationalError), psycopg.connect(database, autocommit=True) as db:
            while not is_done.wait(0.01):
                number = next(numbers)
                with db.transaction(force_rollback=number % 3 == 0):
                    db.execute("INSERT INTO users VALUES (%s)", [number])
                    client.submit_in(db, name=str(number), body="")


def test_each_committed_row_becomes_one_job_while_everything_is_killed(tmp_path: pathlib.Path) -> None:
    with ExitStack() as stack:
        postgres = stack.enter_context(Postgres())
        cluster = stack.enter_context(Cluster(tmp_path))
        client = stack.enter_context(raftq.Client(cluster.servers, timeout=PATIENCE_S))
        first = stack.enter_context(relaying(postgres.url, {"RAFTQ_SERVER": cluster.servers}))
        second = stack.enter_context(Relay(postgres.url, {"RAFTQ_SERVER": cluster.servers}))
        second.wait_for("standing by")
        with psycopg.connect(postgres.url) as db:
            db.execute(f"CREATE TABLE users (number int); {BLOCK_DELETIONS}")

        is_done = threading.Event()
        writer = stack.enter_context(ThreadPoolExecutor()).submit(sign_up_until, is_done, postgres.url)
        stack.callback(is_done.set)

        def wait_for_progress() -> None:
            before = client.count()
            eventually(lambda: client.count() > before + 5)

        with blocking_deletions(postgres.url) as db:
            eventually(lambda: postgres.query(BLOCKED))
            first.kill()
            abort_deletion(db)
        first.start()
        wait_for_progress()

        # The other relay takes over, and the stopped one then continues with the rows that it had read.
        with blocking_deletions(postgres.url):
            eventually(lambda: postgres.query(BLOCKED))
            stopped = second if "relaying" in second.log else first
            stopped.process.send_signal(signal.SIGSTOP)
            postgres.kill()
        postgres.start()
        wait_for_progress()
        stopped.process.send_signal(signal.SIGCONT)

        cluster.kill(cluster.leader())
        wait_for_progress()
        cluster.start()

        with blocking_deletions(postgres.url):
            eventually(lambda: postgres.query(BLOCKED))
            postgres.kill()
            for node in cluster.addresses:
                cluster.kill(node)
            for relay in (first, second):
                assert relay.process.poll() is None
                relay.kill()
                relay.start()
        postgres.start()
        cluster.start()
        wait_for_progress()

        is_done.set()
        writer.result()
        eventually(lambda: not postgres.query("SELECT FROM raftq_outbox"))
        jobs = collections.Counter(int(job.fields["name"]) for job in client.jobs(fields="id,name"))
        assert jobs == collections.Counter(number for (number,) in postgres.query("SELECT number FROM users"))


def test_row_that_outlives_its_job_is_not_submitted_again(postgres: Postgres) -> None:
    database = postgres.new_database()
    runs: list[str] = []
    with Node() as node, node.client() as client, psycopg.connect(database, autocommit=True) as db:
        variables = {"RAFTQ_SERVER": node.address}
        record = client.task("record")(lambda name: runs.append(name))  # noqa: PLW0108
        client.request("PUT", "/v1/queues/default", {"delete_after_ms": 60_000})
        db.execute(BLOCK_DELETIONS)
        record.using(remove=True).delay_in(db, "removed")
        record.delay_in(db, "retained")

        with node.worker(client):
            with blocking_deletions(database):
                with relaying(database, variables):
                    eventually(lambda: postgres.query(BLOCKED))
                abort_deletion(db)

            node.wait_until_idle()
            node.advance(timedelta(days=400))
            eventually(lambda: client.count(archived=True) == 0)
            assert len(db.execute("SELECT FROM raftq_outbox").fetchall()) == 2

            with relaying(database, variables):
                assert record.delay_in(db, "later").get(PATIENCE_S) is None
                eventually(lambda: not db.execute("SELECT FROM raftq_outbox").fetchall())
            node.wait_until_idle()
    assert sorted(runs) == ["later", "removed", "retained"]


def test_row_outside_the_queues_of_the_relays_token_is_rejected(postgres: Postgres, tmp_path: pathlib.Path) -> None:
    database = postgres.new_database()
    with Cluster(tmp_path, 1) as cluster, psycopg.connect(database, autocommit=True) as db:
        cluster.require_tokens()
        token = cluster.create_token("shop", "submit", "--queue", "mail")
        client = raftq.Client(cluster.servers, token=token)
        outside, inside = (client.submit_in(db, queue=queue, body="") for queue in ("payroll", "mail"))

        with relaying(database, {"RAFTQ_SERVER": cluster.servers, "RAFTQ_TOKEN": token}):
            assert inside.job(PATIENCE_S).refresh().fields["submitted_by"] == "shop"
            with pytest.raises(raftq.Forbidden, match="payroll"):
                outside.job(PATIENCE_S)


def test_relay_with_tls_connects_only_with_the_right_ca() -> None:
    with Node() as node, Postgres(tls=True) as postgres, Postgres(tls=True) as other:
        variables = {"RAFTQ_SERVER": node.address}
        with Relay(f"{postgres.url}?sslmode=verify-full&sslrootcert={other.ca}", variables) as relay:
            assert relay.process.wait(PATIENCE_S) != 0
            assert "certificate" in relay.log.lower()

        url = f"{postgres.url}?sslmode=verify-full&sslrootcert={postgres.ca}"
        with relaying(url, variables), psycopg.connect(url, autocommit=True) as db:
            node.client().submit_in(db, queue="encrypted", body="").job(PATIENCE_S)


def test_relay_with_a_wrong_setup_exits_before_the_first_row(postgres: Postgres, tmp_path: pathlib.Path) -> None:
    database = postgres.new_database()
    with Cluster(tmp_path, 1) as cluster, psycopg.connect(database, autocommit=True) as db:
        cluster.require_tokens()
        variables = {"RAFTQ_SERVER": cluster.servers, "RAFTQ_TOKEN": cluster.create_token("shop", "submit")}
        db.execute("CREATE SCHEMA empty; CREATE ROLE reader LOGIN")
        db.execute("GRANT SELECT, INSERT ON raftq_outbox, raftq_outbox_identity TO reader")
        setups = [
            (f"{database}?sslmod=verify-full", variables, '"sslmod" is not supported'),
            (f"{database}?options=-csearch_path%3Dempty", variables, "the outbox is in the schema public"),
            (f"{database}?user=reader", variables, "permission denied for table raftq_outbox; apply"),
            (database, {**variables, "RAFTQ_TOKEN": cluster.create_token("guest", "read")}, "requires a token with the role"),
        ]

        with relaying(database, variables):
            for url, environment, problem in setups:
                with Relay(url, environment) as standby:
                    assert standby.process.wait(PATIENCE_S) != 0
                    assert problem in standby.log

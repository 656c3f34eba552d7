"""A PostgreSQL server, a node, and a way to run an application's processes against both."""

from __future__ import annotations

import os
import pathlib
import subprocess
import sys
import tempfile
import time
import uuid
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from importlib import import_module
from typing import Any

import django
import local_postgres
import psycopg
import pytest
from django.core.management import call_command
from django.db import connections
from local_cluster import binary, clean_environment, run_raftq

from raftq.testing import Node

HERE = pathlib.Path(__file__).parent
PATIENCE_S = 120


def eventually(probe: Callable[[], Any]) -> Any:
    """Returns the first true value of `probe`."""
    deadline = time.monotonic() + PATIENCE_S
    while not (value := probe()):
        assert time.monotonic() < deadline
        time.sleep(0.05)
    return value


def create_outbox(database: str) -> None:
    with psycopg.connect(database) as connection:
        connection.execute(run_raftq("relay", "--print-schema"))


class Postgres(local_postgres.Postgres):
    def query(self, sql: str) -> list[Any]:
        with psycopg.connect(self.url) as connection:
            return connection.execute(sql).fetchall()

    def new_database(self, *, has_outbox: bool = True) -> str:
        """Returns the URL of an empty database."""
        name = f"test_{uuid.uuid4().hex}"
        with psycopg.connect(self.url, autocommit=True) as connection:
            connection.execute(f"CREATE DATABASE {name}")
        url = self.url.removesuffix("postgres") + name
        if has_outbox:
            create_outbox(url)
        return url

    def connections(self, application: str) -> int:
        return len(self.query(f"SELECT FROM pg_stat_activity WHERE application_name = '{application}'"))

    def close_all_connections(self) -> int:
        """Closes every client connection, as a failover does, and returns their number."""
        others = "backend_type = 'client backend' AND pid <> pg_backend_pid()"
        return len(self.query(f"SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity WHERE {others}"))


@pytest.fixture(scope="session")
def postgres() -> Iterator[Postgres]:
    with Postgres() as server:
        yield server


@pytest.fixture(scope="session")
def node() -> Iterator[Node]:
    with Node() as node:
        yield node


@pytest.fixture(scope="session")
def environment(node: Node, postgres: Postgres) -> Iterator[None]:
    """Points this process and its children to the servers."""
    with pytest.MonkeyPatch.context() as patch:
        for name in [name for name in os.environ if name.startswith(("RAFTQ_", "PG")) and name != "RAFTQ_BIN"]:
            patch.delenv(name)
        for name, value in {"RAFTQ_SERVER": node.address, **postgres.variables}.items():
            patch.setenv(name, value)
        yield


@pytest.fixture(scope="module")
def tasks(environment: None) -> Iterator[Any]:
    with pytest.MonkeyPatch.context() as patch:
        patch.syspath_prepend(HERE / "shop")
        patch.setenv("DJANGO_SETTINGS_MODULE", "shop_settings")
        django.setup()
        call_command("migrate", run_syncdb=True, verbosity=0)
        yield import_module("orders.tasks")
        connections.close_all()


class Relay:
    """A `raftq relay` process, which a `with` block kills at its end."""

    def __init__(self, database: str, variables: Mapping[str, str]) -> None:
        self._command = [binary(), "relay", "--database", database]
        self._environment = {**clean_environment(), **variables}
        self._log = tempfile.NamedTemporaryFile("a+")  # noqa: SIM115  `__exit__` closes the file.
        self.start()

    def start(self) -> None:
        self._log.truncate(0)
        self.process = subprocess.Popen(self._command, env=self._environment, stderr=self._log)

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()

    @property
    def log(self) -> str:
        return pathlib.Path(self._log.name).read_text()

    def wait_for(self, text: str) -> None:
        eventually(lambda: text in self.log or self.process.poll() is not None)
        assert text in self.log

    def __enter__(self) -> Relay:  # noqa: PYI034
        return self

    def __exit__(self, *_: object) -> None:
        self.kill()
        print(self.log)
        self._log.close()


@contextmanager
def relaying(database: str, variables: Mapping[str, str]) -> Iterator[Relay]:
    with Relay(database, variables) as relay:
        relay.wait_for("relaying")
        yield relay


@contextmanager
def running(*arguments: str, cwd: pathlib.Path = HERE, **options: Any) -> Iterator[subprocess.Popen[bytes]]:
    """Runs Python for the duration of the block, and checks that the process lasted that long."""
    with subprocess.Popen([sys.executable, *arguments], cwd=cwd, **options) as process:
        try:
            yield process
            assert process.poll() is None
            process.terminate()
            process.wait(PATIENCE_S)
        finally:
            process.kill()

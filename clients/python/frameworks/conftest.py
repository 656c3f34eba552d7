"""A PostgreSQL server, a node, and a way to run an application's processes against both."""

from __future__ import annotations

import os
import pathlib
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import Any

import psycopg
import pytest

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


class Postgres:
    """A server that listens only on a Unix socket in `directory`."""

    def __init__(self, directory: str) -> None:
        self.variables = {"PGHOST": directory, "PGPORT": "5432", "PGUSER": "app", "PGDATABASE": "postgres"}

    def query(self, sql: str) -> list[Any]:
        with psycopg.connect(host=self.variables["PGHOST"], port=5432, user="app", dbname="postgres") as connection:
            return connection.execute(sql).fetchall()

    def is_ready(self) -> bool:
        with suppress(psycopg.OperationalError):
            return bool(self.query("SELECT 1"))
        return False

    def connections(self, application: str) -> int:
        return len(self.query(f"SELECT FROM pg_stat_activity WHERE application_name = '{application}'"))

    def close_all_connections(self) -> int:
        """Closes every client connection, as a failover does, and returns their number."""
        others = "backend_type = 'client backend' AND pid <> pg_backend_pid()"
        return len(self.query(f"SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity WHERE {others}"))


@pytest.fixture(scope="session")
def postgres() -> Iterator[Postgres]:
    # PostgreSQL refuses to run as root.
    user = "nobody" if os.geteuid() == 0 else None
    with tempfile.TemporaryDirectory() as directory:
        if user:
            shutil.chown(directory, user)

        create = ["initdb", "--no-sync", "--auth=trust", "--username=app", "--locale=C", "--encoding=UTF8", "data"]
        subprocess.run(create, cwd=directory, user=user, check=True)

        serve = ["postgres", "-D", "data", "-F", "-h", "", "-p", "5432", "-k", directory]
        with subprocess.Popen(serve, cwd=directory, user=user) as process:
            try:
                server = Postgres(directory)
                eventually(server.is_ready)
                yield server
            finally:
                process.send_signal(signal.SIGQUIT)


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

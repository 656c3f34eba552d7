#!/usr/bin/env python3
"""Runs a temporary PostgreSQL server on loopback, for tests and benchmarks.

As a command, it prints the server's URL as one line, and runs until its standard input is closed.
"""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Mapping
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import TypeVar

from local_cluster import TIMEOUT_S, reserve_port

HOST = "127.0.0.1"
#: PostgreSQL refuses to run as root.
SYSTEM_USER = "nobody" if os.geteuid() == 0 else None

AnyPostgres = TypeVar("AnyPostgres", bound="Postgres")


class PostgresError(OSError):
    """The server exited, or did not start in time."""


class Postgres:
    """A server with the superuser `app` and the database `postgres`. A `with` block creates and deletes it.

    `settings` overrides PostgreSQL's defaults. Only `fsync` is off, which loses no commit unless the machine itself crashes.
    With `tls`, the server accepts only encrypted connections, and `ca` verifies its certificate.
    """

    def __init__(self, *, tls: bool = False, settings: Mapping[str, str] | None = None) -> None:
        #: The directory of `postgres`, `psql` and the other programs.
        self.programs = find_programs()
        self._tls = tls
        self._settings = {"fsync": "off", "ssl": "on" if tls else "off", **(settings or {})}
        self._process: subprocess.Popen[bytes] | None = None

    def __enter__(self: AnyPostgres) -> AnyPostgres:
        with ExitStack() as stack:
            self._directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="postgres-")))
            self.port: int = stack.enter_context(reserve_port(HOST)).getsockname()[1]
            stack.callback(self._stop)
            self._create()
            self.start()
            self._cleanup = stack.pop_all()
        return self

    def __exit__(self, *_: object) -> None:
        self._cleanup.close()

    @property
    def url(self) -> str:
        return f"postgresql://app@{HOST}:{self.port}/postgres"

    @property
    def variables(self) -> dict[str, str]:
        """The equivalent of `url` in libpq's environment variables."""
        return {"PGHOST": HOST, "PGPORT": str(self.port), "PGUSER": "app", "PGDATABASE": "postgres"}

    @property
    def ca(self) -> Path:
        return self._directory / "ca.crt"

    def log(self) -> str:
        return (self._directory / "log").read_text()

    def start(self) -> None:
        """Starts the server, also after `kill`, and waits until it accepts connections."""
        command = [str(self.programs / "postgres"), "-D", "data", "-h", HOST, "-p", str(self.port), "-k", ""]
        command += [f"--{name}={value}" for name, value in self._settings.items()]
        with (self._directory / "log").open("ab") as log:
            self._process = subprocess.Popen(
                command, cwd=self._directory, user=SYSTEM_USER, stdin=subprocess.DEVNULL, stdout=log, stderr=log
            )

        deadline = time.monotonic() + TIMEOUT_S
        while subprocess.run([self.programs / "pg_isready", "--quiet", "--dbname", self.url]).returncode != 0:
            if self._process.poll() is not None or time.monotonic() > deadline:
                raise PostgresError(f"cannot start PostgreSQL: {self.log()}")
            time.sleep(0.05)

    def kill(self) -> None:
        """Ends all of the server's processes with SIGKILL, and keeps the data."""
        assert self._process is not None
        # Each child has its own process group. A stopped parent neither starts nor reaps any, so their IDs remain valid.
        self._process.send_signal(signal.SIGSTOP)
        os.waitpid(self._process.pid, os.WUNTRACED)
        for child in children_of(self._process.pid):
            kill_and_wait(child)
        self._process.kill()
        self._process.wait()

    def _stop(self) -> None:
        if self._process is not None:
            self._process.send_signal(signal.SIGQUIT)
            self._process.wait()

    def _create(self) -> None:
        if SYSTEM_USER:
            shutil.chown(self._directory, SYSTEM_USER)
        self._run(
            self.programs / "initdb", "--no-sync", "--auth=trust", "--username=app", "--locale=C", "--encoding=UTF8", "data"
        )
        if not self._tls:
            return

        create = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-noenc", "-days", "2"]
        self._run(*create, "-subj", "/CN=test CA", "-keyout", "ca.key", "-out", "ca.crt")
        create += ["-CA", "ca.crt", "-CAkey", "ca.key", "-addext", f"subjectAltName=IP:{HOST}"]
        create += ["-addext", "basicConstraints=critical,CA:FALSE"]
        self._run(*create, "-subj", "/CN=postgres", "-keyout", "data/server.key", "-out", "data/server.crt")
        (self._directory / "data/pg_hba.conf").write_text(f"hostssl all all {HOST}/32 trust\n")

    def _run(self, *command: str | Path) -> None:
        process = subprocess.run(command, cwd=self._directory, user=SYSTEM_USER, capture_output=True, text=True)
        if process.returncode != 0:
            raise PostgresError(f"cannot run {command[0]}: {process.stderr}")


def find_programs() -> Path:
    """Installs PostgreSQL if it is missing."""
    script = '. "$0"; need_postgres >&2; command -v initdb'
    initdb = subprocess.check_output(["bash", "-ec", script, Path(__file__).with_name("toolchains")], text=True)
    return Path(initdb.strip()).resolve().parent


def children_of(parent: int) -> list[int]:
    children = []
    for stat in Path("/proc").glob("[0-9]*/stat"):
        with suppress(OSError):  # An unrelated process has exited.
            if int(stat.read_bytes().rpartition(b")")[2].split()[1]) == parent:
                children.append(int(stat.parent.name))
    return children


def kill_and_wait(process: int) -> None:
    """PostgreSQL does not start while an old process still maps its shared memory."""
    os.kill(process, signal.SIGKILL)
    while Path(f"/proc/{process}/stat").read_bytes().rpartition(b")")[2].split()[0] != b"Z":
        time.sleep(0.001)


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    with Postgres() as server:
        print(server.url, flush=True)
        sys.stdin.read()

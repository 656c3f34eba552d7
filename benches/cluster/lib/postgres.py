"""Runs a temporary PostgreSQL server on loopback, with its default of syncing every commit."""

from __future__ import annotations

import contextlib
import os
import pathlib
import shutil
import signal
import subprocess
from collections.abc import Iterator

from local_cluster import free_ports

from .processes import WAIT_SECONDS, start_process, temporary_directory, wait_until

SETTINGS = {"fsync": "on", "synchronous_commit": "on", "max_connections": "500", "shared_buffers": "512MB"}


@contextlib.contextmanager
def start_postgres(programs: pathlib.Path) -> Iterator[str]:
    """Yields the server's URL without a database name. `programs` is the directory that contains `initdb`."""
    # PostgreSQL refuses to run as root.
    user = "nobody" if os.geteuid() == 0 else None
    with temporary_directory() as directory:
        if user:
            shutil.chown(directory, user)
        data, (port,) = str(directory / "data"), free_ports(1)
        create = [
            str(programs / "initdb"),
            "--no-sync",
            "--auth=trust",
            "--username=bench",
            "--locale=C",
            "--encoding=UTF8",
            data,
        ]
        subprocess.run(create, cwd=directory, user=user, stdout=subprocess.DEVNULL, timeout=WAIT_SECONDS, check=True)
        serve = [str(programs / "postgres"), "-D", data, "-h", "127.0.0.1", "-p", str(port), "-k", str(directory)]
        serve += [f"--{name}={value}" for name, value in SETTINGS.items()]
        with start_process(serve, stop_signal=signal.SIGQUIT, user=user) as server:

            def is_ready() -> bool:
                server.check_running()
                return subprocess.run([programs / "pg_isready", "-q", "-h", "127.0.0.1", "-p", str(port)]).returncode == 0

            wait_until("PostgreSQL accepts connections", is_ready, interval=0.1)
            yield f"postgresql://bench@127.0.0.1:{port}"

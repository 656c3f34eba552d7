"""Restarts a worker when a Python file changes, for development."""

from __future__ import annotations

import logging
import os
import signal
import subprocess
import sys
import time
from contextlib import suppress
from typing import NoReturn

log = logging.getLogger("raftq")

POLL_INTERVAL_S = 0.5


def run(command: list[str]) -> int:
    """Runs the worker until it exits cleanly. A worker that fails to start is retried after the next change."""
    for number in (signal.SIGTERM, signal.SIGINT):
        signal.signal(number, _end)
    while True:
        before = files()
        with subprocess.Popen(command) as worker:
            try:
                while not (changed := before ^ files()):
                    if worker.poll() == 0:
                        return 0
                    time.sleep(POLL_INTERVAL_S)
            finally:
                worker.terminate()
        log.info("%s has changed, so the worker is restarting", min(changed)[0])


def files() -> set[tuple[str, int]]:
    """Returns the Python files below the working directory and their mtimes, skipping hidden and virtualenv paths."""
    found = set()
    for directory, below, names in os.walk("."):
        if "pyvenv.cfg" in names:
            below.clear()
            continue
        below[:] = [name for name in below if not name.startswith((".", "__"))]
        for name in names:
            if name.endswith(".py"):
                path = os.path.join(directory, name)
                with suppress(OSError):  # An editor may be replacing the file.
                    found.add((os.path.relpath(path), os.stat(path).st_mtime_ns))
    return found


def _end(number: int, _: object) -> NoReturn:
    sys.exit(0 if number == signal.SIGTERM else 130)

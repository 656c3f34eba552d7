"""Starts a worker anew whenever a Python file has changed, for development."""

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
    """Ends with the worker. One that can't start, because the code has a fault, is started again after the next change."""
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
        log.info("%s has changed, so the worker starts anew", min(changed)[0])


def files() -> set[tuple[str, int]]:
    """The Python files below this directory, but for virtual environments and hidden ones, and when each was written."""
    found = set()
    for directory, below, names in os.walk("."):
        if "pyvenv.cfg" in names:
            below.clear()
            continue
        below[:] = [name for name in below if not name.startswith((".", "__"))]
        for name in names:
            if name.endswith(".py"):
                path = os.path.join(directory, name)
                with suppress(OSError):  # An editor may be replacing it.
                    found.add((os.path.relpath(path), os.stat(path).st_mtime_ns))
    return found


def _end(number: int, _: object) -> NoReturn:
    sys.exit(0 if number == signal.SIGTERM else 130)

"""Restarts a worker when a Python file changes, for development."""

from __future__ import annotations

import logging
import os
import signal
import subprocess
import sys
import time
from contextlib import nullcontext, suppress
from typing import NoReturn

log = logging.getLogger("raftq")

POLL_INTERVAL_S = 0.5
EXIT_CODES: dict[int, int] = {signal.SIGTERM: 0, signal.SIGINT: 130}


def run(command: list[str], companion: list[str] | None = None) -> int:
    """Runs the worker until it exits cleanly. A worker that fails to start is retried after the next change.

    The command `companion` runs next to each new worker.
    """
    received: list[int] = []

    # An exception inside `subprocess` could orphan the worker or leave a lock held, so only a second signal raises one.
    def receive(number: int, frame: object) -> None:
        if received:
            _end(number, frame)
        received.append(number)

    for number in EXIT_CODES:
        signal.signal(number, receive)

    while True:
        old_files = files()
        with (
            subprocess.Popen(command) as worker,
            subprocess.Popen(companion) if companion else nullcontext() as companion_process,
        ):
            try:
                while not (changed := old_files ^ files()) and not received and worker.poll() != 0:
                    time.sleep(POLL_INTERVAL_S)
            finally:
                worker.terminate()
                if companion_process is not None:
                    companion_process.kill()

        if received:
            return EXIT_CODES[received[0]]
        if not changed:
            return 0
        log.info("%s has changed, so the worker is restarting", min(changed)[0])


def files() -> set[tuple[str, int]]:
    """Returns the Python files below the working directory and their mtimes, skipping hidden and virtualenv paths."""
    versions = set()
    for directory, subdirectories, names in os.walk("."):
        if "pyvenv.cfg" in names:
            subdirectories.clear()
            continue

        subdirectories[:] = [name for name in subdirectories if not name.startswith((".", "__"))]
        for name in names:
            if name.endswith(".py"):
                path = os.path.join(directory, name)
                with suppress(OSError):  # An editor may be replacing the file.
                    versions.add((os.path.relpath(path), os.stat(path).st_mtime_ns))
    return versions


def _end(number: int, _: object) -> NoReturn:
    sys.exit(EXIT_CODES[number])

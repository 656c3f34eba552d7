"""Ends what functions in threads have started, once their worker has ended.

Python can't end a thread, so a program that a function waits for outlives the worker, beside the next run of its job. It has the
environment of the worker, and is known by a variable there, also if it runs in the background.

A worker starts this file as a process of its own. It imports nothing of the package: it starts at once, and takes little memory.
"""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import time
import uuid
from collections.abc import Iterator
from contextlib import suppress

VARIABLE = "RAFTQ_STARTED_BY"

POLL_INTERVAL_S = 0.1
PAUSE_S = 0.005
# A process in the middle of a system call may take its time.
KILL_S = 5.0


def reexec_with_marker(arguments: list[str]) -> None:
    """Begins `raftq-python` anew with the variable, if it hasn't one of its own: a forked process shows what was there first."""
    if not current_marker().startswith(f"{os.getpid()}-"):
        environment = {**os.environ, VARIABLE: f"{os.getpid()}-{uuid.uuid4().hex}"}
        os.execve(sys.executable, [sys.executable, "-m", "raftq", *arguments], environment)  # noqa: S606  No shell is needed.


def current_marker() -> str:
    """The value of the variable here. Empty if there is none."""
    return os.environ.get(VARIABLE, "")


def watch() -> None:
    """Starts the process that waits for the end of this one, however that comes."""
    environment = {name: value for name, value in os.environ.items() if name != VARIABLE}
    command = [sys.executable, "-I", "-S", __file__, str(os.getpid()), current_marker()]
    _processes.append(subprocess.Popen(command, env=environment, stdin=subprocess.DEVNULL, start_new_session=True))


#: A process that is forgotten while it runs is a warning of Python.
_processes: list[subprocess.Popen[bytes]] = []


def kill_marked(value: str) -> None:
    """Ends the processes that have this value."""
    end = time.monotonic() + KILL_S
    while value and time.monotonic() < end and (left := list(_marked(value))):
        for one in left:
            with suppress(ProcessLookupError, PermissionError):
                os.kill(one, signal.SIGKILL)
        time.sleep(PAUSE_S)


def _marked(value: str) -> Iterator[int]:
    """The processes with this value. None where the system does not show environments as files."""
    wanted = f"{VARIABLE}={value}".encode()
    for name in os.listdir("/proc") if os.path.exists("/proc/self/environ") else ():
        with suppress(OSError):
            if name.isdecimal():
                with open(f"/proc/{name}/environ", "rb") as file:
                    if wanted in file.read().split(b"\0"):
                        yield int(name)


def main() -> None:
    """The process: `python leftovers.py PROCESS VALUE`."""
    for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP):
        signal.signal(number, signal.SIG_IGN)
    while os.getppid() == int(sys.argv[1]):
        time.sleep(POLL_INTERVAL_S)
    kill_marked(sys.argv[2])


if __name__ == "__main__":
    main()

"""Kills the processes that threaded functions started, after their worker exits.

Python can't kill a thread, so a subprocess of a function could outlive the worker and overlap with the job's next attempt.
Subprocesses inherit the worker's environment, so a marker variable identifies them, even in the background.

The worker runs this file as a separate process. The file imports nothing from the package, to start quickly and use little
memory.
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
# A process in a system call may be slow to die.
KILL_S = 5.0


def reexec_with_marker(arguments: list[str]) -> None:
    """Re-executes `raftq-python` with a new marker, unless this process already has a marker.

    Setting `os.environ` is not enough, because /proc shows the initial environment for a forked process.
    """
    if not current_marker().startswith(f"{os.getpid()}-"):
        environment = {**os.environ, VARIABLE: f"{os.getpid()}-{uuid.uuid4().hex}"}
        os.execve(sys.executable, [sys.executable, "-m", "raftq", *arguments], environment)  # noqa: S606  No shell is needed.


def current_marker() -> str:
    """Returns this process's marker, or an empty string."""
    return os.environ.get(VARIABLE, "")


def watch() -> None:
    """Starts the reaper, which waits for this process to exit for any reason."""
    environment = {name: value for name, value in os.environ.items() if name != VARIABLE}
    command = [sys.executable, "-I", "-S", __file__, str(os.getpid()), current_marker()]
    _processes.append(subprocess.Popen(command, env=environment, stdin=subprocess.DEVNULL, start_new_session=True))


#: Python warns if a running `Popen` object is garbage-collected.
_processes: list[subprocess.Popen[bytes]] = []


def kill_marked(value: str) -> None:
    """Kills the processes that have this marker."""
    deadline = time.monotonic() + KILL_S
    while value and time.monotonic() < deadline and (left := list(_marked(value))):
        for pid in left:
            with suppress(ProcessLookupError, PermissionError):
                os.kill(pid, signal.SIGKILL)
        time.sleep(PAUSE_S)


def _marked(value: str) -> Iterator[int]:
    """Yields the processes that have this marker. Yields nothing on systems without /proc."""
    marker = f"{VARIABLE}={value}".encode()
    for name in os.listdir("/proc") if os.path.exists("/proc/self/environ") else ():
        with suppress(OSError):
            if name.isdecimal():
                with open(f"/proc/{name}/environ", "rb") as file:
                    if marker in file.read().split(b"\0"):
                        yield int(name)


def main() -> None:
    """The entry point: `python orphan_reaper.py PID MARKER`."""
    for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP):
        signal.signal(number, signal.SIG_IGN)
    while os.getppid() == int(sys.argv[1]):
        time.sleep(POLL_INTERVAL_S)
    kill_marked(sys.argv[2])


if __name__ == "__main__":
    main()

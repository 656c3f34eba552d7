"""Ends functions that may no longer run, if their worker can't: it was killed, or frozen for longer than a lease.

A worker starts this file as a process of its own, and shares a table with it: the processes that run functions, and until when
each may go on. The worker itself ends functions by `end_tree` as well.

This imports nothing of the package: the process starts at once, and takes little memory.
"""

from __future__ import annotations

import mmap
import os
import select
import signal
import struct
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import suppress

#: A row of the table: the id of a process, 0 for none, and a time of `now`.
ROW = struct.Struct("qd")
POLL_INTERVAL_S = 0.1
PAUSE_S = 0.002
# A process of another user can't be ended, and must not hold up the rest.
KILL_S = 5.0


def now() -> float:
    """The clock of `clock.py`."""
    return time.clock_gettime(getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC))


def descendants(root: int) -> set[int]:
    """The processes that `root` has started, and those that these have started. Those that have ended do not count.

    `root` leads a session, by which they are found if it has ended itself.
    """
    children: dict[int, list[int]] = {}
    found: set[int] = set()
    for process, parent, session, is_dead in _processes():
        if is_dead:
            continue
        children.setdefault(parent, []).append(process)
        if session == root != process:
            found.add(process)
    new = [root, *found]
    while new:
        new = [child for process in new for child in children.get(process, ()) if child not in found]
        found.update(new)
    return found


def reap(keep: set[int]) -> None:
    """Forgets the processes that have ended and have this one as their parent, but for those in `keep`."""
    for process, parent, _, is_dead in _processes():
        if is_dead and parent == os.getpid() and process not in keep:
            with suppress(ChildProcessError):
                os.waitpid(process, os.WNOHANG)


def _processes() -> Iterator[tuple[int, int, int, bool]]:
    """Each process with its parent and session, and whether it has ended."""
    if not os.path.exists("/proc/self/stat"):
        listed = subprocess.run(["/bin/ps", "-Ao", "pid=,ppid=,stat="], capture_output=True, text=True, check=False).stdout
        for line in listed.splitlines():
            process, parent, state = line.split()[:3]
            yield int(process), int(parent), 0, state.startswith("Z")
        return
    for name in os.listdir("/proc"):
        if name.isdecimal():
            with suppress(OSError), open(f"/proc/{name}/stat", encoding="latin-1") as file:
                # The name of the program is in parentheses, and may have some itself.
                status, parent, _, session = file.read().rpartition(")")[2].split()[:4]
                yield int(name), int(parent), int(session), status in ("Z", "X")


def kill_tree(root: int) -> None:
    """Ends `root` and all that it has started.

    It stands still meanwhile, so that it starts nothing new. It adopts the processes whose parents have ended, so none escapes.
    """
    _signal(root, signal.SIGSTOP)
    end = now() + KILL_S
    while now() < end and (left := descendants(root)):
        for process in left:
            _signal(process, signal.SIGKILL)
        time.sleep(PAUSE_S)
    _signal(root, signal.SIGKILL)


def _signal(process: int, number: int) -> None:
    with suppress(ProcessLookupError, PermissionError):
        os.kill(process, number)


def main() -> None:
    """The process: `python guard.py FD`. Its standard input ends with the worker."""
    for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP):
        signal.signal(number, signal.SIG_IGN)
    with mmap.mmap(int(sys.argv[1]), 0, access=mmap.ACCESS_READ) as table:
        is_alone = False
        ended: set[int] = set()
        while not is_alone:
            is_alone = bool(select.select([0], [], [], POLL_INTERVAL_S)[0])
            for process, until in ROW.iter_unpack(table[:]):
                if process and (is_alone or until <= now()) and process not in ended:
                    kill_tree(process)
                    ended.add(process)


if __name__ == "__main__":
    main()

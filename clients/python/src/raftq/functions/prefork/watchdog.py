"""Kills functions that must no longer run when their worker has been killed, or frozen for longer than a lease.

The worker runs this file as a separate process, and shares a table of child PIDs and deadlines with that process. The worker also
calls `kill_tree` directly.

The file imports nothing from the package, to start quickly and use little memory.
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

#: A table row: a PID, or 0 for an unused row, and a deadline on the `now` clock.
ROW = struct.Struct("qd")
POLL_INTERVAL_S = 0.1
PAUSE_S = 0.002
# Bounds the wait for a process that can't be killed, such as a process of another user.
KILL_S = 5.0


def now() -> float:
    """Reads the same clock as `_transport/clock.py`."""
    return time.clock_gettime(getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC))


def descendants(root: int) -> set[int]:
    """Returns the live descendants of `root`.

    `root` is a session leader, so the session identifies its descendants even after `root` has exited.
    """
    children: dict[int, list[int]] = {}
    pids: set[int] = set()
    for process, parent, session, is_dead in _processes():
        if is_dead:
            continue
        children.setdefault(parent, []).append(process)
        if session == root != process:
            pids.add(process)

    frontier = [root, *pids]
    while frontier:
        frontier = [child for process in frontier for child in children.get(process, ()) if child not in pids]
        pids.update(frontier)
    return pids


def subtrees(roots: set[int]) -> set[int]:
    """Returns `roots` and all their live descendants."""
    if not roots:
        return set()

    parents = {process: parent for process, parent, _, is_dead in _processes() if not is_dead}
    pids = set(roots)
    while new := {process for process, parent in parents.items() if parent in pids} - pids:
        pids |= new
    return pids


def has_children() -> bool:
    """Returns whether this process has any child, running or not."""
    if not hasattr(os, "waitid"):  # macOS before Python 3.13
        return any(parent == os.getpid() for _, parent, _, _ in _processes())
    try:
        os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG | os.WNOWAIT)
    except ChildProcessError:
        return False
    return True


def has_exited(child: int) -> bool:
    """Returns whether a child has exited. The child is not reaped, so its PID can't be reused yet."""
    if not hasattr(os, "waitid"):  # macOS before Python 3.13
        return all(is_dead for process, _, _, is_dead in _processes() if process == child)
    return os.waitid(os.P_PID, child, os.WEXITED | os.WNOHANG | os.WNOWAIT) is not None


def is_running(pid: int) -> bool:
    """Returns whether any process, not necessarily a child, has this PID and has not exited."""
    return any(process == pid and not is_dead for process, _, _, is_dead in _processes())


def has_procfs() -> bool:
    """Returns whether the system describes processes in /proc, as Linux does."""
    return os.path.exists("/proc/self/stat")


def reap(keep: set[int]) -> None:
    """Reaps this process's zombie children, except for the PIDs in `keep`."""
    for process, parent, _, is_dead in _processes():
        if is_dead and parent == os.getpid() and process not in keep:
            with suppress(ChildProcessError):
                os.waitpid(process, os.WNOHANG)


def _processes() -> Iterator[tuple[int, int, int, bool]]:
    """Yields each process's PID, parent and session, and whether the process is a zombie."""
    return _read_procfs() if has_procfs() else _read_ps()


def _read_ps() -> Iterator[tuple[int, int, int, bool]]:
    with subprocess.Popen(["/bin/ps", "-Ao", "pid=,ppid=,stat="], stdout=subprocess.PIPE, text=True) as ps:
        listed = ps.communicate()[0]
    for line in listed.splitlines():
        process, parent, state = line.split()[:3]
        # `ps` lists itself as a child of this process, and would be mistaken for an orphan.
        if int(process) != ps.pid:
            yield int(process), int(parent), _session_of(int(process)), state.startswith("Z")


def _session_of(process: int) -> int:
    try:
        return os.getsid(process)
    except OSError:
        return 0


def _read_procfs() -> Iterator[tuple[int, int, int, bool]]:
    for name in os.listdir("/proc"):
        if name.isdecimal():
            with suppress(OSError), open(f"/proc/{name}/stat", encoding="latin-1") as file:
                # The command name is in parentheses, and can itself contain parentheses.
                status, parent, _, session = file.read().rpartition(")")[2].split()[:4]
                yield int(name), int(parent), int(session), status in ("Z", "X")


def kill_tree(root: int) -> None:
    """Kills `root` and all its descendants.

    `root` is suspended first, so it can't start new processes but still adopts orphans, which therefore can't escape.
    """
    _signal(root, signal.SIGSTOP)
    deadline = now() + KILL_S
    while now() < deadline and (left := descendants(root)):
        for process in left:
            _signal(process, signal.SIGKILL)
        time.sleep(PAUSE_S)
    _signal(root, signal.SIGKILL)


def _signal(process: int, number: int) -> None:
    with suppress(ProcessLookupError, PermissionError):
        os.kill(process, number)


def main() -> None:
    """The entry point: `python watchdog.py FD`. Standard input closes when the worker exits."""
    for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP):
        signal.signal(number, signal.SIG_IGN)

    with mmap.mmap(int(sys.argv[1]), 0, access=mmap.ACCESS_READ) as table:
        has_worker_exited = False
        killed_pids: set[int] = set()
        while not has_worker_exited:
            has_worker_exited = bool(select.select([0], [], [], POLL_INTERVAL_S)[0])
            for process, deadline in ROW.iter_unpack(table[:]):
                if process and (has_worker_exited or deadline <= now()) and process not in killed_pids:
                    kill_tree(process)
                    killed_pids.add(process)


if __name__ == "__main__":
    main()

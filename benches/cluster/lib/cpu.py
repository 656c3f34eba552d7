"""Reads the CPU time of processes. All times are the sum of user and system time, in seconds."""

from __future__ import annotations

import collections
import contextlib
import ctypes
import os
import pathlib
import time
from dataclasses import dataclass

TICKS_PER_SECOND = os.sysconf("SC_CLK_TCK")


@dataclass
class ProcessStat:
    parent: int
    own_seconds: float
    reaped_children_seconds: float


def read_stat(pid: int) -> ProcessStat:
    # The command name can contain spaces and parentheses, so the fields are counted from its end.
    fields = pathlib.Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    user, system, children_user, children_system = (int(field) / TICKS_PER_SECOND for field in fields[11:15])
    return ProcessStat(int(fields[1]), user + system, children_user + children_system)


def read_cpu_clock(pid: int) -> float:
    """Reads the CPU clock of a process, for operations that are too short for the ticks in /proc."""
    clock = ctypes.c_int()
    if error := ctypes.CDLL(None).clock_getcpuclockid(pid, ctypes.byref(clock)):
        raise OSError(error, os.strerror(error))
    return time.clock_gettime(clock.value)


def read_threads(pid: int, name_prefix: str = "") -> float:
    """Adds up the CPU time of the running threads whose names start with `name_prefix`."""
    nanoseconds = 0
    for thread in pathlib.Path(f"/proc/{pid}/task").iterdir():
        # A thread can exit during the scan.
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            if (thread / "comm").read_text().startswith(name_prefix):
                nanoseconds += int((thread / "schedstat").read_text().split()[0])
    return nanoseconds / 1e9


def count_sleeps(pid: int) -> int:
    """Adds up how often the running threads have blocked."""
    sleeps = 0
    for thread in pathlib.Path(f"/proc/{pid}/task").iterdir():
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            lines = (thread / "status").read_text().splitlines()
            sleeps += next(int(line.split()[1]) for line in lines if line.startswith("voluntary_ctxt_switches:"))
    return sleeps


def read_descendants(root: int) -> list[ProcessStat]:
    children = collections.defaultdict(list)
    for pid in (int(name) for name in os.listdir("/proc") if name.isdecimal()):
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            stat = read_stat(pid)
            children[stat.parent].append((pid, stat))
    descendants = []
    pending = [root]
    while pending:
        for pid, stat in children[pending.pop()]:
            descendants.append(stat)
            pending.append(pid)
    return descendants

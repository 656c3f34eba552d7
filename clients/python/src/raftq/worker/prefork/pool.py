"""Runs each task in a process of its own.

    worker ──► one thread for all ──► processes that run functions (`child.py`)
    (leases, reports)  (`runs.py`)         ▲
                  a guard (`guard.py`) ────┘ ends them if this process can't

This process never imports what it runs. So whatever a function does to its own process, all leases are kept.
"""

from __future__ import annotations

import logging
import math
import mmap
import os
import signal
import socket
import struct
import subprocess
import sys
import tempfile
import time
from contextlib import suppress
from pathlib import Path
from typing import Any, NamedTuple

from ...functions.loader import LoadError
from .. import Worker
from ..slots import LENT_MAX
from ..task import Task
from . import watchdog
from .channel import Channel
from .execution import POLL_INTERVAL_S, Execution

log = logging.getLogger("raftq")

# A process that is no longer needed has this time to end in order.
RETIRE_S = 5.0
# It reads what it is given at once.
SEND_S = 2
# After modules could not be imported, perhaps because they are being replaced.
RESTART_S = 2.0


class ChildProcess:
    """A process that runs one function at a time, as its worker sees it."""

    def __init__(self, modules: list[str]) -> None:
        """Starts it. It imports the modules first."""
        ours, theirs = socket.socketpair()
        with theirs:
            command = [sys.executable, "-m", "raftq.worker.prefork.child", str(theirs.fileno()), *modules]
            # A session of its own: Ctrl-C is for the worker.
            self._process = subprocess.Popen(
                command, pass_fds=[theirs.fileno()], stdin=subprocess.DEVNULL, start_new_session=True
            )
        self.id = self._process.pid
        #: How many functions it has run.
        self.jobs = 0
        self._socket = ours
        # One that is frozen must not hold up the others.
        ours.setsockopt(socket.SOL_SOCKET, socket.SO_SNDTIMEO, struct.pack("ll", SEND_S, 0))
        self._channel = Channel(ours)
        self.send = self._channel.send
        self.receive = self._channel.receive
        self.arrived = self._channel.arrived

    def ready(self, worker: Worker | None) -> dict[str, Any]:
        """What its modules have, once they are imported. Raises `Wrong`, also if `worker` stops meanwhile."""
        message = None
        try:
            while message is None:
                if worker is not None and worker.stopping:
                    raise LoadError("the worker stops")
                message = self.receive(POLL_INTERVAL_S)
        except EOFError:
            raise LoadError("the modules can't be imported") from None
        verb, payload = message
        if verb != "ready":
            raise LoadError(payload)
        found: dict[str, Any] = payload
        return found

    def fileno(self) -> int:
        """Readable when it has told something, or has ended."""
        return self._socket.fileno()

    def tell(self, verb: str, task: Task) -> None:
        """Says something about the task that it runs. The signal makes it read that."""
        with suppress(OSError):
            self.send(verb, task.lease)
            os.kill(self.id, signal.SIGTERM)

    def retire(self) -> None:
        """Lets it end in order. It runs no function."""
        with suppress(OSError):
            self._socket.shutdown(socket.SHUT_RDWR)

    def wait(self, seconds: float) -> None:
        """Gives it so many seconds to end by itself. Its id stays taken."""
        end = time.monotonic() + seconds
        while os.waitid(os.P_PID, self.id, os.WEXITED | os.WNOHANG | os.WNOWAIT) is None:
            if time.monotonic() >= end:
                return
            time.sleep(0.005)

    def end(self) -> int:
        """Ends it with all that it has started. Returns its exit code, or the negative number of a signal."""
        watchdog.kill_tree(self.id)
        self._channel.close()
        return self._process.wait()

    @property
    def ram_mb(self) -> int:
        """How much memory it has. 0 where the system does not say."""
        with suppress(OSError):
            return int(Path(f"/proc/{self.id}/statm").read_text("ascii").split()[1]) * os.sysconf("SC_PAGE_SIZE") >> 20
        return 0


class Watchdog:
    """The process that ends others if this one can't."""

    def __init__(self, processes_max: int) -> None:
        with tempfile.TemporaryFile() as file:
            file.truncate(processes_max * watchdog.ROW.size)
            self._table = mmap.mmap(file.fileno(), 0)
            self._process = subprocess.Popen(
                [sys.executable, "-I", "-S", watchdog.__file__, str(file.fileno())],
                stdin=subprocess.PIPE,
                pass_fds=[file.fileno()],
                start_new_session=True,
            )
        self._free = list(range(processes_max))
        self._rows: dict[ChildProcess, int] = {}

    def enter(self, child: ChildProcess) -> None:
        """`child` may run as long as this process."""
        self._rows[child] = self._free.pop()
        self.allow(child, math.inf)

    def allow(self, child: ChildProcess, until: float) -> None:
        """It may run until then, and no longer than this process."""
        watchdog.ROW.pack_into(self._table, self._rows[child] * watchdog.ROW.size, child.id, until)

    def remove(self, child: ChildProcess) -> None:
        """It has ended."""
        row = self._rows.pop(child)
        watchdog.ROW.pack_into(self._table, row * watchdog.ROW.size, 0, 0)
        self._free.append(row)

    def close(self) -> None:
        if self._process.stdin is not None:
            self._process.stdin.close()
        self._process.wait()


class RecyclePolicy(NamedTuple):
    """When a process is replaced by a new one: after so many jobs, or above so much memory."""

    jobs: int | None = None
    ram_mb: int | None = None


class ProcessPool:
    """As many processes as there are slots. They are started once, and replaced if a function has left them unfit."""

    def __init__(self, modules: list[str], slots: int, replace: RecyclePolicy) -> None:
        """Starts the first one. Raises `Wrong`."""
        self._modules = modules
        self._policy = replace
        # While one ends, another one may begin.
        self._watchdog = Watchdog(2 * (slots + LENT_MAX))
        self.allow = self._watchdog.allow
        #: Those that wait for a task. The last one is taken first, so the same few are busy.
        self.idle: list[ChildProcess] = []
        try:
            #: What the modules have.
            self.found = self._start()
        except LoadError:
            self._watchdog.close()
            raise
        self._unopened = [None]

    def close(self) -> None:
        """Ends all processes."""
        self.retire(self.idle)
        self._watchdog.close()

    def _start(self, worker: Worker | None = None) -> dict[str, Any]:
        """Starts a process, and waits until it is ready."""
        child = ChildProcess(self._modules)
        self._watchdog.enter(child)
        try:
            found = child.ready(worker)
        except LoadError:
            self._end(child)
            raise
        self.idle.append(child)
        return found

    def open(self, worker: Worker) -> None:
        """Adds a slot once there is a process for it, so that no job waits here for the import of modules."""
        try:
            self._unopened.pop()  # The first process is there already.
        except IndexError:
            self.start_with_retry(worker)
        worker.open_slot()

    def start_with_retry(self, worker: Worker) -> None:
        """Starts one more, and repeats that until it works or `worker` stops."""
        while not worker.stopping:
            try:
                self._start(worker)
                return
            except (LoadError, OSError) as error:
                if not worker.stopping:
                    log.error("a process can't be started, and is tried again: %s", error)
                    time.sleep(RESTART_S)

    def replace(self, execution: Execution, worker: Worker) -> None:
        """Ends the process of `run`, which is over, and starts another one."""
        worker.close_slot()
        if execution.is_reusable:
            execution.report()
            self.retire([execution.child])
        else:
            if execution.has_exited:
                execution.child.wait(1)
            execution.report(self._end(execution.child))
        self.open(worker)

    def replace_idle(self, child: ChildProcess, worker: Worker) -> None:
        """Starts a process in place of one that has died or frozen between two functions. Its slot stays taken."""
        log.warning("process %s took no more jobs, and is replaced: it ended with %s", child.id, self._end(child))
        self.start_with_retry(worker)

    def limit_s(self, task: Task) -> float:
        """How long the function may run: as the call says, or else its decorator."""
        call = task.args if isinstance(task.args, dict) else {}
        limit = call.get("timeout_s", self.found["limits"].get(str(call.get("function"))))
        return limit if isinstance(limit, (int, float)) else math.inf

    def needs_recycling(self, child: ChildProcess) -> bool:
        child.jobs += 1
        jobs, ram_mb = self._policy
        return (jobs is not None and child.jobs >= jobs) or (ram_mb is not None and child.ram_mb > ram_mb)

    def retire(self, children: list[ChildProcess]) -> None:
        """Lets processes end in order that run no function."""
        for child in children:
            child.retire()
        end = time.monotonic() + RETIRE_S
        for child in children:
            child.wait(end - time.monotonic())
            self._end(child)

    def _end(self, child: ChildProcess) -> int:
        code = child.end()
        self._watchdog.remove(child)
        return code

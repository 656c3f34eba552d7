"""The thread that gives the tasks of a worker to processes, and looks after all functions that run there.

It waits for all processes at once. With a thread for each of them, these would wake up for each job, and wait for each other to
leave the interpreter. Whatever takes longer than a moment, such as the start or the end of a process, has a thread of its own.
"""

from __future__ import annotations

import logging
import math
import select
import socket
import threading
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING

from ..._transport.clock import now
from ..slots import LENT_MAX, TOO_DEEP, attempt
from .execution import Run

if TYPE_CHECKING:
    from .. import Worker
    from ..task import Task
    from .pool import Processes

log = logging.getLogger("raftq")

# So many more processes than there are slots are kept: functions that wait for others soon do that again.
SPARE = 4


class Runs:
    """The functions that run for `worker`."""

    def __init__(self, processes: Processes, worker: Worker) -> None:
        self._processes = processes
        self._worker = worker
        #: By the number of the socket to their process.
        self._runs: dict[int, Run] = {}
        #: Tasks for which there is no process yet.
        self._waiting: deque[Task] = deque()
        #: One for each thread that starts or ends a process.
        self._aside: deque[None] = deque()
        self._lent = 0
        self._bell, self._rope = socket.socketpair()
        self._rope.setblocking(False)
        self._poll = select.poll()
        self._poll.register(self._bell, select.POLLIN)
        self._thread = threading.Thread(target=self._run, name="raftq functions", daemon=True)

    def run(self) -> None:
        """Returns when the worker has stopped and all functions have ended."""
        self._worker.ring = self._ring
        for _ in range(self._worker.slots):
            self._begin_aside(lambda: self._processes.open(self._worker))
        self._thread.start()
        try:
            self._thread.join()
        except KeyboardInterrupt:
            self._worker.stop()
            self._worker.hurry()
            self._thread.join()
            raise

    def _ring(self) -> None:
        """Wakes the thread. Any other may call this."""
        with suppress(OSError):  # It has been rung often enough, or nobody is there any more.
            self._rope.send(b"!")

    def _run(self) -> None:
        with self._bell, self._rope:
            while self._runs or self._aside or self._waiting or not self._worker.stopping:
                self._wait()
                for run in [run for run in self._runs.values() if run.is_over]:
                    self._end(run)
                self._take()

    def _wait(self) -> None:
        """Waits until something happens, and sees to it."""
        look_at = min([run.look_at for run in self._runs.values()], default=math.inf)
        for number, _ in self._poll.poll(None if look_at == math.inf else max(look_at - now(), 0) * 1000):
            if number in self._runs:
                self._runs[number].hear()
            else:
                self._bell.recv(1024)
        moment = now()
        if moment >= look_at:
            for run in self._runs.values():
                if moment >= run.look_at and not run.is_over:
                    run.look()

    def _take(self) -> None:
        """Begins with the tasks that have come."""
        idle = self._processes.idle
        for task in self._worker.take_ready():
            self._waiting.append(task)
            if len(self._waiting) > len(idle):  # Its slot is lent by a task that waits.
                self._begin_aside(lambda: self._processes.start_again(self._worker))
        while self._waiting and (idle or self._worker.stopping):
            attempt(self._begin, self._waiting.popleft())

    def _begin(self, task: Task) -> None:
        if self._worker.stopping:
            return task.release()
        limit_s = self._processes.limit_s(task)
        child = self._processes.idle.pop()
        run = self._runs[child.fileno()] = Run(task, limit_s, child, self._worker, self._processes.allow, self._lend)
        self._poll.register(child, select.POLLIN)
        return run.begin()

    def _end(self, run: Run) -> None:
        child = run.child
        del self._runs[child.fileno()]
        self._poll.unregister(child)
        run.close()
        if run.is_unread:
            self._waiting.appendleft(run.task)
            self._begin_aside(lambda: self._processes.replace_idle(child, self._worker))
            return
        if not run.is_fit or self._processes.is_worn(child):
            self._begin_aside(lambda: self._processes.replace(run, self._worker))
            return
        idle = self._processes.idle
        idle.append(child)
        run.report()
        if len(idle) > self._worker.slots + SPARE:  # Tasks have lent their slots, and have them back.
            spare = idle.pop(0)
            self._begin_aside(lambda: self._processes.retire([spare]))

    @contextmanager
    def _lend(self) -> Iterator[None]:
        """There is one more slot meanwhile."""
        if self._lent == LENT_MAX:
            raise RuntimeError(TOO_DEEP)
        self._lent += 1
        self._worker.open_slot()
        try:
            yield
        finally:
            self._worker.close_slot()
            self._lent -= 1

    def _begin_aside(self, work: Callable[[], None]) -> None:
        """Does it in a thread of its own."""

        def run() -> None:
            try:
                work()
            except Exception:
                log.exception("a process was not replaced")
            finally:
                self._aside.pop()
                self._ring()

        self._aside.append(None)
        threading.Thread(target=run, name="raftq process", daemon=True).start()

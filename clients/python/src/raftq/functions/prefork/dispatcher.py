"""The thread that assigns a worker's tasks to child processes and supervises the running functions.

One thread polls all children, because a thread per child would wake for every job and contend for the GIL. Slow operations, such
as starting or stopping a process, run in background threads.
"""

from __future__ import annotations

import logging
import math
import select
import socket
import threading
from collections import deque
from collections.abc import Callable
from contextlib import nullcontext, suppress
from functools import partial
from typing import TYPE_CHECKING

from ..._transport.clock import now
from ...worker._main_thread import join_interruptibly
from ...worker.lender import OPEN_MAX
from ...worker.slots import run_guarded
from .execution import Execution
from .gpu_shares import GpuShare, share_of

if TYPE_CHECKING:
    from ...worker import Worker
    from ...worker.failures import Failure
    from ...worker.task import Task
    from .pool import ChildProcess, ProcessPool

log = logging.getLogger("raftq")

# The number of idle processes to retain beyond the slot count, because functions that lend their slots tend to do so again.
SPARE = 4


class Dispatcher:
    """Dispatches the tasks of `worker` to a process pool."""

    def __init__(self, processes: ProcessPool, worker: Worker) -> None:
        self._pool = processes
        self._worker = worker

        #: The running functions, by the descriptor of their child's socket.
        self._executions: dict[int, Execution] = {}
        #: No running function needs a check before this time.
        self._check_at = math.inf
        #: The tasks that are waiting for a process.
        self._waiting: deque[Task] = deque()
        #: The tasks that are waiting for a new process with their GPU share.
        self._preparing: dict[Task, GpuShare] = {}
        #: Those of them whose process is ready, or will never be because the worker is stopping.
        self._prepared: deque[tuple[Task, ChildProcess | None]] = deque()

        #: One entry for each background thread that is starting or stopping a process.
        self._background: deque[None] = deque()

        self._wake_receiver, self._wake_sender = socket.socketpair()
        self._wake_sender.setblocking(False)
        self._poll = select.poll()
        self._poll.register(self._wake_receiver, select.POLLIN)
        self._thread = threading.Thread(target=self._run, name="raftq functions", daemon=True)

    def run(self) -> None:
        """Runs until the worker has stopped and all functions have finished."""
        self._worker.ring = self._wake
        # `_take` starts a process once a task needs one.
        self._worker.waiting_runs.enable(nullcontext, self._worker.slots + OPEN_MAX)

        for _ in range(self._worker.slots):
            self._in_background(lambda: self._pool.open(self._worker))

        self._thread.start()
        try:
            join_interruptibly(self._thread)
        except KeyboardInterrupt:
            self._worker.stop()
            self._worker.hurry()
            self._thread.join()
            raise

    def _wake(self) -> None:
        """Wakes the dispatcher thread. Safe to call from any thread."""
        with suppress(OSError):  # A wakeup is already pending, or the dispatcher has exited.
            self._wake_sender.send(b"!")

    def _run(self) -> None:
        with self._wake_receiver, self._wake_sender:
            is_drained = False
            while self._executions or self._background or self._prepared or self._waiting or not is_drained:
                self._wait()
                is_drained = self._worker.is_drained  # Read before `_take`, which then sees the last task.
                self._take()
                for execution in self._executions.values() if self._worker.stopping else ():
                    execution.announce_stop()

    def _wait(self) -> None:
        """Waits for a message, wakeup or timer, and handles it."""
        timeout = max(self._check_at - now(), 0)
        for number, _ in self._poll.poll(None if timeout == math.inf else timeout * 1000):
            execution = self._executions.get(number)
            if execution is None:
                self._wake_receiver.recv(1024)
            else:
                execution.read_messages()
                self._end_if_over(execution)

        if now() >= self._check_at:
            self._check_due()

    def _check_due(self) -> None:
        current = now()
        for execution in [execution for execution in self._executions.values() if current >= execution.check_at]:
            execution.check()
            self._end_if_over(execution)
        self._check_at = min((execution.check_at for execution in self._executions.values()), default=math.inf)

    def _take(self) -> None:
        """Starts the newly claimed tasks."""
        idle = self._pool.idle
        for task in self._worker.take_ready():
            self._waiting.append(task)
            if len(self._waiting) > len(idle):  # The task uses a lent slot, which has no process yet.
                self._in_background(lambda: self._pool.start_with_retry(self._worker))

        while self._prepared:
            task, child = self._prepared.popleft()
            del self._preparing[task]
            if child is not None:
                idle.append(child)
            run_guarded(self._begin, task)
        while self._waiting and (idle or self._worker.stopping):
            run_guarded(self._begin, self._waiting.popleft())

    def _begin(self, task: Task) -> None:
        # Only a stopping worker gets here without an idle child.
        if self._worker.stopping or not self._pool.idle or task.is_canceled or task.is_lost:
            return task.requeue("unstarted")

        limit_s = self._pool.limit_s(task)
        share = share_of(task)
        child = self._pool.take_idle(share)
        if child is None:
            return self._prepare(task, share)

        task.reporting.deliver = self._forward_failure
        execution = Execution(task, limit_s, child, self._worker, self._pool.allow, self._worker.lender.new_loan)
        descriptor = child.fileno()
        self._executions[descriptor] = execution
        self._poll.register(descriptor, select.POLLIN)
        self._check_at = min(self._check_at, execution.check_at)

        execution.begin()
        return self._end_if_over(execution)

    def _forward_failure(self, failure: Failure) -> None:
        """Hands a failure that this process has detected to a process that has the application's configuration."""
        self._pool.unannounced.append(failure)
        self._in_background(self._pool.announce_failures)

    def _prepare(self, task: Task, share: GpuShare) -> None:
        """Starts a child with the share of `task`, in place of an idle child. Also replaces those that hold a part of the share.

        GPU libraries read the device list only once, and keep their memory until the process exits.
        """
        self._preparing[task] = share
        needed = [*self._preparing.values(), *(execution.child.share for execution in self._executions.values())]
        child, *others = self._pool.take_displaced(needed) or [self._pool.take_replaceable()]
        for other in others:
            self._in_background(partial(self._pool.replace_displaced, other, self._worker))

        def restart() -> None:
            self._pool.retire([child])
            self._prepared.append((task, self._pool.start_for(self._worker, share)))

        self._in_background(restart)

    def _end_if_over(self, execution: Execution) -> None:
        if not execution.is_over:
            return

        child = execution.child
        descriptor = child.fileno()
        del self._executions[descriptor]
        self._poll.unregister(descriptor)
        execution.close()

        if execution.is_unread:
            self._waiting.appendleft(execution.task)
            self._in_background(lambda: self._pool.replace_idle(child, self._worker))
            return
        if not execution.is_reusable or self._pool.needs_recycling(child):
            self._in_background(lambda: self._pool.replace(execution, self._worker))
            return

        idle = self._pool.idle
        idle.append(child)
        execution.report()
        if len(idle) > self._worker.slots + SPARE:  # Lent slots have been returned.
            spare = idle.pop(0)
            self._in_background(lambda: self._pool.retire([spare]))

    def _in_background(self, work: Callable[[], None]) -> None:
        """Runs `work` in a background thread."""

        def run() -> None:
            try:
                work()
            except Exception:
                log.exception("cannot replace a child process")
            finally:
                self._background.pop()
                self._wake()

        self._background.append(None)
        threading.Thread(target=run, name="raftq process", daemon=True).start()

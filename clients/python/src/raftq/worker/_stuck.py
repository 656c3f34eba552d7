"""Reports the handlers that were told to stop but keep their slots. Python can kill a child process, but not a thread."""

from __future__ import annotations

import logging
import math
import os
import sys
import threading
from collections.abc import Callable
from typing import TYPE_CHECKING

from .._transport.clock import now
from .stop_state import DEFAULT_GRACE_S

if TYPE_CHECKING:
    from . import Worker
    from .heartbeat import Heartbeat
    from .task import Task

log = logging.getLogger("raftq")

# How long a handler can outlast its grace period before it counts as stuck.
STUCK_AFTER_GRACE_S = 5.0
# An event loop that runs no callback for this long is blocked.
LOOP_BLOCKED_AFTER_S = 5.0
CHECK_INTERVAL_S = 0.5
# How long an exit waits for its log record, because a stuck thread can hold the lock of a log handler.
LAST_LOG_S = 2.0


class StuckMonitor:
    """Keeps the registration's `stuck_handlers` current, and ends the process after `exit_after` seconds without a slot."""

    def __init__(self, worker: Worker, heartbeat: Heartbeat, tasks: Callable[[], list[Task]], exit_after: float | None) -> None:
        if exit_after is not None and not exit_after >= 0:
            raise ValueError(f"invalid exit_when_stuck {exit_after}: expected a number of seconds, or None")

        self._worker = worker
        self._heartbeat = heartbeat
        self._unfinished_tasks = tasks
        self._exit_after = math.inf if exit_after is None else exit_after

        #: When each task that has to stop counts as stuck.
        self._deadlines: dict[Task, float] = {}
        #: Oldest first.
        self._stuck: list[Task] = []
        #: Set once the shared event loop has turned after the latest handler became stuck.
        self._loop_turned: threading.Event | None = None
        self._loop_blocked_at = math.inf
        self._exit_at = math.inf
        self._closed = threading.Event()

    def start(self) -> None:
        threading.Thread(target=self._run, name="raftq stuck handlers", daemon=True).start()

    def close(self) -> None:
        self._closed.set()

    def _run(self) -> None:
        while not self._closed.wait(CHECK_INTERVAL_S):
            running = [task for task in self._unfinished_tasks() if task.is_taken]
            added = self._update_stuck(running)
            slots = self._count_stuck_slots(running)
            report = {"slots": slots, "job": self._stuck[0].id} if slots else None
            self._heartbeat.set_metadata("stuck_handlers", report)

            for task in added:
                message = "cannot stop job %s (%s), so its slot takes no jobs until it returns; give its calls timeouts"
                _log_in_background(message, task.id, task.title)

            are_all_slots_stuck = slots == self._worker.slots
            self._exit_at = min(self._exit_at, now() + self._exit_after) if are_all_slots_stuck else math.inf
            if now() >= self._exit_at:
                self._exit()

    def _update_stuck(self, running: list[Task]) -> list[Task]:
        """Returns the tasks that have just become stuck."""
        # A shutdown has its own deadline and warning.
        stopping = [task for task in running if task.stop.cause in ("canceled", "timeout") or task.is_lost]
        self._deadlines = {task: self._deadlines.get(task) or _stuck_deadline(task) for task in stopping}

        remaining = [task for task in self._stuck if task in self._deadlines]
        added = [task for task, deadline in self._deadlines.items() if now() >= deadline and task not in remaining]
        self._stuck = remaining + added
        if added and (self._loop_turned is None or self._loop_turned.is_set()):
            self._probe_loop()
        return added

    def _probe_loop(self) -> None:
        # That module is imported only once a job has needed an event loop.
        if f"{__package__}.event_loop" in sys.modules:
            from .event_loop import probe_shared_loop  # noqa: PLC0415

            self._loop_turned = probe_shared_loop()
            self._loop_blocked_at = now() + LOOP_BLOCKED_AFTER_S

    def _count_stuck_slots(self, running: list[Task]) -> int:
        if not self._stuck:
            return 0

        is_loop_blocked = self._loop_turned is not None and not self._loop_turned.is_set() and now() >= self._loop_blocked_at
        # The other slots of a single loop hold prefetched tasks, which wait for the stuck one.
        blocks_prefetched = len(self._stuck) == len(running) and self._worker.link.has_backlog()
        if is_loop_blocked or blocks_prefetched:
            return self._worker.slots
        return min(sum(not self._worker.waiting_runs.has_lent_slot(task) for task in self._stuck), self._worker.slots)

    def _exit(self) -> None:
        _log_in_background("exiting, because stuck handlers have left the worker without a slot").join(LAST_LOG_S)
        self._heartbeat.close()
        # An ordinary exit would wait for the stuck threads, and only the main thread can start one.
        os._exit(1)


def _stuck_deadline(task: Task) -> float:
    grace_s = DEFAULT_GRACE_S if task.stop.grace_s is None else task.stop.grace_s
    return now() + grace_s + STUCK_AFTER_GRACE_S


def _log_in_background(message: str, *args: object) -> threading.Thread:
    options = {"extra": {"raftq_event": "handler_stuck"}}
    thread = threading.Thread(target=log.error, args=(message, *args), kwargs=options, name="raftq log", daemon=True)
    thread.start()
    return thread

"""Receives the leader's stop requests, which lease renewals would report only after up to 20 seconds."""

from __future__ import annotations

import logging
import math
import threading
from collections.abc import Callable, Mapping
from typing import Any

from .. import _endpoints as endpoints
from .._transport.clock import now
from .._transport.session import Session, SessionClosed
from ..errors import Error
from .offers import WAIT_MS
from .task import Task

log = logging.getLogger("raftq")

# The interval between polls that bring no news. It doubles up to the maximum while the polls fail.
PAUSE_S = 0.25
PAUSE_MAX_S = 4.0


class StopWatcher:
    """Keeps a long poll open while the worker has unfinished tasks."""

    def __init__(self, session: Session, worker: str, renew: Callable[[Task], None]) -> None:
        self._session = session
        self._worker = worker
        #: Sends a renewal, which starts the grace period in the cluster.
        self._renew = renew
        self._changed = threading.Condition()
        self._tasks: list[Task] = []
        #: The latest stop requests, by job and lease.
        self._stops: dict[tuple[int, int], Mapping[str, Any]] = {}
        self._thread = threading.Thread(target=self._run, name="raftq stops", daemon=True)

    def start(self) -> None:
        self._thread.start()

    def close(self) -> None:
        self._session.close()
        with self._changed:
            self._changed.notify()

    def watch(self, tasks: list[Task]) -> None:
        """Adds new tasks, whose stop requests may already have arrived."""
        with self._changed:
            self._tasks = self.tasks + tasks
            self._apply(tasks)
            self._changed.notify()

    @property
    def tasks(self) -> list[Task]:
        """The unfinished tasks, including those that the lease keeper has not seen yet."""
        return [task for task in self._tasks if not task.ended]

    def _apply(self, tasks: list[Task]) -> None:
        for task in tasks if self._stops else ():
            if task.stop.apply(self._stops.get((task.id, task.lease), {})):
                self._renew(task)

    def _run(self) -> None:
        version = 0
        pause = PAUSE_S
        while self._wait_for_tasks():
            sent_at = now()
            try:
                new_version, stops = self._session.call(endpoints.stops(self._worker, version, WAIT_MS), math.inf)
            except SessionClosed:
                return
            except Error as error:
                log.info("cannot watch for stop requests, retrying: %s", error)
                self._session.pause(pause)
                pause = min(2 * pause, PAUSE_MAX_S)
                continue

            if new_version == version:
                self._session.pause(sent_at + PAUSE_S - now())
            version = new_version
            pause = PAUSE_S

            with self._changed:
                old_stops, self._stops = self._stops, stops
                self._apply(
                    [task for task in self._tasks if old_stops.get((task.id, task.lease)) != stops.get((task.id, task.lease))]
                )

    def _wait_for_tasks(self) -> bool:
        """Waits until there is a reason to poll. Returns false after `close`."""
        with self._changed:
            while not self._session.is_closed:
                if self.tasks:
                    return True
                self._changed.wait()
        return False

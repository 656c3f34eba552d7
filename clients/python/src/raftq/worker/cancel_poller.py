"""Polls for cancellations, which lease renewals would report only after a third of the lease duration."""

from __future__ import annotations

import logging
import threading
from collections.abc import Callable

from .. import _endpoints as endpoints
from .._transport.session import Session, SessionClosed
from ..errors import Error, Forbidden, Unauthorized
from .task import Task

log = logging.getLogger("raftq")

# A short interval, because users expect a cancellation to take effect promptly.
PAUSE_S = 0.4


class CancelPoller:
    """Polls for a worker's canceled jobs while any task has been running for at least one interval."""

    def __init__(self, session: Session, worker: str, held: Callable[[], list[Task]]) -> None:
        self._session = session
        self._worker = worker
        self._held = held
        self._thread = threading.Thread(target=self._run, name="raftq cancels", daemon=True)

    def start(self) -> None:
        self._thread.start()

    def close(self) -> None:
        self._session.close()

    def _run(self) -> None:
        before: set[int] = set()
        while not self._session.is_closed:
            running = {task.id: task for task in self._held() if not (task.ended or task.is_canceled)}
            if before & running.keys():
                try:
                    for job in self._session.call(endpoints.canceling(self._worker), PAUSE_S):
                        if job in running:
                            running[job].is_canceled = True
                except SessionClosed:
                    return
                except (Forbidden, Unauthorized) as error:
                    log.info("cannot poll for cancellations, so only lease renewals will report them: %s", error)
                    return
                except Error:
                    pass  # The next renewal also reports the cancellation.
            before = set(running)
            self._session.pause(PAUSE_S)

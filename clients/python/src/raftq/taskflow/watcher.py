"""Notifies a board's listeners when jobs are posted or removed."""

from __future__ import annotations

import logging
import threading
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from taskflow import exceptions
from taskflow.jobs import base
from taskflow.types import notifier

from ..errors import Error, Gone
from ..events import PAUSE_S

if TYPE_CHECKING:
    from ..client import Client
    from ..events import Event, EventStream
    from .job import RaftqJob

log = logging.getLogger("raftq")

# The delay before retrying after all nodes failed to resume the stream.
RETRY_S = 1.0
ENDED = frozenset({"success", "error", "canceled", "buried"})


class EagerNotifier(notifier.Notifier):
    """A notifier that reports new listeners, so that a board follows events only when it has a listener."""

    def __init__(self, begin: Callable[[], None]) -> None:
        super().__init__()
        self._begin = begin

    def register(self, *args: Any, **kwargs: Any) -> None:
        super().register(*args, **kwargs)
        self._begin()


class BoardWatcher:
    """A thread that follows cluster events and calls the listeners.

    An event identifies a job but not its queue, so the watcher tracks the board's jobs and fetches each new job.
    """

    def __init__(self, client: Client, listed: Callable[[list[int] | None], list[RaftqJob]], notify: Callable[..., None]) -> None:
        self._client = client
        #: Lists the board's jobs, optionally restricted to some IDs.
        self._listed = listed
        self._notify = notify
        self._known: dict[int, RaftqJob] = {}
        self._events: EventStream = client.events()
        self._closed = threading.Event()
        self._known = {job.id: job for job in listed(None)}
        self._thread = threading.Thread(target=self._run, name="raftq board", daemon=True)
        self._thread.start()

    def close(self) -> None:
        self._closed.set()
        self._events.close()

    def _run(self) -> None:
        while not self._closed.is_set():
            try:
                while batch := self._events.batch():
                    self._dispatch(batch)
            except Gone:
                self._restart()
            except Error as error:
                log.warning("cannot follow events for a job board, retrying: %s", error)
                self._closed.wait(RETRY_S)

    def _dispatch(self, batch: list[Event]) -> None:
        posted = {job.id: job for job in self._fetch([event.data["job"] for event in batch if _is_posting(event)])}
        self._known.update(posted)
        for event in batch:
            job_id = event.data.get("job", 0)
            if _is_posting(event) and job_id in posted:
                self._notify(base.POSTED, {"job": posted[job_id]})
            elif event.kind == "removed" or event.data.get("status") in ENDED:
                self._remove(job_id)

    def _fetch(self, ids: list[int] | None) -> list[RaftqJob]:
        """Fetches jobs, retrying until the cluster responds, because an event is delivered only once."""
        # A listing accepts at most 1,000 IDs.
        parts = [None] if ids is None else [ids[offset : offset + 1000] for offset in range(0, len(ids), 1000)]
        jobs: list[RaftqJob] = []
        while parts and not self._closed.is_set():
            try:
                jobs += self._listed(parts[0])
                del parts[0]
            except exceptions.JobFailure as error:
                log.warning("cannot list the jobs of a job board, retrying: %s", error)
                self._closed.wait(PAUSE_S)
        return jobs

    def _restart(self) -> None:
        """Resynchronizes from a listing, after a disconnection so long that no node retains the missed events."""
        self._events = self._client.events()
        listed = {job.id: job for job in self._fetch(None)}
        for job_id in [job_id for job_id in self._known if job_id not in listed]:
            self._remove(job_id)
        for job_id, job in listed.items():
            if job_id not in self._known:
                self._known[job_id] = job
                self._notify(base.POSTED, {"job": job})

    def _remove(self, job_id: int) -> None:
        job = self._known.pop(job_id, None)
        if job is not None:
            self._notify(base.REMOVAL, {"job": job})


def _is_posting(event: Event) -> bool:
    """Returns whether the event is a submission or a retry."""
    return event.kind == "posted" or (event.data.get("was") in ENDED and event.data.get("status") not in ENDED)

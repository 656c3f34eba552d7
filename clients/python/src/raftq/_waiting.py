"""Waits for all of a client's awaited jobs over a few connections.

    callers ──► queue ──► up to four pollers, each with one request for many jobs
                  ▲                          │
                  └── the unfinished jobs ◄──┘

A request in flight can't be extended, so the last poller keeps its requests short and picks up the new waits. The pollers are
threads, which lets the blocking and asyncio clients share this code.
"""

from __future__ import annotations

import copy
import os
import threading
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import Future, InvalidStateError
from contextlib import contextmanager, suppress

from . import _endpoints as endpoints
from ._transport.clock import now
from ._transport.session import Session, SessionClosed
from ._wire.request import Fields
from .errors import OUTAGE_ERRORS, JobFailed, NotFound, Unreachable
from .job import JobWaiter, continuation_of

POLLERS_MAX = 4
# Proxies commonly limit a request line to 8 KiB, which must also hold the field names.
IDS_BYTES_MAX = 6500
# How long the last poller waits, which delays new waits. Rotating through full requests costs more, and is therefore slower.
SHORT_POLL_S = 0.1
ROTATION_S = 0.5
# The time limit of one request, and the delay before the next request during an outage.
REQUEST_S = 60.0
PAUSE_S = 0.25
#: What a caller needs who only awaits a result. The whole job includes its arguments and its output.
OUTCOME_FIELDS = ("id", "status", "kind", "outcome")
WHOLE_JOB = ("*",)

#: Returns whether the caller can do with only the `OUTCOME_FIELDS` of a job that has succeeded.
Suffices = Callable[[Fields], bool]


class SettledJob(Future[Fields]):
    """Receives the fields of a job once it has finished, has failed or is on hold."""

    def __init__(self, job_id: int) -> None:
        super().__init__()
        #: The awaited job, or its latest known continuation.
        self.job_id = job_id


class _Wait:
    """One caller's interest in one job."""

    def __init__(self, job_id: int, suffices: Suffices | None) -> None:
        #: `None` if the wait needs the whole job.
        self.suffices = suffices
        self.settled = SettledJob(job_id)
        self.poller: _Poller | None = None

    @property
    def job_id(self) -> int:
        return self.settled.job_id

    def resolve(self, outcome: Fields | Exception) -> None:
        with suppress(InvalidStateError):  # The caller has stopped waiting.
            if isinstance(outcome, Exception):
                self.settled.set_exception(outcome)
            elif continuation := continuation_of(outcome):
                self.settled.job_id = continuation
                self.suffices = None  # The caller's handle could fetch only the first job's other fields.
            elif "outcome" not in outcome or (outcome["status"] == "success" and self.suffices and self.suffices(outcome)):
                self.settled.set_result(outcome)
            else:
                self.suffices = None


class _Poller:
    """A connection, and the waits of its current request."""

    def __init__(self, session: Session) -> None:
        self.session = session
        self.waits: dict[_Wait, None] = {}
        #: How long the current request waits. 0 until the first request.
        self.seconds = 0.0
        self.sent_at = now()
        #: Whether the request has completed, so that the connection is reusable.
        self.has_response = False
        #: Held forever by the one thread that runs this poller.
        self.ownership = threading.Lock()


class SharedWaiter:
    """The waits of one client."""

    def __init__(self, new_session: Callable[[], Session]) -> None:
        self._new_session = new_session
        self._reset()

    def _reset(self) -> None:
        self._process = os.getpid()
        self._lock = threading.Lock()
        #: The waits that no request covers, in order.
        self._queue: dict[_Wait, None] = {}
        self._pollers: list[_Poller] = []
        self._idle: list[Session] = []

    @contextmanager
    def watch(self, job_ids: Iterable[int], suffices: Suffices | None = None) -> Iterator[list[SettledJob]]:
        """Yields a future for each job, which receives the whole job unless its outcome `suffices`."""
        if self._process != os.getpid():
            self._reset()

        waits = [_Wait(job_id, suffices) for job_id in job_ids]
        try:
            with self._lock:
                self._queue.update(dict.fromkeys(waits))
            self._add_poller()
            yield [wait.settled for wait in waits]
        finally:
            self._withdraw(waits)

    def close(self) -> None:
        """Closes the idle connections."""
        while self._idle and self._process == os.getpid():
            with suppress(IndexError):
                self._idle.pop().close()

    def _withdraw(self, waits: list[_Wait]) -> None:
        with self._lock:
            for wait in waits:
                self._queue.pop(wait, None)
                poller, wait.poller = wait.poller, None
                if poller is not None:
                    del poller.waits[wait]
                    if not poller.waits and not poller.has_response:
                        poller.session.close()

    def _add_poller(self) -> None:
        poller = None
        try:
            with self._lock:
                # A poller that is still starting is about to take the queued waits.
                is_starting = any(not other.seconds for other in self._pollers)
                if not self._queue or len(self._pollers) >= POLLERS_MAX or is_starting:
                    return
                poller = _Poller(self._idle.pop() if self._idle else self._new_session())
                self._pollers.append(poller)
            self._start(poller)
        except BaseException:
            # An interrupt can come before or after the thread starts, and a poller without one would block all later waits.
            if poller is not None and poller in self._pollers:
                self._start(poller)
            raise

    def _start(self, poller: _Poller) -> None:
        try:
            threading.Thread(target=self._run, args=(poller,), name="raftq waits", daemon=True).start()
        except RuntimeError:  # The interpreter is shutting down, or has too many threads.
            self._run(poller)

    def _run(self, poller: _Poller) -> None:
        if not poller.ownership.acquire(blocking=False):
            return

        while waits := self._take(poller):
            self._add_poller()
            try:
                self._poll(poller, waits)
            except SessionClosed:
                pass
            except Exception as error:  # noqa: BLE001  The callers receive the error.
                # An address that has never responded is more likely a mistake than an outage.
                if isinstance(error, OUTAGE_ERRORS) and (poller.session.has_reached_node or not isinstance(error, Unreachable)):
                    poller.session.pause(PAUSE_S)
                else:
                    for wait in waits:
                        wait.resolve(error if len(waits) == 1 else copy.copy(error))

    def _take(self, poller: _Poller) -> list[_Wait]:
        """Requeues the poller's unfinished waits, and assigns it the next waits. Retires the poller if there are none."""
        with self._lock:
            for wait in poller.waits:
                wait.poller = None
            self._queue.update(dict.fromkeys(wait for wait in poller.waits if not wait.settled.done()))
            if poller.session.is_closed:
                poller.session = self._new_session()

            others = [other for other in self._pollers if other is not poller]
            # Waits that have lasted for a whole request join a short request, which frees this poller for new waits.
            can_merge = now() >= poller.sent_at + JobWaiter.POLL_S and any(
                other.seconds == SHORT_POLL_S and len(other.waits) + len(self._queue) <= endpoints.PAGE // 2 for other in others
            )
            waits = [] if can_merge else self._next_waits()

            poller.waits = dict.fromkeys(waits)
            poller.has_response = False
            poller.sent_at = now()
            for wait in waits:
                del self._queue[wait]
                wait.poller = poller

            if not waits:
                self._pollers.remove(poller)
                self._idle.append(poller.session)
            elif self._queue:
                poller.seconds = ROTATION_S
            elif sum(other.seconds == JobWaiter.POLL_S for other in others) < POLLERS_MAX - 1:
                poller.seconds = JobWaiter.POLL_S
            else:
                poller.seconds = SHORT_POLL_S if len(waits) <= endpoints.PAGE // 2 else ROTATION_S
            return waits

    def _next_waits(self) -> list[_Wait]:
        waits: list[_Wait] = []
        size = 0
        for wait in self._queue:
            size += len(str(wait.job_id)) + 1
            if len(waits) == endpoints.PAGE or size > IDS_BYTES_MAX:
                break
            waits.append(wait)
        return waits

    def _poll(self, poller: _Poller, waits: list[_Wait]) -> None:
        ids = list(dict.fromkeys(wait.job_id for wait in waits))
        fields = OUTCOME_FIELDS if all(wait.suffices for wait in waits) else WHOLE_JOB
        page = poller.session.call(endpoints.settled(ids, fields, poller.seconds), REQUEST_S)

        poller.has_response = True
        jobs = {row["id"]: row for row in page["jobs"]}
        stuck = {job["id"]: job["message"] for job in page.get("stuck", ())}
        for wait in (wait for wait in waits if wait.job_id in stuck):
            wait.resolve(JobFailed(wait.job_id, {"status": "blocked", "fail_reason": "dependency", "stuck": stuck[wait.job_id]}))
        for wait in (wait for wait in waits if wait.job_id in jobs):
            if jobs[wait.job_id].get("missing"):
                wait.resolve(NotFound(f"there is no job {wait.job_id}", {"id": wait.job_id}))
            else:
                wait.resolve({**jobs[wait.job_id]})

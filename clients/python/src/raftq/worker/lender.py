"""Fills the slots that waiting tasks have lent.

A lent slot claims the awaited job, or one of its dependencies, by ID. A regular claim would return the oldest job instead, which
in a burst is the next task that will also wait, until the worker runs out of processes.

If there is nothing to claim for a while, for example because the awaited job runs elsewhere, the slot opens to regular claims.
"""

from __future__ import annotations

import itertools
import logging
import math
import threading
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, nullcontext
from typing import TYPE_CHECKING, Any

from .. import _endpoints as endpoints
from .._slot_loan import Lend, SlotLoan
from .._transport.clock import now
from .._transport.session import Session, SessionClosed
from ..errors import Error, NotFound
from .slots import LENT_MAX, TOO_DEEP

if TYPE_CHECKING:
    from . import Worker
    from .task import Task

log = logging.getLogger("raftq")

# The polling interval doubles between these bounds while no awaited job can be claimed.
POLL_MIN_S = 0.02
POLL_MAX_S = 1.0
# How long a lent slot stays reserved for the awaited job.
RESERVED_S = 1.0
# Slots open to regular claims only while at most this many more tasks are waiting than the worker has slots.
OPEN_MAX = 16
# The number of blocked jobs whose dependencies are examined for one slot in one pass.
LOOKUPS_MAX = 64
TIMEOUT_S = 10.0


def waiting_max(slots: int) -> int:
    """Returns how many tasks can wait at a time. The limit allows several levels of nesting in every slot."""
    return LENT_MAX + 4 * slots


class _LentSlot:
    """The state of one loan."""

    def __init__(self, loan: SlotLoan) -> None:
        self.loan = loan
        #: The last task that was claimed for this slot.
        self.task: Task | None = None
        self.reserved_until = now() + RESERVED_S
        #: Whether the slot is open to regular claims.
        self.is_open = False


class Lender:
    """A thread that claims jobs for lent slots. The thread starts with the first loan."""

    def __init__(self, worker: Worker, session: Session, queues: Sequence[str]) -> None:
        self._worker = worker
        self._session = session
        self._queues = queues
        self._slots: list[_LentSlot] = []
        self._lock = threading.Lock()
        self._changed = threading.Event()
        self._is_stopped = False
        self._thread = threading.Thread(target=self._run, name="raftq lender", daemon=True)

    def new_loan(self, prepare: Lend = nullcontext) -> SlotLoan:
        """Creates the loan for one slot. `prepare` provides whatever an extra task needs while the slot is lent."""

        @contextmanager
        def lend() -> Iterator[None]:
            with self._lend(loan), prepare():
                yield

        loan = SlotLoan(lend, self._changed.set)
        return loan

    @property
    def lent_slots(self) -> int:
        return len(self._slots)

    def stop(self) -> None:
        """Stops claiming. The request in flight continues, because its response can contain a job."""
        self._is_stopped = True
        self._changed.set()

    def abort(self) -> None:
        """Aborts the request in flight."""
        self._session.close()

    def join(self) -> None:
        """Waits for the thread to exit after `stop`."""
        with self._lock:
            has_started = self._thread.ident is not None
        if has_started:
            self._thread.join()

    @contextmanager
    def _lend(self, loan: SlotLoan) -> Iterator[None]:
        slot = _LentSlot(loan)
        with self._lock:
            if len(self._slots) >= waiting_max(self._worker.slots):
                raise RuntimeError(TOO_DEEP)
            self._slots.append(slot)
            if self._thread.ident is None:
                self._thread.start()
        self._changed.set()

        try:
            yield
        finally:
            with self._lock:
                self._slots.remove(slot)
            self._reserve(slot)

    def _run(self) -> None:
        interval = POLL_MIN_S
        while True:
            self._changed.clear()
            if self._is_stopped:
                return

            try:
                has_claimed = self._fill_slots()
            except SessionClosed:
                return
            except Exception:
                # The thread must survive, or waiting tasks could deadlock.
                log.exception("cannot claim an awaited job")
                has_claimed = False

            has_changed = self._changed.wait(interval if self._slots else None)
            interval = POLL_MIN_S if has_claimed or has_changed else min(2 * interval, POLL_MAX_S)

    def _fill_slots(self) -> bool:
        """Makes one pass over the empty slots, and returns whether any job was claimed."""
        has_claimed = False
        for slot in [slot for slot in self._slots.copy() if not _is_running(slot.task)]:
            if self._fill(slot):
                has_claimed = True
            elif now() >= slot.reserved_until:
                self._open(slot)
        return has_claimed

    def _fill(self, slot: _LentSlot) -> bool:
        try:
            for job_id in itertools.islice(self._claimable(slot.loan.awaited.copy()), LOOKUPS_MAX):
                if self._running_tasks() >= self._worker.slots:
                    # Let the regular job in this slot finish without a successor, to make space for the awaited job.
                    self._reserve(slot)
                    return False

                slot.task = self._worker.claim_by_id(self._session, job_id)
                if slot.task is not None:
                    self._reserve(slot)
                    return True
        except Error as error:
            log.info("cannot claim an awaited job by its ID: %s", error)
        return False

    def _running_tasks(self) -> int:
        """Returns the number of tasks that are working instead of waiting."""
        slots = self._slots.copy()
        # The lease keeper learns about a new task only between its requests.
        tasks = {*self._worker.held, *(slot.task for slot in slots)}
        return sum(map(_is_running, tasks)) - len(slots) - self._worker.waiting_runs.lent_slots

    def _claimable(self, awaited: Sequence[int]) -> Iterator[int]:
        """Yields the queued jobs in this worker's queues that the awaited jobs are, or depend on."""
        pending = list(awaited)
        visited = set(awaited)
        lookups = 0
        while pending:
            rows = self._list(ids=pending[: endpoints.PAGE])
            # A claim by ID ignores the worker's queues, so check the queue here.
            yield from (row["id"] for row in rows if row.get("status") == "queued" and row["queue"] in self._queues)

            blocked = [row["id"] for row in rows if row.get("status") == "blocked"][: LOOKUPS_MAX - lookups]
            lookups += len(blocked)
            pending = sorted({dependency for job_id in blocked for dependency in self._dependencies(job_id)} - visited)
            visited.update(pending)

    def _dependencies(self, job_id: int) -> list[int]:
        try:
            job = self._session.call(endpoints.job(job_id), TIMEOUT_S)
        except NotFound:
            return []

        job_ids: list[int] = []
        for target, *_ in (dependency for op in job["ops"] for dependency in op.get("depends", ())):
            if isinstance(target, int):
                job_ids.append(target)
            else:
                members = self._list(group=target.removeprefix("group:"), status=["queued", "blocked"])
                job_ids += [row["id"] for row in members if row["id"] < job_id]
        return job_ids

    def _list(self, **query: object) -> list[dict[str, Any]]:
        rows, _ = self._session.call(endpoints.page({**query, "fields": "id,status,queue"}), TIMEOUT_S)
        return rows

    def _open(self, slot: _LentSlot) -> None:
        with self._lock:
            if slot in self._slots and not slot.is_open and len(self._slots) <= self._worker.slots + OPEN_MAX:
                slot.is_open = True
                slot.reserved_until = math.inf
                self._worker.open_slot()

    def _reserve(self, slot: _LentSlot) -> None:
        with self._lock:
            if slot.is_open:
                self._worker.close_slot()
            slot.is_open = False
            slot.reserved_until = now() + RESERVED_S


def _is_running(task: Task | None) -> bool:
    return task is not None and not task.ended

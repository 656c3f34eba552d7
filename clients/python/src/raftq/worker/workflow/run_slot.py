"""Decides when a run with pending work gives up its slot, and makes the run take a slot again before it continues."""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING

from ..._transport.clock import now

if TYPE_CHECKING:
    from .state import RunState

# Branches that start together call their first steps within this time, and should not have to queue for a slot.
QUIET_S = 0.1
# The time limit keeps running while a run waits for a slot, so the wait can use only this share of it.
LIMIT_SHARE = 0.1


class RunSlot:
    """One run's use of its slot. Callers hold the run's lock."""

    def __init__(self, run: RunState) -> None:
        self._run = run
        self._link = run.task.link
        self._is_lent = False
        #: When the run stops waiting for a slot, if it is waiting for one.
        self._reclaim_until: float | None = None
        #: Whether the previous run got no slot back, and lost its pending work. That could otherwise repeat forever.
        self._must_keep = False
        with suppress(ValueError):
            self._link.displaced_jobs.remove(run.task.id)
            self._must_keep = True

    def offer(self) -> bool:
        """Offers the slot to other jobs, because all calls are waiting. Returns false if the worker cannot lend it."""
        if self._must_keep or now() < self._run.active_at + QUIET_S or (self._is_lent and self._reclaim_until is None):
            return True

        reply = self._link.slot_lender.lend(self._run.task)
        if reply == "granted":
            self._is_lent = True
            self._reclaim_until = None
        return reply in ("granted", "later")

    def take(self, *, can_wait: bool = True) -> bool:
        """Returns whether the run has a slot. If it gets none in time, the job returns to its queue for any worker."""
        run = self._run
        if not self._is_lent or self._link.slot_lender.reclaim(run.task) == "granted":
            self._is_lent = False
            self._reclaim_until = None
            return True

        if self._reclaim_until is None:
            self._reclaim_until = min(now() + run.task.stop.limit_s * LIMIT_SHARE, run.pending_work_deadline)
        if not can_wait or now() >= self._reclaim_until or run.task.is_recalled or self._link.is_stopping():
            if run.unstarted:
                self._link.displaced_jobs.append(run.task.id)
            run.hand_back()
        return False

    def on_progress(self) -> None:
        """Notes that the run has got further than the previous one."""
        self._must_keep = False

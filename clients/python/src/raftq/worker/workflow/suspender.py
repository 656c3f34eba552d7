"""Decides when a run suspends, and follows its open waits until then."""

from __future__ import annotations

import logging
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from typing import TYPE_CHECKING

from ... import _endpoints as endpoints
from ..._transport.clock import now
from ...errors import Error
from ..task import Interrupted
from .call import Call
from .methods import Suspended
from .pending_work import application_threads
from .step import Step, encode_call

if TYPE_CHECKING:
    from .state import RunState

log = logging.getLogger("raftq")

# How long a run that needs a wait stays alive, in case the wait ends soon.
LINGER_S = 1.0
# How often a waiting run checks for a stop, a backlog and the end of its pending work.
POLL_INTERVAL_S = 0.1
# A read cannot be aborted without closing its connection, so it outlives the run by up to this long.
FOLLOW_MS = 2000
PAUSE_S = 0.25


class Suspender:
    def __init__(self, run: RunState) -> None:
        self._run = run
        #: Whether another job needs this run's slot.
        self.is_contended = False
        self._is_following = False
        #: After the suspension of a handler that seemed idle, the threads that were assumed not to belong to it.
        self._other_threads: set[threading.Thread] = set()

    def consider(self, has_pending_work: Callable[[], bool], *, can_linger: bool = True) -> float:
        """Ends the run if that is due, and returns the seconds until the next check. The caller holds the run's lock."""
        run = self._run
        if not run.outbox.is_busy and (run.task.is_lost or now() >= run.task.stop.interrupt_at):
            run.end(Interrupted())
        is_blocked = not (run.is_over or run.is_busy or run.can_proceed)
        if is_blocked and run.is_catching_up:
            if now() < run.pending_work_deadline and not run.task.link.is_stopping() and has_pending_work():
                is_blocked = False
            elif run.resolve_held_calls():
                return 0

        linger_s = self._linger_s if is_blocked and can_linger else 0
        if is_blocked and linger_s <= 0:
            if run.outbox.fits_suspension:
                self._suspend(has_pending_work=has_pending_work())
            else:
                run.outbox.flush()
        self.keep_running()
        return min(linger_s, POLL_INTERVAL_S) if linger_s > 0 else POLL_INTERVAL_S

    def keep_running(self) -> None:
        """Opens the new waits, and follows the open ones."""
        run = self._run
        if run.is_over:
            return
        run.outbox.open_waits()
        if run.open_waits and not self._is_following:
            self._is_following = True
            threading.Thread(target=self._follow, name="raftq waits", daemon=True).start()

    def resume_for_late_branch(self) -> None:
        """Requeues a job that seemed idle, if a thread of a shared pool calls a step afterward. Later runs know that thread."""
        run = self._run
        with run.changed:
            if threading.current_thread() not in self._other_threads:
                return
            self._other_threads.clear()
            run.resumes = True
            if not run.outbox.has_suspension:
                return
            item = run.task.item(encode_call("suspend", [], {"resume": True, "receipt": run.receipt.fields()}))

        try:
            run.client.call(endpoints.leases([item], None))
        except Error as error:
            log.warning("cannot resume job %s for a step that was called after its suspension: %s", run.task.id, error)

    def _suspend(self, *, has_pending_work: bool) -> None:
        run = self._run
        # Waiting for pending work could outlast a stopping worker's grace period, so another worker repeats that work.
        if run.task.is_recalled or (has_pending_work and run.task.link.is_stopping()):
            run.hand_back()
            return

        run.suspend_unless(has_pending_work=has_pending_work)
        if not run.is_over:
            run.slot.offer(is_contended=self.is_contended or run.task.link.has_backlog())
        if run.is_over:
            run.note_idle()
        if run.is_over and not run.has_dropped_work:
            self._other_threads = set(application_threads()).difference(run.scope.threads)

    @property
    def _linger_s(self) -> float:
        run = self._run
        link = run.task.link
        if self.is_contended or run.task.is_recalled or link.is_stopping() or link.has_backlog():
            return 0
        if all(step.status == "abandoned" or _is_long_sleep(call, step) for call, step in run.calls.values()):
            return 0
        return run.active_at + min(LINGER_S, (run.task.stop.limit_at - run.active_at) / 2) - now()

    def _follow(self) -> None:
        run = self._run
        while True:
            with run.changed:
                self._is_following = bool(run.open_waits) and not run.is_over
                if not self._is_following:
                    return
                since = run.history.version

            try:
                with suppress(Suspended):
                    self._read_changes(since)
            except Error as error:
                log.debug("cannot follow the waits of job %s, retrying: %s", run.task.id, error)
                time.sleep(PAUSE_S)

    def _read_changes(self, since: str | None) -> None:
        run = self._run
        link = run.task.link
        yield_to = None if self.is_contended or link.has_free_slot() else link.queues
        first_page = run.client.call(
            endpoints.replay(run.task.id, run.task.lease, None, since=since, wait_ms=FOLLOW_MS, yield_to=yield_to)
        )
        pages = run.read_steps(since, first_page)

        with run.changed:
            if since == run.history.version:
                self.is_contended |= bool(first_page.get("contended"))
                run.apply(pages, since)


def _is_long_sleep(call: Call, step: Step) -> bool:
    if step.due_at is not None:
        return step.due_at - now() > LINGER_S
    if step.type != "sleep":
        return False
    # Only a sleep from an earlier run depends on this machine's wall clock.
    until = None if step.encoded else (step.record or {}).get("until")
    left_s = call.called_at + step.sleep_s - now() if until is None else until / 1000 - time.time()
    return left_s > LINGER_S

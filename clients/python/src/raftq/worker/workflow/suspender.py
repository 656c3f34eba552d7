"""Decides when a run suspends, and follows its open waits until then."""

from __future__ import annotations

import logging
import threading
import time
from contextlib import suppress
from typing import TYPE_CHECKING

from ... import _endpoints as endpoints
from ..._transport.clock import now
from ...errors import Error
from ..task import Interrupted
from .call import Call
from .divergence import skipped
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
        #: After a suspension, the threads that were assumed not to work for the handler.
        self._other_threads: set[threading.Thread] = set()

    def consider(self, *, can_wait: bool = True) -> float:
        """Ends the run if that is due, and returns the seconds until the next check. The caller holds the run's lock.

        A caller that blocks an event loop cannot wait, because that keeps the handler's other work from running.
        """
        run = self._run
        if not run.outbox.is_busy and (run.task.is_lost or now() >= run.task.stop.interrupt_at):
            run.end(Interrupted())
        is_blocked = not (run.is_over or run.is_busy or run.can_proceed)
        linger_s = self._linger_s if is_blocked and can_wait else 0
        if is_blocked and linger_s <= 0:
            if run.outbox.fits_suspension:
                self._suspend(can_wait=can_wait)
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
            if run.has_dropped_work:
                run.scope.trust_threads()
            run.resumes = True
            if not run.outbox.has_suspension:
                return
            item = run.task.item(encode_call("suspend", [], {"resume": True, "receipt": run.receipt.fields()}))

        try:
            run.client.call(endpoints.leases([item], None))
        except Error as error:
            log.warning("cannot resume job %s for a step that was called after its suspension: %s", run.task.id, error)

    def _suspend(self, *, can_wait: bool) -> None:
        run = self._run
        has_pending_work = (run.is_behind or not run.is_undoing) and run.scope.has_pending_work()
        # Waiting for pending work could outlast a stopping worker's grace period, so another worker repeats that work.
        if run.task.is_recalled or (has_pending_work and run.task.link.is_stopping()):
            run.hand_back()
            return

        can_wait &= has_pending_work
        keeps_slot = can_wait and not run.slot.offer() and (self.is_contended or run.task.link.has_backlog())
        if can_wait and now() < run.pending_work_deadline:
            return

        if run.is_behind or run.is_undoing:
            run.end(skipped(run.position.missing))
        elif not (has_pending_work and (work := run.scope.known_work())):
            run.has_dropped_work = has_pending_work
            own, *branches = run.scope.threads
            self._other_threads = set(application_threads()).difference(branches).union(run.scope.active_threads) - {own}
            run.end(Suspended())
            run.note_idle()
        elif keeps_slot or not can_wait or now() >= run.last_moment:
            cause = "another job needs its slot" if keeps_slot else "its time is up" if can_wait else "it blocks the event loop"
            hint = "move that work into a step, or use `task.race` or the timeout of the wait"
            run.fail(f"cannot suspend the workflow, although {cause}: that would drop {work}, which is outside steps; {hint}")

    @property
    def _linger_s(self) -> float:
        run = self._run
        link = run.task.link
        is_urgent = self.is_contended or run.task.is_recalled or link.is_stopping() or link.has_backlog()
        if is_urgent or run.is_behind or run.is_undoing:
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

"""The thread that renews a worker's leases and reports task outcomes.

    tasks ──► inbox ──► everything since the last request ──► POST /v1/leases ──► results
                        + renewals that are due                               └─► new tasks
                        + a claim for the freed slots

Only this thread modifies the set of leases, so no locks are needed. One request is in flight at a time, and is retried with the
same idempotency key until a response arrives. Calls that accumulate during a request form the next batch, so batches grow with
the load. An outcome has no deadline: it is sent even if the lease has run out locally, because leases don't expire in an outage.
"""

from __future__ import annotations

import contextlib
import json
import logging
import math
import threading
import time
from collections import deque
from collections.abc import Callable
from queue import Empty, SimpleQueue
from typing import Any, NamedTuple

from .. import _endpoints as endpoints
from .._transport.clock import now
from .._transport.session import Session, SessionClosed
from .._wire.request import Decode, to_json
from ..errors import ApiError, Error
from ._queues import Inbox, get_within
from .task import Fail, Task
from .workflow.rejection import outcome_of_rejection

log = logging.getLogger("raftq")

# The minimum interval between a task's updates, such as progress and log lines.
UPDATE_INTERVAL_S = 1.0
# The delay before retrying after a transient error, such as a full disk.
PAUSE_S = 1.0
# Short tasks from the same claim, called a cohort, tend to finish together and can share a request. The first outcome waits for
# one gap at a time until a gap brings no news, but only while the cohort is younger than the window.
COHORT_GAP_S = 0.001
COHORT_WINDOW_S = 0.005
ITEMS_MAX = 1000
BYTES_MAX = 8 << 20

# The log wording for each outcome, by the leading members of its lease call.
OUTCOMES = {
    b'"do":"suspend"': "was suspended",
    b'"do":"finish","outcome":"success"': "succeeded",
    b'"do":"finish","outcome":"failure"': "failed",
    b'"do":"release"': "was released",
    b"": "failed",
}

# These errors mean that the worker no longer holds the lease.
LEASE_LOST_CODES = frozenset({"stale_lease", "not_claimed", "not_found", "finished"})
# After these errors, the request may succeed later. The session retries the other transient errors. An unknown outcome means
# that a lost response was followed by another error, and resending is safe because lease calls are idempotent.
TRANSIENT_CODES = frozenset({"no_space", "unavailable", "outcome_unknown"})
#: The result of a `record` call that came too late.
LEASE_ENDED: dict[str, Any] = {"ok": False, "error": {"code": "stale_lease", "message": "the task has ended"}}


class LeaseCall(NamedTuple):
    """One item of a lease request."""

    task: Task
    item: bytes
    #: Whether the call gives up the lease.
    ends: bool = False
    #: The number of slots that the call frees.
    slots: int = 0
    #: For a `start`, receives the task once it can run.
    on_started: Callable[[list[Task]], None] | None = None
    #: For a `record`, receives the call's result.
    on_recorded: Callable[[dict[str, Any]], None] | None = None


class _Renewal(NamedTuple):
    """A request to renew a lease immediately."""

    task: Task


class _Emission(NamedTuple):
    """A request to send a task's emitted values, unless an earlier renewal has taken them."""

    task: Task


class LeaseKeeper:
    """Holds the leases of a worker's tasks until the tasks finish."""

    def __init__(
        self,
        session: Session,
        claim: Callable[[int], bytes | None],
        granted: Callable[[endpoints.Grants, float, int], None],
        decode: Decode = json.loads,
    ) -> None:
        self._session = session
        self._decode = decode
        #: Returns the claim for a number of free slots, or `None` if the worker wants no more jobs.
        self._claim = claim
        #: Receives the claimed jobs, the time at which the claim was sent, and the number of freed slots.
        self._granted = granted
        #: Contains tasks to hold or drop, calls to send, renewals or their times, and `None` to wake the thread.
        self._inbox: Inbox[Any] = Inbox()
        self._held: dict[int, Task] = {}
        self._outbox: deque[LeaseCall] = deque()
        #: The number of calls to send individually, because the batch that contained them was rejected.
        self._isolated = 0
        self._next_touch = math.inf
        #: The latest cohort's claim time, arrival time and number of unfinished tasks.
        self._claimed_at = self._cohort_at = 0.0
        self._cohort = 0
        #: The number of `record` calls in the outbox. Their tasks are waiting, and therefore can't join a cohort's request.
        self._records = 0
        #: One entry for each slot that must not be refilled when its task finishes.
        self.surplus: deque[None] = deque()
        self._closing = False
        self._thread = threading.Thread(target=self._run, name="raftq reports", daemon=True)

    def start(self) -> None:
        self._thread.start()

    def hold(self, task: Task) -> None:
        """Starts renewing the lease of `task`."""
        task.held_since = now()
        self._inbox.put(task)

    def begin(self, tasks: list[Task], on_started: Callable[[list[Task]], None]) -> None:
        """Sends `start` for the tasks, and passes on those that can run. The slots of the others are freed."""
        self._inbox.put([LeaseCall(task, task.item('"do":"start"'), on_started=on_started) for task in tasks])

    def renew(self, task: Task) -> None:
        """Renews the lease of `task` immediately."""
        self._inbox.put(_Renewal(task))

    def drop(self, task: Task) -> None:
        """Stops renewing the lease of `task`."""
        task.left = True
        self._inbox.put(task)

    def end(self, task: Task, item: bytes) -> None:
        """Reports the outcome of `task`, after its pending updates."""
        if log.isEnabledFor(logging.INFO):
            outcome = next((wording for members, wording in OUTCOMES.items() if task.begins_with(item, members)), "ended")
            log.info("job %s (%s) %s after %.3f s", task.id, task.title, outcome, now() - task.held_since)

        slots = 0 if task.is_borrowed else 1
        if slots and self.surplus:
            with contextlib.suppress(IndexError):
                self.surplus.pop()
                slots = 0

        self._inbox.put(LeaseCall(task, item, ends=True, slots=slots))

    def record(self, task: Task, item: bytes) -> dict[str, Any]:
        """Sends a `record` call with the next request, and waits for the call's result."""
        results: SimpleQueue[dict[str, Any]] = SimpleQueue()
        self.begin_record(task, item, results.put)
        while not (task.left or task.ended):
            with contextlib.suppress(Empty):
                return get_within(results, PAUSE_S)
        return LEASE_ENDED

    def begin_record(self, task: Task, item: bytes, on_recorded: Callable[[dict[str, Any]], None]) -> None:
        """Like `record`, but passes the result to a callback in this keeper's thread."""
        self._inbox.put(LeaseCall(task, item, on_recorded=on_recorded))

    def news(self, task: Task) -> None:
        """Schedules an early renewal to send the pending updates of `task`."""
        if task.has_values:
            self._inbox.put(_Emission(task))
        soon = max(now(), task.told_at + UPDATE_INTERVAL_S)
        if task.touch_at > soon and not task.gone:
            task.touch_at = soon
            self._inbox.put(soon)

    def look(self, task: Task) -> None:
        """Does nothing, because renewal responses already update the task's flags."""

    @property
    def held(self) -> list[Task]:
        """The tasks whose leases are currently held."""
        return list(self._held.copy().values())

    def close(self, end: float, timeout: float) -> tuple[list[Task], list[Task]]:
        """Waits until `end` for running tasks, then up to `timeout` seconds for the cluster to record the outcomes.

        Returns the tasks that are still running, and the tasks whose outcomes were not recorded.
        """
        while now() < end and any(not task.ended for task in self.held):
            time.sleep(0.01)
        running = [task for task in self.held if not task.ended]
        for task in running:
            self.drop(task)
        self._closing = True
        self._inbox.put(None)
        self._thread.join(timeout)
        self._session.close()
        self._thread.join()
        return running, self.held

    def _run(self) -> None:
        while self._held or self._outbox or not self._closing or self._inbox.messages:
            try:
                self._collect()
                self._send()
            except SessionClosed:
                return
            except Error as error:
                log.warning("cannot send lease calls, retrying: %s", error)
                time.sleep(PAUSE_S)
            except Exception:
                # The thread must survive, or all leases would expire.
                log.exception("cannot send lease calls")
                time.sleep(PAUSE_S)

    def _collect(self) -> None:
        """Waits until there is something to send, and drains the inbox."""
        if not self._outbox:
            self._inbox.wait(1, self._next_touch)
        self._drain_inbox()

        while self._awaits_cohort():
            self._inbox.wait(self._cohort - self._records, now() + COHORT_GAP_S)
            if not self._inbox.messages:
                break
            self._drain_inbox()

        if now() >= self._next_touch:
            self._touch_due()

    def _drain_inbox(self) -> None:
        messages = self._inbox.messages
        while messages:
            self._take(messages.popleft())

    def _awaits_cohort(self) -> bool:
        if self._cohort <= self._records or now() >= self._cohort_at + COHORT_WINDOW_S:
            return False
        # A running task's own update would otherwise wait for that task to finish.
        return self._records > 0 or any(call.ends for call in self._outbox)

    def _take(self, message: Any) -> None:
        if isinstance(message, LeaseCall):
            self._take_call(message)
        elif isinstance(message, Task):
            self._take_task(message)
        elif isinstance(message, list):
            self._outbox.extend(message)
        elif isinstance(message, (_Renewal, _Emission)):
            self._take_renewal(message)
        elif isinstance(message, float):
            self._next_touch = min(self._next_touch, message)

    def _take_task(self, task: Task) -> None:
        if task.left:
            self._held.pop(task.lease, None)
        elif not task.is_revoked:
            self._held[task.lease] = task
            if task.began != self._claimed_at:
                self._claimed_at = task.began
                self._cohort_at = now()
                self._cohort = 0
            self._cohort += 1
            self._next_touch = min(self._next_touch, task.touch_at)

    def _take_renewal(self, request: _Renewal | _Emission) -> None:
        task = request.task
        if not (task.ended or task.left or task.is_lost) and (isinstance(request, _Renewal) or task.has_values):
            self._outbox.append(LeaseCall(task, task.touch()))

    def _take_call(self, call: LeaseCall) -> None:
        task = call.task
        # The updates precede a step's outcome, because a replay would not repeat them.
        while task.has_news and not task.is_revoked:
            self._outbox.append(LeaseCall(task, task.touch()))
        if call.ends and task.began == self._claimed_at:
            self._cohort -= 1
        if call.on_recorded is not None:
            self._records += 1
            self._outbox.append(call)
        elif task.is_revoked:
            self._held.pop(task.lease, None)
            self._granted(endpoints.Grants(), 0, call.slots)
        else:
            self._held[task.lease] = task
            self._outbox.append(call)

    def _touch_due(self) -> None:
        current = now()
        self._next_touch = math.inf
        for task in [task for task in self._held.values() if not task.ended and task.touch_at < math.inf]:
            if task.is_lost:
                log.warning("job %s must stop: its lease expired before it could be renewed", task.id)
                task.reporting.announce_if_overdue(task)
                task.touch_at = math.inf
            elif task.touch_at <= current:
                self._outbox.append(LeaseCall(task, task.touch()))
            else:
                self._next_touch = min(self._next_touch, task.touch_at)

    def _send(self) -> None:
        batch = self._next_batch()
        self._records = 0
        if not batch:
            return
        free = sum(call.slots for call in batch)
        claim = self._claim(free) if free and not self._isolated else None
        request = endpoints.leases([call.item for call in batch], claim, self._decode)

        sent = now()
        try:
            results, jobs = self._session.call(request, math.inf)
        except ApiError as error:
            if error.code not in TRANSIENT_CODES and len(batch) == 1 and not claim:
                self._on_response(
                    batch, [{"ok": False, "error": {"code": error.code, "message": error.message}}], endpoints.Grants(), sent
                )
                return
            self._outbox.extendleft(reversed(batch))
            if error.code == "no_space":
                self._renew_separately(batch)
            if error.code in TRANSIENT_CODES:
                raise
            self._isolated = len(batch)
        except Error:
            self._outbox.extendleft(reversed(batch))
            raise
        else:
            self._on_response(batch, results, jobs, sent)

    def _renew_separately(self, rejected: list[LeaseCall]) -> None:
        """Renews the running tasks of a batch that the disks have no room for. Otherwise they would stop at their deadlines."""
        running = {call.task.lease: call.task for call in rejected if call.on_started is None and not call.task.ended}
        calls = [LeaseCall(task, task.item('"do":"touch"')) for task in running.values() if not task.is_lost]
        if not calls:
            return
        sent = now()
        results, jobs = self._session.call(endpoints.leases([call.item for call in calls], None), math.inf)
        self._on_response(calls, results, jobs, sent)

    def _next_batch(self) -> list[LeaseCall]:
        """Removes and returns as many calls as fit in one request."""
        batch: list[LeaseCall] = []
        size = 0
        while self._outbox and len(batch) < (1 if self._isolated else ITEMS_MAX) and size < BYTES_MAX:
            batch.append(self._outbox.popleft())
            size += len(batch[-1].item)
        return batch

    def _on_response(self, batch: list[LeaseCall], results: list[Any], jobs: endpoints.Grants, sent: float) -> None:
        self._isolated = max(self._isolated - 1, 0)
        for call, result in zip(batch, results):
            if call.on_recorded is not None:
                self._on_recorded(call.task, result)
                call.on_recorded(result)
            elif not result["ok"] and call.on_started is not None:
                self._on_start_rejected(call.task, result["error"])
            elif not result["ok"] and call.task.is_suspension(call.item):
                self._on_suspension_rejected(call.task, result["error"])
            elif not result["ok"]:
                self._on_rejected(call, result["error"])
            elif call.ends:
                self._held.pop(call.task.lease, None)
            else:
                self._on_renewed(call, result, sent)
        if any(call.ends for call in batch):
            self._granted(jobs, sent, sum(call.slots for call in batch))

    def _on_recorded(self, task: Task, result: dict[str, Any]) -> None:
        if result["ok"]:
            if task.stop.apply(result):
                self.renew(task)  # The renewal starts the grace period in the cluster.
        elif result["error"]["code"] in LEASE_LOST_CODES and not task.ended:
            self._lose(task, result["error"]["message"])

    def _on_suspension_rejected(self, task: Task, error: dict[str, Any]) -> None:
        if error["code"] in LEASE_LOST_CODES:
            return self._lose(task, error["message"])
        outcome = outcome_of_rejection(ApiError.of(error))
        item = task.release_item("interrupted")
        if isinstance(outcome, Fail):
            item = _replacement_failure(task, outcome.reason, outcome.error, retryable=outcome.retryable)
        return self._outbox.append(LeaseCall(task, item, ends=True))

    def _on_renewed(self, call: LeaseCall, result: dict[str, Any], sent: float) -> None:
        task = call.task
        task.stop.apply(result)
        task.renewed(sent, result["lease_ms"])
        if call.on_started is None:
            if task.has_news:
                self.news(task)  # These updates arrived during the request.
            self._next_touch = min(self._next_touch, task.touch_at)
        elif now() >= task.ends:
            self._outbox.append(call)  # The response took so long that the job may no longer belong to this worker.
        else:
            if not task.claimed.get("started"):
                task.claimed["started"] = True
                task.claimed["op"]["attempts"] += 1  # The reservation didn't include this attempt.
            call.on_started([task])

    def _on_start_rejected(self, task: Task, error: dict[str, Any]) -> None:
        log.warning("cannot start job %s: %s", task.id, error["message"])
        task.is_revoked = task.ended = True
        self._granted(endpoints.Grants(), 0, 0 if task.is_borrowed else 1)

    def _on_rejected(self, call: LeaseCall, error: dict[str, Any]) -> None:
        task = call.task
        if error["code"] == "stale_lease" and not call.ends and task.stop.cause is not None:
            # After the grace period, the cluster rejects renewals but still accepts an outcome.
            task.gone = True
            task.touch_at = math.inf
            task.reporting.announce_if_overdue(task)
            return None
        if error["code"] in LEASE_LOST_CODES:
            return self._lose(task, error["message"])

        # The job's own outcome is valid even if the job lacks the limit group that it tries to delay.
        fields = json.loads(call.item) if call.ends else {}
        if fields.pop("delay_limit", None) is not None:
            log.warning("cannot delay the limit group of job %s, so only this job waits: %s", task.id, error["message"])
            return self._outbox.append(LeaseCall(task, to_json(fields), ends=True))

        log.error("the cluster rejected a report for job %s: %s", task.id, error["message"])
        if not call.ends:
            # The log lines, progress or checkpoint were rejected, so the lease was not renewed. Renew without them.
            if not task.ended:
                self._outbox.append(LeaseCall(task, task.touch()))
            return

        # A job without its outcome data has not succeeded, so report a visible failure instead.
        plain = _replacement_failure(task, "refused", error["message"], retryable=False)
        if call.item == plain:
            return self._lose(task, error["message"])
        self._outbox.append(LeaseCall(task, plain, ends=True))
        return

    def _lose(self, task: Task, why: str) -> None:
        log.warning("job %s is lost: %s", task.id, why)
        task.gone = task.is_revoked = True
        self._held.pop(task.lease, None)


def _replacement_failure(task: Task, reason: str, error: str, *, retryable: bool) -> bytes:
    """Announces and encodes the failure that replaces an outcome that the cluster has rejected."""
    fields = {"do": "finish", "outcome": "failure", "fail_reason": reason, "retryable": retryable, "error": error}
    task.reporting.announce_in_background(task, fields)
    return task.outcome_item(fields)

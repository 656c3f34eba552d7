"""Supervises one function in a child process: handles its messages, and stops the function when necessary."""

from __future__ import annotations

import logging
import math
import signal
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from ..._transport.clock import now
from ..lifespan import SHUTDOWN_S
from ..slots import SlotLoan
from .channel import UnreadMessage

if TYPE_CHECKING:
    from .. import Worker
    from ..task import Task
    from .pool import ChildProcess

log = logging.getLogger("raftq")

# How often a running function is checked.
POLL_INTERVAL_S = 0.2
# An interrupted function has `CLEAN_UP_S` to clean up. A function that doesn't acknowledge the interrupt in time, because it
# holds the GIL, is killed.
CLEAN_UP_S = 5.0
ACKNOWLEDGE_S = 0.3
LEASE_MARGIN_S = 1.0


class Execution:
    """A task that is running in `child`.

    A function must stop when its job is canceled, its time limit expires, the worker stops or the lease is lost. The function is
    first interrupted with an exception so that it can clean up, and is killed if it continues. A function that has checked
    `task.canceled` first gets time to return voluntarily.
    """

    def __init__(
        self,
        task: Task,
        limit_s: float,
        child: ChildProcess,
        worker: Worker,
        allow: Callable[[ChildProcess, float], None],
        new_loan: Callable[[], SlotLoan],
    ) -> None:
        self.task = task
        self.child = child
        self._worker = worker
        self._allow = allow
        self._limit_s = limit_s
        self._began = now()
        #: Why the function must stop, and when to interrupt and kill it.
        self._reason = ""
        self._interrupt_at = self._kill_at = math.inf
        #: When to call `check` next.
        self.check_at = self._next_check(self._began)
        self._polls_cancellation = self._has_sent = False
        #: The outcome that the function reported, and the traceback of an interruption.
        self._item = ""
        self._where = ""
        self._loan = new_loan()
        #: Whether the start was logged. Short functions are logged only when they finish.
        self._is_logged = False
        #: Whether the function has finished or must be killed.
        self.is_over = False
        #: Whether the function has returned or raised, so that the child is idle.
        self._has_returned = False
        #: Whether the child has closed the channel and is exiting.
        self.has_exited = False
        #: Whether the function left processes that require a new child.
        self.has_orphans = False
        #: Whether the child can run another function.
        self.is_reusable = False
        #: Whether the child never received the task, so that another child can safely run it.
        self.is_unread = False

    def begin(self) -> None:
        """Sends the task to the child."""
        self._allow(self.child, self.task.ends - self._lease_margin_s / 2)
        try:
            self.child.send("run", self.task.claimed)
        except OSError:
            self.is_over = self.is_unread = True
        except ValueError:
            self.is_over = self.has_exited = True

    def read_messages(self) -> None:
        """Handles the child's pending messages, or its exit."""
        try:
            for verb, *payload in self.child.arrived():
                if verb == "done":
                    self._item, self._where, self.has_orphans = payload
                    self.is_reusable = not (self._reason or self.has_orphans)
                    self.is_over = self._has_returned = True
                    return
                self._handle_message(verb, *payload)
        except UnreadMessage:
            self.is_over = self.has_exited = True
            # In these two cases, the unread message may be a later message instead of the task.
            self.is_unread |= not (self._reason or self._has_sent)
        except Exception:  # noqa: BLE001  A function can corrupt the channel, which must not affect other functions.
            self.is_over = self.has_exited = True

    @property
    def has_succeeded(self) -> bool:
        """Whether the function succeeded without being stopped, so that its job won't run again."""
        return not self._reason and self.task.is_success(self._item)

    @property
    def shutdown_s(self) -> float:
        """How long the child's shutdown code can run. The function's leftovers must not outlive the lease."""
        if not self._has_returned or self.task.gone:
            return 0
        return min(SHUTDOWN_S, self.task.ends - self._lease_margin_s - now())

    @property
    def replacement_reason(self) -> str:
        """Why the child is being replaced, for the log."""
        if self.is_reusable:
            return "it reached the limit of --jobs-per-process or --ram-per-process"
        if self._reason:
            return f"job {self.task.id} was interrupted ({self._reason})"
        return f"job {self.task.id} left processes running" if self.has_orphans else f"it exited during job {self.task.id}"

    def close(self) -> None:
        """Returns the lent slot and clears the watchdog deadline."""
        self._loan.close()
        self._allow(self.child, math.inf)

    def report(self, code: int = 0) -> None:
        """Reports the task's outcome. `code` is the child's exit code, if the child exited."""
        task = self.task
        if task.lost:
            task.release()  # The lease is gone, so this call only frees the slot.
        elif self._reason == "time":
            task.fail("time", f"the function took longer than its timeout_s of {self._limit_s:g} s\n{self._where}")
        elif self._item:
            task.send(self._item.encode())
        elif self._reason or self._worker.stopping:
            task.release()
        elif code < 0:
            # Most real-time signals have no name.
            name = next((known.name for known in signal.Signals if known == -code), f"signal {-code}")
            hint = ", perhaps because memory ran out" if name == "SIGKILL" else ""
            task.fail("signal", f"the process that ran the function was ended by {name}{hint}", signal=-code)
        else:
            task.fail("exited", f"the function's process terminated with exit code {code}")

    def _handle_message(self, verb: str, lease: int, *payload: Any) -> None:
        if lease != self.task.lease:
            return  # The message came from a leftover thread of an earlier function.
        self._has_sent = True
        if verb == "news":
            self.task.tell(*payload)
        elif verb == "looks":
            self._polls_cancellation = True
        elif verb == "heard" and self._reason != "lost":
            self._kill_at = now() + CLEAN_UP_S
        elif verb == "waits":
            try:
                self._loan.begin()
            except RuntimeError:
                self.child.tell("refuse", self.task)
        elif verb == "awaits":
            self._loan.awaited = [int(job_id) for job_id in payload]
            self._loan.on_change()
        elif verb == "goes on":
            self._loan.end()

    def check(self) -> None:
        """Extends the watchdog deadline, and interrupts or kills the function if that is due."""
        if not self._is_logged:
            self._is_logged = True
            log.info("job %s (%s) runs in process %s", self.task.id, self.task.title, self.child.id)
        current = now()
        if current >= self._kill_at:
            self.is_over = True
            return
        self._allow(self.child, self.task.ends - self._lease_margin_s / 2)
        reason = self._stop_reason(current)
        if reason == "lost" != self._reason or not self._reason:
            self._begin_stop(reason, current)
        if current >= self._interrupt_at:
            self._interrupt_at = math.inf
            self._kill_at = current + (self._lease_margin_s / 3 if self._reason == "lost" else ACKNOWLEDGE_S)
            self.child.tell("stop", self.task)
        self.check_at = self._next_check(current)

    def _next_check(self, current: float) -> float:
        if self._reason:
            return min(current + POLL_INTERVAL_S, self._interrupt_at, self._kill_at)
        return min(current + POLL_INTERVAL_S, self._began + self._limit_s, self.task.ends - self._lease_margin_s)

    def _stop_reason(self, current: float) -> str:
        """Returns why the function must stop, or an empty string if it can continue."""
        task = self.task
        if task.gone or current >= task.ends - self._lease_margin_s:
            return "lost"
        if task.is_canceled:
            return "canceled"
        if current >= self._began + self._limit_s:
            return "time"
        return "stopped" if current >= self._worker.ends_at else ""

    @property
    def _lease_margin_s(self) -> float:
        """The time before the lease expires that is reserved for stopping the function."""
        return min(LEASE_MARGIN_S, (self.task.ends - self.task.touch_at) / 4)

    def _begin_stop(self, reason: str, current: float) -> None:
        self._reason = reason
        if reason == "canceled":
            self.child.tell("cancel", self.task)
        if reason:
            self._interrupt_at = current + (CLEAN_UP_S if reason == "canceled" and self._polls_cancellation else 0)

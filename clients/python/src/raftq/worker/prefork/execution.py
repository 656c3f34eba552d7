"""A function that runs in another process: hears what it tells, and sees to it that it ends when it has to."""

from __future__ import annotations

import logging
import math
import signal
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from ..._transport.clock import now
from ..slots import Lend, SlotLoan
from .channel import UnreadMessage

if TYPE_CHECKING:
    from .. import Worker
    from ..task import Task
    from .pool import ChildProcess

log = logging.getLogger("raftq")

# How often a function is looked after.
POLL_INTERVAL_S = 0.2
# One that was interrupted has this time to clean up. One that can't be, because it holds the interpreter, is killed at once.
CLEAN_UP_S = 5.0
ACKNOWLEDGE_S = 0.3
LEASE_MARGIN_S = 1.0


class Execution:
    """A task in the hands of `child`.

    A function has to end if its job is canceled, its time is up, the worker stops, or the lease is lost. It is interrupted by an
    exception, so that it can clean up, and killed if it goes on. If it has looked at `task.canceled`, it first has time to end by
    itself.
    """

    def __init__(
        self,
        task: Task,
        limit_s: float,
        child: ChildProcess,
        worker: Worker,
        allow: Callable[[ChildProcess, float], None],
        lend: Lend,
    ) -> None:
        self.task = task
        self.child = child
        self._worker = worker
        self._allow = allow
        self._limit_s = limit_s
        self._began = now()
        #: Why it has to end, and the next steps to that.
        self._reason = ""
        self._interrupt_at = self._kill_at = math.inf
        #: When to look after it again.
        self.check_at = self._next_check(self._began)
        self._polls_cancellation = self._has_sent = False
        #: How it ended by its own word, and where it was interrupted.
        self._item = ""
        self._where = ""
        self._loan = SlotLoan(lend)
        #: The log has a line about it. Short functions have only one when they end.
        self._is_logged = False
        #: The function has ended, or has to be killed.
        self.is_over = False
        #: The process has closed its end, and is about to end by itself.
        self.has_exited = False
        #: Whether the process can run another function.
        self.is_reusable = False
        #: The process has not got the task, so another one may.
        self.is_unread = False

    def begin(self) -> None:
        """Gives the task to the process."""
        self._allow(self.child, self.task.ends - self._lease_margin_s / 2)
        try:
            self.child.send("run", self.task.claimed)
        except OSError:
            self.is_over = self.is_unread = True
        except ValueError:
            self.is_over = self.has_exited = True

    def read_messages(self) -> None:
        """Takes what the process has written, or that it has ended."""
        try:
            for verb, *payload in self.child.arrived():
                if verb == "done":
                    self._item, self._where, has_left = payload
                    self.is_reusable = not (self._reason or has_left)
                    self.is_over = True
                    return
                self._handle_message(verb, *payload)
        except UnreadMessage:
            self.is_over = self.has_exited = True
            # Only for these does anything follow the task.
            self.is_unread |= not (self._reason or self._has_sent)
        except Exception:  # noqa: BLE001  The function can write anything there, and other functions go on.
            self.is_over = self.has_exited = True

    def close(self) -> None:
        """The function is over."""
        self._loan.close()
        self._allow(self.child, math.inf)

    def report(self, code: int = 0) -> None:
        """Tells how the task ended. `code` is how the process ended, if it did."""
        task = self.task
        if task.lost:
            task.release()  # Nobody hears that any more.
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
            task.fail("signal", f"the process that ran the function was ended by {name}{hint}")
        else:
            task.fail("exited", f"the function ended its process with exit code {code}")

    def _handle_message(self, verb: str, lease: int, *payload: Any) -> None:
        if lease != self.task.lease:
            return  # A thread of an earlier function goes on.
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
        elif verb == "goes on":
            self._loan.end()

    def check(self) -> None:
        """Does what the time has brought."""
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
        """Why the function has to end by now. Empty if it may go on."""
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
        """The last part of a lease. The function has to be dead when that ends."""
        return min(LEASE_MARGIN_S, (self.task.ends - self.task.touch_at) / 4)

    def _begin_stop(self, reason: str, current: float) -> None:
        self._reason = reason
        if reason == "canceled":
            self.child.tell("cancel", self.task)
        if reason:
            self._interrupt_at = current + (CLEAN_UP_S if reason == "canceled" and self._polls_cancellation else 0)

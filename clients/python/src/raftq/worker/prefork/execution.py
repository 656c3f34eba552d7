"""A function that runs in another process: hears what it tells, and sees to it that it ends when it has to."""

from __future__ import annotations

import logging
import math
import signal
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from ..._transport.clock import now
from ..slots import Lend, Loan
from .channel import Unread

if TYPE_CHECKING:
    from .. import Worker
    from ..task import Task
    from .pool import Child

log = logging.getLogger("raftq")

# How often a function is looked after.
LOOK_S = 0.2
# One that was interrupted has this time to clean up. One that can't be, because it holds the interpreter, is killed at once.
CLEAN_UP_S = 5.0
HEAR_S = 0.3
REST_S = 1.0


class Run:
    """A task in the hands of `child`.

    A function has to end if its job is canceled, its time is up, the worker stops, or the lease is lost. It is interrupted by an
    exception, so that it can clean up, and killed if it goes on. If it has looked at `task.canceled`, it first has time to end by
    itself.
    """

    def __init__(
        self, task: Task, limit_s: float, child: Child, worker: Worker, allow: Callable[[Child, float], None], lend: Lend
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
        self.look_at = self._next_look(self._began)
        self._looks = self._has_spoken = False
        #: How it ended by its own word, and where it was interrupted.
        self._item = ""
        self._where = ""
        self._loan = Loan(lend)
        #: The log has a line about it. Short functions have only one when they end.
        self._is_told = False
        #: The function has ended, or has to be killed.
        self.is_over = False
        #: The process has closed its end, and is about to end by itself.
        self.has_left = False
        #: Whether the process can run another function.
        self.is_fit = False
        #: The process has not got the task, so another one may.
        self.is_unread = False

    def begin(self) -> None:
        """Gives the task to the process."""
        self._allow(self.child, self.task.ends - self._rest_s / 2)
        try:
            self.child.send("run", self.task.claimed)
        except OSError:
            self.is_over = self.is_unread = True
        except ValueError:
            self.is_over = self.has_left = True

    def hear(self) -> None:
        """Takes what the process has written, or that it has ended."""
        try:
            for word, *said in self.child.arrived():
                if word == "done":
                    self._item, self._where, has_left = said
                    self.is_fit = not (self._reason or has_left)
                    self.is_over = True
                    return
                self._hear(word, *said)
        except Unread:
            self.is_over = self.has_left = True
            # Only for these does anything follow the task.
            self.is_unread |= not (self._reason or self._has_spoken)
        except Exception:  # noqa: BLE001  The function can write anything there, and other functions go on.
            self.is_over = self.has_left = True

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

    def _hear(self, word: str, lease: int, *said: Any) -> None:
        if lease != self.task.lease:
            return  # A thread of an earlier function goes on.
        self._has_spoken = True
        if word == "news":
            self.task.tell(*said)
        elif word == "looks":
            self._looks = True
        elif word == "heard" and self._reason != "lost":
            self._kill_at = now() + CLEAN_UP_S
        elif word == "waits":
            try:
                self._loan.begin()
            except RuntimeError:
                self.child.tell("refuse", self.task)
        elif word == "goes on":
            self._loan.end()

    def look(self) -> None:
        """Does what the time has brought."""
        if not self._is_told:
            self._is_told = True
            log.info("job %s (%s) runs in process %s", self.task.id, self.task.title, self.child.id)
        moment = now()
        if moment >= self._kill_at:
            self.is_over = True
            return
        self._allow(self.child, self.task.ends - self._rest_s / 2)
        reason = self._why_end(moment)
        if reason == "lost" != self._reason or not self._reason:
            self._begin_end(reason, moment)
        if moment >= self._interrupt_at:
            self._interrupt_at = math.inf
            self._kill_at = moment + (self._rest_s / 3 if self._reason == "lost" else HEAR_S)
            self.child.tell("stop", self.task)
        self.look_at = self._next_look(moment)

    def _next_look(self, moment: float) -> float:
        if self._reason:
            return min(moment + LOOK_S, self._interrupt_at, self._kill_at)
        return min(moment + LOOK_S, self._began + self._limit_s, self.task.ends - self._rest_s)

    def _why_end(self, moment: float) -> str:
        """Why the function has to end by now. Empty if it may go on."""
        task = self.task
        if task.gone or moment >= task.ends - self._rest_s:
            return "lost"
        if task.is_canceled:
            return "canceled"
        if moment >= self._began + self._limit_s:
            return "time"
        return "stopped" if moment >= self._worker.ends_at else ""

    @property
    def _rest_s(self) -> float:
        """The last part of a lease. The function has to be dead when that ends."""
        return min(REST_S, (self.task.ends - self.task.touch_at) / 4)

    def _begin_end(self, reason: str, moment: float) -> None:
        self._reason = reason
        if reason == "canceled":
            self.child.tell("cancel", self.task)
        if reason:
            self._interrupt_at = moment + (CLEAN_UP_S if reason == "canceled" and self._looks else 0)

"""Supervises one function in a child process: handles its messages, and stops the function when necessary."""

from __future__ import annotations

import logging
import math
import signal
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Any

from ..._slot_loan import SlotLoan
from ..._transport.clock import now
from ...worker.lease_keeper import LEASE_ENDED
from ...worker.lifespan import SHUTDOWN_S
from ...worker.stop_state import DEFAULT_GRACE_S, StopCause
from . import messages
from .channel import UnreadMessage

if TYPE_CHECKING:
    from ...worker import Worker
    from ...worker.task import Task
    from .pool import ChildProcess

log = logging.getLogger("raftq")

# How often a running function is checked.
POLL_INTERVAL_S = 0.2
# Unless its job has its own grace period, an interrupted function has `CLEAN_UP_S` to clean up, and a function that doesn't
# acknowledge the interrupt in time, because it holds the GIL, is killed.
CLEAN_UP_S = DEFAULT_GRACE_S
ACKNOWLEDGE_S = 0.3
LEASE_MARGIN_S = 1.0
#: Marks a message on the channel for results that responds to no call.
NO_LEASE = -1


class Execution:
    """A task that is running in `child`.

    A function must stop when its job is canceled, its time limit expires, the worker stops or the lease is lost. The function is
    first interrupted with an exception so that it can clean up, and is killed if it continues. A function that checks for the
    cause first gets the grace period to return voluntarily.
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
        task.stop.limit(limit_s)

        #: The time before the lease expires that is reserved for stopping the function.
        self._lease_margin_s: float = min(LEASE_MARGIN_S, task.claimed["lease_ms"] / 6000)
        #: Why the function must stop, as far as the child has been told.
        self._reason: StopCause | None = None
        self._interrupted_at = self._lost_at = math.inf
        #: Whether the function has received the interrupt.
        self._is_interrupted = False

        self._has_sent = False
        self._knows_of_stop = False
        self._knows_of_recall = False
        #: Until when the child's failure hooks can run, even if the function's own time is up.
        self._hooks_end_at = -math.inf
        #: When to call `check` next.
        self.check_at = min(now() + POLL_INTERVAL_S, task.stop.interrupt_at, task.ends - self._lease_margin_s)

        #: The outcome that the function reported, and the traceback of an interruption.
        self._item = ""
        self._traceback = ""
        self._new_loan = new_loan
        #: Created when the function first waits for a job, which most functions never do.
        self._loan: SlotLoan | None = None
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
        #: What the function did that makes the child's GPU state unsafe to reuse.
        self._gpu_problem: str | None = None
        #: Whether the child can run another function.
        self.is_reusable = False
        #: Whether the child never received the task, so that another child can safely run it.
        self.is_unread = False

    def begin(self) -> None:
        """Sends the task to the child."""
        self._allow(self.child, self.task.ends - self._lease_margin_s / 2)
        try:
            configuration = messages.Configure(self._worker.link.settings, self._worker.members, self._worker.cluster_id)
            if configuration != self.child.configuration:
                self.child.configuration = configuration
                self.child.send(configuration)
                self.child.send(messages.AllowVerbatimOutcomes())
            self.child.send(messages.RunTask(self.task.claimed))
        except OSError:
            self.is_over = self.is_unread = True
        except ValueError:
            self.is_over = self.has_exited = True

    def announce_stop(self) -> None:
        """Tells the child that the worker is stopping, so that a workflow starts no further step. This needs no signal."""
        if not self._knows_of_stop:
            self._knows_of_stop = True
            self._send_result(NO_LEASE, {})

    def read_messages(self) -> None:
        """Handles the child's pending messages, or its exit."""
        try:
            for message in map(messages.decode, self.child.arrived()):
                if isinstance(message, messages.TaskFinished):
                    self._on_finished(message)
                    return
                if isinstance(message, messages.RecordSteps):
                    self._record(message.lease, message.item)
                elif isinstance(message, (messages.LendSlot, messages.ReclaimSlot)):
                    self._answer_loan_request(message)
                elif getattr(message, "lease", None) == self.task.lease:
                    self._handle_message(message)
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
        if self.has_orphans:
            return f"job {self.task.id} left processes or steps running"
        if self._gpu_problem:
            return f"job {self.task.id} {self._gpu_problem}"
        return f"it exited during job {self.task.id}"

    def close(self) -> None:
        """Returns the lent slot and clears the watchdog deadline."""
        if self._loan is not None:
            self._loan.close()
        self._allow(self.child, math.inf)

    def report(self, code: int | None = 0) -> None:
        """Reports the task's outcome. `code` is the child's exit code if the child exited, or `None` if that code is unknown."""
        task = self.task
        # A function that catches the interrupt and returns has still not finished its work.
        was_cut_short = self._is_interrupted and self._reason in ("timeout", "lost")
        if self._item and not was_cut_short:
            task.send(self._item.encode())
        elif self._reason or self._worker.stopping or task.is_lost:
            task.interrupt(self._traceback)
        elif code is None:
            task.fail("exited", "the function's process terminated with an unknown exit code")
        elif code < 0:
            # Most real-time signals have no name.
            name = next((member.name for member in signal.Signals if member == -code), f"signal {-code}")
            hint = ", perhaps because memory ran out" if name == "SIGKILL" else ""
            task.fail("signal", f"the process that ran the function was ended by {name}{hint}", signal=-code)
        else:
            task.fail("exited", f"the function's process terminated with exit code {code}")

    def _on_finished(self, message: messages.TaskFinished) -> None:
        self._item = message.item
        self._traceback = message.traceback
        self.has_orphans = message.has_leftovers
        self.is_reusable = not (self._reason or self.has_orphans or self._gpu_problem)
        self.is_over = self._has_returned = True

    def _record(self, lease: int, item: str) -> None:
        """Every call gets a result, because even a leftover thread of an earlier function blocks the child's next call."""
        if lease == self.task.lease:
            self._has_sent = True
            self._worker.begin_record(self.task, item.encode(), partial(self._send_result, lease))
        else:
            self.child.send_result(lease, LEASE_ENDED)

    def _answer_loan_request(self, request: messages.LendSlot | messages.ReclaimSlot) -> None:
        runs = self._worker.waiting_runs
        reply = "later"
        if request.lease == self.task.lease:
            self._has_sent = True
            reply = runs.lend(self.task) if isinstance(request, messages.LendSlot) else runs.reclaim(self.task)
        self._send_result(NO_LEASE, {"loan": reply})

    def _send_result(self, lease: int, result: dict[str, Any]) -> None:
        link = self._worker.link
        self.child.send_result(lease, {**result, "is_stopping": link.is_stopping(), "has_free_slot": link.has_free_slot()})

    def _handle_message(self, message: messages.Message) -> None:
        self._has_sent = True
        if isinstance(message, messages.TaskUpdate):
            self.task.tell(message.field, message.encoded_value)
        elif isinstance(message, messages.WatchedCauses):
            self.task.stop.watched = frozenset(message.causes)
        elif isinstance(message, messages.RestartTimeLimit):
            self.task.stop.restart_limit()
        elif isinstance(message, messages.InterruptReceived):
            self._is_interrupted = True
        elif isinstance(message, messages.FailureHooksStarted):
            self.task.reporting.is_announced = True
            self.task.stop.is_in_hooks = True
            self._hooks_end_at = now() + CLEAN_UP_S
        elif isinstance(message, messages.GpuUnusable):
            self._gpu_problem = message.cause
        else:
            self._handle_loan_message(message)

    def _handle_loan_message(self, message: messages.Message) -> None:
        if self._loan is None:
            self._loan = self._new_loan()

        if isinstance(message, messages.WaitStarted):
            try:
                self._loan.begin()
            except RuntimeError:
                self.child.tell(messages.RejectWait(self.task.lease))
        elif isinstance(message, messages.AwaitedJobs):
            self._loan.awaited = [int(job_id) for job_id in message.job_ids]
            self._loan.on_change()
        elif isinstance(message, messages.WaitEnded):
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
        if self.task.is_recalled and not self._knows_of_recall:
            self._knows_of_recall = True
            self._send_result(NO_LEASE, {"recalled": self.task.lease})

        old_reason = self._reason
        self._reason = self._stop_reason(current)
        if self._reason and current >= self._interrupt_at:
            self._interrupted_at = current
            self.child.tell(messages.Interrupt(self.task.lease, self._reason))
        elif self._reason != old_reason:
            self.child.tell(messages.RequestStop(self.task.lease, self._reason))
        elif self._interrupted_at < math.inf and not (self._is_interrupted or self.task.stop.is_in_hooks):
            self.child.wake()  # A signal that arrives just before a system call doesn't interrupt that call.
        self.check_at = self._next_check(current)

    def _next_check(self, current: float) -> float:
        lease_at = self.task.ends - self._lease_margin_s if self._lost_at == math.inf else math.inf
        return min(current + POLL_INTERVAL_S, self._interrupt_at, self._kill_at, lease_at)

    def _stop_reason(self, current: float) -> StopCause | None:
        task = self.task
        if task.gone or current >= task.ends - self._lease_margin_s:
            self._lost_at = min(self._lost_at, current)
        if current >= self._worker.ends_at:
            task.stop.request("shutdown")
        return "lost" if self._lost_at < math.inf else task.stop.cause

    @property
    def _interrupt_at(self) -> float:
        if self._interrupted_at < math.inf:
            return math.inf
        return min(self._lost_at, self.task.stop.interrupt_at)

    @property
    def _kill_at(self) -> float:
        stop = self.task.stop
        if stop.grace_s is None:
            deadline = self._interrupted_at + (CLEAN_UP_S if self._is_interrupted else ACKNOWLEDGE_S)
        else:
            deadline = max(stop.grace_ends, self._interrupted_at + ACKNOWLEDGE_S)
        return min(max(deadline, self._hooks_end_at), self._lost_at + self._lease_margin_s / 3)

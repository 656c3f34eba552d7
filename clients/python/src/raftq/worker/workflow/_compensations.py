"""Keeps a compensation from overtaking the running steps of other branches, whose work it might have to undo.

The wait is bounded, because a step can run until the compensation stops it. Callers hold the run's lock.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from ..._transport.clock import now
from .call import Call
from .step import Step

if TYPE_CHECKING:
    from .state import RunState

OVERLAP_WARNING = (
    "starting a compensation although other steps are still running; check their effects, and let all branches end first"
)


class CompensationOrder:
    def __init__(self, run: RunState) -> None:
        self._run = run
        #: The end of the wait for the running steps, from its start until they have ended.
        self._deadline: float | None = None
        self._has_warned = False
        #: The names of the compensations whose outcomes the handler has received.
        self._delivered: set[str] = set()

    def must_wait(self, call: Call) -> bool:
        """Returns whether the call must wait now, and logs a warning if it has waited in vain."""
        if call.is_final or not all(step.options.compensation for step in call.live):
            return False
        if not self._has_running_step():
            self._deadline = None
            self._has_warned = False
            return False

        task = self._run.task
        if self._deadline is None:
            # The compensation keeps half of the remaining time.
            self._deadline = now() + min(task.link.pending_work_s, (task.stop.limit_at - now()) / 2)
        if now() < self._deadline and not call.blocks_event_loop:
            return True

        if not self._has_warned:
            task.log_always(OVERLAP_WARNING)
        self._has_warned = True
        return False

    def on_delivered(self, step: Step) -> None:
        """A compensation may have undone the steps that failed while it waited, so a retry must not reopen them."""
        if not step.options.compensation:
            return
        self._delivered.add(step.name)
        if step.status == "success":
            self._run.failed_steps = [name for name in self._run.failed_steps if name in self._delivered]

    def _has_running_step(self) -> bool:
        """A step counts until the handler has its outcome, so that its branch can call the next step first."""
        run = self._run
        for call, step in run.calls.values():
            is_due = step.due_at is None or step.due_at <= now()
            if is_due and not step.options.compensation and call not in run.held and step in call.code_steps:
                return True
        return False

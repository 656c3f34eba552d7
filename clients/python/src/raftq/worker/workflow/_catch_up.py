"""Keeps the cause of a final run from arriving before the replay has caught up with the earlier runs.

After a deploy, the first step without an outcome can precede the steps that the handler must undo. While the replay is behind,
such steps are held, as they are before the failure for which the handler is compensating. A new step looks the same whether it
precedes the history or follows a removed wait, so it never starts in a canceled job. Callers hold the run's lock.
"""

from __future__ import annotations

import math
from collections.abc import Collection

from ..._wire.request import Fields
from ..task import Fail
from .history import History
from .rejection import INVALID_STEP
from .step import Step

NAMED_STEPS_MAX = 10


class CatchUp:
    def __init__(self, history: History, replay: Fields, cause: Fields | None) -> None:
        """`replay` is that field of the grant, and `cause` is its `final_run`."""
        self._is_canceled = cause is not None and cause["reason"] == "canceled"
        self._interrupted: list[str] | None = replay.get("interrupted")
        received = replay.get("received", math.inf)
        # A sleep or a signal that no handler has received has had no effect.
        outcomes = [
            name
            for name, step in history.outcomes()
            if not step.is_cancellation and (step.type in ("run", "children") or step.order < received)
        ]

        #: The stored outcomes whose steps the handler has not called, and the newest of all stored outcomes.
        self._unreached = dict.fromkeys(outcomes)
        self._last = outcomes[-1:]
        #: The uncalled steps among that one and the interrupted steps, which show where the earlier runs stopped.
        self._landmarks = set() if cause is None else {*self._last, *(self._interrupted or ())}
        self._has_reached_interruption = False
        #: The failed steps for which the handler is compensating, until it calls one of them.
        self._causes = [name for name, step in history.outcomes() if step.is_cancellation]
        if not self._causes and "compensates_for" in replay:
            self._causes = [replay["compensates_for"]]
        #: Whether the handler has received its cancellation, and whether it has called no step since.
        self._has_received_cancellation = False
        self._is_cancellation_unanswered = False

    @property
    def awaits_cause(self) -> bool:
        return bool(self._causes)

    @property
    def is_behind(self) -> bool:
        return self.awaits_cause or bool(self._unreached and self._landmarks)

    @property
    def can_skip_removed_steps(self) -> bool:
        return self._has_reached_interruption and not self.awaits_cause

    def has_skipped_compensation(self, *, is_success: bool) -> bool:
        if self.awaits_cause:
            return is_success
        return self._is_cancellation_unanswered and any(name in self._unreached for name in self._last)

    def take_warning(self) -> str | None:
        """Names the steps that a canceled handler has skipped. Only its author knows whether they had to be undone."""
        skipped, self._unreached = self._unreached, {}
        if skipped and self._has_received_cancellation:
            return f"the handler ended without calling the finished steps {list_steps(skipped)}; check their effects"
        return None

    def on_called(self, name: str) -> None:
        self._unreached.pop(name, None)
        self._has_reached_interruption |= name in (self._interrupted or ())
        self._landmarks.discard(name)
        self._is_cancellation_unanswered = False
        if name in self._causes:
            self._causes.clear()

    def on_delivered(self, step: Step) -> None:
        if step.is_canceled:
            self._has_received_cancellation = True
            self._is_cancellation_unanswered = True

    def skip_removed_steps(self) -> None:
        self._landmarks.clear()

    def can_start(self, step: Step) -> bool:
        """Returns whether a held step is new and can run. A wait for a signal never can, because it might never end."""
        if self._is_canceled or self.awaits_cause:
            return False
        if self._interrupted is None:
            return step.type == "run" and step.options.retries is None
        return step.type != "signal" and step.name not in self._interrupted

    def failure(self) -> Fail:
        cause = f"the handler has not reached the finished steps {list_steps(dict.fromkeys(self._causes) | self._unreached)}"
        hint = "deploy code that calls them before any new step, and retry the job"
        return Fail(INVALID_STEP, f"cannot compensate: {cause}; {hint}", retryable=False)


def list_steps(names: Collection[str]) -> str:
    listed = ", ".join(map(repr, list(names)[:NAMED_STEPS_MAX]))
    return listed if len(names) <= NAMED_STEPS_MAX else f"{listed} and {len(names) - NAMED_STEPS_MAX} more"

"""Keeps the cause of a final run from arriving before the replay has caught up with the earlier runs.

After a deploy, the first step without an outcome can precede the steps that the handler must undo. While the replay is behind,
such steps are held. Once the handler is blocked on them, the new ones run, and the others fail. Callers hold the run's lock.
"""

from __future__ import annotations

import math
from collections.abc import Collection

from ..task import Fail
from .history import History
from .rejection import INVALID_STEP
from .step import Fields, Step

NAMED_STEPS_MAX = 10


class CatchUp:
    def __init__(self, history: History, replay: Fields) -> None:
        """`replay` is that field of the grant."""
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
        self._landmarks = {*self._last, *(self._interrupted or ())}
        self.has_reached_landmark = False
        #: Whether the handler has called no step since it received its cancellation.
        self.is_cancellation_unanswered = False

    @property
    def is_behind(self) -> bool:
        return bool(self._unreached and self._landmarks)

    @property
    def has_skipped_compensation(self) -> bool:
        return self.is_cancellation_unanswered and any(name in self._unreached for name in self._last)

    def on_called(self, name: str) -> None:
        self._unreached.pop(name, None)
        self.has_reached_landmark |= name in self._landmarks
        self._landmarks.discard(name)
        self.is_cancellation_unanswered = False

    def skip_removed_steps(self) -> None:
        self._landmarks.clear()

    def is_added(self, step: Step) -> bool:
        """Returns whether a deploy has added the step. A wait for a signal never counts, because it might never end."""
        if self._interrupted is None:
            return step.type == "run" and step.options.retries is None
        return step.type != "signal" and step.name not in self._interrupted

    def failure(self) -> Fail:
        cause = f"the handler has not reached the finished steps {list_steps(self._unreached)}"
        return Fail(INVALID_STEP, f"cannot compensate: {cause}; deploy code that calls them, and retry the job", retryable=False)


def list_steps(names: Collection[str]) -> str:
    listed = ", ".join(map(repr, list(names)[:NAMED_STEPS_MAX]))
    return listed if len(names) <= NAMED_STEPS_MAX else f"{listed} and {len(names) - NAMED_STEPS_MAX} more"

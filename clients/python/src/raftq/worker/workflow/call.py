"""One call from the handler, which waits for the first outcome of its steps. Only a race has more than one step."""

from __future__ import annotations

import math
from collections.abc import Callable

from ..._transport.clock import now
from .step import Step


class Call:
    def __init__(self, steps: list[Step], on_ready: Callable[[Call], None]) -> None:
        self.steps = steps
        #: The steps that can still win.
        self.live = [step for step in steps if step.status != "abandoned"]
        self.on_ready = on_ready
        self.called_at = now()
        #: Whether the steps fail with the cause of a final run, instead of running or waiting.
        self.is_final = False
        #: Whether the waits, or the failures of a final run, have been queued.
        self.is_queued = False
        #: Whether the call's stored outcome has had to wait for the handler to give up an earlier step again.
        self.was_held = False
        #: The steps whose code the caller must start now.
        self.starting: list[Step] = []

    @property
    def winner(self) -> Step:
        """The step with the first outcome."""
        return min(self.live or self.steps, key=lambda step: step.order)

    @property
    def order(self) -> float:
        return self.winner.order

    @property
    def is_ready(self) -> bool:
        return self.order < math.inf

    @property
    def has_failed(self) -> bool:
        return self.is_ready and self.winner.status != "success"

    @property
    def is_abandoned(self) -> bool:
        """Whether an earlier run has given up on the entire call."""
        return not self.live

    @property
    def code_steps(self) -> list[Step]:
        return [] if self.is_final else [step for step in self.live if step.type == "run"]

    @property
    def unstarted_steps(self) -> list[Step]:
        return [step for step in self.code_steps if step.started_at == math.inf]

    @property
    def due_steps(self) -> list[Step]:
        return [step for step in self.unstarted_steps if step.due_at is None or step.due_at <= now()]

    @property
    def is_in_backoff(self) -> bool:
        """Whether all code that has yet to start is waiting for a retry."""
        return self.is_queued and bool(self.unstarted_steps) and not self.due_steps

    @property
    def runs_inline(self) -> bool:
        """Whether the caller itself can run the code, because nothing can end the call before the code has ended."""
        return len(self.steps) == 1 and self.steps[0].options.timeout_s is None

    @property
    def recorded_duration_s(self) -> float:
        record = self.winner.record or {}
        return float(max((record.get("ended_at") or 0) - (record.get("started_at") or 0), 0) / 1000)

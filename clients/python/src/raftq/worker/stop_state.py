"""Records why and by when a task must stop. Threads, coroutines, child processes and inline mode all follow this state."""

from __future__ import annotations

import math
from collections.abc import Mapping
from typing import Any, Literal

from .._transport.clock import now

StopCause = Literal["canceled", "timeout", "shutdown", "lost"]

# The grace period of a job without `grace_s`.
DEFAULT_GRACE_S = 5.0


class StopState:
    """A task's time limit and grace period, and the request to stop it. The task itself tracks a lost lease."""

    __slots__ = (
        "_cause",
        "grace_ends",
        "grace_s",
        "is_in_hooks",
        "is_interruptible",
        "is_recalled",
        "limit_at",
        "limit_s",
        "noticed",
        "watched",
    )

    def __init__(self, claimed: Mapping[str, Any]) -> None:
        self._cause: StopCause | None = None
        grace_ms = claimed["job"].get("grace_ms")
        timeout_ms = claimed["op"].get("timeout_ms")
        #: The job's own grace period, if any.
        self.grace_s: float | None = None if grace_ms is None else grace_ms / 1000
        self.grace_ends = self.limit_s = self.limit_at = math.inf
        #: The causes that user code checks for, and for which it can therefore stop voluntarily.

        self.watched: frozenset[str] = frozenset()
        #: The cause that user code has been told about.
        self.noticed: StopCause | None = None
        #: Whether the code can be stopped even though it runs in another thread, because it is a coroutine.
        self.is_interruptible = False
        #: Whether the failure hooks have started, which always get the grace period.
        self.is_in_hooks = False
        #: Whether the cluster wants the job back. That interrupts nothing, but a workflow starts no further step.
        self.is_recalled = False

        if timeout_ms is not None:
            self.limit(timeout_ms / 1000)

    def limit(self, seconds: float) -> None:
        """Limits the remaining run time, unless the task already has an earlier deadline."""
        deadline = now() + seconds
        if deadline < self.limit_at:
            self.limit_s = seconds
            self.limit_at = deadline

    def restart_limit(self) -> None:
        """Grants the entire time limit again, unless it has already expired."""
        if self.cause is None:
            self.limit_at = now() + self.limit_s

    @property
    def timeout_message(self) -> str:
        limit = f" of {self.limit_s:g} s" if math.isfinite(self.limit_s) else ""
        return f"the job took longer than its timeout_s{limit}"

    @property
    def cause(self) -> StopCause | None:
        if self._cause is None and now() >= self.limit_at:
            self.request("timeout")
        return self._cause

    @property
    def voids_return(self) -> bool:
        """Whether code that returns now may have stopped partway, for example because it caught the interrupt."""
        return self.cause in ("timeout", "shutdown") or self.noticed not in (None, "canceled")

    def request(self, cause: StopCause) -> None:
        """Starts the grace period. The first cause remains, except that a cancellation replaces any other cause."""
        grace_s = DEFAULT_GRACE_S if self.grace_s is None else self.grace_s
        self.grace_ends = min(self.grace_ends, now() + grace_s)
        if self._cause is None or cause == "canceled":
            self._cause = cause

    def apply(self, entry: Mapping[str, Any]) -> bool:
        """Applies a stop request or the result of a lease call. Returns whether the entry tells the task to stop."""
        self.is_recalled |= entry.get("stop") == "recall"
        cause: Any = entry.get("stop")
        if cause not in ("canceled", "timeout"):
            return False

        if entry.get("cancel") == "kill":
            self.grace_s = 0
        self.request(cause)
        return True

    @property
    def interrupt_at(self) -> float:
        """When to interrupt the code. Code that checks for the cause can first use the grace period to return."""
        cause = self.cause
        if cause is None:
            return self.limit_at
        return self.grace_ends if cause in self.watched or self.is_in_hooks else -math.inf

    @property
    def is_in_grace(self) -> bool:
        """Whether an exiting worker should still wait for the task's thread."""
        can_use_grace = self.grace_s is not None or self.is_interruptible or self.is_in_hooks or self.cause in self.watched
        return can_use_grace and now() < self.grace_ends

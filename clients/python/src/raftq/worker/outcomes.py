"""The exceptions that decide the outcome of a task."""

from __future__ import annotations

import math
from datetime import timedelta
from typing import Any, Union

DELAY_REQUIRED = "cannot delay a limit group without a duration: also pass `delay`"

#: The name of the limit group to delay along with a job, or `True` for all of the job's limit groups.
DelayLimit = Union[str, bool]


class Fail(Exception):
    """Fails the current task with a custom reason. `retryable=False` makes the failure permanent.

    With `delay_limit`, the other jobs of that limit group also wait for `delay`. If the failure becomes the outcome of a step,
    `data` is stored with it, as up to 64 KiB of JSON.
    """

    delay_limit: DelayLimit = False
    data: Any = None
    #: The summary of the exception for which this failure stands, if any.
    summary: str | None = None

    def __init__(
        self,
        reason: object,
        error: object = "",
        *,
        retryable: bool = True,
        delay: Any = None,
        delay_limit: DelayLimit = False,
        data: Any = None,
    ) -> None:
        self.data = data
        self.reason = str(reason)
        self.error = str(error)
        super().__init__(self.reason, self.error)
        self.retryable = retryable
        #: The seconds before the retry, which override the job's backoff. The constructor also accepts a `timedelta`.
        self.delay: float | None = None if delay is None else _seconds(delay)
        if delay_limit and delay is None:
            raise ValueError(DELAY_REQUIRED)
        self.delay_limit = delay_limit

    def __str__(self) -> str:
        return ": ".join(filter(None, map(str, self.args)))


class Snooze(Exception):
    """Requeues the current job without using a retry. `delay` is a number of seconds or a `timedelta`.

    With `delay_limit`, the other jobs of that limit group also wait, for example after an HTTP 429 response.
    """

    delay_limit: DelayLimit = False

    def __init__(self, delay: float | timedelta, *, delay_limit: DelayLimit = False) -> None:
        self.delay_limit = delay_limit
        self.delay = _seconds(delay)
        if not math.isfinite(self.delay):
            raise ValueError(f"cannot snooze for {delay!r}: expected a finite number of seconds")
        super().__init__(self.delay)


class Interrupted(Exception):
    """The worker stopped the task's code partway."""


def _seconds(time: Any) -> float:
    """Converts a number or a `timedelta` to seconds."""
    return float(time.total_seconds() if hasattr(time, "total_seconds") else time)

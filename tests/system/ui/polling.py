"""Waits for a condition with a generous deadline."""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import TypeVar

Result = TypeVar("Result")

TIMEOUT_S = 90


def until(description: str, probe: Callable[[], Result | None], timeout_s: float = TIMEOUT_S) -> Result:
    """Returns the first truthy result of `probe`. A failed request or assertion counts as "not yet"."""
    deadline = time.monotonic() + timeout_s
    while True:
        cause = None
        started = time.monotonic()
        try:
            if result := probe():
                return result
        except (OSError, LookupError, AssertionError) as error:
            cause = error

        if time.monotonic() > deadline:
            raise AssertionError(f"timed out after {timeout_s} s: {description}") from cause
        # Slow probes indicate a busy machine, where frequent polling would only add to the load.
        time.sleep(min(1.0, max(0.05, time.monotonic() - started)))

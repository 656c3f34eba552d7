"""Waits for conditions, so that no scenario depends on the speed of the machine."""

import os
import time
from collections.abc import Callable
from typing import TypeVar

T = TypeVar("T")

PATIENCE_S = float(os.environ.get("RAFTQ_CONFORMANCE_PATIENCE_S", "120"))
INTERVAL_S = 0.02


def until(description: str, probe: Callable[[], T | None]) -> T:
    """Returns the first true value of `probe`, or fails after `PATIENCE_S`."""
    deadline = time.monotonic() + PATIENCE_S
    while not (value := probe()):
        if time.monotonic() > deadline:
            raise AssertionError(f"timed out after {PATIENCE_S:g} s while waiting for {description}")
        time.sleep(INTERVAL_S)
    return value


def let_time_pass(duration_ms: float) -> None:
    """Outlasts a timer of the client that has no visible effect. A longer delay must not change the scenario's result."""
    time.sleep(duration_ms / 1000)

"""A monotonic clock for deadlines and leases, which includes time that the machine spends suspended."""

from __future__ import annotations

import time
from collections.abc import Callable
from functools import partial

# `CLOCK_BOOTTIME` includes suspended time on Linux, and `CLOCK_MONOTONIC` does on macOS, where `time.monotonic` doesn't. The
# watchdog process must select the same clock, because it compares the worker's deadlines with its own time.
_CLOCK = getattr(time, "CLOCK_BOOTTIME", getattr(time, "CLOCK_MONOTONIC", None))

#: Returns the seconds since an arbitrary fixed point. Windows has only `time.monotonic`.
now: Callable[[], float] = (
    partial(time.clock_gettime, _CLOCK) if _CLOCK is not None and hasattr(time, "clock_gettime") else time.monotonic
)

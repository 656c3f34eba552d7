"""The clock for deadlines and leases: it does not jump, and it counts the time that the machine was suspended."""

from __future__ import annotations

import time
from collections.abc import Callable
from functools import partial

#: Seconds since some fixed moment. Not all systems have this clock. The monotonic clock of macOS counts suspend as well.
now: Callable[[], float] = partial(time.clock_gettime, time.CLOCK_BOOTTIME) if hasattr(time, "CLOCK_BOOTTIME") else time.monotonic

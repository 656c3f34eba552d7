"""A monotonic clock for deadlines and leases, which includes time that the machine spends suspended."""

from __future__ import annotations

import time
from collections.abc import Callable
from functools import partial

#: Returns the seconds since an arbitrary fixed point.
now: Callable[[], float] = partial(time.clock_gettime, time.CLOCK_BOOTTIME) if hasattr(time, "CLOCK_BOOTTIME") else time.monotonic

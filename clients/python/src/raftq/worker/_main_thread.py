"""Long waits during which the main thread still handles signals.

Python runs signal handlers only in the main thread, but the kernel can deliver a signal to any thread, such as one that is
starting a process. Nothing then wakes the main thread, so it must wake periodically. `_signal_relay` covers only SIGTERM, and
only while the application leaves it the process's one wakeup descriptor.
"""

from __future__ import annotations

import math
import sys
import threading
from contextlib import suppress
from queue import Empty, SimpleQueue
from typing import TypeVar

from ._queues import get_within

T = TypeVar("T")

WAKE_INTERVAL_S = 0.5


def has_gevent_threads() -> bool:
    """Returns whether all threads are greenlets of the main thread."""
    monkey = sys.modules.get("gevent.monkey")
    return monkey is not None and bool(monkey.is_module_patched("threading"))


def join_interruptibly(thread: threading.Thread) -> None:
    while thread.is_alive():
        thread.join(WAKE_INTERVAL_S)


def get_interruptibly(queue: SimpleQueue[T], timeout: float = math.inf) -> T:
    """Returns the next item, or raises `Empty` after `timeout` seconds."""
    if threading.current_thread() is threading.main_thread():
        while timeout > WAKE_INTERVAL_S:
            with suppress(Empty):
                return get_within(queue, WAKE_INTERVAL_S)
            timeout -= WAKE_INTERVAL_S
    return get_within(queue, None if timeout == math.inf else timeout)

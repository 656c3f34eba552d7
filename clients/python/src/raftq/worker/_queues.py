"""Reads a `SimpleQueue` with a reliable timeout. `Queue` is no alternative, because a signal handler cannot use it."""

from __future__ import annotations

from queue import Empty, SimpleQueue
from typing import TypeVar

T = TypeVar("T")


def get_within(queue: SimpleQueue[T], timeout: float | None) -> T:
    """Like `queue.get(timeout=timeout)`, for a queue with one consumer.

    In Python 3.12 and older, `get` first takes an internal lock and then recomputes the timeout. If the deadline has passed
    meanwhile, it waits forever. A failed `get_nowait` leaves that lock taken, so `get` then waits with the original timeout.
    """
    try:
        return queue.get_nowait()
    except Empty:
        return queue.get(timeout=timeout)

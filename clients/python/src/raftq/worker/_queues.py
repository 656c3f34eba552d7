"""Queues that build on `SimpleQueue`. `Queue` is no alternative, because a signal handler cannot use it."""

from __future__ import annotations

import math
from collections import deque
from contextlib import suppress
from queue import Empty, SimpleQueue
from typing import Generic, TypeVar

from .._transport.clock import now

T = TypeVar("T")


class Inbox(Generic[T]):
    """A queue whose only consumer can sleep until several messages have arrived, instead of waking for each message."""

    def __init__(self) -> None:
        #: The consumer removes messages from the left.
        self.messages: deque[T] = deque()
        self._awaited_count = math.inf
        self._wakeups: SimpleQueue[None] = SimpleQueue()

    def put(self, message: T) -> None:
        self.messages.append(message)
        if len(self.messages) >= self._awaited_count:
            self._wakeups.put(None)

    def wait(self, count: int, deadline: float) -> None:
        """Waits until there are `count` messages, or until `deadline`."""
        # The check follows the assignment, so that a concurrent message is seen either here or by its own thread.
        self._awaited_count = count
        with suppress(Empty):
            while len(self.messages) < count:
                get_within(self._wakeups, None if deadline == math.inf else max(deadline - now(), 0))
        self._awaited_count = math.inf


def get_within(queue: SimpleQueue[T], timeout: float | None) -> T:
    """Like `queue.get(timeout=timeout)`, for a queue with one consumer.

    In Python 3.12 and older, `get` first takes an internal lock and then recomputes the timeout. If the deadline has passed
    meanwhile, it waits forever. A failed `get_nowait` leaves that lock taken, so `get` then waits with the original timeout.
    """
    try:
        return queue.get_nowait()
    except Empty:
        return queue.get(timeout=timeout)

"""A worker's threads must wake up for renewals and shutdowns, however little time remains."""

from __future__ import annotations

import threading
from contextlib import suppress
from queue import Empty, SimpleQueue

import pytest

from raftq.worker._queues import get_within


@pytest.mark.parametrize(("timeout", "rounds"), [(0, 100_000), (1e-6, 5_000)])
def test_get_with_deadline_that_passes_during_the_call_times_out(timeout: float, rounds: int) -> None:
    queue: SimpleQueue[int] = SimpleQueue()
    received: list[int] = []

    def consume() -> None:
        for number in range(rounds):
            queue.put(number)
            with suppress(Empty):
                while True:
                    received.append(get_within(queue, timeout))

    consumer = threading.Thread(target=consume, daemon=True)
    consumer.start()
    consumer.join(120)
    assert not consumer.is_alive()
    assert received == list(range(rounds))

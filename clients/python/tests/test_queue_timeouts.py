"""A worker's threads must wake up for renewals and shutdowns, however little time remains."""

from __future__ import annotations

import math
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from queue import Empty, SimpleQueue

import pytest

from raftq._transport.clock import now
from raftq.worker._queues import Inbox, get_within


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


def test_inbox_with_concurrent_producers_wakes_once_all_messages_have_arrived() -> None:
    inbox: Inbox[int] = Inbox()
    batches: list[list[int]] = []
    counts = [1, 2, 5] * 30

    def consume() -> None:
        with ThreadPoolExecutor(3) as producers:
            for count in counts:
                for number in range(count):
                    producers.submit(inbox.put, number)
                inbox.wait(count, math.inf)
                batches.append(sorted(inbox.messages))
                inbox.messages.clear()

    consumer = threading.Thread(target=consume, daemon=True)
    consumer.start()
    consumer.join(120)
    assert batches == [list(range(count)) for count in counts]


def test_inbox_with_too_few_messages_keeps_them_at_the_deadline() -> None:
    inbox: Inbox[int] = Inbox()
    inbox.put(7)
    inbox.wait(2, now() + 0.001)
    assert list(inbox.messages) == [7]

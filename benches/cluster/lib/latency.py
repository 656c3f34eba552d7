"""Measures the latency of an operation under closed-loop and open-loop load. Latencies are in milliseconds."""

from __future__ import annotations

import asyncio
import random
import selectors
import time
from collections.abc import Awaitable, Callable, Coroutine
from typing import Any

from .processes import WAIT_SECONDS

Operation = Callable[[], Awaitable[object]]


def run_precisely(measurement: Coroutine[Any, Any, list[float]], seconds: float) -> list[float]:
    """Runs a measurement of about `seconds`. It uses select, because epoll rounds timeouts up to whole milliseconds."""
    loop = asyncio.SelectorEventLoop(selectors.SelectSelector())
    try:
        return loop.run_until_complete(asyncio.wait_for(measurement, seconds + WAIT_SECONDS))
    except asyncio.TimeoutError as error:
        raise TimeoutError("timed out waiting for a response") from error
    finally:
        remaining = asyncio.all_tasks(loop)
        for task in remaining:
            task.cancel()
        if remaining:
            loop.run_until_complete(asyncio.gather(*remaining, return_exceptions=True))
        loop.close()


async def measure_closed_loop(operation: Operation, in_flight: int, seconds: float) -> list[float]:
    """Starts a new operation whenever one completes."""

    async def run_client() -> list[float]:
        # The first operation opens the connection and finds the server idle, so it is not measured.
        await operation()
        latencies: list[float] = []
        deadline = time.monotonic() + seconds
        while not latencies or time.monotonic() < deadline:
            latencies.append(await measure_since(time.monotonic(), operation))
        return latencies

    return [latency for client in await asyncio.gather(*(run_client() for _ in range(in_flight))) for latency in client]


async def measure_open_loop(operation: Operation, rate: float, seconds: float, seed: int) -> list[float]:
    """Starts operations at Poisson arrival times. Latency counts from the scheduled time, to avoid coordinated omission."""
    await operation()
    arrivals = random.Random(seed)
    scheduled = time.monotonic()
    tasks = []
    for _ in range(max(1, round(rate * seconds))):
        scheduled += arrivals.expovariate(rate)
        await asyncio.sleep(scheduled - time.monotonic())
        tasks.append(asyncio.create_task(measure_since(scheduled, operation)))
    return await asyncio.gather(*tasks)


async def measure_since(start: float, operation: Operation) -> float:
    await operation()
    return (time.monotonic() - start) * 1000

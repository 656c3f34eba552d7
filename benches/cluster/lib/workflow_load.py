"""Enqueues and runs three-step workflows in one process, and prints the measurements as JSON; see ../dbos.

python workflow_load.py SYSTEM ADDRESS CONCURRENCY WARM_UP_SECONDS SECONDS [POLLING_SECONDS]
"""

from __future__ import annotations

import importlib
import itertools
import json
import os
import random
import sys
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

#: Enqueues the workflow with a number, and returns a function that waits for its stored result.
Enqueue = Callable[[int], Callable[[], object]]

STEPS = ("charge", "pack", "ship")
QUEUE = "orders"
# With twice as many workflows as slots, a free slot always finds a queued workflow.
LOOPS_PER_SLOT = 2
RESULT_POLLING_SECONDS = 0.001
WAIT_SECONDS = 60

numbers = itertools.count()
#: Set by each workflow after its last step, so that neither system pays for polling its unfinished workflows.
finished: dict[int, threading.Event] = {}


def increment(value: int) -> int:
    return value + 1


def start_raftq(address: str, concurrency: int) -> Enqueue:
    import raftq

    client = raftq.Client(address, token="")

    @client.task("order", queue=QUEUE)
    def order(number: int) -> int:
        value = number
        for name in STEPS:
            value = raftq.current_task().step(name, increment, value)
        finished[number].set()
        return value

    def serve() -> None:
        with client.worker(QUEUE, client.functions.kinds, concurrency) as worker:
            worker.run(client.functions.run_in_thread)

    threading.Thread(target=serve, daemon=True).start()
    return lambda number: order.delay(number).get


def start_dbos(url: str, concurrency: int, polling_seconds: float) -> Enqueue:
    # The package exists only in the benchmark's virtual environment, where the type checker can't see it.
    dbos = importlib.import_module("dbos").DBOS
    # Every thread gets a connection, so that none waits for the pool.
    connections = (1 + LOOPS_PER_SLOT) * concurrency + 10
    dbos(config={"name": "bench", "system_database_url": url, "sys_db_pool_size": connections, "log_level": "ERROR"})
    step = dbos.step()(increment)

    def order(number: int) -> int:
        value = number
        for _ in STEPS:
            value = step(value)
        finished[number].set()
        return value

    workflow = dbos.workflow()(order)
    dbos.launch()
    queue = dbos.register_queue(QUEUE, worker_concurrency=concurrency, polling_interval_sec=polling_seconds)

    def enqueue(number: int) -> Callable[[], object]:
        handle = queue.enqueue(workflow, number)
        return lambda: handle.get_result(polling_interval_sec=RESULT_POLLING_SECONDS)

    return enqueue


def run_workflow(enqueue: Enqueue) -> Callable[[], None]:
    """Returns after the workflow's last step, with a function that waits for the stored result and checks it."""
    number = next(numbers)
    finished[number] = threading.Event()
    result = enqueue(number)
    if not finished[number].wait(WAIT_SECONDS):
        raise TimeoutError(f"workflow {number} did not finish")

    def check() -> None:
        if result() != number + len(STEPS):
            raise ValueError(f"workflow {number} has a wrong result")

    return check


def measure_latencies(enqueue: Enqueue, seconds: float) -> list[float]:
    """Runs one workflow at a time, and returns the milliseconds until each result has been read."""
    latencies: list[float] = []
    end = time.monotonic() + seconds
    while not latencies or time.monotonic() < end:
        time.sleep(random.uniform(0, 0.02))  # Arrivals must not synchronize with a polling loop.
        start = time.monotonic()
        run_workflow(enqueue)()
        latencies.append((time.monotonic() - start) * 1000)
    return latencies


def measure_throughput(enqueue: Enqueue, loops: int, warm_up_seconds: float, seconds: float) -> float:
    start = time.monotonic() + warm_up_seconds

    def run_loop(_: int) -> int:
        count = 0
        while True:
            check = run_workflow(enqueue)
            if time.monotonic() >= start + seconds:
                check()
                return count
            count += time.monotonic() >= start

    with ThreadPoolExecutor(loops) as pool:
        return sum(pool.map(run_loop, range(loops))) / seconds


def main() -> None:
    system, address = sys.argv[1:3]
    concurrency, (warm_up_seconds, seconds, *polling) = int(sys.argv[3]), map(float, sys.argv[4:])
    enqueue = start_raftq(address, concurrency) if system == "raftq" else start_dbos(address, concurrency, polling[0])
    run_workflow(enqueue)()
    rate = measure_throughput(enqueue, LOOPS_PER_SLOT * concurrency, warm_up_seconds, seconds)
    print(json.dumps({"per_second": rate, "latencies_ms": measure_latencies(enqueue, seconds)}), flush=True)
    os._exit(0)  # The servers are discarded, so a graceful shutdown would only take time.


if __name__ == "__main__":
    main()

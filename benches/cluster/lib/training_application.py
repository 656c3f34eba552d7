"""An application that runs functions, workflows and batches, and checks their results; see ../training.

python training_application.py SCALE
"""

from __future__ import annotations

import sys
from concurrent.futures import ThreadPoolExecutor

import raftq

QUEUE = "shop"
THREADS = 32

client = raftq.Client()


@client.task("price", queue=QUEUE, retries=2)
def price(item: int) -> dict[str, int]:
    return {"item": item, "cents": 100 + item}


@client.task("order", queue=QUEUE, retries=2)
def order(number: int) -> int:
    task = raftq.current_task()
    task.step("reserve", lambda: {"order": number, "note": "Leave it at the door. " * (number % 40)})
    task.step("charge", lambda: f"payment-{number}")

    if needs_approval(number):
        task.all("quotes", [price.with_args(item) for item in range(3)])
        task.emit({"stage": "quoted"})
        task.wait_for("approval")
        task.sleep("cool-off", 0.01)

    task.step("pack", lambda: [number])
    return task.step("ship", lambda: number)


def needs_approval(number: int) -> bool:
    return number % 5 == 0


def serve_customer(number: int) -> None:
    quotes = [price.delay(item) for item in range(4)]
    expect([quote.get()["item"] for quote in quotes], list(range(4)))

    pending = order.delay(number)
    if needs_approval(number):
        pending.job.send_signal("approval", True)
    expect(pending.get(), number)


def update_catalog(number: int) -> None:
    batch = price.map(range(200), group=f"catalog-{number}")
    expect([result["item"] for result in batch.results()], list(range(200)))


def expect(actual: object, expected: object) -> None:
    if actual != expected:
        raise ValueError(f"expected the result {expected}, but received {actual}")


def main() -> None:
    scale = int(sys.argv[1])
    with client, client.worker(QUEUE, client.functions.kinds, THREADS) as worker, ThreadPoolExecutor(THREADS + 1) as pool:
        running = pool.submit(worker.run, client.functions.run_in_thread)
        try:
            list(pool.map(serve_customer, range(100 * scale)))
            list(pool.map(update_catalog, range(scale)))
        finally:
            worker.stop()
        running.result()


if __name__ == "__main__":
    main()

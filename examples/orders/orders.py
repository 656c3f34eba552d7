#!/usr/bin/env python3
"""An order as a durable workflow.

A worker imports this module to run the functions. As a program, the module places an order, approves it and waits for it.
"""

import os
import uuid

import raftq

QUEUE = os.environ.get("ORDER_QUEUE", "orders")

client = raftq.Client()


def charge(payment: str, customer: str) -> None:
    """A real payment service takes the payment's ID as an idempotency key."""
    print(f"charged {customer}", flush=True)


def refund(payment: str, customer: str) -> None:
    """A real refund must pay out at most once, and void an uncharged payment's ID so that a late charge fails."""
    print(f"refunded {customer}", flush=True)


@client.task(queue=QUEUE)
def pack(item: str) -> str:
    print(f"packed {item}", flush=True)
    return f"parcel-{item}"


@client.task(queue=QUEUE, retries=3)
def order(customer: str, items: list[str]) -> str:
    task = raftq.current_task()
    payment = task.step("payment", lambda: uuid.uuid4().hex)
    task.using(timeout_s=30).step("charge", charge, payment, customer, undo=refund)
    parcels = task.all("pack", [pack.with_args(item) for item in items])
    if task.wait_for("approval", timeout=24 * 3600) is not True:
        task.step("refund", refund, payment, customer)
        return f"refunded {customer}"
    task.sleep("cool-off", 1)
    return f"shipped {len(parcels)} parcels to {customer}"


if __name__ == "__main__":
    pending = order.delay("ann", ["book", "lamp"])
    # The job stores the signal until its step waits for it.
    pending.job.send_signal("approval", True)
    print(pending.get())

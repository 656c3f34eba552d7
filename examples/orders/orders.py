#!/usr/bin/env python3
"""An order as a durable workflow.

A worker imports this module to run the functions. As a program, the module places an order, approves it and waits for it.
"""

import os

import raftq

QUEUE = os.environ.get("ORDER_QUEUE", "orders")

client = raftq.Client()


def charge(customer: str) -> str:
    print(f"charged {customer}", flush=True)
    return f"receipt-{customer}"


def refund(receipt: str) -> None:
    print(f"refunded {receipt}", flush=True)


@client.task(queue=QUEUE)
def pack(item: str) -> str:
    print(f"packed {item}", flush=True)
    return f"parcel-{item}"


@client.task(queue=QUEUE, retries=3, compensate_on_cancel=True)
def order(customer: str, items: list[str]) -> str:
    task = raftq.current_task()
    receipt = task.using(timeout_s=30).step("charge", charge, customer)
    try:
        parcels = task.all("pack", [pack.with_args(item) for item in items])
        approved = task.wait_for("approval", timeout=24 * 3600)
        if approved is True:
            task.sleep("cool-off", 1)
            return f"shipped {len(parcels)} parcels to {customer}"
    except raftq.StepFailed:
        task.step("refund", refund, receipt)
        raise
    task.step("refund", refund, receipt)
    return f"refunded {customer}"


if __name__ == "__main__":
    pending = order.delay("ann", ["book", "lamp"])
    # The job stores the signal until its step waits for it.
    pending.job.send_signal("approval", True)
    print(pending.get())

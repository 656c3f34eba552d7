"""An application for a real worker. Its services fail while the file `outage` exists, and record their effects in `ledger`."""

import pathlib
import uuid

import raftq

OUTAGE = pathlib.Path("outage")
LEDGER = pathlib.Path("ledger")

client = raftq.Client()


def record(*words: str) -> None:
    with LEDGER.open("a") as ledger:
        ledger.write(" ".join(words) + "\n")


def charge(customer: str, payment: str) -> None:
    record(customer, "charge", payment)


def refund(customer: str, payment: str) -> None:
    record(customer, "refund", payment)


@client.task(queue="shop", retries=0)
def pack(customer: str, payment: str) -> None:
    if OUTAGE.exists():
        raise ConnectionError("the warehouse is offline")
    record(customer, "pack", payment)


@client.task(queue="shop")
def order(customer: str) -> str:
    task = raftq.current_task()
    payment = task.step("payment", lambda: uuid.uuid4().hex)
    task.step("charge", charge, customer, payment, undo=refund)
    task.all("pack", [pack.with_args(customer, payment)])
    return f"shipped to {customer}"


@client.task(queue="shop")
def invoice(account: str) -> str:
    if OUTAGE.exists():
        raise LookupError(f"account {account} has no billing profile")
    return f"billed {account}"

"""An application of the released Python client. `clients.tar.gz` has a copy, which later clients must run unchanged."""

import dataclasses
import os
from typing import Any

import raftq

client = raftq.Client()


@dataclasses.dataclass
class Order:
    number: int
    items: list[str]


def effect(name: str, order: Order) -> str:
    with open(os.environ["SHOP_LEDGER"], "a") as ledger:
        print(order.number, name, file=ledger)
    return name


def revert(name: str, order: Order, result: str | None) -> None:
    effect(f"undo {result}", order)


@client.task(queue="orders")
def book(order: Order, seat: str = "any") -> str:
    return raftq.current_task().step("book", effect, "book", order, undo=revert)


@client.task(queue="orders")
def pack(order: Order) -> None:
    task = raftq.current_task()
    task.step("pack", effect, "pack", order, undo=revert)
    task.wait_for("approval")


@client.task(queue="orders")
def fulfill(order: Order, is_reserved: bool = False) -> None:
    task = raftq.current_task()
    if not is_reserved:
        task.step("reserve", effect, "reserve", order, undo=revert)
        task.continue_as(fulfill.with_args(order, is_reserved=True))

    task.step("charge", effect, "charge", order, undo=revert)
    task.call("flight", book.with_args(order, seat="aisle"))
    task.call("parcel", pack.with_args(order=order))
    task.step("ship", effect, "ship", order)


@client.task(queue="calls", unique_call=True)
def invoice(order: Order, currency: str = "EUR") -> int:
    return order.number


@client.task(queue="calls", debounce_ms=86_400_000)
def reindex(page: str) -> None:
    pass


@client.task(queue="calls")
def archive(number: int) -> None:
    pass


@client.task(queue="periodic", cron="30 2 1 6 *", time_zone="Europe/Berlin", overlap="skip")
def report() -> str:
    return "report"


@client.task(queue="periodic", every_ms=500 * 86_400_000, unique_call=True)
def sweep() -> str:
    return "sweep"


def call_unique_functions() -> dict[str, int]:
    """Makes calls whose keys the client derives, and returns their job IDs."""
    order = Order(7, ["caf\u00e9", "tea"])
    jobs: dict[str, Any] = {
        "default": invoice.delay(order),
        "keyword": invoice.delay(order=order, currency="USD"),
        "north": invoice.using(tenant="north").delay(Order(8, [])),
        "south": invoice.using(tenant="south").delay(Order(8, [])),
        "other queue": invoice.using(queue="urgent-calls").delay(Order(9, [])),
        "policy": archive.using(on_conflict="keep").delay(7),
        "chain": client.chain(invoice.spec(Order(10, [])), archive),
    }
    return {name: job.id for name, job in jobs.items()}


def leave_work() -> dict[str, dict[str, int]]:
    orders = {"approved": fulfill.delay(Order(1, ["tent"])).id, "canceled": fulfill.delay(Order(2, ["stove"])).id}
    return {"orders": orders, "calls": call_unique_functions(), "debounced": {"home": reindex.delay("home").id}}

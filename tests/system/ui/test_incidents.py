"""An operator repairs the jobs of a real application with only the UI. test_workers_dead.py has the incident of a dead worker."""

import os
import pathlib
import subprocess
import sys
import uuid
from collections.abc import Iterator

import pytest
from cluster import Node
from page import Page
from polling import until

HERE = pathlib.Path(__file__).resolve().parent
PYTHON_CLIENT = HERE.parents[2] / "clients/python/src"


def environment_of(node: Node) -> dict[str, str]:
    return {**os.environ, "RAFTQ_SERVER": node.address, "PYTHONPATH": f"{PYTHON_CLIENT}:{HERE}"}


@pytest.fixture
def shop(node: Node, tmp_path: pathlib.Path) -> Iterator[pathlib.Path]:
    """Runs a worker for shop.py during an outage, and returns its directory."""
    (tmp_path / "outage").touch()
    command = [sys.executable, "-B", "-m", "raftq", "worker", "shop", "--threads"]
    with subprocess.Popen(command, cwd=tmp_path, env=environment_of(node)) as worker:
        yield tmp_path
        worker.kill()


def call_spec(function: str, argument: str) -> dict[str, object]:
    call = {"function": f"shop:{function}", "args": [argument], "kwargs": {}}
    return {"kind": f"python:shop:{function}", "args": call, "queue": "shop", "retries": 0}


def test_restart_refunded_orders_ships_only_paid_parcels(page: Page, node: Node, shop: pathlib.Path) -> None:
    customers = ["ann", "bob", "eve"]
    orders = node.submit_all([call_spec("order", customer) for customer in customers])
    node.wait_for("buried", *orders)
    (shop / "outage").unlink()

    # The failed children are not listed, because their retry would pack parcels for refunded orders.
    page.open()
    page.see_all(".failure .amount", ["3"])
    page.click(".failure button", "Retry")
    page.see("dialog .callout", "3 jobs", "after steps were undone")
    page.click("dialog button", "Retry from a step…")
    page.confirm("Discard and retry")
    page.see("dialog [role=alert]", "Choose a step")

    page.choose("First step to run again", "payment")
    page.see_all("dialog .affected .truncate", ["payment", "charge", "pack", "undo(charge)"])
    page.audit()
    page.confirm("Discard and retry")
    page.see(".attention", "All clear")
    page.open(f"jobs/{orders[0]}")
    page.see("[data-key=result]", "shipped to ann")
    page.see(".step", "discarded", "undo(charge)")

    node.wait_for("success", *orders)
    ledger = [line.split() for line in (shop / "ledger").read_text().splitlines()]
    for customer in customers:
        effects = [(effect, payment) for name, effect, payment in ledger if name == customer]
        refunded, paid = dict.fromkeys(payment for _, payment in effects)
        assert effects == [("charge", refunded), ("refund", refunded), ("charge", paid), ("pack", paid)]


def test_retry_one_bug_with_many_identifiers_repairs_every_job(page: Page, node: Node, shop: pathlib.Path) -> None:
    unrelated = node.submit_failure("disk full")
    invoices = node.submit_all([call_spec("invoice", str(uuid.uuid4())) for _ in range(113)])
    node.wait_for("buried", *invoices)
    (shop / "outage").unlink()

    page.open()
    page.see_all(".failure .amount", ["113", "1"])
    page.click(".failure button", "Retry")
    assert page.see("dialog", "has no billing profile").count("LookupError") == 1
    page.confirm("Retry 113 jobs")
    page.see_all(".failure .headline", ["disk full"])

    node.wait_for("success", *invoices)
    assert node.field("attempts", unrelated) == [1]


def test_list_python_map_shows_arguments_and_results(page: Page, node: Node, shop: pathlib.Path) -> None:
    (shop / "outage").unlink()
    program = "import shop; shop.invoice.map(['bob', 'eve', 'ann'])"
    subprocess.run([sys.executable, "-B", "-c", program], env=environment_of(node), check=True)

    page.open("jobs")
    page.click("td .tag")
    page.click("th.result a", "result")
    page.see_all("td.result", ["ann", "billed ann", "bob", "billed bob", "eve", "billed eve"])


def test_submit_function_runs_it_in_the_workers_queue(page: Page, node: Node, shop: pathlib.Path) -> None:
    (shop / "outage").unlink()
    until("the worker registers", lambda: any("shop" in worker.get("queues", []) for worker in node.get("workers")["workers"]))

    page.open("jobs")
    for arguments, result in (('["ann"]', "billed ann"), ('{"account": "bob"}', "billed bob")):
        page.click("button", "New job")
        page.click("dialog button", "Function")
        page.fill("dialog input[list]", "python:shop:invoice")
        page.fill_dialog("Arguments", arguments)
        page.confirm("Submit")
        page.see("[data-key=result]", result)

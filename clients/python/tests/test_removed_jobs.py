"""A caller gets the result of a job that its success removes."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from decimal import Decimal
from typing import Any

import pytest

import raftq
from raftq.testing import Node

PRICE = Decimal("1.50")


@pytest.fixture
def client() -> raftq.Client:
    return raftq.Client("127.0.0.1:1")


def test_every_form_of_wait_gets_the_result_after_the_removal(client: raftq.Client, node: Node) -> None:
    @client.task("price", remove=True)
    def price(_: object = None) -> Decimal:
        return PRICE

    async def wait_with_asyncio(job_id: int) -> Any:
        async with raftq.aio.Client(node.address) as other:
            return (await raftq.aio.Job(other, job_id).wait(60)).fields["status"]

    waits: list[Callable[[raftq.Pending[Decimal]], Any]] = [
        lambda pending: pending.get(),
        lambda pending: pending.get(0),
        lambda pending: pending.ready() and pending.get(60),
        lambda pending: pending.job.wait(60).result,
        lambda pending: asyncio.run(pending.aget(60)),
        lambda pending: asyncio.run(pending.aget(0)),
    ]
    with node.worker(client):
        calls = [price.delay() for _ in waits]
        group = price.map([1, 2])
        chain = client.chain(price.spec(), price)
        node.wait_until_idle()
        assert client.count(archived=True) == 0

        assert [wait(pending) for wait, pending in zip(waits, calls)] == [PRICE] * len(waits)
        assert (group.results(60), chain.get(60)) == ([PRICE, PRICE], PRICE)
        assert asyncio.run(wait_with_asyncio(calls[0].id)) == "success"


def test_caller_that_waits_during_the_run_gets_the_result(client: raftq.Client, node: Node) -> None:
    may_finish = threading.Event()
    slow = client.task("slow", remove=True)(lambda: may_finish.wait(60))
    with node.worker(client), ThreadPoolExecutor() as pool:
        pending = slow.delay()
        result = pool.submit(pending.get, 60)
        with pytest.raises(TimeoutError):
            pending.get(0.1)
        may_finish.set()
        assert result.result() is True

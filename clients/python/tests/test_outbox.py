"""The parts of the outbox that need no database. ../frameworks has the tests with PostgreSQL."""

from __future__ import annotations

import asyncio
import uuid
from typing import Any

import pytest

import raftq


@pytest.fixture
def client() -> raftq.Client:
    return raftq.Client("127.0.0.1:1")


@pytest.mark.parametrize(
    ("options", "error", "message"),
    [
        ({"idempotency_key": "a"}, TypeError, "idempotency_key"),
        ({"depends": [[-1, ["succeeded"]]]}, ValueError, "another job of a list"),
        ({"ops": [{"body": "", "depends": [["@first", []]]}]}, ValueError, "another job of a list"),
        ({"retrys": 1}, raftq.Invalid, "did you mean retries"),
        ({"queue": "a b"}, raftq.Invalid, "queue name"),
        ({"args": "x" * (1 << 20)}, raftq.TooLarge, "store the data elsewhere"),
        ({}, TypeError, "expected the psycopg connection"),
    ],
)
def test_invalid_call_raises_before_the_insert(
    client: raftq.Client, options: dict[str, Any], error: type[Exception], message: str
) -> None:
    with pytest.raises(error, match=message):
        client.submit_in(None, kind="mail", **options)


def test_running_job_cannot_add_to_a_group(client: raftq.Client) -> None:
    @client.task("page")
    def page() -> None:
        page.using(groups=["import"]).delay_in(None)

    with client.testing(), pytest.raises(raftq.JobFailed, match="from a running job"):
        page.delay().get()


def test_inline_mode_submits_at_the_call(client: raftq.Client) -> None:
    double = client.task("double")(lambda number: 2 * number)

    async def call() -> Any:
        return await (await double.adelay_in(None, 3)).aget()

    with client.testing() as jobs:
        entry = double.delay_in(None, 2)
        assert uuid.UUID(entry.id).version == 7
        assert (client.outbox_entry(entry.id).get(), entry.job()) == (4, jobs[0])
        assert asyncio.run(call()) == 6

"""A worker never runs a call that its version of the function would not receive whole."""

from __future__ import annotations

import dataclasses
from decimal import Decimal
from typing import Any, TypedDict

import pydantic
import pytest
from conftest import eventually

import raftq
from raftq.testing import Node


@dataclasses.dataclass
class OldRefund:
    fee: Decimal


@dataclasses.dataclass
class Refund:
    fee: Decimal
    amount: int = 0
    notes: list[str] = dataclasses.field(default_factory=list)


class OldModel(pydantic.BaseModel):
    fee: Decimal


class Model(OldModel):
    amount: int = pydantic.Field(0, alias="Amount")


class OpenModel(OldModel, extra="allow"):
    pass


class OldRow(TypedDict):
    fee: Decimal


class Row(OldRow, total=False):
    amount: int


FEE = Decimal(1)


def refund_of(client: raftq.Client, record: Any) -> Any:
    def refund(orders: Any) -> str:
        return "refunded"

    refund.__annotations__["orders"] = dict[str, list[record]]
    return client.task("refund")(refund)


@pytest.mark.parametrize(
    ("old", "new", "records", "dropped"),
    [
        (OldRefund, Refund, [Refund(FEE)], None),
        (OldRefund, Refund, [Refund(FEE), Refund(FEE, amount=5)], "amount"),
        (OldRefund, Refund, [Refund(FEE, notes=["late"])], "notes"),
        (OldModel, Model, [Model(fee=FEE, Amount=0)], None),
        (OldModel, Model, [Model(fee=FEE, Amount=5)], "Amount"),
        (OpenModel, Model, [Model(fee=FEE, Amount=5)], None),
        (OldRow, Row, [{"fee": FEE}], None),
        (OldRow, Row, [{"fee": FEE, "amount": 5}], "amount"),
        (Refund, OldRefund, [OldRefund(FEE)], None),
    ],
)
def test_worker_without_a_given_field_fails_the_call_after_its_last_wait(
    old: Any, new: Any, records: list[Any], dropped: str | None, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("raftq.functions.other_workers.LATE_MAX", 1)
    spec = refund_of(raftq.Client("127.0.0.1:1"), new).spec({"due": records})
    client = raftq.Client("127.0.0.1:1")
    refund_of(client, old)

    with client.testing():
        job = client.submit(**spec)
        if dropped is None:
            assert job.wait().result == "refunded"
        else:
            with pytest.raises(raftq.JobFailed, match=rf"the argument orders has no field \*\.{dropped}"):
                job.wait()


def test_call_with_a_new_argument_waits_for_a_newer_worker(node: Node) -> None:
    old, new = node.client(), node.client()
    old.task("refund")(lambda order: "everything")
    refund = new.task("refund")(lambda order, amount=None: amount)

    with node.worker(old):
        pending = refund.delay(7, amount=5)
        eventually(lambda: any("unexpected keyword argument 'amount'" in line["text"] for line in pending.job.log()))
    with node.worker(new):
        assert pending.get(60) == 5

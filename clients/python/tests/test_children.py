"""A replay compares the children of a step with those that it has stored."""

from __future__ import annotations

import dataclasses
from collections.abc import Iterator
from typing import Any

import pydantic
import pytest
from conftest import eventually
from test_step_outcomes import divergence_of, suspended_at

import raftq
from raftq.testing import Node


def dataclass(fields: dict[str, tuple[Any, Any]]) -> Any:
    def declare(default: Any) -> Any:
        return dataclasses.field(default_factory=list) if default == [] else dataclasses.field(default=default)

    return dataclasses.make_dataclass("Order", [(name, kind, declare(default)) for name, (kind, default) in fields.items()])


def model(fields: dict[str, Any]) -> Any:
    config = pydantic.ConfigDict(alias_generator=str.upper, populate_by_name=True)
    return pydantic.create_model("Order", __config__=config, **fields)


def deploy(node: Node, order: Any, **options: Any) -> tuple[raftq.Client, Any]:
    """Returns a version of the application whose workflow passes `order` to a child."""
    client = node.client()

    def ship(orders: Any) -> None: ...

    ship.__annotations__["orders"] = dict[str, list[type(order)]]  # type: ignore[misc]
    child = client.task("ship", **options)(ship)

    @client.task("purchase")
    def purchase() -> None:
        raftq.current_task().call("ship", child.with_args(orders={"due": [order]}))
        raftq.current_task().wait_for("delivery")

    return client, purchase


def diverges(node: Node, old_order: Any, new_order: Any, **options: Any) -> bool:
    old_client, purchase = deploy(node, old_order, **options)
    with node.worker(old_client):
        job = suspended_at(node.client().job(purchase.delay().id), "delivery")

    with node.worker(deploy(node, new_order, **options)[0]):
        job.send_signal("delivery")
        eventually(lambda: job.refresh().status == "success" or divergence_of(job))
        return job.status != "success"


@pytest.mark.parametrize("options", [{}, {"kind": "ship"}], ids=["function", "kind"])
@pytest.mark.parametrize("define", [dataclass, model])
def test_replay_after_adding_optional_fields_continues(node: Node, define: Any, options: dict[str, str]) -> None:
    old = define({"count": (int, 1)})
    new = define({"count": (int, 1), "note": (str, ""), "tags": (list[str], [])})

    assert not diverges(node, old(count=2), new(count=2), **options)


def test_replay_after_changing_the_default_of_a_given_value_continues(node: Node) -> None:
    assert not diverges(node, dataclass({"count": (int, 1)})(count=1), dataclass({"count": (int, 2)})(count=1))


@pytest.mark.parametrize("fields", [{"count": 1}, {"count": 2, "note": "fragile"}])
def test_replay_with_another_value_diverges(node: Node, fields: dict[str, Any]) -> None:
    old = dataclass({"count": (int, 1)})
    new = dataclass({"count": (int, 1), "note": (str, "")})

    assert diverges(node, old(count=2), new(**fields))


def reused_specs() -> Iterator[Any]:
    spec: dict[str, Any] = {"kind": "echo", "args": {}}
    for number in range(2):
        spec["args"]["number"] = number
        yield spec


def test_children_from_generator_that_reuses_its_spec_keep_their_values(node: Node) -> None:
    client = node.client()
    client.task("echo", kind="echo")(lambda payload: payload["number"])
    parent = client.task("parent")(lambda: raftq.current_task().all("echo", reused_specs()))

    with node.worker(client):
        assert parent.delay().get(60) == [0, 1]

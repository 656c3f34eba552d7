"""Annotations with names that are undefined at run time, or are defined after the function."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from decimal import Decimal
from types import ModuleType
from typing import Any

import pytest

from raftq.testing import Node

# Python 3.14 postpones the evaluation by default, but with a different mechanism.
HEADER = "" if sys.version_info >= (3, 14) else "from __future__ import annotations"
MODULE = """
from dataclasses import dataclass
from decimal import Decimal
from typing import TYPE_CHECKING, Optional, TypedDict
import raftq

if TYPE_CHECKING:
    import fractions
    from collections.abc import Sequence

client = raftq.Client("127.0.0.1:1")

@client.task(unique_call=True)
def total(prices: Sequence[int]) -> fractions.Fraction:
    return sum(prices)

@client.task(kind="double")
def double(line: Line) -> Line:
    return Line(2 * line.price)

@client.task
def describe(lines: list[Line], extras: Extras, unused: Sequence[int] = ()) -> Decimal:
    return lines[0].price + extras["tip"]

@client.task
def workflow() -> Decimal:
    def pay(cards: Sequence[str]) -> Decimal:
        return Decimal(len(cards))
    return raftq.current_task().step("pay", pay, ["visa"])

@dataclass
class Line:
    price: Decimal
    share: Optional[fractions.Fraction] = None

class Extras(TypedDict, total=False):
    tip: Decimal
    notes: Sequence[str]
"""


@pytest.fixture
def tasks(monkeypatch: pytest.MonkeyPatch) -> Iterator[Any]:
    module = ModuleType("annotated_tasks")
    monkeypatch.setitem(sys.modules, module.__name__, module)
    exec(compile(HEADER + MODULE, "annotated_tasks.py", "exec", dont_inherit=True), vars(module))
    with module.client.testing():
        yield module


def test_delay_with_json_arguments_ignores_undefined_names(tasks: Any) -> None:
    assert tasks.total.delay([1, 2]).get() == 3


def test_plain_kind_with_later_class_converts_its_payload(tasks: Any) -> None:
    assert tasks.double.delay(tasks.Line(Decimal(2))).get() == tasks.Line(Decimal(4))


def test_delay_with_typed_arguments_ignores_unused_fields_and_parameters(tasks: Any) -> None:
    assert tasks.describe.delay([tasks.Line(Decimal(2))], {"tip": Decimal(1)}).get() == Decimal(3)


def test_step_with_undefined_parameter_type_converts_its_result(tasks: Any, node: Node) -> None:
    with node.worker(tasks.client):
        assert tasks.workflow.delay().get(60) == Decimal(1)


def test_delay_with_value_that_needs_an_undefined_name_says_which(tasks: Any) -> None:
    with pytest.raises(TypeError, match=r"cannot evaluate the annotation .*'Sequence' is not defined"):
        tasks.total.delay([Decimal(1)])

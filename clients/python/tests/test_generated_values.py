"""A value of a generated type arrives equal, or its sender raises `TypeError`."""

from __future__ import annotations

import dataclasses
import enum
import json
import random
from collections.abc import Callable, Iterator
from datetime import date, datetime, time, timedelta, timezone
from decimal import Decimal
from pathlib import Path
from typing import Any, Literal, NamedTuple, Optional, TypedDict, Union
from uuid import UUID

import pydantic
import pytest

import raftq
from raftq.testing import Node

DEPTH = 3


class Mode(str, enum.Enum):
    DRY = "dry"
    ONE = "1"


class Level(enum.IntEnum):
    LOW = 1


class Corner(enum.Enum):
    ORIGIN = (0, 0)


#: Values of each type. Many have the same JSON form as a value of another type.
SCALARS: dict[Any, list[Any]] = {
    int: [0, 1, -7, 2**62 + 1],
    str: ["", "1", "dry", "null", "2026-01-02", "\N{SNOWMAN}\n"],
    bool: [True, False],
    float: [0.1, 1.0, 1e300],
    bytes: [b"", b"\xff\0"],
    Decimal: [Decimal(1), Decimal("0.10")],
    UUID: [UUID(int=7)],
    Path: [Path("a/b")],
    date: [date(2026, 1, 2)],
    time: [time(1, 2, 3, 4)],
    datetime: [datetime(2026, 1, 2, 3, 4, 5, 6, timezone(timedelta(hours=2)))],
    timedelta: [timedelta(days=1, microseconds=1)],
    Mode: list(Mode),
    Level: list(Level),
    Corner: list(Corner),
    Literal["a", 2]: ["a", 2],
}


class Generated(NamedTuple):
    annotation: Any
    value: Callable[[], Any]


class Types:
    """Generates annotations with their values. Without `is_hostile`, every value must be accepted."""

    def __init__(self, seed: int, *, is_hostile: bool) -> None:
        self._random = random.Random(seed)
        self._is_hostile = is_hostile

    def any(self, depth: int = DEPTH) -> Generated:
        shapes = [self._list, self._tuple, self._dict, self._optional, self._set, self._dataclass, self._named, self._typed_dict]
        if self._is_hostile:
            shapes += [self._union, self._model, self._mismatch, self._untyped]
        return self._random.choice(shapes)(depth - 1) if depth and self._random.random() < 0.85 else self._scalar()

    def _scalar(self) -> Generated:
        kind = self._random.choice(list(SCALARS))
        return Generated(kind, lambda: self._random.choice(SCALARS[kind]))

    def _several(self, item: Generated) -> Iterator[Any]:
        return (item.value() for _ in range(self._random.randrange(3)))

    def _list(self, depth: int) -> Generated:
        item = self.any(depth)
        return Generated(_subscript(list, item.annotation), lambda: list(self._several(item)))

    def _set(self, _depth: int) -> Generated:
        item = self._scalar()
        return Generated(_subscript(set, item.annotation), lambda: set(self._several(item)))

    def _tuple(self, depth: int) -> Generated:
        first, second = self.any(depth), self.any(depth)
        return Generated(_subscript(tuple, first.annotation, second.annotation), lambda: (first.value(), second.value()))

    def _dict(self, depth: int) -> Generated:
        key = self._union(0) if self._is_hostile and self._random.random() < 0.3 else self._scalar()
        while key.annotation is bytes and not self._is_hostile:  # The JSON form of such a key would be read as text.
            key = self._scalar()
        item = self.any(depth)
        return Generated(_subscript(dict, key.annotation, item.annotation), lambda: {k: item.value() for k in self._several(key)})

    def _optional(self, depth: int) -> Generated:
        inner = self.any(depth)
        return Generated(_subscript(Optional, inner.annotation), lambda: self._random.choice([None, inner.value()]))

    def _union(self, depth: int) -> Generated:
        members = [self.any(depth), self.any(depth)]
        return Generated(_subscript(Union, *(one.annotation for one in members)), lambda: self._random.choice(members).value())

    def _mismatch(self, depth: int) -> Generated:
        return Generated(self.any(depth).annotation, self.any(depth).value)

    def _untyped(self, depth: int) -> Generated:
        return Generated(Any, self.any(depth).value)

    def _record(self, depth: int, define: Callable[[dict[str, Any]], Any]) -> Generated:
        fields = {"a": self.any(depth), "b": self.any(depth)}
        kind = define({name: field.annotation for name, field in fields.items()})
        return Generated(kind, lambda: kind(**{name: field.value() for name, field in fields.items()}))

    def _dataclass(self, depth: int) -> Generated:
        def wrap(record: Any) -> None:
            record.history = [*record.history, "constructed"]

        history: Any = ("history", list[str], dataclasses.field(default_factory=list))
        code = {"__post_init__": wrap} if self._is_hostile and self._random.random() < 0.5 else {}
        return self._record(depth, lambda fields: dataclasses.make_dataclass("Data", [*fields.items(), history], namespace=code))

    def _named(self, depth: int) -> Generated:
        define: Any = NamedTuple
        return self._record(depth, lambda fields: define("Named", list(fields.items())))

    def _typed_dict(self, depth: int) -> Generated:
        define: Any = TypedDict
        return self._record(depth, lambda fields: define("Typed", fields))

    def _model(self, _depth: int) -> Generated:
        field = self._random.choice([self._list, self._dict, self._set, self._tuple, self._union, self._untyped])(0)
        kind = pydantic.create_model("Model", a=(field.annotation, ...))
        return Generated(kind, lambda: kind(a=field.value()))


def _subscript(form: Any, *arguments: Any) -> Any:
    return form[arguments if len(arguments) > 1 else arguments[0]]


def arrived_equal(sent: Any, received: Any) -> bool:
    """Like `==`, but a tuple can arrive as a list."""
    if isinstance(sent, (list, tuple)) and isinstance(received, (list, tuple)):
        is_same_kind = isinstance(sent, tuple) or isinstance(received, list)
        return is_same_kind and len(sent) == len(received) and all(map(arrived_equal, sent, received))
    if isinstance(sent, dict) and isinstance(received, dict):
        return sent.keys() == received.keys() and all(arrived_equal(sent[key], received[key]) for key in sent)
    if dataclasses.is_dataclass(sent) or isinstance(sent, pydantic.BaseModel):
        return type(sent) is type(received) and arrived_equal(vars(sent), vars(received))
    return bool(sent == received)


def with_types(value: Any) -> Any:
    """Makes `==` also compare the classes of all parts."""
    if isinstance(value, (list, tuple)):
        return type(value), [with_types(item) for item in value]
    if isinstance(value, (dict, set)):
        return type(value), {(type(key), key): isinstance(value, dict) and with_types(value[key]) for key in value}
    return type(value), with_types(vars(value)) if dataclasses.is_dataclass(value) else value


def annotated(function: Callable[..., Any], annotation: Any) -> Callable[..., Any]:
    function.__annotations__ = {"value": annotation, "return": annotation}
    return function


def round_trip(annotation: Any, value: Any, options: dict[str, Any]) -> list[Any]:
    """Returns the value as the function receives it, and as its caller gets it back."""
    client = raftq.Client("127.0.0.1:1")
    received: list[Any] = []

    def receive(value: Any) -> Any:
        received.append(value)
        return value

    echo = client.task("echo", **options)(annotated(receive, annotation))
    with client.testing():
        result = echo.delay(value).get()
    return [*received, result]


KINDS = pytest.mark.parametrize("options", [{}, {"kind": "echo"}], ids=["function", "kind"])


@KINDS
def test_value_that_matches_its_annotation_arrives_with_its_types(options: dict[str, Any]) -> None:
    for seed in range(500):
        annotation, generate = Types(seed, is_hostile=False).any()
        value = generate()

        assert list(map(with_types, round_trip(annotation, value, options))) == [with_types(value)] * 2, (seed, annotation)


@KINDS
def test_any_value_arrives_equal_or_is_rejected(options: dict[str, Any]) -> None:
    rejected = 0
    for seed in range(1000):
        annotation, generate = Types(seed, is_hostile=True).any()
        value = generate()
        try:
            arrivals = round_trip(annotation, value, options)
        except TypeError as error:
            assert str(error).startswith("cannot encode the argument"), seed  # noqa: PT017  Either outcome is valid.
            rejected += 1
        else:
            assert all(arrived_equal(value, arrival) for arrival in arrivals), (seed, annotation, value, arrivals)

    assert 100 < rejected < 600


def test_steps_and_children_replay_values_with_their_types(node: Node) -> None:
    client = node.client()
    types = [Types(seed, is_hostile=False).any() for seed in range(40)]
    values = [generate() for _, generate in types]
    echoes = [client.task(f"echo-{n}")(annotated(lambda value: value, one.annotation)) for n, one in enumerate(types)]
    replayed: list[Any] = []

    @client.task
    def parent() -> None:
        task = raftq.current_task()
        steps = [task.step(echo.name, echo.body, value) for echo, value in zip(echoes, values)]
        children = task.all("children", [echo.with_args(value) for echo, value in zip(echoes, values)])
        task.sleep("replay", 3600)
        replayed.extend([steps, children])

    with node.worker(client):
        pending = parent.delay()
        node.wait_until_idle()
        node.advance(3600)
        pending.get(60)

    assert with_types(replayed) == with_types([values, values])


def test_signal_arrives_equal_or_is_rejected(node: Node) -> None:
    client = node.client()
    sent = []

    @client.task
    def collect() -> list[Any]:
        task = raftq.current_task()
        return [task.wait_for(f"value-{number}", signal="value") for number in range(task.wait_for("count"))]

    with node.worker(client):
        pending = collect.using(unique="collect").delay()
        for seed in range(100):
            value = Types(seed, is_hostile=False).any(2).value()
            try:
                client.send_signal("collect", "value", value) if seed % 2 else pending.job.send_signal("value", value)
            except TypeError:
                continue
            sent.append(value)
        pending.job.send_signal("count", len(sent))

        assert len(sent) > 10
        assert arrived_equal(sent, pending.get(60)), json.dumps(sent)

"""Arguments and results that are rebuilt from annotations, and the values that still travel as plain JSON."""

from __future__ import annotations

import enum
import functools
import inspect
import math
from collections import Counter, OrderedDict, defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import date, datetime, time, timedelta, timezone
from decimal import Decimal
from ipaddress import IPv4Address
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, Generic, Literal, NamedTuple, NewType, Optional, TypedDict, TypeVar, Union
from uuid import UUID
from zoneinfo import ZoneInfo

import pydantic
import pytest

import raftq
from raftq.testing import Node

if TYPE_CHECKING:
    from fractions import Fraction

T = TypeVar("T")
ID = UUID(int=7)
NOON = datetime(2026, 1, 2, 12, 0, 0, 500, timezone(timedelta(hours=2)))
BERLIN = ZoneInfo("Europe/Berlin")
UserId = NewType("UserId", UUID)


class Color(enum.Enum):
    RED = 1


class Size(str, enum.Enum):
    LARGE = "large"


@dataclass(frozen=True)
class Line:
    price: Decimal
    size: Size = Size.LARGE


@dataclass
class Order:
    id: UUID
    lines: list[Line]
    parent: Optional[Order] = None  # noqa: UP045  Python 3.9 can't evaluate `|`.
    total: int = field(init=False, default=0)


@dataclass
class RushOrder(Order):
    pass


@dataclass
class Box(Generic[T]):
    item: T


class SizeBox(Box[Size]):
    pass


@dataclass
class Cat:
    name: str


@dataclass
class Dog:
    name: str


@dataclass
class Fish:
    name: str
    kind: Literal["fish"] = "fish"


class Span(NamedTuple):
    start: date
    days: int


class Event(TypedDict):
    at: datetime


class Invoice(pydantic.BaseModel):
    number: int = pydantic.Field(alias="Number")
    due: date
    note: str = pydantic.Field("", serialization_alias="Note")


class Login(pydantic.BaseModel):
    password: pydantic.SecretStr


class Reading(pydantic.BaseModel):
    value: Optional[float]  # noqa: UP045


class Team(pydantic.BaseModel):
    id: UUID
    shifts: list[set[int]]


@dataclass
class Price:
    amount: float
    label: str = field(init=False)

    def __post_init__(self) -> None:
        self.amount = round(self.amount * 100)
        self.label = "cents"


@dataclass
class Cached:
    number: int

    def __post_init__(self) -> None:
        self.double = 2 * self.number


@pydantic.dataclasses.dataclass
class User:
    name: str = pydantic.Field("nobody", alias="userName")


class Cents(pydantic.BaseModel):
    amount: Annotated[int, pydantic.AfterValidator(lambda amount: amount * 100)]


class CatModel(pydantic.BaseModel):
    name: str


class DogModel(pydantic.BaseModel):
    name: str


class Home(pydantic.BaseModel):
    pet: Union[CatModel, DogModel]  # noqa: UP007


INVOICE = Invoice(Number=1, due=date(2026, 1, 2), note="urgent")
ORDER = Order(ID, [Line(Decimal("1.10"))], Order(ID, []))
ORDER.total = 3


@pytest.fixture
def client() -> Iterator[raftq.Client]:
    client = raftq.Client("127.0.0.1:1")
    with client.testing():
        yield client


def echo_of(client: raftq.Client, annotation: Any, seen: list[Any], **options: Any) -> Any:
    def echo(value: Any) -> Any:
        seen.append(value)
        return value

    echo.__annotations__ = {"value": annotation, "return": annotation}
    return client.task("echo", **options)(echo)


@pytest.mark.parametrize("options", [{}, {"kind": "echo"}], ids=["function", "kind"])
@pytest.mark.parametrize(
    ("annotation", "value"),
    [
        (UUID, ID),
        (bytes, b"\xff\0"),
        (Path, Path("reports/1.csv")),
        (UserId, ID),
        (datetime, NOON),
        (time, time(1, 2)),
        (timedelta, timedelta(days=1, microseconds=1)),
        (Decimal, Decimal("0.10")),
        (Color, Color.RED),
        ("Order", ORDER),
        (Box[date], Box(date(2026, 1, 2))),
        (SizeBox, SizeBox(Size.LARGE)),
        (Span, Span(date(2026, 1, 2), 3)),
        (Event, {"at": NOON}),
        (Invoice, INVOICE),
        (Optional[Team], Team(id=ID, shifts=[{1}])),
        ("list[tuple[Invoice, Color]]", [(INVOICE, Color.RED)]),
        (Mapping[UUID, Sequence[Optional[date]]], {ID: [None, date(2026, 1, 2)]}),
        (dict[int, UUID], {1: ID}),
        (dict[int, int], {7: 3}),
        (Counter[str], Counter("abb")),
        (OrderedDict[str, UUID], OrderedDict(b=ID, a=ID)),
        (Size, Size.LARGE),
        (tuple[int], (1,)),
        (frozenset[str], frozenset("abc")),
        (Annotated[Optional[UUID], "documentation"], ID),
        (Union[str, date, datetime], NOON),
        (Union[Cat, Fish], Fish("Bubbles")),
        (Box[list[Union[int, float]]], Box([2, 2.0, 1e300])),
        (list[Union[int, float, Decimal]], [2, 0.1, 2.0, Decimal(2)]),
        (list[Union[Decimal, timedelta]], [Decimal(2), timedelta(seconds=2)]),
    ],
    ids=lambda value: type(value).__name__,
)
def test_value_makes_round_trip(client: raftq.Client, annotation: Any, value: Any, options: dict[str, str]) -> None:
    received: list[Any] = []
    echo = echo_of(client, annotation, received, **options)
    result = echo.delay(value).get()
    assert [repr(item) for item in (*received, result)] == [repr(value)] * 2 or isinstance(value, frozenset)
    assert received == [value]
    assert result == value
    assert type(result) is type(value)


@pytest.mark.parametrize(
    ("annotation", "value", "message"),
    [
        (Any, [ID, 1j], "declare its type"),
        (Box[Any], Box({"$raftq": "tagged", "value": 1}), "taken for a tagged value"),
        (defaultdict[str, int], defaultdict(int), "from the annotation defaultdict"),
        (Box, Box(Size.LARGE), "from the annotation T"),
        ("Fraction", (1,), "cannot evaluate the annotation 'Fraction'"),
        (Order, Order(ID, [Line(1.5)]), r"lines\[0\].price: expected Decimal, not float"),  # type: ignore[arg-type]
        (Order, RushOrder(ID, []), "expected Order, not RushOrder"),
        (date, NOON, "expected date, not datetime"),
        (time, time(9, tzinfo=BERLIN), "would lose the time zone Europe/Berlin"),
        (Union[Cat, Dog], Dog("Rex"), "this Dog would be rebuilt as Cat"),
        (Login, Login(password=pydantic.SecretStr("swordfish")), "secrets"),
        (Reading, Reading(value=math.nan), "JSON"),
        (Any, [math.inf], "not JSON compliant"),
        (Any, {"prices": {1: 10}}, "the key 1 is not a string"),
        (dict[Union[int, str], int], {1: 10}, "the key 1 would arrive as '1'"),
        (Box[tuple[int, ...]], Box([1]), "item: list"),
        (list[int], {1}, r"would arrive as \[1\]"),
        (Cached, Cached(1), "double: Cached would lose this attribute"),
        (Cents, Cents(amount=1), "amount: Cents would not arrive equal"),
        (Home, Home(pet=DogModel(name="Rex")), "pet: Home would not arrive equal"),
        ("Fraction", Size.LARGE, "cannot evaluate the annotation 'Fraction'"),
        ("Fraction", ID, "cannot evaluate the annotation 'Fraction'"),
    ],
)
def test_value_that_would_change_is_rejected(client: raftq.Client, annotation: Any, value: Any, message: str) -> None:
    with pytest.raises(TypeError, match=message):
        echo_of(client, annotation, []).delay(value)

    def produce() -> Any:
        return value

    produce.__annotations__ = {"return": annotation}
    pending = client.task("produce", retries=1)(produce).delay()
    with pytest.raises(raftq.JobFailed, match=message):
        pending.get()
    assert pending.job.fields["ops"][0]["attempts"] == 1


@pytest.mark.parametrize(
    ("annotation", "value"),
    [
        (inspect.Parameter.empty, ID),
        (Any, [b"\xff", {"due": date(2026, 1, 2)}, NOON.astimezone(BERLIN)]),
        (dict[str, Any], {"id": ID, "price": Decimal("1.10"), "name": "tea"}),
        (Box[Any], Box(ID)),
    ],
)
def test_value_without_annotation_makes_round_trip(client: raftq.Client, annotation: Any, value: Any) -> None:
    received: list[Any] = []
    pending = echo_of(client, annotation, received).delay(value)

    assert repr([*received, pending.get()]) == repr([value] * 2)
    assert pending.job.fields["args"]["typed"] is True, "a worker of 0.16.0 must fail this call"


def test_plain_kind_has_no_tags(client: raftq.Client) -> None:
    echo = echo_of(client, Any, [], kind="echo")
    payload = {"$raftq": "tagged", "value": 1}

    assert echo.delay(payload).get() == payload
    with pytest.raises(TypeError, match="declare its type"):
        echo.delay(ID)


def test_placeholder_that_an_earlier_release_stored_raises(client: raftq.Client) -> None:
    with client.testing(handlers={"old": lambda _: {"$raftq": "discarded", "value": "no JSON"}}):
        job = client.submit(kind="old").wait()
        with pytest.raises(raftq.ResultDiscarded, match="no JSON"):
            _ = job.result


@pytest.mark.parametrize(
    ("annotation", "value", "received"),
    [
        (UUID, str(ID), str(ID)),
        (Cat, {"name": "Tom"}, {"name": "Tom"}),
        (Any, (1,), [1]),
        (Sequence[int], (1,), [1]),
        (Sequence[int], range(2), [0, 1]),
        (str, Size.LARGE, "large"),
        (dict[str, int], Counter("a"), {"a": 1}),
        (dict[str, float], {"a": None, "b": 1.5}, {"a": None, "b": 1.5}),
    ],
)
def test_value_that_needs_no_rebuilding_travels_unmarked(
    client: raftq.Client, annotation: Any, value: Any, received: Any
) -> None:
    seen: list[Any] = []
    pending = echo_of(client, annotation, seen).delay(value)
    assert repr([*seen, pending.get()]) == repr([received] * 2)
    assert pending.job.fields["args"] == {"function": "echo", "args": [received], "kwargs": {}}


@pytest.mark.parametrize(
    ("annotation", "value"),
    [
        (list[float], [2, 2**62 + 1]),
        (list[Union[float, Decimal]], [2, Decimal(2)]),
        (list[Union[Decimal, str]], ["2", "nan", Decimal(2)]),
        (list[Union[Path, str]], ["a", Path("a")]),
        (list[Union[timedelta, float]], [2.0, timedelta(seconds=2)]),
        (Union[list[int], list[float]], [2.0]),
        (Union[Decimal, dict[str, str]], {"$raftq": "plain", "value": "by the user"}),
    ],
)
def test_json_value_in_typed_value_keeps_its_type(client: raftq.Client, annotation: Any, value: Any) -> None:
    box: Any = Box
    assert repr(echo_of(client, box[annotation], []).delay(Box(value)).get()) == repr(Box(value))


def test_plain_kind_rejects_text_that_its_union_would_convert(client: raftq.Client) -> None:
    with pytest.raises(TypeError, match="this str would be rebuilt as Decimal"):
        echo_of(client, Union[Decimal, str], [], kind="charge").delay("2")


def test_datetime_keeps_its_zone(client: raftq.Client) -> None:
    skipped = datetime(2026, 3, 29, 2, 30, tzinfo=BERLIN)
    repeated = datetime(2026, 10, 25, 2, 30, tzinfo=BERLIN)
    times = [NOON.astimezone(BERLIN), skipped, repeated, repeated.replace(fold=1)]

    assert repr(echo_of(client, list[datetime], []).delay(times).get()) == repr(times)


def test_plain_kind_sends_time_that_other_languages_can_read(client: raftq.Client) -> None:
    echo = echo_of(client, datetime, [], kind="remind")

    assert echo.spec(datetime(2026, 1, 2, tzinfo=BERLIN))["args"] == "2026-01-02T00:00:00+01:00"


@pytest.mark.parametrize("value", [Price(12.5), User(userName="ann")])
def test_constructor_does_not_run_again(client: raftq.Client, value: object) -> None:
    assert echo_of(client, type(value), []).delay(value).get() == value


def test_plain_kind_constructs_payload_of_another_language(client: raftq.Client) -> None:
    received: list[Any] = []
    client.task("charge", kind="charge")(echo_of(client, Price, received).body)

    client.submit(kind="charge", args={"amount": 12.5})

    assert received == [Price(12.5)]


def test_plain_kind_rejects_value_that_its_constructor_would_change(client: raftq.Client) -> None:
    with pytest.raises(TypeError, match="amount: the constructor of Price would change this value"):
        echo_of(client, Price, [], kind="charge").delay(Price(12.5))


@pytest.mark.parametrize(
    ("annotation", "stored", "expected"),
    [
        (Price, {"args": [{"amount": 1250, "label": "cents"}], "typed": [0]}, Price(12.5)),
        (Line, {"args": [{"price": "1", "removed": 0}], "typed": [0]}, Line(Decimal(1))),
        (User, {"args": [{}], "typed": [0]}, User(userName="nobody")),
        (dict[int, int], {"args": [{"7": 3}]}, {"7": 3}),
        (Union[Decimal, str], {"args": ["2"], "typed": [0]}, Decimal(2)),
        (datetime, {"args": ["2026-01-02T12:00:00.000500+02:00"], "typed": [0]}, NOON),
    ],
)
def test_queued_call_decodes(client: raftq.Client, annotation: Any, stored: dict[str, Any], expected: object) -> None:
    received: list[Any] = []
    echo_of(client, annotation, received)

    client.submit(kind="python:echo", args={"function": "echo", "kwargs": {}, **stored})

    assert received == [expected]


def test_result_that_looks_like_a_marker_arrives_equal(client: raftq.Client) -> None:
    value = {"$raftq": "discarded", "value": "by the user"}
    assert echo_of(client, Any, []).delay(value).get() == value


def test_key_that_is_not_a_string_is_rejected_without_a_function(client: raftq.Client) -> None:
    with pytest.raises(TypeError, match="the key 1 is not a string"):
        client.submit(kind="count", args={1: 10})
    with client.testing(handlers={"count": lambda _: {1: 10}}), pytest.raises(raftq.JobFailed, match="the key 1"):
        client.submit(kind="count", retries=1).wait()


def test_unencodable_result_of_plain_kind_fails_without_retry(client: raftq.Client) -> None:
    count = client.task("count", kind="count", retries=1)(lambda: {1: 10})

    with pytest.raises(raftq.JobFailed, match="cannot store the result") as raised:
        count.delay().get()
    assert raised.value.reason == "result"


@pytest.mark.parametrize(
    ("annotation", "value", "expected"),
    [
        (UUID, ID, ID),
        (Order, ORDER, ORDER),
        (tuple[UUID, Any], (ID, ID), (ID, str(ID))),
        (list[str], [ID], [str(ID)]),
    ],
)
def test_client_with_encode_delivers_declared_type(annotation: Any, value: Any, expected: Any) -> None:
    client = raftq.Client("127.0.0.1:1", encode=str)
    received: list[Any] = []
    with client.testing():
        assert [echo_of(client, annotation, received).delay(value).get()] == received == [expected]


@pytest.mark.parametrize(
    ("annotation", "value", "message"),
    [
        (list[IPv4Address], [IPv4Address(1)], "declare and send a JSON type"),
        (int, Decimal(1), "expected int, not Decimal"),
        (Any, {"pet": Cat("Tom")}, "Cat is not a JSON type"),
    ],
)
def test_client_with_encode_rejects_unexpected_text(annotation: Any, value: Any, message: str) -> None:
    with pytest.raises(TypeError, match=message):
        echo_of(raftq.Client("127.0.0.1:1", encode=str), annotation, []).spec(value)


def test_each_argument_uses_its_own_annotation(client: raftq.Client) -> None:
    def forwarding(body: Callable[..., T]) -> Callable[..., T]:
        return functools.wraps(body)(lambda *args, **kwargs: body(*args, **kwargs))  # noqa: PLW0108

    @client.task(unique_call=True)
    @forwarding
    async def describe(unresolved: Fraction, text: UUID, *days: date, color: Color, **more: Decimal) -> str:
        return repr([unresolved, text, days, color, more])

    day = date(2026, 1, 2)
    result: Any = describe.delay(1, "as text", day, day, color=Color.RED, price=Decimal(1)).get()
    assert result == repr([1, "as text", (day, day), Color.RED, {"price": Decimal(1)}])


def test_set_has_stable_encoding(client: raftq.Client) -> None:
    assert echo_of(client, set[int], []).spec({8, 0, 16})["args"]["args"] == [[0, 16, 8]]
    (team,) = echo_of(client, Team, []).spec(Team(id=ID, shifts=[{8, 0, 16}]))["args"]["args"]
    assert team["shifts"] == [[0, 16, 8]]


def test_chain_and_group_rebuild_results(client: raftq.Client, node: Node) -> None:
    @client.task
    def load(number: int) -> Invoice:
        return Invoice(Number=number, due=date(2026, 1, number), note="")

    @client.task
    def due(invoice: Invoice) -> date:
        return invoice.due

    with node.worker(client):
        assert client.chain(load.spec(2), due).get(60) == date(2026, 1, 2)
        load.map([1, 2], group="invoices")
        assert [invoice.number for invoice in client.group("invoices").results(60)] == [1, 2]


def test_plain_kind_exchanges_bare_payloads(client: raftq.Client) -> None:
    @client.task(kind="remind", retries=2)
    def remind(event: Event) -> Line:
        return Line(Decimal(event["at"].microsecond))

    assert remind.spec(event={"at": NOON}) == {"kind": "remind", "retries": 2, "args": {"at": NOON.isoformat()}}
    # A payload's keys have no meaning for the worker, and other languages write times with nanoseconds.
    job = client.submit(kind="remind", args={"at": "2026-01-02T03:04:05.123456789Z", "function": "x", "expires_at": 0})
    assert job.wait().fields["ops"][0]["result"] == {"price": "123456", "size": "large"}
    assert job.result == Line(Decimal(123456))
    with pytest.raises(raftq.JobFailed, match="at: expected datetime, not int") as raised:
        client.submit(kind="remind", args={"at": 5}, retries=2).wait()
    assert raised.value.reason == "invalid_args"
    assert raised.value.fields["ops"][0]["attempts"] == 1


def test_plain_kind_accepts_body_or_no_payload(client: raftq.Client) -> None:
    client.task("greet", kind="body")(lambda name="nobody": f"hello {name}")
    tick = client.task("tick", kind="tick", every_ms=1000)(lambda: "tock")
    assert [client.submit(body="ann").result, client.submit(kind="body").result] == ["hello ann", "hello nobody"]
    assert tick.delay().get() == "tock"
    assert tick.schedule == {"every_ms": 1000, "spec": {"kind": "tick", "meta": {"periodic_function": tick.name}}}


def test_plain_kind_with_unsupported_use_raises(client: raftq.Client) -> None:
    mail = client.task("mail", kind="mail")(lambda payload: None)

    with pytest.raises(ValueError, match="mail already serves the kind mail"):
        client.task("other", kind="mail")(lambda payload: None)
    with pytest.raises(TypeError, match="expected one parameter"):
        client.task("pair", kind="pair")(lambda first, second: None)
    with pytest.raises(ValueError, match="invalid kind 'exec'"):
        client.task("exec", kind="exec")(lambda payload: None)
    with pytest.raises(TypeError, match="cannot set remove for one call"):
        mail.using(remove=True)
    with pytest.raises(ValueError, match="cannot chain"):
        client.chain(mail.spec(1), mail)

"""Long lists of rows take shortcuts, which must change nothing that a caller can observe."""

from __future__ import annotations

import math
import pathlib
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

import pydantic
import pytest
from test_runtime import App
from test_runtime import app as app  # noqa: PLC0414  Makes the fixture available.
from test_values import Size, echo_of

import raftq
from raftq._codec.plain import CHUNK_ROWS, exact_copy
from raftq._wire.request import to_json

ROWS = 3 * CHUNK_ROWS + 1


@dataclass
class Row:
    id: int
    price: float


class ModelRow(pydantic.BaseModel):
    id: int
    price: float


@pytest.fixture
def inline() -> Iterator[raftq.Client]:
    client = raftq.Client("127.0.0.1:1")
    with client.testing():
        yield client


def table(*last: Any) -> list[Any]:
    return [*({"id": number, "name": f'"\u00e9{{{number}', "price": number / 4} for number in range(ROWS)), *last]


@pytest.mark.parametrize("last", [{}, {"price": 1e308, "other": 1e308}, {"id": None, "price": 1}, {"id": [1]}, 7], ids=str)
def test_table_has_the_same_bytes_as_a_fragment(last: Any) -> None:
    value = {"first": table(last, last), "nested": [1, {"rows": table()}]}
    assert to_json(exact_copy(value, allows_fragments=True)) == to_json(value)


@pytest.mark.parametrize("last", [{"price": math.nan}, {"a": math.inf, "b": -math.inf}, {1: 2}, {"id": Size.LARGE}], ids=str)
def test_row_that_would_change_is_rejected(inline: raftq.Client, last: Any) -> None:
    with pytest.raises(TypeError, match="cannot encode the argument value"):
        echo_of(inline, list[dict[str, float]], []).delay(table(last))


@pytest.mark.parametrize("text", ["\udc00", "a\ud800"], ids=["gap", "other"])
def test_invalid_text_beside_a_table_is_rejected(inline: raftq.Client, text: str) -> None:
    with pytest.raises(ValueError, match="encode"):
        echo_of(inline, Any, []).delay([text, table()])


@pytest.mark.parametrize("options", [{}, {"unique_call": True}, {"kind": "echo"}], ids=str)
def test_table_makes_round_trip(inline: raftq.Client, options: dict[str, Any]) -> None:
    assert echo_of(inline, Any, [], **options).delay(table()).get() == table()


def test_spec_and_submit_hook_get_a_copy_of_the_rows(inline: raftq.Client) -> None:
    echo = echo_of(inline, Any, [])
    rows = table()
    assert echo.spec(rows)["args"]["args"] == [rows]

    inline.before_submit(lambda spec: spec["args"]["args"][0][0].clear())
    assert echo.delay(rows).get() == [{}, *rows[1:]]
    assert rows == table()


@pytest.mark.parametrize("kind", [Row, ModelRow])
def test_typed_rows_make_round_trip(inline: raftq.Client, kind: Any) -> None:
    rows = [kind(id=number, price=number / 4) for number in range(ROWS)]
    assert echo_of(inline, list[kind], []).delay(rows).get() == rows


@pytest.mark.parametrize("kind", [Row, ModelRow])
def test_row_that_cannot_be_decoded_is_named_by_position(inline: raftq.Client, kind: Any) -> None:
    echo = echo_of(inline, list[kind], [])
    spec = echo.spec([kind(id=1, price=1.0)] * ROWS)
    spec["args"]["args"][0][-1]["id"] = "x"
    with pytest.raises(raftq.JobFailed, match=rf"\[{ROWS - 1}\]"):
        raftq.Pending(inline.submit(**spec)).get()


def test_worker_process_gets_large_arguments_for_the_function_and_for_failure_hooks(app: App, tmp_path: pathlib.Path) -> None:
    tasks = app.load("""
@task
def echo(rows, crashes=False):
    if crashes: os._exit(3)
    return rows

@client.functions.on_failed
def record(failure):
    with open("rows", "w") as file:
        print(len(failure.task.args["args"][0]), file=file)
""")
    app.start()
    assert tasks.echo.delay(table()).get(60) == table()
    with pytest.raises(raftq.JobFailed):
        tasks.echo.using(retries=0).delay(table(), crashes=True).get(60)
    app.stop()
    assert (tmp_path / "rows").read_text() == f"{ROWS}\n"

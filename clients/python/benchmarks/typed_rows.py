#!/usr/bin/env python3
"""Measures the CPU time that `delay` takes for 12,000 typed rows, compared with the same rows as dictionaries.

    python3 benchmarks/typed_rows.py

The benchmark needs `raftq` or `RAFTQ_BIN`, and `pip install pydantic`. It fails if typed rows cost more than three times as much.
"""

from __future__ import annotations

import dataclasses
import pathlib
import sys
import time
from collections.abc import Callable
from typing import Any

import pydantic

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "src"))

import raftq
from raftq.testing import Node

ROWS = 12_000
ROUNDS = 15
RATIO_MAX = 3


@dataclasses.dataclass
class DataclassRow:
    id: int
    name: str
    price: float
    active: bool


class ModelRow(pydantic.BaseModel):
    id: int
    name: str
    price: float
    active: bool


def submitter(client: raftq.Client, kind: Any) -> Callable[[], object]:
    def receive(rows: Any) -> None: ...

    receive.__annotations__["rows"] = list[kind]
    function = client.task(kind.__name__)(receive)
    rows = [kind(id=number, name=f"item {number}", price=number / 4, active=True) for number in range(ROWS)]
    return lambda: function.delay(rows)


def cpu_ms(submit: Callable[[], object]) -> float:
    started = time.process_time()
    submit()
    return (time.process_time() - started) * 1000


def main() -> None:
    with Node() as node, node.client() as client:
        submitters = {kind.__name__: submitter(client, kind) for kind in (dict, DataclassRow, ModelRow)}
        # Taking turns exposes all kinds to the same load.
        rounds = [{name: cpu_ms(submit) for name, submit in submitters.items()} for _ in range(ROUNDS)]

    medians = {name: sorted(times[name] for times in rounds)[ROUNDS // 2] for name in submitters}
    for name, median in medians.items():
        print(f"{name:14}{median:7.1f} ms{median / medians['dict']:6.1f} x")
    if max(medians.values()) > RATIO_MAX * medians["dict"]:
        sys.exit(f"typed rows cost more than {RATIO_MAX} times as much as dictionaries")


if __name__ == "__main__":
    main()

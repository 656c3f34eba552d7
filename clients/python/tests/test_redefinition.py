"""A job never runs a different function than the one that was submitted."""

from __future__ import annotations

import functools
import importlib
import pathlib
import sys
from collections.abc import Callable
from typing import Any

import pytest

import raftq

TAKEN = "a different function already has this name"
FACTORY = """
def make(client, factor):
    @client.task
    def times(number):
        return number * factor
    return times
"""


@pytest.fixture
def client() -> raftq.Client:
    return raftq.Client("127.0.0.1:1")


def closure(factor: int) -> Callable[[int], int]:
    return lambda number: number * factor


def default_argument(factor: int) -> Callable[[int], int]:
    def times(number: int, factor: int = factor) -> int:
        return number * factor

    return times


def branches(factor: int) -> Callable[[int], int]:
    return (lambda number: number * 2) if factor == 2 else (lambda number: number * 3)


def identity(number: int) -> int:
    return number


def decorated(factor: int) -> Callable[[int], int]:
    return functools.wraps(identity)(lambda number: identity(number) * factor)


class Multiplier:
    def __init__(self, factor: int) -> None:
        self.factor = factor

    def times(self, number: int) -> int:
        return number * self.factor


@pytest.mark.parametrize("make", [closure, default_argument, branches, decorated, lambda factor: Multiplier(factor).times])
def test_register_different_function_with_same_name_raises(client: raftq.Client, make: Callable[[int], Any]) -> None:
    double = client.task(make(2))
    with pytest.raises(ValueError, match=TAKEN):
        client.task(make(3))
    triple = client.task("triple")(make(3))
    with client.testing():
        assert double.delay(10).get() == 20
        assert triple.delay(10).get() == 30


@pytest.mark.parametrize("make", [closure, default_argument, decorated])
def test_register_equivalent_function_again_succeeds(client: raftq.Client, make: Callable[[int], Any]) -> None:
    first, _ = client.task(make(2)), client.task(make(2))
    with client.testing():
        assert first.delay(10).get() == 20


def test_submit_of_shadowed_function_raises(client: raftq.Client) -> None:
    namespace: dict[str, Any] = {"client": client, "__name__": "shadowing"}
    exec("@client.task\ndef f(): return 1\nfirst = f\n@client.task\ndef f(): return 2", namespace)
    with client.testing():
        assert namespace["f"].delay().get() == 2
        with pytest.raises(ValueError, match="a later function has the same name"):
            namespace["first"].delay()


def test_reload_of_module_replaces_its_functions(tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch) -> None:
    module = "from reload_factory import client, make\nscaled = make(client, {0})\n@client.task\ndef version(): return {0}\n"
    (tmp_path / "reload_factory.py").write_text(f"import raftq\nclient = raftq.Client('127.0.0.1:1')\n{FACTORY}")
    (tmp_path / "reload_tasks.py").write_text(module.format(2))
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.setattr(sys, "dont_write_bytecode", True)
    tasks = importlib.import_module("reload_tasks")
    old_function = tasks.version

    (tmp_path / "reload_tasks.py").write_text(module.format(30))
    importlib.reload(tasks)
    with tasks.client.testing():
        assert old_function.delay().get() == 30
        assert tasks.version.delay().get() == 30
        assert tasks.scaled.delay(1).get() == 30

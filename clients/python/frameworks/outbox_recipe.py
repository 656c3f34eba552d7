"""Runs the outbox of docs/guides/patterns.md against PostgreSQL. Pytest collects this file only for `check --outbox`."""

from __future__ import annotations

import importlib
import itertools
import pathlib
import re
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from types import ModuleType
from typing import Any

import psycopg
import pytest
from conftest import PATIENCE_S, Postgres, eventually

from raftq.testing import Node

PAGE = (pathlib.Path(__file__).parents[3] / "docs/guides/patterns.md").read_text()
COMMITS = 150
#: After every this many commits, a transaction is rolled back.
ROLLBACK_INTERVAL = 3
RELAYS = 2


def code_block(language: str) -> str:
    (block,) = re.findall(rf"```{language}\n(.*?)```", PAGE, re.DOTALL)
    return str(block)


@pytest.fixture
def recipe(environment: None, tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[ModuleType]:
    with psycopg.connect() as db:
        db.execute("CREATE TABLE users (name text)")
        db.execute(code_block("sql"))

    (tmp_path / "recipe.py").write_text(code_block("python"))
    monkeypatch.syspath_prepend(tmp_path)
    module = importlib.import_module("recipe")
    with module.client:
        yield module


def sign_up_with_rollbacks(recipe: ModuleType) -> None:
    with psycopg.connect(autocommit=True) as db:
        for number in range(COMMITS):
            recipe.sign_up(db, f"user{number}")
            if number % ROLLBACK_INTERVAL == 0:
                with db.transaction(force_rollback=True):
                    recipe.sign_up(db, f"ghost{number}")


def test_relays_that_lose_connections_run_each_commit_once(
    recipe: ModuleType, node: Node, postgres: Postgres, monkeypatch: pytest.MonkeyPatch
) -> None:
    submit_all = recipe.client.submit_all
    submissions = itertools.count()
    dropped = []
    relay = threading.local()
    is_done = threading.Event()

    def submit_and_drop_connection(*arguments: Any, **options: Any) -> None:
        jobs = submit_all(*arguments, **options)
        if next(submissions) % 2 == 0:
            # Once the jobs have finished, only `once` keeps their rows from running again.
            for job in jobs:
                job.wait(PATIENCE_S)
            dropped.extend(postgres.query(f"SELECT pg_terminate_backend({relay.db.info.backend_pid}, 60000)"))

    def relay_until_done() -> None:
        while not is_done.is_set():
            with suppress(psycopg.OperationalError), psycopg.connect(autocommit=True) as relay.db:
                while not is_done.wait(0.01):
                    recipe.relay(relay.db)

    monkeypatch.setattr(recipe.client, "submit_all", submit_and_drop_connection)
    with node.worker(recipe.client), ThreadPoolExecutor() as pool:
        relays = [pool.submit(relay_until_done) for _ in range(RELAYS)]
        try:
            sign_up_with_rollbacks(recipe)
            eventually(lambda: not postgres.query("SELECT FROM outbox") or any(relay.done() for relay in relays))
        finally:
            is_done.set()
        for finished in relays:
            finished.result()

        results = [job.wait(PATIENCE_S).result for job in recipe.client.jobs()]

    assert dropped
    assert sorted(results) == sorted(f"welcome, user{number}" for number in range(COMMITS))

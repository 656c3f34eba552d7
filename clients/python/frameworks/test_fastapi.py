"""A FastAPI application and its worker, while PostgreSQL closes their connections."""

from __future__ import annotations

import http.client
import json
import socket
from collections.abc import Iterator
from contextlib import closing
from typing import Any

import pytest
from conftest import HERE, PATIENCE_S, Postgres, running

import raftq


@pytest.fixture(scope="module")
def port(environment: None) -> Iterator[int]:
    """Uvicorn, with uvloop."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        command = ["-m", "uvicorn", "web:app", "--loop", "uvloop", "--fd", str(listener.fileno())]
        with running(*command, pass_fds=[listener.fileno()]):
            yield listener.getsockname()[1]


def get(port: int, number: int) -> Any:
    with closing(http.client.HTTPConnection("127.0.0.1", port, timeout=PATIENCE_S)) as connection:
        connection.request("GET", f"/double-successor/{number}")
        response = connection.getresponse()
        assert response.status == 200
        return json.load(response)


def test_import_finds_the_installed_package() -> None:
    assert raftq.__file__ == str(HERE.parent / "packages/raftq/__init__.py")


@pytest.mark.parametrize("mode", [[], ["--threads"]], ids=["processes", "threads"])
def test_pool_after_all_connections_are_closed_recovers_without_restart(port: int, postgres: Postgres, mode: list[str]) -> None:
    with running("-m", "raftq", "worker", "web", "--slots", "1", *mode) as worker:
        responses = [get(port, number) for number in range(3)]
        assert postgres.close_all_connections() >= 2
        # More jobs than the pool has connections.
        responses += [get(port, number) for number in range(3, 9)]
    assert [response["value"] for response in responses] == [2 * (number + 1) for number in range(9)]
    assert len({response["process"] for response in responses}) == 1
    assert worker.returncode == 0

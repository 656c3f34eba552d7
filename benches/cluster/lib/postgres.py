"""Runs a temporary PostgreSQL server on loopback, with its default of syncing every commit."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator

from local_postgres import Postgres as Postgres

from .processes import WAIT_SECONDS, run_process

SETTINGS = {"fsync": "on", "synchronous_commit": "on", "max_connections": "500", "shared_buffers": "512MB"}


def create_postgres() -> Postgres:
    """Returns a server that a `with` block starts. Installs PostgreSQL if it is missing."""
    return Postgres(settings=SETTINGS)


def postgres_version(postgres: Postgres) -> str:
    return run_process([postgres.programs / "postgres", "--version"], WAIT_SECONDS).split()[2]


@contextlib.contextmanager
def create_database(postgres: Postgres) -> Iterator[str]:
    """Yields the URL of an empty database. Dropping it keeps its vacuum and dirty pages from slowing the next measurement."""
    run_process([postgres.programs / "createdb", "bench"], WAIT_SECONDS, postgres.variables)
    yield f"{postgres.url.rpartition('/')[0]}/bench"
    run_process([postgres.programs / "dropdb", "--force", "bench"], WAIT_SECONDS, postgres.variables)

"""Middleware that manages database connections around a job, as Django does around a request.

A connection belongs to a thread. Synchronous code uses the job's thread, and the async ORM uses a thread of asgiref.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterator
from functools import cache, partial

from asgiref.sync import ThreadSensitiveContext, sync_to_async
from django.db import close_old_connections, connections, reset_queries

from ..client import Client
from ..worker.failures import Failure
from ..worker.task import Task


@cache
def manage_connections(client: Client) -> None:
    """Makes the client's workers clean up around each job. Further calls change nothing."""
    client.lifespan(partial(_cleaning_up, client))


def _cleaning_up(client: Client) -> Iterator[None]:
    """Adds the cleanup outside all other middleware and hooks, which can also use the database."""
    if client.inline_mode is not None:  # Inline mode runs jobs with the connection of the test's own transaction.
        yield
        return

    pipeline = client.functions.pipeline
    hooks = client.functions.failure_hooks.hooks
    hooks[:] = [clean_up_around_hooks, *hooks, clean_up_around_hooks]
    with pipeline.surrounded_by(clean_up_orm_thread), pipeline.surrounded_by(clean_up_job_thread):
        yield
    hooks[:] = [hook for hook in hooks if hook is not clean_up_around_hooks]


def clean_up_job_thread(_: Task) -> Iterator[None]:
    """Closes the connections that are broken or older than `CONN_MAX_AGE`."""
    close_old_connections()
    try:
        yield
    finally:
        reset_queries()  # With `DEBUG`, Django records every query.
        close_old_connections()


def clean_up_around_hooks(_: Failure) -> None:
    """Like `clean_up_job_thread`, for the failure hooks, which run after all middleware."""
    close_old_connections()


def close_all() -> None:
    """Closes this thread's connections, and their pools."""
    for connection in connections.all(initialized_only=True):
        connection.close()
        if hasattr(connection, "close_pool"):
            connection.close_pool()


async def clean_up_orm_thread(_: Task) -> AsyncIterator[None]:
    """Gives the job its own thread for the async ORM, so that concurrent jobs share neither a connection nor a slow query.

    This applies to every job, because a synchronous function can also run coroutines.
    """
    async with ThreadSensitiveContext():  # type: ignore[no-untyped-call, unused-ignore]
        try:
            yield
        finally:
            await sync_to_async(connections.close_all)()

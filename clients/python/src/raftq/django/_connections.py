"""Middleware that manages database connections around a job, as Django does around a request.

A connection belongs to a thread. Synchronous code uses the job's thread, and the async ORM uses a thread of asgiref.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterator

from asgiref.sync import ThreadSensitiveContext, sync_to_async
from django.db import close_old_connections, connections, reset_queries

from ..worker.failures import Failure
from ..worker.task import Task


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

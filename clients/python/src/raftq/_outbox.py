"""Inserts a job into the outbox table on the caller's connection, and waits for a relay to submit it.

Any driver with the parameter style `%s` works, so this module imports none.
"""

from __future__ import annotations

import inspect
import math
import os
import time
import uuid
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Any, NamedTuple

from ._limits import check_spec
from ._running_job import sender
from ._transport.clock import now
from ._wire.request import Fields, Request, get, to_json
from .errors import OUTAGE_ERRORS, ApiError, Error, Invalid, Unreachable
from .job import JobWaiter
from .spec import Spec, unknown_field

INSERT = "INSERT INTO raftq_outbox (id, spec, sender) VALUES (%s, %s, %s)"
UNDEFINED_TABLE = "42P01"
REFUSAL = "cannot submit through the outbox"
PAUSE_S = 0.25


class Row(NamedTuple):
    """The parameters of `INSERT`."""

    id: str
    spec: str
    #: The running job, whose unique key the row does not match.
    sender: int | None

    @staticmethod
    def of(spec: Mapping[str, Any], row_id: str | None = None) -> Row:
        """Takes a spec's wire format. Few callers wait for the cluster's rejection, so the foreseeable ones are raised now."""
        _check_options(spec)
        check_spec(spec)
        return Row(row_id or new_id(), to_json(spec).decode(), sender())


def new_id() -> str:
    """Returns a UUID of version 7, whose leading time keeps the table's index compact."""
    data = bytearray((time.time_ns() // 1_000_000).to_bytes(6, "big") + os.urandom(10))
    data[6] = data[6] & 0x0F | 0x70
    data[8] = data[8] & 0x3F | 0x80
    return str(uuid.UUID(bytes=bytes(data)))


def parse_id(row_id: str | uuid.UUID) -> str:
    try:
        return str(uuid.UUID(str(row_id)))
    except ValueError:
        raise ValueError(f"invalid outbox ID {row_id!r}: expected a UUID") from None


def needs_senders_batch(spec: Mapping[str, Any]) -> bool:
    """In a running job, a group's name means that job's batch, whose callbacks would not wait for a row."""
    return bool(spec.get("groups")) and sender(is_submission=False) is not None


def _check_options(spec: Mapping[str, Any]) -> None:
    if "idempotency_key" in spec:
        raise TypeError(f"{REFUSAL} with an idempotency_key: each row is submitted once; to merge calls, set `unique`")
    if unknown := unknown_field(spec, Spec):
        raise Invalid(": ".join(unknown), {"field": unknown[0]})

    targets = [dependency[0] for part in (spec, *(spec.get("ops") or ())) for dependency in part.get("depends") or ()]
    if "as" in spec or any(str(target).startswith(("-", "@")) for target in targets):
        raise ValueError(f"{REFUSAL} with a reference to another job of a list: each row is submitted alone; depend on a group")
    if needs_senders_batch(spec):
        raise ValueError(f"{REFUSAL} with `groups` from a running job: the job would miss its batch; submit it directly")


def insert(connection: Any, row: Row) -> None:
    with _explaining_missing_table(), _new_cursor(connection, is_async=False) as cursor:
        cursor.execute(INSERT, row)


async def insert_async(connection: Any, row: Row) -> None:
    with _explaining_missing_table():
        async with _new_cursor(connection, is_async=True) as cursor:
            await cursor.execute(INSERT, row)


def _new_cursor(connection: Any, *, is_async: bool) -> Any:
    """Using the caller's own cursor would discard the rows that it has yet to read."""
    if hasattr(connection, "fetchone"):
        connection = connection.connection
    if not (hasattr(connection, "cursor") and hasattr(connection, "commit")):
        raise TypeError(f"{REFUSAL} on {type(connection).__name__}: expected the psycopg connection or cursor of a transaction")
    if inspect.iscoroutinefunction(connection.commit) != is_async:
        needed = "`delay_in` or `raftq.Client`" if is_async else "`adelay_in` or `raftq.aio.Client`"
        raise TypeError(f"{REFUSAL} on {type(connection).__name__} with this call: use {needed}")
    return connection.cursor()


@contextmanager
def _explaining_missing_table() -> Iterator[None]:
    try:
        yield
    except Exception as error:
        cause = error.__cause__ or error  # Django wraps the driver's errors.
        if UNDEFINED_TABLE not in (getattr(cause, "sqlstate", None), getattr(cause, "pgcode", None)):
            raise
        hint = "start `raftq relay` for this database, or run the SQL of `raftq relay --print-schema`"
        raise Error(f"{REFUSAL}: the table raftq_outbox does not exist; {hint}") from error


class RowWaiter:
    """The deadline of a wait for a row's job. The client sends `call()` until the result is the job's ID."""

    def __init__(self, row_id: str, timeout: float | None) -> None:
        self._row_id = row_id
        self._timeout = timeout
        self._end = math.inf if timeout is None else now() + timeout
        self._has_asked = False

    @property
    def remaining(self) -> float | None:
        """The seconds until the deadline, or `None` without one."""
        return None if self._timeout is None else max(self._end - now(), 0)

    @property
    def left(self) -> float:
        """The timeout of one request, in seconds."""
        return min(max(self._end - now(), JobWaiter.MIN_TIMEOUT_S), JobWaiter.POLL_S)

    def call(self) -> Request[int | None]:
        """Returns the next request. Raises `TimeoutError` after the deadline."""
        wait_s = min(max(self._end - now(), 0), JobWaiter.POLL_S)
        if self._has_asked and not wait_s:
            hint = "check that its transaction has committed, and that `raftq relay` is running"
            raise TimeoutError(f"the outbox row {self._row_id} has no job after {self._timeout} s: {hint}")
        self._has_asked = True
        return get(f"/v1/outbox/{self._row_id}", _job_id, {"wait_ms": math.ceil(wait_s * 1000)}, wait_s)

    def delay_after(self, error: Error, *, has_reached_node: bool) -> float:
        """Returns the pause before the next request during an outage. Raises any other error."""
        # An address that has never responded is more likely a mistake than an outage.
        if not isinstance(error, OUTAGE_ERRORS) or (isinstance(error, Unreachable) and not has_reached_node):
            raise error
        return PAUSE_S


def _job_id(response: Fields) -> int | None:
    if "error" in response:
        raise ApiError.of(response["error"])
    return response.get("job")

"""Sends jobs through the outbox table of one of Django's databases, and finds the calls that are still there."""

from __future__ import annotations

import json
import uuid
from functools import partial
from typing import Any, NamedTuple

from django.core.exceptions import ImproperlyConfigured
from django.db import connections

from .. import _outbox
from ._batch import CommittedJob
from ._commit import after_commit


class StoredRow(NamedTuple):
    spec: dict[str, Any]
    #: Why the cluster has rejected the row.
    error: str | None


def can_carry(job: CommittedJob) -> bool:
    """A running job submits the members of a group directly. If that fails, so does the running job, which shows the loss."""
    return job.client.inline_mode is None and not _outbox.needs_senders_batch(job.spec)


def insert(database: str, job: CommittedJob, row_id: str | None = None) -> None:
    """Inserts the job in the database's transaction. Without one, it waits for the transactions of other databases."""
    connection = connections[database]
    if connection.vendor != "postgresql":
        raise ImproperlyConfigured(f"cannot use the database {database!r} as the OUTBOX: it is not PostgreSQL")
    key = {} if job.idempotency_key is None else {"idempotency_key": job.idempotency_key}
    write = partial(_outbox.insert, connection, _outbox.Row.of({**job.spec, **key}, row_id))

    if connection.in_atomic_block:
        write()
    else:
        after_commit(write)
    after_commit(job.on_submitted)


def newest_row(database: str, result_id: uuid.UUID, key: str) -> StoredRow | None:
    """A row has its result's ID, unless all calls of a unique task share that ID."""
    # PostgreSQL's JSON operators fail if any row contains the character NUL.
    condition = "strpos(spec::text, %s) > 0" if result_id.version == 5 else "id = %s::uuid"
    with connections[database].cursor() as cursor:
        query = f"SELECT spec::text, error FROM raftq_outbox WHERE {condition} ORDER BY position DESC"  # noqa: S608
        cursor.execute(query, [result_id.hex])
        rows = (StoredRow(json.loads(spec), error) for spec, error in cursor)
        return next((row for row in rows if row.spec.get("unique") == key), None)

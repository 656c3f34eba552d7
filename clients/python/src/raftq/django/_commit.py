"""Defers a submission until the caller's transactions commit, so that a worker sees what the caller wrote."""

from __future__ import annotations

import logging
from collections.abc import Callable
from contextvars import ContextVar
from functools import partial
from typing import Any

from django.db import connections

from .._base_client import flush_deferred_jobs
from ..client import Client
from ._batch import BatchSubmitter, CommittedJob
from ._testing import is_testing

log = logging.getLogger("raftq")

_current_commit: ContextVar[_Commit | None] = ContextVar("current_commit", default=None)


class _Commit:
    """Collects jobs while Django runs the callbacks of a commit."""

    def __init__(self) -> None:
        self.jobs: dict[Client, list[CommittedJob]] = {}
        self.errors: list[Exception] = []
        #: Whether an action of `after_commit` is running, as opposed to one of the application's callbacks.
        self.is_collecting = False
        #: A callback can commit a transaction of its own.
        self.outer = _current_commit.get()
        self._submitters: dict[Client, BatchSubmitter] = {}

    def flush(self) -> None:
        if self.outer is not None:
            self.outer.flush()

        # These requests must not start another flush, whose jobs would overtake theirs.
        before = flush_deferred_jobs.set(lambda: None)
        try:
            while self.jobs:
                client = next(iter(self.jobs))
                submitter = self._submitters.setdefault(client, BatchSubmitter(client, self.errors))
                submitter.submit(self.jobs.pop(client))
        finally:
            flush_deferred_jobs.reset(before)


def submit(job: CommittedJob) -> None:
    """Submits a job with the other jobs of its commit, or immediately if it did not wait for a commit."""
    commit = _current_commit.get()
    if commit is not None and commit.is_collecting and job.client.inline_mode is None:
        commit.jobs.setdefault(job.client, []).append(job)
        return

    job.submit_alone()
    job.on_submitted()


def after_commit(action: Callable[[], object]) -> None:
    """Calls `action` once every database with an open transaction has committed. A rollback of any of them drops the call.

    If `action` raises, the commit raises that error after its other callbacks have run.
    """
    waiting = [connection for connection in connections.all(initialized_only=True) if _will_commit(connection)]
    if not waiting:
        action()

    def on_commit(connection: object) -> None:
        waiting.remove(connection)
        if not waiting:
            _run_deferring_error(action)

    for connection in waiting:
        connection.on_commit(partial(on_commit, connection))
        # Django skips all later callbacks once one raises, and only logs the error of a robust callback. It offers no way to
        # run code after the last callback.
        connection.run_and_clear_commit_hooks = partial(_run_commit_callbacks, connection)


def _will_commit(connection: Any) -> bool:
    """The transaction that surrounds a `TestCase` never commits, so a test's jobs must not wait for it."""
    if not connection.in_atomic_block:
        return False
    return not (is_testing() and any(getattr(block, "_from_testcase", False) for block in connection.atomic_blocks))


def _run_deferring_error(action: Callable[[], object]) -> None:
    commit = _current_commit.get()
    if commit is None:  # A test is running the callbacks itself.
        action()
        return

    commit.is_collecting = True
    try:
        action()
    except Exception as error:  # noqa: BLE001  The commit raises the error.
        commit.errors.append(error)
    finally:
        commit.is_collecting = False


def _run_commit_callbacks(connection: Any) -> None:
    commit = _Commit()
    commit_token = _current_commit.set(commit)
    flush_token = flush_deferred_jobs.set(commit.flush)

    try:
        try:
            type(connection).run_and_clear_commit_hooks(connection)
        finally:
            # A callback that raises must not drop the jobs before it.
            if commit.jobs:
                commit.flush()
        if commit.errors:
            raise commit.errors.pop(0)
    finally:
        flush_deferred_jobs.reset(flush_token)
        _current_commit.reset(commit_token)
        for error in commit.errors:
            log.error("cannot submit a job after the commit: %s", error, exc_info=error)

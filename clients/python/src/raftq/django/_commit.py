"""Defers a submission until the caller's transactions commit, so that a worker sees what the caller wrote."""

from __future__ import annotations

import logging
from collections.abc import Callable
from contextvars import ContextVar
from copy import deepcopy
from functools import partial
from typing import TYPE_CHECKING, Any

from django.db import connections

from ..functions import Function
from ._limits import check_spec
from ._testing import is_testing

if TYPE_CHECKING:
    from typing_extensions import ParamSpec

    P = ParamSpec("P")

log = logging.getLogger("raftq")

#: The errors of the submissions that the current commit has triggered.
_commit_errors: ContextVar[list[Exception] | None] = ContextVar("commit_errors", default=None)


def delay_on_commit(function: Function[P, Any], /, *args: P.args, **kwargs: P.kwargs) -> None:
    """Submits a call after the current transaction commits, or immediately outside a transaction.

    The arguments are checked and copied now, so an invalid call still rolls back the transaction.
    """
    check_spec(function.spec(*args, **kwargs))
    after_commit(partial(function.delay, *deepcopy(args), **deepcopy(kwargs)))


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
    errors = _commit_errors.get()
    try:
        action()
    except Exception as error:
        if errors is None:  # A test is running the callbacks itself.
            raise
        errors.append(error)


def _run_commit_callbacks(connection: Any) -> None:
    errors: list[Exception] = []
    before = _commit_errors.set(errors)
    try:
        type(connection).run_and_clear_commit_hooks(connection)
        if errors:
            raise errors.pop(0)
    finally:
        _commit_errors.reset(before)
        for error in errors:
            log.error("cannot submit a job after the commit: %s", error, exc_info=error)

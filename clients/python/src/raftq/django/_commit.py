"""Defers a submission until the caller's transactions commit, so that a worker sees what the caller wrote."""

from __future__ import annotations

from collections.abc import Callable
from copy import deepcopy
from functools import partial
from typing import TYPE_CHECKING, Any

from django.db import connections

from ..functions import Function

if TYPE_CHECKING:
    from typing_extensions import ParamSpec

    P = ParamSpec("P")


def delay_on_commit(function: Function[P, Any], /, *args: P.args, **kwargs: P.kwargs) -> None:
    """Submits a call after the current transaction commits, or immediately outside a transaction.

    The arguments are checked and copied now, so an invalid call still rolls back the transaction.
    """
    function.spec(*args, **kwargs)
    after_commit(partial(function.delay, *deepcopy(args), **deepcopy(kwargs)))


def after_commit(action: Callable[[], object]) -> None:
    """Calls `action` once every database with an open transaction has committed. A rollback of any of them drops the call."""
    waiting = [connection for connection in connections.all(initialized_only=True) if connection.in_atomic_block]
    if not waiting:
        action()

    def on_commit(connection: object) -> None:
        waiting.remove(connection)
        if not waiting:
            action()

    for connection in waiting:
        connection.on_commit(partial(on_commit, connection))

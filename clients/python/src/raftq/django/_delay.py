"""Submits a call of one of raftq's own functions together with Django's transaction."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Any

from ..functions import Function, patches
from . import _outbox
from ._batch import CommittedJob
from ._commit import after_commit, submit
from ._settings import outbox_of

if TYPE_CHECKING:
    from typing_extensions import ParamSpec

    P = ParamSpec("P")


def delay_on_commit(function: Function[P, Any], /, *args: P.args, **kwargs: P.kwargs) -> None:
    """Submits a call after the current transaction commits, or immediately outside a transaction.

    The arguments are encoded and the hooks run now, so an invalid call still rolls back the transaction. If the backend of the
    function's client has an `OUTBOX`, the call goes through it.
    """
    job = CommittedJob.of(function.client, function._delay_spec(args, kwargs, is_read=True))  # noqa: SLF001
    database = outbox_of(function.client)
    if patches.is_patched(function):
        after_commit(partial(function.delay, *args, **kwargs))
    elif database is not None and _outbox.can_carry(job):
        _outbox.insert(database, job)
    else:
        after_commit(partial(submit, job))

"""The test switch for both `django.tasks` and raftq's own functions."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

from ..client import Job
from ._discovery import raftq_backends
from ._settings import get_client

#: One entry for each open `testing` block. Async tests enqueue from other threads, so this state is global.
_open_blocks: list[None] = []


def is_testing() -> bool:
    return bool(_open_blocks)


@contextmanager
def testing(*, run: bool = True, propagate: bool = False) -> Iterator[list[Job]]:  # noqa: PT028
    """Runs tasks and functions during their submission, without a cluster. Yields the jobs of the default backend.

    With `run=False`, jobs are only recorded. With `propagate`, the call that ran a job raises the job's error.
    """
    with ExitStack() as stack:
        jobs = {}
        for alias in dict.fromkeys(["default", *raftq_backends()]):
            client = get_client(alias)
            jobs[alias] = stack.enter_context(client.testing(run=run))
            if client.inline_mode is not None:
                client.inline_mode.propagates_errors = propagate

        _open_blocks.append(None)
        stack.callback(_open_blocks.pop)
        yield jobs["default"]


# pytest would otherwise collect this function from each test module that imports it.
vars(testing)["__test__"] = False

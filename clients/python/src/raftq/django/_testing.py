"""The test switch for both `django.tasks` and raftq's own functions."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from typing import Any

from .._wire.request import Request
from ..client import Client, Job
from ..worker.failures import Failure
from ._discovery import raftq_backends
from ._settings import get_client

#: One entry for each open `testing` block. Async tests enqueue from other threads, so this state is global.
_open_blocks: list[None] = []


def is_testing() -> bool:
    return bool(_open_blocks)


@contextmanager
def testing(*, run: bool = True, propagate: bool = False) -> Iterator[list[Job]]:  # noqa: PT028
    """Runs tasks and functions during their submission, without a cluster. Yields the jobs of the default backend.

    With `run=False`, jobs are only recorded. With `propagate`, the call that ran a job raises the error of its last attempt.
    """
    with ExitStack() as stack:
        jobs = {}
        for alias in dict.fromkeys(["default", *raftq_backends()]):
            client = get_client(alias)
            jobs[alias] = stack.enter_context(client.testing(run=run))
            if propagate:
                stack.enter_context(_propagating_errors(client))

        _open_blocks.append(None)
        stack.callback(_open_blocks.pop)
        yield jobs["default"]


# pytest would otherwise collect this function from each test module that imports it.
vars(testing)["__test__"] = False


@contextmanager
def _propagating_errors(client: Client) -> Iterator[None]:
    """Raises only after the fake has recorded the outcome, so that the test can still inspect the job."""
    fake: Any = client.fake_cluster
    respond = fake.respond
    errors: list[BaseException] = []

    def collect(failure: Failure) -> None:
        if failure.is_final and client.fake_cluster is fake:
            errors.append(failure.error)

    def respond_and_raise(call: Request[Any]) -> Any:
        earlier = len(errors)
        response = respond(call)
        new = errors[earlier:]
        del errors[earlier:]
        if new:
            raise new[0]
        return response

    fake.respond = respond_and_raise
    client.functions.failure_hooks.add(collect)
    try:
        yield
    finally:
        client.functions.failure_hooks.hooks.remove(collect)

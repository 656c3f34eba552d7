"""The caller's side of a submitted call."""

from __future__ import annotations

import time
from collections.abc import Iterator, Mapping
from typing import TYPE_CHECKING, Any, Generic, TypeVar

from .. import _endpoints as endpoints
from .. import _outbox
from .._blocking_job import Job
from .._slot_loan import blocking_wait
from ..errors import Error, NotFound
from ..job import SETTLED, continuation_of
from .submit_threads import in_submit_thread

if TYPE_CHECKING:
    from .._stream import StreamEvent
    from ..client import Client

T = TypeVar("T")


class Pending(Generic[T]):
    """A handle to the future result of a submitted call. It follows a workflow through all of its continuations."""

    def __init__(self, job: Job) -> None:
        self.job = job

    def get(self, timeout: float | None = None) -> T:
        """Waits for the result. Raises `JobFailed` if the job fails, and `TimeoutError` after `timeout` seconds."""
        client = self.job.client
        client._wait_for_jobs([self.job], timeout, client.functions.can_rebuild_outcome)  # noqa: SLF001
        result: T = self.job.result
        return result

    async def aget(self, timeout: float | None = None) -> T:
        """Waits for the result without blocking the event loop."""
        result: T = await self.job.client.functions.wait(self.job, timeout)
        return result

    @property
    def id(self) -> int:
        """The job ID."""
        return self.job.id

    @property
    def status(self) -> str | None:
        """The job's current status; see docs/reference/jobs.md."""
        return self._refresh().status

    @property
    def state(self) -> str | None:
        """The job's current state, such as `waiting`, `running` or `failed`."""
        return self._refresh().state

    def stream(self, *, after: int | None = None, follow: bool = True, timeout: float | None = None) -> Iterator[StreamEvent]:
        """Yields the values that the function emits; see `Job.stream`."""
        return self.job.stream(after=after, follow=follow, timeout=timeout)

    def ready(self) -> bool:
        """Returns whether the job has finished, has failed, is on hold or was deleted."""
        try:
            return self.status in SETTLED
        except NotFound:  # With `remove=True`, a success deletes the job.
            return True

    def _refresh(self) -> Job:
        """Like a wait, this gives the handle the status of the latest continuation."""
        client = self.job.client
        fields = client.call(endpoints.status(self.id))
        while continuation := continuation_of(fields):
            fields = client.call(endpoints.status(continuation))
        return self.job.with_status(fields)

    def __repr__(self) -> str:
        return f"<result of {self.job!r}>"


class OutboxEntry(Generic[T]):
    """A handle to a row of the outbox, which becomes a job after its transaction has committed."""

    def __init__(self, client: Client, row_id: str) -> None:
        self._client = client
        #: The row's UUID, from which `Client.outbox_entry` restores this handle.
        self.id = row_id

    def job(self, timeout: float | None = None) -> Job:
        """Waits for the row's job to exist. Raises the cluster's rejection, or `TimeoutError` after `timeout` seconds."""
        waiter = _outbox.RowWaiter(self.id, timeout)
        job_id = None
        with blocking_wait(None):
            while job_id is None:
                try:
                    job_id = self._client.call(waiter.call(), waiter.left)
                except Error as error:
                    time.sleep(waiter.delay_after(error, has_reached_node=self._client._nodes.reached))  # noqa: SLF001
        return Job(self._client, job_id)

    async def ajob(self, timeout: float | None = None) -> Job:
        """Like `job`, without blocking the event loop."""
        if self._client.inline_mode is not None:
            return self.job(timeout)
        entry = self._client.functions._aio_client().outbox_entry(self.id)  # noqa: SLF001
        return Job(self._client, (await entry.job(timeout)).id)

    def get(self, timeout: float | None = None) -> T:
        """Waits for the job and then for its result. Raises the errors of `job` and of `Pending.get`."""
        waiter = _outbox.RowWaiter(self.id, timeout)
        return Pending[T](self.job(timeout)).get(waiter.remaining)

    async def aget(self, timeout: float | None = None) -> T:
        """Like `get`, without blocking the event loop."""
        waiter = _outbox.RowWaiter(self.id, timeout)
        return await Pending[T](await self.ajob(timeout)).aget(waiter.remaining)

    def __repr__(self) -> str:
        return f"<outbox entry {self.id}>"


def insert(client: Client, connection: Any, spec: Mapping[str, Any]) -> OutboxEntry[Any]:
    row = _outbox.Row.of(client._hooks.finish(spec, None))  # noqa: SLF001
    if client.inline_mode is None:
        _outbox.insert(connection, row)
    else:
        client.inline_mode.relay(row)
    return OutboxEntry(client, row.id)


async def insert_async(client: Client, connection: Any, spec: Mapping[str, Any]) -> OutboxEntry[Any]:
    if client.inline_mode is not None:
        return await in_submit_thread(lambda: insert(client, connection, spec))
    row = _outbox.Row.of(client._hooks.finish(spec, None))  # noqa: SLF001
    await _outbox.insert_async(connection, row)
    return OutboxEntry(client, row.id)

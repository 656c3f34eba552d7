"""The caller's side of a submitted call."""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING, Generic, TypeVar

from .. import _endpoints as endpoints
from ..errors import NotFound
from ..job import SETTLED, continuation_of

if TYPE_CHECKING:
    from .._stream import StreamEvent
    from ..client import Job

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

"""Groups as batches: the progress and outcome of all jobs that have a group name."""

from __future__ import annotations

import math
import time
import uuid
from collections.abc import Iterable, Iterator, Mapping
from typing import TYPE_CHECKING, Any, Literal, cast

from . import _endpoints as endpoints
from ._transport.clock import now
from ._transport.request import Request
from .errors import GroupFailed
from .job import JobWaiter
from .spec import INDEX_KEY, Depends, Final, Spec
from .worker.slots import blocking_wait, current_loan

if TYPE_CHECKING:
    from typing_extensions import Self

    from . import aio
    from .client import Client, Job

# The server's limit for one submission.
JOBS_PER_REQUEST = 10_000
# The delay between checks while all members wait for other jobs, because a long poll returns immediately in that state.
BLOCKED_POLL_S = 0.5

Counts = dict[Literal["waiting", "running", "succeeded", "failed", "on_hold", "canceled"], int]


class GroupFields:
    """The last known state of a group. `fields` is empty until the group has been fetched."""

    def __init__(self, name: str, fields: dict[str, Any] | None = None) -> None:
        self.name = name
        #: The group's fields, including `total`, `progress` and `eta_ms`; see docs/reference/http-api.md.
        self.fields: dict[str, Any] = fields or {}

    @property
    def counts(self) -> Counts:
        """The number of members by status."""
        counts: Counts = self.fields.get("counts", {})
        return counts

    @property
    def outcome(self) -> Final | None:
        """`success`, `error` or `canceled`, or `None` while the outcome is undecided."""
        return self.fields.get("outcome")

    def dependency(self, *outcomes: Final) -> Depends:
        """Returns an entry for `depends` that accepts these outcomes of the group, or any outcome by default."""
        return [f"group:{self.name}", list(outcomes)]

    def __repr__(self) -> str:
        return f"<group {self.name} {self.outcome}>" if self.outcome else f"<group {self.name}>"


class Group(GroupFields):
    """A handle to a group."""

    def __init__(self, client: Client, name: str, fields: dict[str, Any] | None = None, jobs: Iterable[Job] = ()) -> None:
        super().__init__(name, fields)
        self._client = client
        #: The jobs of the array that returned this handle, in submission order. `client.jobs(group=name)` lists all members.
        self.jobs = list(jobs)

    def refresh(self) -> Self:
        """Reloads all fields. Raises `NotFound` if the group has no jobs."""
        self.fields = self._client.call(endpoints.group(self.name))
        return self

    def wait(self, timeout: float | None = None) -> Self:
        """Waits for all members to succeed.

        Raises `GroupFailed` once no member can run and a member has failed, was canceled or is on hold. Raises `TimeoutError`
        after `timeout` seconds.
        """
        waiter = GroupWaiter(self, timeout)
        if not waiter.ended(self._client.call(waiter.call(), waiter.left)):
            with blocking_wait(None):
                while not waiter.ended(self._client.call(waiter.call(), waiter.left)):
                    time.sleep(waiter.pause_s)
        return self

    def results(self, timeout: float | None = None) -> list[Any]:
        """Waits for each of `jobs`, and returns the results in order. Raises `JobFailed` for the first job that fails."""
        end = math.inf if timeout is None else now() + timeout
        return [job.wait(max(end - now(), 0)).result for job in self.jobs]


class AsyncGroup(GroupFields):
    """A handle to a group; see `raftq.Group`."""

    def __init__(self, client: aio.Client, name: str, fields: dict[str, Any] | None = None, jobs: Iterable[aio.Job] = ()) -> None:
        super().__init__(name, fields)
        self._client = client
        #: The jobs of the array that returned this handle, in submission order.
        self.jobs = list(jobs)

    async def refresh(self) -> Self:
        """Reloads all fields. Raises `NotFound` if the group has no jobs."""
        self.fields = await self._client.call(endpoints.group(self.name))
        return self

    async def wait(self, timeout: float | None = None) -> Self:
        """Waits for all members to succeed; see `raftq.Group.wait`."""
        import asyncio  # noqa: PLC0415  A top-level import would slow the startup of every worker process.

        waiter = GroupWaiter(self, timeout)
        if not waiter.ended(await self._client.call(waiter.call(), waiter.left)):
            with current_loan.get()():
                while not waiter.ended(await self._client.call(waiter.call(), waiter.left)):  # noqa: ASYNC110  Polls the server.
                    await asyncio.sleep(waiter.pause_s)
        return self

    async def results(self, timeout: float | None = None) -> list[Any]:
        """Waits for each of `jobs`, and returns the results in order. Raises `JobFailed` for the first job that fails."""
        end = math.inf if timeout is None else now() + timeout
        return [(await job.wait(max(end - now(), 0))).result for job in self.jobs]


class GroupWaiter:
    """The state of a wait for a group. The client sends `call()` and passes the result to `ended`, until that returns true."""

    def __init__(self, group: GroupFields, timeout: float | None) -> None:
        self._group = group
        self._timeout = timeout
        self._end = math.inf if timeout is None else now() + timeout
        self._has_checked = False

    @property
    def left(self) -> float:
        """The timeout for the next request, in seconds."""
        return max(self._end - now(), JobWaiter.MIN_TIMEOUT_S)

    @property
    def pause_s(self) -> float:
        """The delay before the next request."""
        return max(min(BLOCKED_POLL_S, self._end - now()), 0) if self._group.fields["settled"] else 0

    def call(self) -> Request[dict[str, Any]]:
        """Returns the next request. The first request doesn't wait."""
        return endpoints.group(self._group.name, min(self._end - now(), JobWaiter.POLL_S) if self._has_checked else 0)

    def ended(self, fields: dict[str, Any]) -> bool:
        """Returns whether the group has succeeded. Raises `GroupFailed` or `TimeoutError` if the wait is over otherwise."""
        group = self._group
        group.fields, self._has_checked = fields, True
        if group.outcome == "success":
            return True
        if group.outcome is not None or (fields["settled"] and group.counts["on_hold"]):
            raise GroupFailed(group.name, fields)
        if now() >= self._end:
            waiting, running = group.counts["waiting"], group.counts["running"]
            raise TimeoutError(f"group {group.name} has {waiting} waiting and {running} running jobs after {self._timeout} s")
        return False


class JobArray:
    """The specs of an array, all in one group."""

    def __init__(self, specs: Iterable[Mapping[str, Any]], group: str | None) -> None:
        """The default group is the first group of the first spec, or else a generated name."""
        self._specs = list(specs)
        if not self._specs:
            raise ValueError("cannot submit an empty array: expected at least one index or item")
        self.group: str = group or next(iter(self._specs[0].get("groups") or ()), f"array-{uuid.uuid4().hex[:8]}")

    def batches(self) -> Iterator[list[Spec]]:
        """Yields the specs of each request."""
        for start in range(0, len(self._specs), JOBS_PER_REQUEST):
            yield [self._in_group(spec) for spec in self._specs[start : start + JOBS_PER_REQUEST]]

    def _in_group(self, spec: Mapping[str, Any]) -> Spec:
        return cast("Spec", {**spec, "groups": list(dict.fromkeys([*(spec.get("groups") or ()), self.group]))})


def with_index(spec: Mapping[str, Any], index: int) -> dict[str, Any]:
    """Returns the spec for one index of an array."""
    if isinstance(index, bool) or not hasattr(index, "__index__"):
        raise TypeError(f"invalid array index {index!r}: expected an integer")
    indexed = _with_variable(spec, int(index))
    if spec.get("ops"):
        indexed["ops"] = [_with_variable(op, int(index)) for op in spec["ops"]]
    if not all(map(_is_command, spec.get("ops") or [spec])):
        indexed["meta"] = {**(spec.get("meta") or {}), INDEX_KEY: int(index)}
    if spec.get("unique") is not None:
        # With a shared key, the first job would be the only job.
        indexed["unique"] = f"{spec['unique']}:{index}"
    return indexed


def _with_variable(op: Mapping[str, Any], index: int) -> dict[str, Any]:
    return {**op, "env": {**(op.get("env") or {}), "RAFTQ_INDEX": str(index)}} if _is_command(op) else dict(op)


def _is_command(op: Mapping[str, Any]) -> bool:
    return "argv" in op or "shell" in op

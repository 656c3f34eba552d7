"""Groups as batches: the progress and outcome of all jobs that have a group name."""

from __future__ import annotations

import functools
import math
import time
import uuid
from collections.abc import Callable, Generator, Iterable, Iterator, Mapping
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any, Generic, Literal, cast

from . import _endpoints as endpoints
from ._results import JobResult
from ._slot_loan import blocking_wait, current_loan
from ._transport.clock import now
from ._wire.request import Request
from .errors import GroupFailed, NotFetched, NotFound
from .job import JobFields, JobWaiter
from .spec import INDEX_KEY, Depends, Final, Outcome, Spec, collect_specs

if TYPE_CHECKING:
    from typing_extensions import Self, TypeVar

    from . import aio
    from .client import Client, Job

    R = TypeVar("R", default=Any)
else:
    from typing import TypeVar

    R = TypeVar("R")  # Only type checkers need the default, which requires Python 3.13.

# The delay between checks while all members wait for other jobs, because a long poll returns immediately in that state.
BLOCKED_POLL_S = 0.5
# Starts the name of a group that has only the jobs of one submission. The server omits such groups from its list.
SUBMISSION_GROUP_PREFIX = "raftq.map."

Counts = dict[Literal["waiting", "running", "succeeded", "failed", "on_hold", "canceled"], int]


class GroupFields:
    """The last known state of a group. `fields` is empty until the group has been fetched."""

    #: Whether the handle is from a submission without jobs, in which case the cluster may not know the group.
    _is_empty = False

    def __init__(self, name: str, fields: dict[str, Any] | None = None) -> None:
        self.name = name
        #: The group that has exactly the jobs that the handle covers.
        self._covered = name
        #: The group's fields, including `total`, `progress` and `eta_ms`; see docs/reference/http-api.md.
        self.fields: dict[str, Any] = fields or {}

    @property
    def counts(self) -> Counts:
        """The number of members by state."""
        if not self._has_fields():
            raise NotFetched(f"cannot read the counts of group {self.name} before it is fetched: call `await group.refresh()`")
        counts: Counts = self.fields["counts"]
        return counts

    @property
    def outcome(self) -> Final | None:
        """`success`, `error` or `canceled`, or `None` while the outcome is undecided."""
        self._has_fields()
        return self.fields.get("outcome")

    def dependency(self, *outcomes: Outcome | Literal["any"]) -> Depends:
        """Returns an entry for `depends` that accepts these outcomes. Only a member of the group can omit them."""
        statuses = ["success", "error", "canceled"] if "any" in outcomes else list(outcomes)
        return [f"group:{self._covered}", statuses] if statuses else [f"group:{self.name}", None]

    def __repr__(self) -> str:
        outcome = self.fields.get("outcome")
        return f"<group {self.name} {outcome}>" if outcome else f"<group {self.name}>"

    def _covering(self, array: JobArray) -> Self:
        """Limits the handle to the jobs of this submission."""
        self._covered = array.own_group
        return self

    def _store(self, fields: dict[str, Any]) -> None:
        self.fields = {**fields, "name": self.name}

    def _has_fields(self) -> bool:
        """Fetches the fields if they are missing and that is possible without awaiting. Returns whether they are present."""
        return bool(self.fields)

    @contextmanager
    def _allowing_empty(self) -> Iterator[None]:
        """Treats a submission without jobs as a group that has succeeded."""
        try:
            yield
        except NotFound:
            if not self._is_empty:
                raise

            counts = dict.fromkeys(("waiting", "running", "succeeded", "failed", "on_hold", "canceled"), 0)
            times = dict.fromkeys(("eta_ms", "started_at", "last_finished_at"))
            self.fields = {"name": self.name, "total": 0, "counts": counts, "progress": 1.0, **times}
            self.fields.update(outcome="success", settled=True)


class Group(GroupFields, Generic[R]):
    """A handle to a group whose jobs have results of type `R`. A property fetches its data if the handle lacks it."""

    def __init__(
        self, client: Client, name: str, fields: dict[str, Any] | None = None, jobs: Iterable[Job] | None = None
    ) -> None:
        super().__init__(name, fields)
        self._client = client
        if jobs is not None:
            self.jobs = list(jobs)
            self._is_empty = not self.jobs

    @functools.cached_property
    def jobs(self) -> list[Job]:
        """The jobs of the submission that returned this handle, or else the current members, in submission order."""
        return self._members()[0]

    def wait(self, timeout: float | None = None) -> Self:
        """Waits for all members to succeed.

        Raises `GroupFailed` once no member can run and a member has failed, was canceled or is on hold. Raises `TimeoutError`
        after `timeout` seconds.
        """
        waiter = GroupWaiter(self, timeout)
        with self._allowing_empty():
            if not waiter.ended(self._client.call(waiter.call(), waiter.left)):
                with blocking_wait(None):
                    while not waiter.ended(self._client.call(waiter.call(), waiter.left)):
                        time.sleep(waiter.pause_s)
        return self

    def results(self, timeout: float | None = None) -> list[R]:
        """Waits for each of `jobs`, and returns the results in order. Raises `JobFailed` for the first job that fails."""
        jobs, known = (self.jobs, {}) if "jobs" in vars(self) else self._members()
        awaited = [job for job in jobs if job.id not in known and not _has_result(job)]
        self._client._wait_for_jobs(awaited, timeout, self._client.functions.can_rebuild_outcome)  # noqa: SLF001
        return [known.get(job.id, job).result for job in jobs]

    def _members(self) -> tuple[list[Job], dict[int, JobResult]]:
        listing = MemberListing(self.name, self._client.functions.may_rebuild)
        while listing.call is not None:
            listing.feed(self._client.call(listing.call))
        return [self._client._listed(row) for row in listing.rows], listing.results  # noqa: SLF001

    def _has_fields(self) -> bool:
        return bool(self.fields or self.refresh().fields)

    # Generated from the async methods by scripts/dev/generate-python. Do not edit.
    # fmt: off

    def refresh(self) -> Self:
        """Reloads all fields. Raises `NotFound` if the group has no jobs."""
        with self._allowing_empty():
            self._store(self._client.call(endpoints.group(self._covered)))
        return self

    # fmt: on
    # End of the generated methods.


class AsyncGroup(GroupFields):
    """A handle to a group; see `raftq.Group`. `counts` and `jobs` raise `NotFetched` if the handle lacks their data."""

    def __init__(
        self, client: aio.Client, name: str, fields: dict[str, Any] | None = None, jobs: Iterable[aio.Job] | None = None
    ) -> None:
        super().__init__(name, fields)
        self._client = client
        if jobs is not None:
            self.jobs = list(jobs)
            self._is_empty = not self.jobs

    @functools.cached_property
    def jobs(self) -> list[aio.Job]:
        """The jobs of the submission that returned this handle, in submission order."""
        raise NotFetched(f"cannot read the jobs of group {self.name} from this handle: use `client.jobs(group=...)`")

    async def refresh(self) -> Self:
        """Reloads all fields. Raises `NotFound` if the group has no jobs."""
        with self._allowing_empty():
            self._store(await self._client.call(endpoints.group(self._covered)))
        return self

    async def wait(self, timeout: float | None = None) -> Self:
        """Waits for all members to succeed; see `raftq.Group.wait`."""
        import asyncio  # noqa: PLC0415  A top-level import would slow the startup of every worker process.

        waiter = GroupWaiter(self, timeout)
        call = self._client.call
        with self._allowing_empty():
            if not waiter.ended(await call(waiter.call(), waiter.left)):
                with current_loan.get()():
                    while not waiter.ended(await call(waiter.call(), waiter.left)):  # noqa: ASYNC110  Polls the server.
                        await asyncio.sleep(waiter.pause_s)
        return self

    async def results(self, timeout: float | None = None) -> list[Any]:
        """Waits for each job, and returns the results in order; see `raftq.Group.results`."""
        jobs, known = (self.jobs, {}) if "jobs" in vars(self) else await self._members()
        awaited = [job for job in jobs if job.id not in known and not _has_result(job)]
        await self._client._wait_for_jobs(awaited, timeout, lambda _: True)  # noqa: SLF001
        return [known.get(job.id, job).result for job in jobs]

    async def _members(self) -> tuple[list[aio.Job], dict[int, JobResult]]:
        listing = MemberListing(self.name)
        while listing.call is not None:
            listing.feed(await self._client.call(listing.call))
        return [self._client._listed(row) for row in listing.rows], listing.results  # noqa: SLF001


def _has_result(job: JobFields) -> bool:
    if job._has_only_outcome:  # noqa: SLF001
        return True
    if job._has_only_status:  # noqa: SLF001  A wait reads less than `fields` would.
        return False
    ops = job.fields.get("ops")
    return job.fields.get("status") == "success" and ops is not None and ops[-1].get("status") == "success"


class MemberListing:
    """Lists the jobs of a group's current batch. The client sends `call` and passes the result to `feed`, until it is `None`."""

    def __init__(self, name: str, needs_op: Callable[[Any], bool] = lambda _: False) -> None:
        """`needs_op` returns whether rebuilding a stored result can require the job's op, which identifies the function."""
        self._name = name
        self._needs_op = needs_op
        #: The fields of the members, in submission order.
        self.rows: list[dict[str, Any]] = []
        #: The results that are complete without their jobs' ops, by job ID.
        self.results: dict[int, JobResult] = {}
        self._steps = self._list()
        self.call: Request[Any] | None = next(self._steps)

    def feed(self, result: Any) -> None:
        """Raises `NotFound` if the group is unknown, or if members were deleted, because their results are gone."""
        try:
            self.call = self._steps.send(result)
        except StopIteration:
            self.call = None

    def _list(self) -> Generator[Request[Any], Any, None]:
        pages = [(yield endpoints.group_results(self._name, None))]
        while pages[-1]["next"] is not None:
            pages.append((yield endpoints.group_results(self._name, pages[-1]["next"])))

        records = [record for page in pages for record in page["results"]]
        self._check_deleted(sum(page["deleted"] for page in pages), len(records))
        if not records:
            yield endpoints.group(self._name)  # An unknown group must not read as an empty list.

        self.rows = [{"id": record["id"], "status": record["status"]} for record in records]
        succeeded = [record for record in records if record["status"] == "success"]
        self.results = {record["id"]: JobResult(record) for record in succeeded if not self._needs_op(record.get("result"))}

    def _check_deleted(self, deleted: int, listed: int) -> None:
        if deleted:
            message = f"cannot read group {self._name}: {deleted} of its {deleted + listed} jobs were deleted"
            raise NotFound(message, {"group": self._name})


class GroupWaiter:
    """The state of a wait for a group. The client sends `call()` and passes the result to `ended`, until that returns true."""

    def __init__(self, group: GroupFields, timeout: float | None) -> None:
        self._group = group
        self._timeout = timeout
        self._end = math.inf if timeout is None else now() + timeout
        self._has_checked = False
        #: While all members are blocked, the next request that finds out whether they can still run.
        self._probe: Request[dict[str, Any]] | None = None
        self._blocked: list[int] = []

    @property
    def left(self) -> float:
        """The timeout for the next request, in seconds."""
        return max(self._end - now(), JobWaiter.MIN_TIMEOUT_S)

    @property
    def pause_s(self) -> float:
        """The delay before the next request."""
        return max(min(BLOCKED_POLL_S, self._end - now()), 0) if self._group.fields["settled"] and not self._probe else 0

    def call(self) -> Request[dict[str, Any]]:
        """Returns the next request. The first request doesn't wait."""
        wait_s = min(self._end - now(), JobWaiter.POLL_S) if self._has_checked else 0
        return self._probe or endpoints.group(self._group._covered, wait_s)  # noqa: SLF001

    def ended(self, fields: dict[str, Any]) -> bool:
        """Returns whether the group has succeeded. Raises `GroupFailed` or `TimeoutError` if the wait is over otherwise."""
        if self._probe:
            self._probe = self._continue_probe(fields)
            return False

        group = self._group
        group._store(fields)  # noqa: SLF001
        self._has_checked = True

        if group.outcome == "success":
            return True
        if group.outcome is not None or (fields["settled"] and group.counts["on_hold"]):
            raise GroupFailed(group.name, group.fields)
        if now() >= self._end:
            waiting = group.counts["waiting"]
            running = group.counts["running"]
            raise TimeoutError(f"group {group.name} has {waiting} waiting and {running} running jobs after {self._timeout} s")

        self._probe = endpoints.blocked_members(group._covered) if fields["settled"] else None  # noqa: SLF001
        return False

    def _continue_probe(self, page: dict[str, Any]) -> Request[dict[str, Any]] | None:
        """Lists the blocked members, and then raises `GroupFailed` if all of them are stuck behind a job outside the group."""
        asked, self._blocked = self._blocked, []
        if not asked:
            self._blocked = [job["id"] for job in page["jobs"]]
            return endpoints.settled(self._blocked, ["id"], 0) if self._blocked else None

        if len(page.get("stuck", ())) == len(asked):
            raise GroupFailed(self._group.name, {**self._group.fields, "stuck": page["stuck"][0]["message"]})
        return None


class JobArray:
    """The specs of an array, all in one group."""

    def __init__(self, specs: Iterable[Mapping[str, Any]], group: str | None) -> None:
        """The default group is the first group of the first spec, or else a generated name."""
        self._specs = collect_specs(specs)
        declared = self._specs[0].get("groups") if self._specs else None
        named = group or next(iter(declared or ()), None)
        self.group: str = named or f"array-{uuid.uuid4().hex[:8]}"
        #: The group that has only these jobs, because a reused name includes its earlier jobs.
        self.own_group = f"{SUBMISSION_GROUP_PREFIX}{uuid.uuid4().hex}" if named else self.group

    def specs(self) -> Iterator[Spec]:
        return map(self._in_group, self._specs)

    def _in_group(self, spec: Mapping[str, Any]) -> Spec:
        groups = dict.fromkeys([*(spec.get("groups") or ()), self.group, self.own_group])
        return cast("Spec", {**spec, "groups": list(groups)})


def array_specs(spec: Mapping[str, Any], indexes: Iterable[int]) -> list[dict[str, Any]]:
    specs = [with_index(spec, index) for index in indexes]
    if not specs:
        raise ValueError("cannot submit an empty array: expected at least one index")
    return specs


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
    if _is_command(op):
        return {**op, "env": {**(op.get("env") or {}), "RAFTQ_INDEX": str(index)}}
    return dict(op)


def _is_command(op: Mapping[str, Any]) -> bool:
    return "argv" in op or "shell" in op

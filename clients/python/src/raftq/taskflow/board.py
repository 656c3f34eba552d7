"""A TaskFlow job board on top of a raftq queue.

Each board uses a separate queue. A posting is a job of kind `taskflow`, and a claim is a lease. The board renews the leases,
because conductors don't. If a conductor dies, its jobs become available when the leases expire.
"""

from __future__ import annotations

import json
import logging
import math
import os
import socket
import threading
from collections.abc import Callable, Iterable, Iterator
from typing import Any, TypeVar

from oslo_serialization import jsonutils
from oslo_utils import uuidutils
from taskflow import exceptions
from taskflow.jobs import base

from .. import _endpoints as endpoints
from .._transport.clock import now
from .._wire.request import Request
from ..client import Client
from ..errors import Error, NotFound
from ..worker.heartbeat import Heartbeat
from ..worker.lease_keeper import LeaseKeeper
from ..worker.task import Task
from .job import CLAIMED, KIND, PRIORITIES, UNCLAIMED, RaftqJob
from .watcher import BoardWatcher, EagerNotifier

T = TypeVar("T")

log = logging.getLogger("raftq")

QUEUE = "taskflow"
LEASE_S = 60.0
# How often a job can lose its conductor. The default would fail the job after the fourth loss.
LOST_LIMIT = 100_000
FIELDS = "id,status,priority,ops,received_at,changed_at,version"
# The duration of one long poll.
POLL_S = 20.0


class RaftqJobBoard(base.NotifyingJobBoard):
    """A job board.

    `conf` accepts `host` (comma-separated nodes), `ca`, `token`, `token_file`, `queue` and `lease` (the seconds after which the
    jobs of an unresponsive conductor become available).
    """

    def __init__(self, name: str, conf: dict[str, Any], client: Client | None = None, persistence: Any = None) -> None:
        super().__init__(name, conf)
        self.queue = str(conf.get("queue", QUEUE))
        self.notifier = EagerNotifier(self._follow)
        self._lease_ms = int(float(conf.get("lease", LEASE_S)) * 1000)
        self._client = client or Client(
            conf.get("host"), ca=conf.get("ca"), token=conf.get("token"), token_file=conf.get("token_file")
        )
        self._persistence = persistence

        self._lock = threading.RLock()
        self._connected = False
        #: The owner and task of each lease that this board holds, by job ID.
        self._claims: dict[int, tuple[str, Task]] = {}
        self._lease_keeper: LeaseKeeper
        self._heartbeat: Heartbeat
        self._watcher: BoardWatcher | None = None

    @property
    def connected(self) -> bool:
        return self._connected

    def connect(self) -> None:
        with self._lock:
            if self._connected:
                return

            self._connected = True
            try:
                self._call(endpoints.custom_request("GET", "/v1/drain", None, None))
            except exceptions.JobFailure:
                self._connected = False
                raise

            self._heartbeat = Heartbeat(self._client)
            self._lease_keeper = LeaseKeeper(self._client.session(), lambda _: None, lambda *_: None)
            self._lease_keeper.start()
            if len(self.notifier):
                self._follow()

    def close(self) -> None:
        """Disconnects the board. Claimed jobs become available when their leases expire."""
        with self._lock:
            if not self._connected:
                return

            if self._watcher is not None:
                self._watcher.close()
                self._watcher = None
            self._heartbeat.close()
            self._lease_keeper.close(0, 0)
            self._claims.clear()
            self._connected = False

    def post(self, name: str, book: Any = None, details: Any = None, priority: Any = base.JobPriority.NORMAL) -> RaftqJob:
        priority = base.JobPriority.convert(priority)
        posting = base.format_posting(uuidutils.generate_uuid(), name, details=details, book=book, priority=priority)
        try:
            # Job details often contain values that `json` rejects, such as times, UUIDs and sets.
            args = json.loads(jsonutils.dumps(posting))
        except (TypeError, ValueError) as error:
            raise exceptions.JobFailure(f"cannot serialize the details of job {name} as JSON: {error}") from error

        spec = {
            "queue": self.queue,
            "kind": KIND,
            "args": args,
            "priority": PRIORITIES[priority],
            "unique": posting["uuid"],
            "lost_limit": LOST_LIMIT,
        }

        job_id, _ = self._call(endpoints.submit(spec))
        row = self._call(endpoints.job(job_id))
        return RaftqJob(self, row, self._persistence, book)

    def iterjobs(self, only_unclaimed: bool = False, ensure_fresh: bool = False) -> JobIterator:
        """Iterates over the jobs in claim order. The listing is always fresh."""
        return JobIterator(self, self._fetch_jobs, only_unclaimed, ensure_fresh)

    def wait(self, timeout: float | None = None, **_: Any) -> JobIterator:
        """Waits until the board has a job. Raises `NotFound` on timeout."""
        deadline = math.inf if timeout is None else now() + timeout
        while True:
            wait_s = max(min(deadline - now(), POLL_S), 0)
            query = {"queue": self.queue, "status": [*UNCLAIMED, *CLAIMED], "fields": "id", "limit": 1}
            rows, _next = self._call(endpoints.page({**query, "wait_ms": int(wait_s * 1000)}))
            if rows:
                return self.iterjobs()
            if now() >= deadline:
                raise exceptions.NotFound(f"there is no job on the board {self.name} after {timeout} s")

    @property
    def job_count(self) -> int:
        counts = [entry["counts"] for entry in self._call(endpoints.queues()) if entry["name"] == self.queue]
        return sum(entry[status] for entry in counts for status in (*UNCLAIMED, *CLAIMED))

    def find_owner(self, job: RaftqJob) -> str | None:
        try:
            row = self.look(job)
        except exceptions.NotFound:
            return None
        owner: str | None = row["worker"] if row["status"] in CLAIMED else None
        return owner

    @base.check_who  # type: ignore[untyped-decorator]
    def claim(self, job: RaftqJob, who: str, expiry: float | None = None) -> None:
        """Claims a job for `expiry` seconds, or by default for as long as this process runs."""
        # Conductors repeatedly try every job on the board, and a read is cheaper than a rejected claim.
        owner = self.find_owner(job) if job.row["status"] in CLAIMED else None
        if owner is not None:
            raise exceptions.UnclaimableJob(f"job {job.uuid} is claimed by {owner}")

        request = {
            "worker": {"id": who, "host": socket.gethostname(), "pid": os.getpid()},
            "ids": [job.id],
            "kinds": [KIND],
            "start": True,
            "lease_ms": self._lease_ms if expiry is None else int(expiry * 1000),
        }

        sent_at = now()
        (claimed,) = self._call(endpoints.claim(request))
        if not claimed.get("ok", True):
            is_gone = claimed["error"]["code"] in {"not_found", "finished"}
            error_type = exceptions.NotFound if is_gone else exceptions.UnclaimableJob
            raise error_type(claimed["error"]["message"])

        task = Task(claimed, sent_at, self._lease_keeper)
        self._claims[job.id] = who, task
        if expiry is None:
            self._lease_keeper.hold(task)

    @base.check_who  # type: ignore[untyped-decorator]
    def consume(self, job: RaftqJob, who: str) -> None:
        self._end(job, who, '"do":"finish","outcome":"success"')

    @base.check_who  # type: ignore[untyped-decorator]
    def abandon(self, job: RaftqJob, who: str) -> None:
        self._end(job, who, '"do":"release","reason":"abandoned"')

    @base.check_who  # type: ignore[untyped-decorator]
    def trash(self, job: RaftqJob, who: str) -> None:
        """Fails the job. `raftq retry` returns the job to the board."""
        self._end(job, who, '"do":"bury","reason":"trashed"')

    def register_entity(self, entity: Any) -> None:
        """Registers the entity, so that `raftq worker list` lists it."""
        metadata = entity.metadata
        self._heartbeat.enter(entity.name, kind=entity.kind, host=metadata.get("hostname"), pid=metadata.get("pid"))

    def look(self, job: RaftqJob) -> dict[str, Any]:
        """Fetches the job. Raises `NotFound` if the job was deleted."""
        return self._call(endpoints.job(job.id))

    def look_for_change(self, job: RaftqJob, since: int, seconds: float | None) -> dict[str, Any] | None:
        """Fetches the job, waiting for a version newer than a nonzero `since`. Returns `None` if the job was deleted."""
        wait = POLL_S if seconds is None else min(seconds, POLL_S)
        try:
            row = self._call(endpoints.wait(job.id, since, wait if since else 0))
        except exceptions.NotFound:
            return None
        return row or {"status": "queued", "version": since}

    def _fetch_jobs(self, ids: Iterable[int] | None = None, unclaimed: bool = False) -> Iterator[RaftqJob]:
        """Yields the board's jobs, optionally restricted to `ids`."""
        query: dict[str, Any] = {"queue": self.queue, "fields": FIELDS}
        if ids is None:
            query.update(order="priority", status=[*UNCLAIMED, *(() if unclaimed else CLAIMED)])
        else:
            query["ids"] = list(ids)

        after: str | None = None
        while True:
            rows, after = self._call(endpoints.page({**query, "after": after}))
            for row in rows:
                if row.get("ops") and row["ops"][0]["kind"] == KIND:
                    yield RaftqJob(self, row, self._persistence)
            if after is None:
                return

    def _end(self, job: RaftqJob, who: str, fields: str) -> None:
        owner, task = self._claims.get(job.id, (None, None))
        if task is None or owner != who:
            self._raise_not_owner(job, who)
            return

        # Retry for as long as the lease is valid, so that completed work doesn't run again.
        results, _ = self._call(endpoints.leases([task.item(fields)]), max(task.ends - now(), self._client.timeout))
        self._lease_keeper.drop(task)
        self._claims.pop(job.id, None)
        if not results[0]["ok"]:
            self._raise_not_owner(job, who)

    def _raise_not_owner(self, job: RaftqJob, who: str) -> None:
        owner = self.find_owner(job)
        if owner is None:
            raise exceptions.NotFound(f"job {job.uuid} is unclaimed or not on the board")
        raise exceptions.JobFailure(f"job {job.uuid} is claimed by {owner}, and not by this {who}")

    def _follow(self) -> None:
        with self._lock:
            if not self._connected or self._watcher is not None:
                return
            try:
                self._watcher = BoardWatcher(self._client, lambda ids: list(self._fetch_jobs(ids)), self.notifier.notify)
            except Error as error:
                raise exceptions.JobFailure(f"raftq: {error}") from error

    def _call(self, call: Request[T], timeout: float | None = None) -> T:
        """Sends a request, and converts errors to TaskFlow exceptions."""
        if not self._connected:
            raise exceptions.JobFailure(f"the job board {self.name} is not connected")
        try:
            return self._client.call(call, timeout)
        except NotFound as error:
            raise exceptions.NotFound(str(error)) from error
        except Error as error:
            raise exceptions.JobFailure(f"raftq: {error}") from error


class JobIterator(base.JobBoardIterator):
    """Iterates over one listing. TaskFlow's default iterator would request the state of each job separately."""

    def __init__(
        self, board: RaftqJobBoard, fetch: Callable[..., Iterator[RaftqJob]], only_unclaimed: bool, ensure_fresh: bool
    ) -> None:
        super().__init__(board, log, fetch, only_unclaimed=only_unclaimed, ensure_fresh=ensure_fresh)
        self._rows: Iterator[RaftqJob] | None = None

    def __next__(self) -> RaftqJob:
        if self._rows is None:
            self._rows = self._board_fetch_func(unclaimed=self.only_unclaimed)
        return next(self._rows)

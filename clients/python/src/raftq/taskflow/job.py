"""A posted job, and the mapping between TaskFlow's and raftq's states and priorities."""

from __future__ import annotations

import datetime
import functools
from typing import TYPE_CHECKING, Any

from taskflow import exceptions, states
from taskflow.jobs import base

from .._transport.clock import now

if TYPE_CHECKING:
    from .board import RaftqJobBoard

KIND = "taskflow"

CLAIMED = ("reserved", "running", "canceling")
UNCLAIMED = ("queued", "delayed", "blocked")

PRIORITIES = {
    base.JobPriority.VERY_HIGH: -20,
    base.JobPriority.HIGH: -10,
    base.JobPriority.NORMAL: 0,
    base.JobPriority.LOW: 10,
    base.JobPriority.VERY_LOW: 20,
}


def state_of(status: str) -> str:
    """Maps a status to a TaskFlow state. Finished, failed and held jobs are no longer on the board."""
    if status in CLAIMED:
        return str(states.CLAIMED)
    return str(states.UNCLAIMED if status in UNCLAIMED else states.COMPLETE)


@functools.total_ordering
class RaftqJob(base.Job):
    """A posted job. Jobs sort in claim order: by priority, then by age."""

    def __init__(self, board: RaftqJobBoard, row: dict[str, Any], backend: Any, book: Any = None) -> None:
        posting = row["ops"][0]["args"]
        super().__init__(
            board,
            posting["name"],
            uuid=posting["uuid"],
            details=posting["details"],
            backend=backend,
            book=book,
            book_data=posting.get("book"),
        )
        #: The raftq job ID, as used by `raftq show`.
        self.id: int = row["id"]
        #: The job's fields at the time of the listing.
        self.row = row

    @property
    def priority(self) -> Any:
        number = self.row["priority"]
        return min(PRIORITIES, key=lambda priority: abs(PRIORITIES[priority] - number))

    @property
    def created_on(self) -> datetime.datetime:
        return _time(self.row["received_at"])

    @property
    def last_modified(self) -> datetime.datetime:
        return _time(self.board.look(self)["changed_at"])

    @property
    def state(self) -> str:
        try:
            return state_of(self.board.look(self)["status"])
        except exceptions.NotFound:
            return str(states.COMPLETE)

    def wait(self, timeout: float | None = None, **_: Any) -> bool:
        """Waits until the job leaves the board. TaskFlow's polling options are ignored, because this method uses long polls."""
        deadline = None if timeout is None else now() + timeout
        since = 0
        while True:
            remaining_s = None if deadline is None else max(deadline - now(), 0)
            row = self.board.look_for_change(self, since, remaining_s)
            if row is None or state_of(row["status"]) == states.COMPLETE:
                return True
            if remaining_s == 0:
                return False
            since = row["version"]

    def _order(self) -> tuple[int, int]:
        return self.row["priority"], self.id

    def __lt__(self, other: object) -> bool:
        return self._order() < other._order() if isinstance(other, RaftqJob) else NotImplemented

    def __eq__(self, other: object) -> bool:
        return isinstance(other, RaftqJob) and self.uuid == other.uuid

    def __hash__(self) -> int:
        return hash(self.uuid)


def _time(ms: int) -> datetime.datetime:
    """Returns a naive UTC time, like TaskFlow's other boards."""
    return datetime.datetime.fromtimestamp(ms / 1000, datetime.timezone.utc).replace(tzinfo=None)

"""The results of other jobs, and the marked results that a Python worker stores instead of a plain JSON value."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any

from .errors import STATES, JobFailed, NotFinal, NotFound, ResultDiscarded

MARK = "$raftq"
TAGGED = "tagged"


class JobResult:
    """The outcome of a dependency, or of a step's child job."""

    def __init__(self, record: Mapping[str, Any], rebuild: Callable[[Any, bool], Any] = lambda data, _: data) -> None:
        self._record = record
        self._rebuild = rebuild
        self.id: int = record["id"]
        #: `None` if the job was deleted.
        self.status: str | None = record.get("status")
        #: One of the eight states, such as `succeeded` or `failed`. `None` if the job was deleted.
        self.state: str | None = record.get("state") or STATES.get(self.status or "", self.status)
        #: For a dependency: the job's name, and the group through which it is a dependency.
        self.name: str | None = record.get("name")
        self.group: str | None = record.get("group")
        #: The job's position in its array or table, or among the children of its step.
        self.index: int | None = record.get("index")
        #: The job's row of a table.
        self.params: dict[str, Any] | None = record.get("params")
        #: The reason and error of the last attempt, if the job has failed.
        self.reason: str | None = record.get("fail_reason")
        self.error: str = record.get("error") or ""
        #: The error in one line. `None` if the job has no stored summary.
        self.summary: str | None = record.get("summary")

    @property
    def result(self) -> Any:
        """The job's result. Raises `JobFailed`, `NotFound` or `NotFinal` unless the job has succeeded."""
        if self.status == "success":
            return self._rebuild(*unwrap(self.id, self._record.get("result")))
        if self.status is None:
            raise NotFound(f"cannot read the result of job {self.id}: it was deleted")
        if self.status in ("error", "canceled", "buried"):
            raise self._failure()
        raise NotFinal(f"cannot read the result of job {self.id}: it is {self.state}")

    def describe(self) -> str:
        return str(self._failure()) if self.summary is None else f"job {self.id} failed: {self.summary}"

    def _failure(self) -> JobFailed:
        attempt = {"fail_reason": self.reason, "error": self.error, "summary": self.summary, "ended_at": None}
        fields = {"status": self.status, "state": self.state, "fail_reason": self.reason, "ops": [{"history": [attempt]}]}
        return JobFailed(self.id, fields)

    def __repr__(self) -> str:
        return f"<result of job {self.id} {self.state or 'deleted'}>"


def typed(data: Any) -> dict[str, Any]:
    """Marks the JSON form of a value that must be rebuilt from an annotation."""
    return {MARK: "typed", "value": data}


def is_marked(stored: Any) -> bool:
    return isinstance(stored, dict) and len(stored) == 2 and "value" in stored and MARK in stored


def is_tagged(data: Any) -> bool:
    """Returns whether a JSON form names its own types, and therefore needs no annotation."""
    return is_marked(data) and data[MARK] == TAGGED


def unwrap(job_id: int, stored: Any) -> tuple[Any, bool]:
    """Returns a result, and whether it must still be rebuilt from an annotation.

    Raises `ResultDiscarded` for the placeholder that workers before 0.17.0 stored if they could not encode a result.
    """
    if is_marked(stored):
        if stored.get(MARK) == "discarded":
            raise ResultDiscarded(f"cannot read the result of job {job_id}: the worker could not encode it: {stored['value']}")
        if stored.get(MARK) == "typed" and is_tagged(stored["value"]):
            from ._codec import tagged  # noqa: PLC0415  Its imports would slow the startup of every program.

            return tagged.decode(stored["value"]), False
        if stored.get(MARK) == "typed":
            return stored["value"], True
    return stored, False

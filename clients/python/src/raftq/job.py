"""The job state and wait logic that both clients share."""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Any

from . import _endpoints as endpoints
from . import _legacy
from ._transport.clock import now
from ._transport.request import Request
from .errors import JobFailed

if TYPE_CHECKING:
    from typing_extensions import Self

ENDED = frozenset({"success", "error", "canceled"})
# A buried job has not finished, but its status doesn't change until a user kicks it.
SETTLED = ENDED | {"buried"}


class JobFields:
    """The last known state of a job. `fields` is empty until the job has been fetched."""

    def __init__(self, job_id: int, existed: bool = False, fields: dict[str, Any] | None = None) -> None:
        self.id = job_id
        #: Whether the submission returned an existing unfinished job with the same `unique` key.
        self.existed = existed
        #: What the submission did: `created`, `existing`, `retried` or `replaced`. `None` if no submission returned this handle.
        self.submit_outcome: str | None = None
        #: The submitted limits that differ from those of existing limit groups, each with `name`, `requested` and `actual`.
        self.limit_differences: list[dict[str, Any]] = []
        #: The job's fields; see docs/reference/job-fields.md.
        self.fields: dict[str, Any] = fields or {}

    def with_submission(self, submitted: endpoints.Submitted) -> Self:
        """Records the result of the job's submission."""
        self.submit_outcome = submitted.result.get("outcome", "existing" if self.existed else "created")
        self.limit_differences = submitted.result.get("limit_differences", [])
        return self

    @property
    def status(self) -> str | None:
        return self.fields.get("status")

    @property
    def suspended(self) -> str | None:
        """Why a buried job doesn't run: `failed`, `on_hold` or `unschedulable`. `None` for all other jobs."""
        if self.status != "buried":
            return None
        return self.fields.get("suspended") or _legacy.suspension(self.fields)

    @property
    def wait_reasons(self) -> list[dict[str, Any]]:
        """What keeps the job from running. Each entry has a `code` for programs and a `message` for people."""
        return self.fields.get("wait_reasons") or []

    @property
    def signal(self) -> int | None:
        """The number of the signal that terminated the job's process."""
        return self.fields.get("signal")

    @property
    def result(self) -> Any:
        """The result of the last op. Raises `JobFailed` if the job failed."""
        if self.status in SETTLED and self.status != "success":
            raise JobFailed(self.id, self.fields)
        return self.results[-1] if self.results else None

    @property
    def results(self) -> list[Any]:
        """The result of each op."""
        return [op["result"] for op in self.fields.get("ops", [])]

    @property
    def version(self) -> int:
        return int(self.fields.get("version", 0))

    def __repr__(self) -> str:
        return f"<job {self.id} {self.status}>" if self.status else f"<job {self.id}>"

    def __eq__(self, other: object) -> bool:
        return isinstance(other, JobFields) and self.id == other.id

    def __hash__(self) -> int:
        return hash(self.id)


class JobWaiter:
    """The state of a wait for a job. The client sends `call()` and passes the result to `ended`, until that returns true."""

    # The duration of one long poll, which also bounds the time to detect a frozen node.
    POLL_S = 20.0
    # The minimum request timeout, so that the final check can complete after the deadline.
    MIN_TIMEOUT_S = 1.0

    def __init__(self, job: JobFields, timeout: float | None) -> None:
        self._job = job
        self._timeout = timeout
        self._end = math.inf if timeout is None else now() + timeout
        self._since = 0
        #: Whether the timeout expired before the job finished.
        self.is_late = False

    @property
    def left(self) -> float:
        """The timeout for the next request, in seconds."""
        return max(self._end - now(), self.MIN_TIMEOUT_S)

    def call(self) -> Request[dict[str, Any] | None]:
        """Returns the next request. The first request doesn't wait."""
        seconds = min(self._end - now(), self.POLL_S) if self._since else 0
        return endpoints.wait(self._job.id, self._since, seconds)

    def ended(self, fields: dict[str, Any] | None) -> bool:
        """Returns whether the wait is over. Raises `JobFailed` if the job failed."""
        if fields is not None:
            self._job.fields, self._since = fields, fields["version"]
            if self._job.status in SETTLED:
                _ = self._job.result
                return True
        self.is_late = now() >= self._end
        return self.is_late

    def timeout_message(self, why: list[str]) -> str:
        """Builds the timeout message. `why` is included because the job may depend on a job that needs manual action."""
        return "; ".join([f"job {self._job.id} is {self._job.status} after {self._timeout} s", *why])

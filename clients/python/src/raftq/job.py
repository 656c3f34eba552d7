"""The job state and wait logic that both clients share."""

from __future__ import annotations

import logging
import math
import threading
from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

from . import _endpoints as endpoints
from . import _results
from ._transport.clock import now
from ._wire.request import Request
from .errors import STATES, JobFailed, NotFetched

if TYPE_CHECKING:
    from typing_extensions import Self

log = logging.getLogger("raftq")

ENDED = frozenset({"success", "error", "canceled"})
# A job with the status `buried` has failed or is on hold, and doesn't change until a user acts.
SETTLED = ENDED | {"buried"}


def continuation_of(fields: Mapping[str, Any]) -> int | None:
    """Returns the latest known job of a workflow that has continued."""
    return fields.get("latest_continuation") or fields.get("continued_as")


class JobFields:
    """The last known state of a job. `fields` is empty until the job has been fetched."""

    #: Whether `fields` contains everything that the node reports, as opposed to a listing's selection.
    _has_all_fields = False
    #: Whether a poll has replaced `fields` with the status of the job or its latest continuation.
    _has_only_status = False
    #: After a signal, `stream(after=job.stream_after)` skips what the job had emitted before.
    stream_after: int | None = None

    def __init__(self, job_id: int, existed: bool = False, fields: dict[str, Any] | None = None) -> None:
        self.id = job_id
        #: Whether the submission returned an existing unfinished job with the same `unique` key.
        self.existed = existed
        #: What the submission did: `created`, `existing`, `retried` or `replaced`. `None` if no submission returned this handle.
        self.submit_outcome: str | None = None
        #: The submitted limits that differ from those of existing limit groups, each with `name`, `requested` and `actual`.
        self.limit_differences: list[dict[str, Any]] = []
        self._fields: dict[str, Any] = fields or {}

    @property
    def fields(self) -> dict[str, Any]:
        """The job's fields; see docs/reference/job-fields.md. After reading only a result or status, this fetches the rest."""
        if self._has_only_outcome or self._has_only_status:
            self._fetch_missing()
        return self._fields

    @property
    def _has_only_outcome(self) -> bool:
        return "outcome" in self._fields and not self._has_all_fields

    def with_submission(self, submitted: endpoints.Submitted) -> Self:
        """Records the result of the job's submission."""
        self.submit_outcome = submitted.result.get("outcome", "existing" if self.existed else "created")
        self.limit_differences = submitted.result.get("limit_differences", [])
        return self

    def with_signal(self, response: Mapping[str, Any]) -> Self:
        """Records what the response to a signal says about its recipient."""
        self._changed(response.get("job", {}))
        self.stream_after = response.get("stream_after")
        if response.get("state"):
            self._fields["state"] = response["state"]
        if response.get("state") == "failed":
            log.warning("job %s has failed, so it will not receive the signal until it is retried", self.id)
        return self

    def with_all_fields(self, fields: dict[str, Any]) -> Self:
        """Records a copy of the job, which is complete unless a wait has read only its outcome."""
        self._fields = fields
        self._has_all_fields = "ops" in fields or "outcome" not in fields
        self._has_only_status = False
        return self

    def with_status(self, fields: dict[str, Any]) -> Self:
        """Records the response to `endpoints.status`, which outdates all other fields."""
        self._fields = fields
        self._has_all_fields = False
        self._has_only_status = True
        return self

    @property
    def status(self) -> str | None:
        """The last known status. `None` only in the asyncio client, until the job has been fetched."""
        self._has("status")
        return self._fields.get("status")

    @property
    def state(self) -> str | None:
        """`waiting`, `scheduled`, `retrying`, `running`, `succeeded`, `failed`, `on_hold` or `canceled`; `None` like `status`."""
        status = self.status
        if "state" in self._fields or status is None:
            return self._fields.get("state")

        # An outcome and the response to a change have only the status.
        if status == "delayed":
            return self._field("state") or ("retrying" if self.fields.get("fail_reason") else "scheduled")
        if status == "buried":
            return "failed" if self.suspended == "failed" else "on_hold"
        return STATES.get(status, status)

    @property
    def title(self) -> str | None:
        """One short line that says what the job does, such as `send_mail("ann")`."""
        title: str | None = self._field("title")
        return title

    @property
    def index(self) -> int | None:
        """The job's position in a sweep."""
        index: int | None = self._field("index")
        return index

    @property
    def params(self) -> dict[str, Any]:
        """The job's parameters in a sweep."""
        return self._field("params") or {}

    @property
    def suspended(self) -> str | None:
        """Why the job needs a user's action: `failed`, `on_hold` or `unschedulable`. `None` for all other jobs."""
        if self._field("status") != "buried":
            return None
        reason: str | None = self._field("suspended")
        return reason

    @property
    def wait_reasons(self) -> list[dict[str, Any]]:
        """What keeps the job from running. Each entry has a `code` for programs and a `message` for people."""
        return self._field("wait_reasons") or []

    @property
    def signal(self) -> int | None:
        """The number of the signal that terminated the job's process."""
        number: int | None = self._field("signal")
        return number

    @property
    def result(self) -> Any:
        """The result of the last op, or `None` if `status` shows that there is none yet.

        Raises `ResultDiscarded` if a worker before 0.17.0 could not encode the result.
        """
        if self._has_only_outcome:
            op = {"kind": self._fields["kind"], "status": "success", "result": self._fields["outcome"]["result"]}
            return self._result_of(op)
        if "ops" not in self.fields and self._field("status") != "success":
            return None
        ops = self._field("ops")
        return self._result_of(ops[-1]) if ops else None

    @property
    def results(self) -> list[Any]:
        """The result of each op."""
        return [self._result_of(op) for op in self._field("ops") or ()]

    @property
    def version(self) -> int:
        """The version in `fields`, or 0 if the job has not been fetched."""
        return int(self.fields.get("version", 0))

    def _changed(self, fields: dict[str, Any]) -> Self:
        known = self._fields if self._has_only_status else self.fields
        known.pop("state", None)  # The response has only the status.
        known.update(fields)
        return self

    def _result_of(self, op: Mapping[str, Any]) -> Any:
        data, is_typed = _results.unwrap(self.id, op["result"])
        return self._rebuild(op, data, is_typed=is_typed) if op.get("status") == "success" else data

    def _rebuild(self, op: Mapping[str, Any], data: Any, *, is_typed: bool) -> Any:
        """Rebuilds a result from its function's annotation. Only a client that has the function can do this."""
        return data

    def _field(self, name: str) -> Any:
        """Returns a field, or `None` if the job doesn't have the field."""
        if not self._has(name):
            raise NotFetched(f"cannot read the {name} of job {self.id} before it is fetched: call `await job.refresh()` first")
        return self.fields.get(name)

    def _has(self, name: str) -> bool:
        return name in self._fields or self._has_all_fields or self._fetch_missing()

    def _fetch_missing(self) -> bool:
        """Fetches all fields if that is possible without awaiting, and returns whether it was."""
        return False

    def __repr__(self) -> str:
        status = self._fields.get("status")
        return f"<job {self.id} {status}>" if status else f"<job {self.id}>"

    def __eq__(self, other: object) -> bool:
        return isinstance(other, JobFields) and self.id == other.id

    def __hash__(self) -> int:
        return hash(self.id)


class JobWaiter:
    """The deadline and outcome of a wait for a job. If the shared waiter has no result in time, the client sends `call()`."""

    # The duration of one long poll, which also bounds the time to detect a frozen node.
    POLL_S = 20.0
    # The minimum request timeout, so that the final check can complete after the deadline.
    MIN_TIMEOUT_S = 1.0

    def __init__(self, job: JobFields, timeout: float | None, started: float | None = None, *, needs_fields: bool = True) -> None:
        self._job = job
        #: Whether the final check reads the whole job. A wait for a result needs that only once the job has settled.
        self._needs_fields = needs_fields
        self._has_polled_status = False
        #: The job, or its latest known continuation.
        self.job_id = job.id
        self._timeout = timeout
        self._end = math.inf if timeout is None else (started or now()) + timeout

    @property
    def remaining(self) -> float | None:
        """The seconds until the deadline, or `None` without one."""
        seconds = max(self._end - now(), 0)
        return seconds if seconds < threading.TIMEOUT_MAX else None

    @property
    def left(self) -> float:
        """The timeout for the final check, in seconds."""
        return max(self._end - now(), self.MIN_TIMEOUT_S)

    def call(self) -> Request[dict[str, Any] | None]:
        """Returns the final check, which doesn't wait."""
        self._has_polled_status = not self._needs_fields
        return endpoints.wait(self.job_id, 0, 0, None if self._needs_fields else endpoints.STATUS_FIELDS)

    def follow(self, fields: dict[str, Any] | None) -> bool:
        """Returns whether the job has continued as a new job, or has settled with an unread outcome. `call` then reads that."""
        if continuation := continuation_of(fields or {}):
            self.job_id = continuation
            return True
        if self._has_polled_status and fields and fields["status"] in SETTLED:
            self._needs_fields = True
            return True
        return False

    def ended(self, fields: dict[str, Any] | None) -> bool:
        """Returns whether the job has succeeded. Raises `JobFailed` if the job failed."""
        if fields is None:
            return False
        if self._has_polled_status:
            self._job.with_status(fields)
        else:
            self._job.with_all_fields(fields)
        if fields["status"] != "success" and fields["status"] in SETTLED:
            raise JobFailed(fields.get("id", self.job_id), fields)
        return bool(fields["status"] == "success")

    def timeout_message(self, why: list[str]) -> str:
        """Builds the timeout message. `why` is included because the job may depend on a job that needs manual action."""
        return "; ".join([f"job {self.job_id} is {self._job.state} after {self._timeout} s", *why])

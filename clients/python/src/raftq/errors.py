"""The exceptions of this package: one for each API error code, and several that the client adds.

For example, `raftq.Drained` matches one error code, `raftq.ApiError` matches all error codes, and `raftq.Error` matches every
exception in this module.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Any, ClassVar

if TYPE_CHECKING:
    from ._results import JobResult


class Error(Exception):
    """The base class of this package's errors."""


class Unreachable(Error):
    """No node responded before the deadline. The request was not applied."""


class BadAnswer(Error):
    """Every address returned a response that did not come from a raftq node."""


class ApiError(Error):
    """An error response. `details` contains machine-readable information."""

    code: str = ""

    def __init__(self, message: str, details: Mapping[str, Any] | None = None, code: str | None = None) -> None:
        super().__init__(message)
        self.message = message
        self.details: Mapping[str, Any] = details or {}
        if code is not None:
            self.code = code

    by_code: ClassVar[dict[str, type[ApiError]]] = {}

    def __init_subclass__(cls) -> None:
        cls.by_code[cls.code] = cls

    @staticmethod
    def of(body: Mapping[str, Any]) -> ApiError:
        """Creates the exception for an `error` object. An unknown code produces a plain `ApiError`."""
        code = str(body.get("code", ""))
        kind = ApiError.by_code.get(code, ApiError)
        return kind(str(body.get("message", code)), body.get("details"), code)

    def __reduce__(self) -> tuple[Any, ...]:
        return type(self), (self.message, dict(self.details), self.code)


class NotLeader(ApiError):
    """The node is not the leader. This error is rare, because the client follows redirects."""

    code = "not_leader"


class Invalid(ApiError):
    """The field in `details["field"]` is invalid."""

    code = "invalid"


class Unauthorized(ApiError):
    """The token is missing or invalid."""

    code = "unauthorized"


class Forbidden(ApiError):
    """The token doesn't permit the request, or the node doesn't accept the host name."""

    code = "forbidden"


class TlsRequired(ApiError):
    """The node accepts only TLS connections."""

    code = "tls_required"


class NotFound(ApiError):
    """The job, schedule, worker, queue, group or path doesn't exist."""

    code = "not_found"


class MethodNotAllowed(ApiError):
    """The path doesn't support this HTTP method."""

    code = "method_not_allowed"


class Conflict(ApiError):
    """The request conflicts with the current state, for example because the job changed or another job depends on it."""

    code = "conflict"


class StaleLease(ApiError):
    """Another worker holds the job."""

    code = "stale_lease"


class NotClaimed(ApiError):
    """No worker holds the job, because the lease expired or the job finished."""

    code = "not_claimed"


class Claimed(ApiError):
    """The worker in `details["owner"]` holds the job."""

    code = "claimed"


class NotCancelable(ApiError):
    """The job is running, so cancellation requires `kill` or `after_op`."""

    code = "not_cancelable"


class Canceling(ApiError):
    """The job is being stopped."""

    code = "canceling"


class Finished(ApiError):
    """The job has already finished."""

    code = "finished"


class NotFinal(ApiError):
    """The job has not finished yet."""

    code = "not_final"


class KeyExpired(ApiError):
    """The retry came so late that the cluster no longer knows whether the request was applied."""

    code = "key_expired"


class Aborted(ApiError):
    """Another job in the atomic batch was rejected."""

    code = "aborted"


class Gone(ApiError):
    """The event position is too old, or belongs to another cluster."""

    code = "gone"


class TooLarge(ApiError):
    """The request, the spec or the job's stored data is too large."""

    code = "too_large"


class UnsupportedMediaType(ApiError):
    """The body is not JSON."""

    code = "unsupported_media_type"


class QueueFull(ApiError):
    """The number of unfinished jobs has reached the policy's limit. Submit the job again later."""

    code = "queue_full"


class Busy(ApiError):
    """The node is overloaded, or a cluster limit has been reached."""

    code = "busy"


class Drained(ApiError):
    """Submissions are closed. `details` shows who closed them, why and when."""

    code = "drained"


class NoLeader(ApiError):
    """The cluster had no leader before the deadline. The request was not applied."""

    code = "no_leader"


class Unavailable(ApiError):
    """A membership change requires a node that is unreachable."""

    code = "unavailable"


class Timeout(ApiError):
    """A read timed out. Nothing was changed."""

    code = "timeout"


class OutcomeUnknown(ApiError):
    """The deadline passed during a write, which may or may not have been applied.

    `details["key"]` contains the write's idempotency key.
    """

    code = "outcome_unknown"


class NoSpace(ApiError):
    """A majority of the nodes are low on disk space. The request was not applied."""

    code = "no_space"


class Internal(ApiError):
    """The node encountered an internal error. See the node's log for the cause."""

    code = "internal"


#: The errors of a read that can succeed once the cluster is available again.
OUTAGE_ERRORS = (Unreachable, NoLeader, NotLeader, Busy, Timeout)


#: The usual state for each status whose name differs.
STATES = {
    **dict.fromkeys(("queued", "blocked"), "waiting"),
    **dict.fromkeys(("reserved", "canceling"), "running"),
    **dict.fromkeys(("error", "buried"), "failed"),
    "delayed": "scheduled",
    "success": "succeeded",
}


class JobFailed(Error):
    """The awaited job failed, was canceled or is on hold, or it needs a job that has failed or is on hold."""

    def __init__(self, job_id: int, fields: Mapping[str, Any]) -> None:
        self.job_id = job_id
        self.fields = fields
        self.status: str = fields["status"]
        #: `failed`, `canceled` or `on_hold`, or `waiting` if the job needs such a job.
        self.state: str = fields.get("state") or STATES.get(self.status, self.status)
        self.reason: str | None = fields.get("fail_reason")

        last = _last_attempt(fields)
        self.exit_code: int | None = last.get("exit_code")
        #: The number of the signal that terminated the process.
        self.signal: int | None = last.get("signal")
        self.error: str = last.get("error") or ""
        #: The error in one line. `None` if the job has no stored summary.
        self.summary: str | None = last.get("summary")
        self.stdout: str = last.get("stdout") or ""
        self.stderr: str = last.get("stderr") or ""

        super().__init__(self._text())

    def _text(self) -> str:
        if "stuck" in self.fields:
            return str(self.fields["stuck"])

        outcome = {"on_hold": "is on hold", "canceled": "was canceled"}.get(self.state, "failed")
        text = f"job {self.job_id} {outcome}"
        if self.reason:
            text += f": {self.reason}"
        if self.exit_code:
            text += f", exit code {self.exit_code}"

        detail = (self.error or self.stderr).strip()
        return f"{text}\n{detail}" if detail else text

    def __reduce__(self) -> tuple[Any, ...]:
        return type(self), (self.job_id, self.fields)


class StepFailed(Error):
    """A step of a workflow has failed permanently. If the handler doesn't catch this error, the job fails without a retry."""

    def __init__(
        self,
        step: str,
        error: str,
        timed_out: bool = False,
        children: Sequence[JobResult] = (),
        error_type: str | None = None,
        reason: str | None = None,
        data: Any = None,
    ) -> None:
        super().__init__(f"step {step!r} failed: {error}")
        self.step = step
        self.error = error
        #: The class name of the step's exception.
        self.error_type = error_type
        #: The reason of a `Fail`, or why the step was ended, such as `time` or `lost_contact`.
        self.reason = reason
        #: The `data` of a `Fail`, after a JSON round trip.
        self.data = data
        #: Whether the timeout of a wait for a signal has expired.
        self.timed_out = timed_out
        #: The outcome of each child job, in input order.
        self.children = list(children)

    def __reduce__(self) -> tuple[Any, ...]:
        return type(self), (self.step, self.error, self.timed_out, (), self.error_type, self.reason, self.data)


class StepTimedOut(StepFailed):
    """The timeout of a wait for a signal has expired, or the code of a step has exceeded a time limit."""


class OutputIncomplete(Error):
    """A part of a command's output is not stored on any reachable node. Pass `partial=True` to read the rest."""


class ResultDiscarded(Error):
    """The job succeeded, but the worker could not encode its result."""


class NotFetched(Error):
    """A handle of the asyncio client doesn't have the requested data. A property can't await, so it can't fetch the data."""


class GroupFailed(Error):
    """No member of the awaited group can run, and a member has failed, was canceled, is on hold or needs such a job."""

    def __init__(self, name: str, fields: Mapping[str, Any]) -> None:
        self.name = name
        self.fields = fields
        #: `error` or `canceled`, or `None` if jobs on hold leave the outcome undecided.
        self.outcome: str | None = fields["outcome"]
        self.counts: Mapping[str, int] = fields["counts"]
        counts = ", ".join(f"{count} {status.replace('_', ' ')}" for status, count in self.counts.items() if count)
        super().__init__(f"group {name} did not succeed: {fields.get('stuck', counts)}")

    def __reduce__(self) -> tuple[Any, ...]:
        return type(self), (self.name, self.fields)


def _last_attempt(fields: Mapping[str, Any]) -> Mapping[str, Any]:
    """Returns the most recent failed attempt across all ops."""
    attempts = [attempt for op in fields.get("ops", []) for attempt in op["history"] if attempt.get("fail_reason")]
    return max(attempts, key=lambda attempt: attempt["ended_at"] or 0, default={})

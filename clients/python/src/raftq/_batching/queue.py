"""Forms batches and distributes their results. This module performs no I/O, so both clients can use it."""

from __future__ import annotations

import copy
from collections import deque
from collections.abc import Iterable, Mapping
from typing import Any, Protocol

from .. import _endpoints as endpoints
from .._endpoints import Submitted
from .._transport.clock import now
from .._transport.retry import PAUSE_MAX_S, IdempotencyKeys
from .._wire.request import Request, to_json
from ..errors import ApiError, BadAnswer, Busy, Forbidden, Invalid, NoLeader, OutcomeUnknown, Timeout, TooLarge, Unreachable

# Both limits are well below the server's, so that one batch can't occupy the leader for long.
JOBS_MAX = 1000
BYTES_MAX = 8 << 20

#: A single job can cause these errors for an entire request.
JOB_ERRORS = (Invalid, TooLarge, Forbidden)
#: At a deadline, these errors guarantee that the request was not applied.
NOT_APPLIED = (Unreachable, NoLeader, Busy, Timeout)
#: Fields that have a meaning only for the request that contains them.
REQUEST_FIELDS = frozenset({"as", "jobs", "atomic", "once", "earlier"})


class Reply(Protocol):
    """The future on which a caller waits."""

    def done(self) -> bool: ...

    def cancel(self) -> bool: ...

    def set_result(self, result: Submitted, /) -> None: ...

    def set_exception(self, error: BaseException, /) -> None: ...


def is_mergeable(spec: Mapping[str, Any]) -> bool:
    """Returns whether a job means the same in a batch as on its own.

    Relative and group dependencies could refer to other callers' jobs in a batch, so only dependencies on IDs are allowed.
    The cluster plans a request as a whole, so a job would not see what another caller's conflict policy has done with its key.
    """
    if not REQUEST_FIELDS.isdisjoint(spec) or spec.get("on_conflict") not in (None, "keep"):
        return False
    try:
        targets = [dependency[0] for part in (spec, *(spec.get("ops") or ())) for dependency in part.get("depends") or ()]
    except (TypeError, LookupError, AttributeError):
        return False  # The server explains what is malformed.
    return all(isinstance(target, int) and target > 0 for target in targets)


class Submission:
    """One `submit` call."""

    def __init__(self, spec: Mapping[str, Any], timeout: float, reply: Reply) -> None:
        """Encodes `spec` immediately, so that an encoding error affects only this caller."""
        self.body = to_json(spec)
        self.timeout = timeout
        self.deadline = now() + timeout
        self.reply = reply
        #: Whether the job must be sent alone, because a batch that contained it was rejected as a whole.
        self.is_isolated = False

    def resolve(self, outcome: Submitted | BaseException) -> None:
        """Delivers the outcome, unless the caller has stopped waiting."""
        if self.reply.done():
            return
        if isinstance(outcome, BaseException):
            self.reply.set_exception(outcome)
        else:
            self.reply.set_result(outcome)


class Batch:
    """A request, and the calls that it contains. The request's body and key never change."""

    def __init__(self, members: list[Submission], key: str) -> None:
        self.members = members
        self.request: Request[list[Submitted | ApiError]] = endpoints.submit_encoded([one.body for one in members], key)
        #: The earliest deadline of the callers that are still waiting.
        self.deadline = min(member.deadline for member in members)

    @property
    def timeout(self) -> float:
        return self.deadline - now()

    def complete(self, results: list[Submitted | ApiError]) -> None:
        """Gives each caller its own result or error."""
        if len(results) != len(self.members):
            self.fail(BadAnswer(f"cannot read the response: it has {len(results)} results for {len(self.members)} jobs"))
        for member, result in zip(self.members, results):
            member.resolve(result)

    def fail(self, error: BaseException) -> None:
        """Raises `error` in every caller that is still waiting."""
        _fail(self.members, error)

    def abort(self) -> None:
        """Cancels every caller that is still waiting."""
        for member in self.members:
            member.reply.cancel()


class SubmitQueue:
    """The calls that are waiting for the request in flight. The owner must serialize access."""

    def __init__(self) -> None:
        self._waiting: deque[Submission] = deque()
        self._keys = IdempotencyKeys()

    def add(self, submission: Submission) -> None:
        self._waiting.append(submission)

    @property
    def is_empty(self) -> bool:
        return all(submission.reply.done() for submission in self._waiting)

    def has_concurrent_callers(self, answered: Batch) -> bool:
        """Returns whether the next batch can gain from the callers of `answered`. A lone caller sends its own requests."""
        return len(answered.members) > 1 or not self.is_empty

    def next_batch(self) -> Batch | None:
        """Removes as many calls as fit in one request. Returns `None` if no caller is waiting."""
        members: list[Submission] = []
        size = 0
        while self._waiting and len(members) < JOBS_MAX:
            first = self._waiting[0]
            if first.reply.done():
                self._waiting.popleft()
                continue
            if members and (first.is_isolated or members[0].is_isolated or size + len(first.body) > BYTES_MAX):
                break
            members.append(self._waiting.popleft())
            size += len(first.body)
        return self.batch_of(members) if members else None

    def batch_of(self, members: list[Submission]) -> Batch:
        return Batch(members, self._keys.next())

    def recover(self, batch: Batch, error: Exception) -> bool:
        """Handles an error for the entire batch. Returns whether to send the same batch again."""
        if isinstance(error, JOB_ERRORS) and len(batch.members) > 1:
            for member in batch.members:
                member.is_isolated = True
            self._waiting.extendleft(reversed(batch.members))
            return False
        # The session gives up early if its next backoff would pass the deadline.
        if isinstance(error, (*NOT_APPLIED, OutcomeUnknown)) and batch.timeout <= PAUSE_MAX_S:
            return self._expire(batch, error)
        batch.fail(error)
        return False

    def _expire(self, batch: Batch, error: Exception) -> bool:
        """Fails the callers whose time is up, and lets the other callers continue until their own deadlines."""
        reached = max(batch.deadline, now())

        def expiring(submissions: Iterable[Submission]) -> list[Submission]:
            # An attempt with almost no time left would only turn a definite error into an unknown outcome.
            return [one for one in submissions if one.deadline <= reached + min(PAUSE_MAX_S, one.timeout / 10)]

        is_uncertain = isinstance(error, OutcomeUnknown)
        _fail(expiring(batch.members) or batch.members, error)
        unsent = Timeout("cannot submit the job: an earlier submission timed out first; the job was not sent, so you can retry")
        _fail(expiring(self._waiting), unsent if is_uncertain else error)
        remaining = [member for member in batch.members if not member.reply.done()]
        if remaining and is_uncertain:
            batch.request = batch.request.resumed()
            batch.deadline = min(member.deadline for member in remaining)
            return True
        # The batch can't be retried, because it contains jobs whose callers were told that nothing was applied.
        self._waiting.extendleft(reversed(remaining))
        return False


def _fail(submissions: list[Submission], error: BaseException) -> None:
    # Raising an exception modifies its traceback, so callers can't share one instance.
    for submission in submissions:
        submission.resolve(error if len(submissions) == 1 else copy.copy(error))

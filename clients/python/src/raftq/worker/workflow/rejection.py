"""Decides the outcome of a run whose `record` or `suspend` call the cluster has rejected."""

from __future__ import annotations

from ...errors import ApiError, Canceling, Conflict, Finished, Forbidden, Invalid, NotClaimed, NotFound, StaleLease, TooLarge
from ..task import Fail, Interrupted

#: The reason of a job that has broken a rule of workflows.
INVALID_STEP = "invalid_step"


def outcome_of_rejection(error: ApiError) -> Fail | Interrupted:
    if isinstance(error, (Canceling, StaleLease, NotClaimed, NotFound, Finished)):
        return Interrupted()
    is_permanent = isinstance(error, (Invalid, TooLarge, Conflict, Forbidden))
    reason = INVALID_STEP if is_permanent else error.code
    return Fail(reason, f"cannot record the steps: {error.message}", retryable=not is_permanent)

"""Applies the conflict policies to the jobs of the in-memory cluster."""

from __future__ import annotations

from collections.abc import Iterable

from .._wire.request import Fields
from ..job import ENDED


def resolve(jobs: Iterable[Fields], spec: Fields) -> tuple[Fields | None, str]:
    """Returns the job that holds the spec's unique key, if any, and the outcome of the submission."""
    key = spec.get("unique")
    if not key:
        return None, "created"

    policy = spec.get("on_conflict", "keep")
    jobs_with_key = (job for job in jobs if job.get("unique") == key)
    holder = next((job for job in jobs_with_key if _holds_key(job, spec, policy)), None)
    if holder is None:
        return None, "created"
    if policy == "replace":
        return holder, "replaced"
    is_retried = policy in ("retry_failed", "skip_succeeded") and holder["suspended"] == "failed"
    return holder, "retried" if is_retried else "existing"


def _holds_key(job: Fields, spec: Fields, policy: str) -> bool:
    # A finished job releases its key, unless the policy asks not to repeat work that has succeeded.
    if job["status"] in ENDED:
        return policy == "skip_succeeded" and job["status"] == "success"

    # In these cases, a job that has started no longer conflicts, so the submission adds another job.
    if policy == "replace" or spec.get("unique_until") == "start":
        return bool(job["ops"][0]["attempts"] == 0)

    is_passed_over = policy == "add_if_failed" and job["suspended"] == "failed"
    return not is_passed_over

"""Computes the counts, outcomes and dependencies of groups in the in-memory cluster."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from typing import Any

from .._wire.request import Fields

COUNTS = ("waiting", "running", "succeeded", "failed", "on_hold", "canceled")
COUNTED_AS = {"success": "succeeded", "error": "failed", "canceled": "canceled"}


def members(jobs: Iterable[Fields], name: str) -> list[Fields]:
    return [job for job in jobs if name in (job.get("groups") or ())]


def describe(name: str, jobs: list[Fields]) -> Fields:
    """Returns the view of a group with these members."""
    counts = Counter(job["suspended"] or COUNTED_AS.get(job["status"], "waiting") for job in jobs)
    is_settled = all(job["status"] != "queued" for job in jobs)
    finished = counts["succeeded"] + counts["failed"] + counts["canceled"]
    outcome = None
    if finished == len(jobs) or (is_settled and counts["failed"]):
        outcome = "error" if counts["failed"] else "canceled" if counts["canceled"] else "success"
    return {
        "name": name,
        "total": len(jobs),
        "counts": {status: counts[status] for status in COUNTS},
        "progress": finished / len(jobs) if jobs else 1.0,
        "outcome": outcome,
        "settled": is_settled,
        **dict.fromkeys(("eta_ms", "started_at", "last_finished_at")),
    }


def is_outcome_dependency(entry: Any) -> bool:
    """Returns whether an entry of `depends` names outcomes of a group, which is the only supported dependency."""
    return len(entry) > 1 and isinstance(entry[0], str) and entry[0].startswith("group:") and bool(entry[1])


def is_callback(job: Fields, name: str) -> bool:
    return any(entry[0] == f"group:{name}" for entry in job.get("depends") or ())


def status_by_outcomes(job: Fields, jobs: list[Fields]) -> str:
    """Returns `queued`, `blocked` or `canceled`, according to the job's dependencies on the outcomes of groups."""
    status = "queued"
    for target, accepted, *_ in filter(is_outcome_dependency, job.get("depends") or ()):
        earlier = [member for member in members(jobs, target.removeprefix("group:")) if member["id"] < job["id"]]
        outcome = describe(target, earlier)["outcome"]
        if outcome in accepted:
            continue

        # A retry of a failed member can still change the outcome.
        if outcome is not None and all(member["status"] in COUNTED_AS for member in earlier):
            return "canceled"
        status = "blocked"
    return status


def has_too_many_failures(job: Fields, jobs: list[Fields]) -> bool:
    """Returns whether a group of the job has reached the job's `max_fails`."""
    failures = (describe(name, members(jobs, name))["counts"]["failed"] for name in job.get("groups") or ())
    return job.get("max_fails") is not None and any(count >= job["max_fails"] for count in failures)

"""The marked results that a Python worker stores instead of a plain JSON value."""

from __future__ import annotations

from typing import Any

from .errors import ResultDiscarded

MARK = "$raftq"


def typed(data: Any) -> dict[str, Any]:
    """Marks the JSON form of a value that must be rebuilt from an annotation."""
    return {MARK: "typed", "value": data}


def discarded(cause: str) -> dict[str, Any]:
    """Stands for a result that could not be encoded."""
    return {MARK: "discarded", "value": cause}


def unwrap(job_id: int, stored: Any) -> tuple[Any, bool]:
    """Returns a result's JSON form, and whether the result is typed. Raises `ResultDiscarded` if there is no such form."""
    if isinstance(stored, dict) and len(stored) == 2 and "value" in stored:
        if stored.get(MARK) == "discarded":
            raise ResultDiscarded(f"cannot read the result of job {job_id}: the worker could not encode it: {stored['value']}")
        if stored.get(MARK) == "typed":
            return stored["value"], True
    return stored, False

"""Warns about calls that succeed, but might not do what they appear to do. Each warning is logged once per function."""

from __future__ import annotations

from typing import Any

from .._endpoints import warn_once


def check_limits(function: str, declared: Any, overriding: Any) -> None:
    """An empty list is an explicit request for no limits, whereas other lists are often meant as additions."""
    names = _limit_names(overriding)
    if names and not _limit_names(declared) <= names:
        warn_once(
            f"using(limits=...) drops a limit of {function}, because the list replaces {declared}; "
            "repeat those entries in the list to keep them"
        )


def _limit_names(entries: Any) -> set[str]:
    """Returns `smtp` for both `smtp` and `smtp:5/s`. The cluster explains what is malformed."""
    return {str(entry).rsplit(":", 1)[0] for entry in entries} if isinstance(entries, (list, tuple)) else set()

"""Warns about the options that change what a cluster does, but that the in-memory cluster only records."""

from __future__ import annotations

import warnings
from typing import Any

from ..functions.options import caller_level
from .groups import is_outcome_dependency

Fields = dict[str, Any]

OPTIONS = ("delay_ms", "run_at_ms", "priority", "limits", "resources", "needs", "backoff", "no_retry_after_ms", "on_failure_run")
SETTINGS = {"schedules": "schedules", "limits": "limit groups", "queues": "queue settings"}


class IgnoredOptionWarning(UserWarning):
    """A test used an option that has no effect in `Client.testing`."""


def warn_of_options(job: Fields) -> None:
    """Warns about a job that is about to run."""
    ignored = [name for name in OPTIONS if job.get(name)]
    if any(op.get("depends") for op in job["ops"]) or not all(map(is_outcome_dependency, job.get("depends") or ())):
        ignored.append("depends")
    for name in ignored:
        warn(f"the option {name}")


def warn(what: str) -> None:
    message = f"test mode ignores {what}; use raftq.testing.Node to test its effect"
    warnings.warn(message, IgnoredOptionWarning, stacklevel=caller_level())

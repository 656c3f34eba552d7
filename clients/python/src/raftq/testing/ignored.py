"""Warns about the options that change what a cluster does, but that the in-memory cluster only records."""

from __future__ import annotations

import warnings

from .._wire.request import Fields
from ..functions.options import caller_level
from .groups import is_outcome_dependency

#: The fields that the fake models, or that would not change how a function runs in a test. The fake is frozen, so this set never
#: grows: any other field, including a future one, causes a warning.
MODELED = frozenset(
    {
        *("kind", "args", "body", "ops", "timeout_s", "grace_s", "retries", "on_failure", "rerun_on_loss", "max_fails"),
        *("queue", "name", "as", "groups", "tenant", "meta", "index", "params", "comment", "reason"),
        *("unique", "unique_until", "on_conflict", "lease_ms", "lost_limit", "needs_override", "resource_group"),
        *("argv", "shell", "sleep", "seconds", "cwd", "env", "environment", "run_as", "max_ram_mb", "keep_output"),
        *("stdin_file", "stdout_file", "stderr_file", "env_file"),
    }
)
#: Only for programs that import this released name. `MODELED` decides which fields cause a warning.
OPTIONS = ("delay_ms", "run_at_ms", "priority", "limits", "resources", "needs", "backoff", "no_retry_after_ms", "on_failure_run")
SETTINGS = {"schedules": "schedules", "limits": "limit groups", "queues": "queue settings"}


class IgnoredOptionWarning(UserWarning):
    """A test used an option that has no effect in `Client.testing`."""


def warn_of_options(spec: Fields) -> None:
    """Warns about the spec of a job that is about to run."""
    ignored = _unmodeled(spec)
    if all(map(is_outcome_dependency, spec.get("depends") or ())):
        ignored.discard("depends")
    for op in spec.get("ops") or ():
        # The ops of a job run in order, whatever their priority.
        ignored |= _unmodeled(op) - {"priority"}
    for name in sorted(ignored):
        warn(f"the option {name}")


def _unmodeled(fields: Fields) -> set[str]:
    return {name for name, value in fields.items() if value and name not in MODELED}


def warn(what: str) -> None:
    message = f"test mode ignores {what}; use raftq.testing.Node to test its effect"
    warnings.warn(message, IgnoredOptionWarning, stacklevel=caller_level())

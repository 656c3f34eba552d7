"""Maps functions to job kinds.

Each function has a separate kind, so a worker claims only the jobs that it can run. This lets applications share a cluster, and
lets a job for a new function wait for an updated worker. The cluster offers every call to a worker that lists only the
generic kind.
"""

from __future__ import annotations

import hashlib
import logging
import math
from collections.abc import Callable
from typing import Any

from .._transport.clock import now
from ..errors import Error

log = logging.getLogger("raftq")

#: The kind that all function workers claim. Stored schedules and manually submitted jobs can have this kind.
GENERIC_KIND = "python"

# The maximum age of the cached worker list.
PASS_ON_S = 1.0
KIND_BYTES_MAX = 200


def kind_of(function: str) -> str:
    """Returns the job kind for a function."""
    kind = f"{GENERIC_KIND}:{function}"
    if len(kind.encode()) <= KIND_BYTES_MAX and kind.isprintable():
        return kind
    return f"{GENERIC_KIND}:{hashlib.sha256(function.encode()).hexdigest()}"


def is_function_kind(kind: str) -> bool:
    """Returns whether the `args` of this kind is an invocation, which names its function."""
    return kind.partition(":")[0] == GENERIC_KIND


class WorkerDirectory:
    """A cache of the registered function workers, for a worker that has claimed a generic job whose function it lacks."""

    def __init__(self, workers: Callable[[], list[dict[str, Any]]]) -> None:
        self._list_workers = workers
        self._refreshed_at = -math.inf
        #: The kinds that the workers advertise.
        self._kinds: set[str] = set()
        #: Whether the list is unavailable, or a worker doesn't advertise its kinds.
        self._has_unknown_kinds = False

    def may_serve(self, function: str) -> bool:
        """Returns whether another worker might run this function from a job of the generic kind."""
        self._refresh()
        return self._has_unknown_kinds or kind_of(function) in self._kinds

    def invalidate(self) -> None:
        self._refreshed_at = -math.inf

    def _refresh(self) -> None:
        if now() < self._refreshed_at + PASS_ON_S:
            return

        self._refreshed_at = now()
        try:
            workers = [entry.get("metadata", {}) for entry in self._list_workers() if entry.get("kind") == GENERIC_KIND]
        except Error as error:
            log.info("cannot list the workers, so another worker might have the function: %s", error)
            workers = [{}]
            self._refreshed_at = now()  # A timeout can outlast the cache, and every call would then wait for its own.

        self._has_unknown_kinds = any("kinds" not in worker for worker in workers)
        function_workers = [worker for worker in workers if GENERIC_KIND in worker.get("kinds", ())]
        self._kinds = {kind for worker in function_workers for kind in worker["kinds"]}

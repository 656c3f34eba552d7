"""Which kind of job runs which function.

Each function is a kind of its own, so a worker claims only what it can run: applications share a cluster, and a job whose
function is new waits for the first worker that knows it. Workers of version 0.5 know a single kind for all functions. As long as
there may be one, jobs are of that kind, which all workers take.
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

#: The kind of all functions for workers of version 0.5, and for jobs that are written by hand.
GENERIC_KIND = "python"

# How old the list of workers may be for a job that is submitted, and for one that may have come to the wrong worker.
SUBMIT_S = 10.0
PASS_ON_S = 1.0
KIND_BYTES_MAX = 200


def kind_of(function: str) -> str:
    """The kind of the jobs that run this function."""
    kind = f"{GENERIC_KIND}:{function}"
    if len(kind.encode()) <= KIND_BYTES_MAX and kind.isprintable():
        return kind
    return f"{GENERIC_KIND}:{hashlib.sha256(function.encode()).hexdigest()}"


class WorkerDirectory:
    """What is known of the workers that run functions."""

    def __init__(self, workers: Callable[[], list[dict[str, Any]]]) -> None:
        self._list_workers = workers
        self._refreshed_at = -math.inf
        #: What workers say that they take.
        self._kinds: set[str] = set()
        self._queues: set[str] = set()
        #: Some don't say it.
        self._has_legacy_workers = False

    def kind_for(self, function: str, queue: str) -> str:
        """The kind for a job that is submitted now."""
        self._refresh(SUBMIT_S)
        return kind_of(function) if queue in self._queues and not self._has_legacy_workers else GENERIC_KIND

    def may_serve(self, function: str) -> bool:
        """Whether another worker may run a job of the common kind with this function."""
        self._refresh(PASS_ON_S)
        return self._has_legacy_workers or kind_of(function) in self._kinds

    def _refresh(self, age_max: float) -> None:
        if now() < self._refreshed_at + age_max:
            return
        self._refreshed_at = now()
        try:
            workers = [entry.get("metadata", {}) for entry in self._list_workers() if entry.get("kind") == GENERIC_KIND]
        except Error as error:
            log.info("the workers can't be listed, so jobs are of the kind that all of them take: %s", error)
            workers = [{}]
        self._has_legacy_workers = any("kinds" not in worker for worker in workers)
        functions = [worker for worker in workers if GENERIC_KIND in worker.get("kinds", ())]
        self._kinds = {kind for worker in functions for kind in worker["kinds"]}
        self._queues = {queue for worker in functions for queue in worker["queues"]}

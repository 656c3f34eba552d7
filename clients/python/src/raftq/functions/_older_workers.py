"""Warns when a call has an argument that a running worker might misread.

A worker of 0.13.0 passes on the JSON form of `bytes` and of a `Path`. It has the same claims and registration as a worker of
0.14.0, which rebuilds both, so any encoding or kind that kept the call from the first would also keep it from the second.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Mapping
from pathlib import PurePath
from typing import Any

from .._codec.parts import walk
from ..errors import Error
from .routing import GENERIC_KIND, is_function_kind

log = logging.getLogger("raftq")


class OlderWorkerCheck:
    """Lists the workers at most once for each kind of job."""

    def __init__(self, list_workers: Callable[[], list[dict[str, Any]]]) -> None:
        self._list_workers = list_workers
        self._checked_kinds: set[str] = set()

    def check(self, spec: Mapping[str, Any], arguments: object) -> None:
        kind = spec["kind"]
        is_converted = not is_function_kind(kind) or "typed" in spec["args"]
        if not is_converted or kind in self._checked_kinds or not _has_bytes_or_path(arguments):
            return

        self._checked_kinds.add(kind)
        try:
            older = [worker["id"] for worker in self._list_workers() if _might_misread(worker, kind)]
        except Error as error:
            log.info("cannot list the workers to check their versions: %s", error)
            return

        if older:
            log.warning(
                "a job of the kind %s has a bytes or Path argument, which workers before 0.14.0 pass on as JSON; "
                "check the version of %s",
                kind,
                ", ".join(older),
            )


def _has_bytes_or_path(arguments: object) -> bool:
    return any(isinstance(part, (bytes, bytearray, PurePath)) for _, part in walk(arguments))


def _might_misread(worker: Mapping[str, Any], kind: str) -> bool:
    metadata = worker.get("metadata") or {}
    return worker.get("kind") == GENERIC_KIND and kind in metadata.get("kinds", ()) and not metadata.get("rebuilds_bytes")

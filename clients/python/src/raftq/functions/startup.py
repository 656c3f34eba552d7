"""Starts the worker of a loaded application, for `raftq-python worker` and for the test fixture."""

from __future__ import annotations

import threading
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

from .schedules import sync_in_background

if TYPE_CHECKING:
    from ..client import Client
    from ..worker import Worker


@contextmanager
def started(
    client: Client, worker: Worker, schedules: Mapping[str, dict[str, Any]], ready_file: Path | None = None
) -> Iterator[threading.Thread]:
    """Claims jobs for the duration of the block. Yields the thread that creates the schedules."""
    pending = {"claim", "schedules"}
    lock = threading.Lock()

    def complete(part: str) -> None:
        """A rollout must not replace the old workers with one that is about to exit for a missing schedule."""
        with lock:
            if pending == {part} and ready_file is not None:
                ready_file.touch()
            pending.discard(part)

    def withdraw() -> None:
        with lock:
            pending.clear()
            if ready_file is not None:
                ready_file.unlink(missing_ok=True)

    with ExitStack() as stack:
        worker.on_ready = partial(complete, "claim")
        stack.callback(withdraw)
        stack.enter_context(worker)
        yield sync_in_background(client, schedules, worker, partial(complete, "schedules"))

"""Starts the worker of a loaded application, for `raftq-python worker` and for the test fixture."""

from __future__ import annotations

import threading
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager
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
    with ExitStack() as stack:
        if ready_file is not None:
            worker.on_ready = ready_file.touch
            stack.callback(ready_file.unlink, missing_ok=True)
        stack.enter_context(worker)
        yield sync_in_background(client, schedules, worker.abort)

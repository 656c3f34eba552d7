"""Releases jobs as soon as this process has exited.

Python can't kill a thread, and a job must not run elsewhere until it has stopped here. A helper process therefore waits for the
worker to exit, kills the worker's orphans and then releases the jobs. If the helper is also killed, the leases expire normally.
"""

from __future__ import annotations

import json
import os
import select
import subprocess
import sys
import time
from collections.abc import Iterable
from pathlib import Path
from typing import TYPE_CHECKING

from .. import _endpoints as endpoints
from .._transport.directory import apply_directory
from .._transport.nodes import NodeSelector
from .._transport.session import Session
from ..errors import Error
from . import orphan_reaper
from ._client import WorkerClient

if TYPE_CHECKING:
    from .task import Task

# A process closes its pipes shortly before it exits.
END_S = 0.5
_TIMEOUT_S = 10.0


def release_after_exit(client: WorkerClient, tasks: Iterable[Task]) -> None:
    """Starts the helper process that releases the jobs of `tasks`."""
    items = [task.release_item("interrupted").decode() for task in tasks]
    package = str(Path(__file__).parents[2])
    path = os.pathsep.join(filter(None, [package, os.environ.get("PYTHONPATH")]))
    environment = {**os.environ, "PYTHONPATH": path, "RAFTQ_CA": client.ca or ""}
    # The token is passed on standard input, because the file may be deleted or its path may be relative.
    environment.pop("RAFTQ_TOKEN_FILE", None)
    environment.pop(orphan_reaper.VARIABLE, None)

    # A separate session shields the helper from signals to the worker's process group.
    process = subprocess.Popen(
        [sys.executable, "-m", __name__, client.servers],
        env=environment,
        stdin=subprocess.PIPE,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
        start_new_session=True,
    )

    if process.stdin is not None:
        request = {"token": client.token, "items": items, "process": os.getpid(), "mark": orphan_reaper.current_marker()}
        process.stdin.write(json.dumps(request).encode() + b"\n")
        process.stdin.flush()
    _processes.append(process)


#: Holds the pipes open until this process exits or calls `exec`.
_processes: list[subprocess.Popen[bytes]] = []


def _wait_for_exit(first: int) -> bool:
    """Waits for the worker to exit or call `exec`. Returns false after `exec`, because the new program may need the children."""
    # The worker's forked children may hold the pipe open, so also watch the parent PID.
    while os.getppid() == first and not select.select([sys.stdin], [], [], orphan_reaper.POLL_INTERVAL_S)[0]:
        pass
    deadline = time.monotonic() + END_S
    while os.getppid() == first and time.monotonic() < deadline:
        time.sleep(0.005)
    return os.getppid() != first


def main() -> None:
    """The helper's entry point."""
    request = json.loads(sys.stdin.readline())
    if _wait_for_exit(request["process"]):
        orphan_reaper.kill_marked(request["mark"])

    servers, ca, token_file = apply_directory(sys.argv[1], None, request["token"], None)
    session = Session(NodeSelector(servers, ca, request["token"], token_file), user=None)
    try:
        session.call(endpoints.leases([item.encode() for item in request["items"]]), _TIMEOUT_S)
    except Error:
        sys.exit(1)


if __name__ == "__main__":
    main()

"""Gives jobs back as soon as this process has ended.

Python can't end a thread, and a job may run elsewhere only when it has stopped here. So a second process waits for the end of the
first one and of what that has left running, and then releases the jobs. If it is killed as well, their leases end by themselves.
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
from ..client import Client
from ..errors import Error
from . import orphan_reaper

if TYPE_CHECKING:
    from .task import Task

# A process closes its pipes a moment before it has ended.
END_S = 0.5


def release_after_exit(client: Client, tasks: Iterable[Task]) -> None:
    """Starts that process."""
    items = [task.item('"do":"release"').decode() for task in tasks]
    package = str(Path(__file__).parents[2])
    path = os.pathsep.join(filter(None, [package, os.environ.get("PYTHONPATH")]))
    environment = {**os.environ, "PYTHONPATH": path, "RAFTQ_CA": client.ca or ""}
    # The file may be gone by then, or named from another directory.
    environment.pop("RAFTQ_TOKEN_FILE", None)
    environment.pop(orphan_reaper.VARIABLE, None)
    # A session of its own: what is sent to the worker's process group is not meant for it.
    process = subprocess.Popen(
        [sys.executable, "-m", __name__, client.servers],
        env=environment,
        stdin=subprocess.PIPE,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
        start_new_session=True,
    )
    if process.stdin is not None:
        given = {"token": client.token, "items": items, "process": os.getpid(), "mark": orphan_reaper.current_marker()}
        process.stdin.write(json.dumps(given).encode() + b"\n")
        process.stdin.flush()
    _processes.append(process)


#: The pipes stay open until this process ends, or becomes another program.
_processes: list[subprocess.Popen[bytes]] = []


def _wait_for_exit(first: int) -> bool:
    """Waits until the first process has ended, or has become another program, which may go on with what it has started."""
    # Processes that it has forked may hold the pipe open.
    while os.getppid() == first and not select.select([sys.stdin], [], [], orphan_reaper.POLL_INTERVAL_S)[0]:
        pass
    end = time.monotonic() + END_S
    while os.getppid() == first and time.monotonic() < end:
        time.sleep(0.005)
    return os.getppid() != first


def main() -> None:
    """The second process."""
    given = json.loads(sys.stdin.readline())
    if _wait_for_exit(given["process"]):
        orphan_reaper.kill_marked(given["mark"])
    try:
        Client(sys.argv[1], token=given["token"]).call(endpoints.leases([item.encode() for item in given["items"]]))
    except Error:
        sys.exit(1)


if __name__ == "__main__":
    main()

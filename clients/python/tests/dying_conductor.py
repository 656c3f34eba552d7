"""A conductor that kills itself between two tasks, and the flow that the conductor runs."""

from __future__ import annotations

import os
import pathlib
import signal
import sys
from typing import Any

from taskflow import states, task
from taskflow.conductors.backends import impl_blocking
from taskflow.jobs import backends
from taskflow.listeners import base
from taskflow.patterns import linear_flow
from taskflow.persistence import backends as persistences

STEPS = ["first", "second", "third", "fourth"]


class Write(task.Task):  # type: ignore[misc]
    """Appends a line to a file for each execution."""

    def execute(self, path: str, job: str) -> None:
        with pathlib.Path(path).open("a") as log:
            log.write(f"{job} {self.name}\n")


def make_flow() -> Any:
    return linear_flow.Flow("steps").add(*(Write(name) for name in STEPS))


class Killer(base.Listener):  # type: ignore[misc]
    """Kills this process after a number of tasks have finished and been persisted."""

    left = 0

    def _task_receiver(self, state: str, details: Any) -> None:
        if state == states.SUCCESS:
            Killer.left -= 1
            if Killer.left == 0:
                os.kill(os.getpid(), signal.SIGKILL)


class Conductor(impl_blocking.BlockingConductor):  # type: ignore[misc]
    def _listeners_from_job(self, _: Any, engine: Any) -> list[Any]:
        return [Killer(engine)]


def main() -> None:
    """The arguments are the board's queue, the persistence directory, and the number of tasks to run before dying."""
    queue, directory, Killer.left = sys.argv[1], sys.argv[2], int(sys.argv[3])
    conf = {"board": "raftq", "queue": queue, "lease": 1}
    with persistences.backend({"connection": "dir", "path": directory}) as books:
        board = backends.fetch("flows", conf, persistence=books)
        board.connect()
        Conductor("conductor", board, persistence=books, wait_timeout=0.1).run()


if __name__ == "__main__":
    sys.modules["dying_conductor"] = sys.modules["__main__"]
    main()

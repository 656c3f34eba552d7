"""The partial conformance driver of `raftq-python worker`, whose main process is this one. See ../README.md for the protocol."""

import os
import signal
from pathlib import Path
from typing import Self
from unittest.mock import patch

import raftq
import raftq.__main__
from driver import DEFAULT_TIMEOUT_MS, Json, describe_error, emit, serve, workers
from workflow import EXIT_STATUS

failures: list[raftq.Error] = []


class ObservedWorker(raftq.Worker):
    """Exposes the command's worker, so that `stop` has taken effect when the driver responds."""

    def __enter__(self) -> Self:
        super().__enter__()
        workers.put(self)
        return self

    def __exit__(self, *exception: object) -> None:
        super().__exit__(*exception)
        failures.extend(error for error in exception if isinstance(error, raftq.Error))


def work(request: Json) -> None:
    signal.signal(signal.SIGUSR1, lambda _number, _frame: os._exit(EXIT_STATUS))
    os.chdir(Path(__file__).parent)

    options = [f"--queue={request['queue']}", f"--slots={request['slots']}", f"--grace={request['grace_ms'] / 1000}"]
    options.append(f"--pending-work-timeout={request.get('pending_work_ms', DEFAULT_TIMEOUT_MS) / 1000}")
    options.append(f"--contact-timeout={request.get('contact_ms', DEFAULT_TIMEOUT_MS) / 1000}")
    if "lease_ms" in request:
        options.append(f"--lease={request['lease_ms'] / 1000}")

    with patch("raftq.__main__.Worker", ObservedWorker):
        raftq.__main__.main(["worker", "process_handlers", *options])
    emit({"event": "stopped", "error": describe_error(failures[0])} if failures else {"event": "stopped"})


if __name__ == "__main__":
    serve(work)

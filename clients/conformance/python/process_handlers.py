"""The handlers of `driver.py` as functions with plain kinds, for the child processes of `process_driver.py`."""

import os
import signal

import raftq
from driver import KINDS, client_for, report_events, run_handler

client = client_for(None)
client.around(report_events)


def run() -> object:
    task = raftq.current_task()
    if task.kind == "exit":
        os.kill(os.getppid(), signal.SIGUSR1)
        signal.pause()
    return run_handler(task)


for kind in KINDS:
    client.task(kind, kind=kind)(run)

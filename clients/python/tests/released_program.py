"""A program written for version 0.5 of this package, which must keep working without changes."""

from __future__ import annotations

import threading
import time
from typing import Any

import raftq

client = raftq.Client()


@client.task(queue="released", retries=1, backoff={"base_ms": 1, "cap_ms": 1}, depends=[])
def add(a: int, b: int = 1) -> int:
    return a + b


@client.task("released.divide", queue="released")
def divide(a: int, b: int) -> float:
    if b == 0:
        raise raftq.Fail("zero", "no such quotient", retryable=False)
    return a / b


@client.task(queue="released")
def look(seconds: float) -> dict[str, Any]:
    task = raftq.current_task()
    task.log("it begins")
    task.progress({"done": 0.5})
    time.sleep(seconds)
    return {"attempt": task.attempt, "canceled": task.canceled, "lost": task.lost, "queue": task.job["queue"]}


def call_functions() -> None:
    assert add.delay(1, b=2).get(30) == 3
    assert add.using(priority="high").delay(1).get(30) == 2
    assert add(1) == 2
    try:
        divide.delay(1, 0).get(30)
    except raftq.JobFailed as failed:
        told = (failed.reason, failed.error)
    assert told == ("zero", "no such quotient")
    assert look.delay(0.1).get(30) == {"attempt": 1, "canceled": False, "lost": False, "queue": "released"}


def loop_over_tasks() -> None:
    jobs = client.submit_all([{"queue": "released.loop", "body": str(number)} for number in range(6)])
    with client.worker("released.loop", slots=2) as worker:
        for task in worker:
            with task:
                assert isinstance(task.body, str)
                if task.body == "5":
                    worker.stop()
                task.result = int(task.body)
    assert [job.wait(30).result for job in jobs] == [0, 1, 2, 3, 4, 5]


def run_in_threads() -> None:
    jobs = client.submit_all([{"queue": "released.threads", "kind": "pair", "args": number} for number in range(4)])
    together = threading.Barrier(2)
    with client.worker("released.threads", "pair", 2) as worker:

        def handle(task: raftq.Task) -> int:
            together.wait(30)
            if task.args == 3:
                worker.stop()
            return int(task.args)

        worker.run(handle)
    assert [job.wait(30).result for job in jobs] == [0, 1, 2, 3]


if __name__ == "__main__":
    from released_program import call_functions as call_imported

    call_imported()
    loop_over_tasks()
    run_in_threads()
    print("all of it works")

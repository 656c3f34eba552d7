"""Leaves a call that this worker's code cannot run to other workers, and fails the call if none takes it within an hour."""

from __future__ import annotations

from collections.abc import Iterable

from ..worker.task import Fail, Snooze, Task
from .naming import job_name
from .routing import WorkerDirectory

# The delays and attempt limits for releasing a job. The right worker may be about to start, or may come only with a deploy.
ELSEWHERE_S = 0.5
ELSEWHERE_MAX = 10
LATE_S = 15.0
LATE_MAX = 250


def defer_unknown(task: Task, name: str, workers: WorkerDirectory, registered: Iterable[str]) -> None:
    """Releases or fails a job whose function is not registered here.

    Any worker can claim a job of the generic kind, including a worker of another application. A job that `delay` submitted
    refers to a real function, and therefore gets the longer limits.
    """
    if task.attempt < ELSEWHERE_MAX or workers.may_serve(name):
        return task.release(ELSEWHERE_S)
    if task.attempt < LATE_MAX and task.job.get("name") == job_name(name):
        return task.release(LATE_S)
    raise Fail("not_found", f"this worker has no function {name}; it has {', '.join(sorted(registered))}", retryable=False)


def wait_for_other_code(task: Task, cause: str) -> Snooze | Fail:
    """Returns the outcome for a call that this version of its function would not receive whole. A snooze uses no retry."""
    if task.attempt >= LATE_MAX:
        return Fail("invalid_args", f"{cause}; deploy the caller's version, and retry the job", retryable=False)
    task.log(f"{cause}; waiting for another worker")
    return Snooze(ELSEWHERE_S if task.attempt < ELSEWHERE_MAX else LATE_S)

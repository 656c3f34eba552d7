"""Identifies the job that submits other jobs, so that its batch or its schedule's run includes them."""

from __future__ import annotations

import logging
import os
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar

VARIABLE = "RAFTQ_JOB_ID"

log = logging.getLogger("raftq")

#: The ID of the job whose handler is running.
running_job: ContextVar[int | None] = ContextVar("running_job", default=None)


class _ProcessJobs:
    """What is known about the sender if a thread lacks the handler's context, as the threads of a pool do."""

    def __init__(self) -> None:
        #: The running job, if it has this process to itself.
        self.sole: int | None = None
        #: The running jobs of schedules that share this process.
        self.scheduled: set[int] = set()
        self.has_warned = False


_process = _ProcessJobs()


@contextmanager
def identify(job_id: int, *, is_scheduled: bool, owns_process: bool) -> Iterator[None]:
    """Makes the job the sender of the submissions from the current context, and from the whole process if it owns that."""
    running_job.set(job_id)
    if not owns_process:
        if is_scheduled:
            _process.scheduled.add(job_id)
        try:
            yield
        finally:
            _process.scheduled.discard(job_id)
        return

    # glibc never frees the values of a variable, so exporting the ID of every job would leak memory at the job rate.
    inherited = os.environ.get(VARIABLE) if is_scheduled else None
    if is_scheduled:
        os.environ[VARIABLE] = str(job_id)
    _process.sole = job_id
    try:
        yield
    finally:
        _process.sole = None
        if inherited is not None:
            os.environ[VARIABLE] = inherited
        elif is_scheduled:
            os.environ.pop(VARIABLE, None)


def parent_header() -> str:
    """Returns the header line that names the current handler's job, or else the job that runs in this process."""
    handled_job = running_job.get() or _process.sole
    if handled_job is None and _process.scheduled and not _process.has_warned:
        _process.has_warned = True
        log.warning(
            "a thread outside any job has submitted jobs while a schedule's job was running, so that run's outcome omits "
            "them; if they are the run's work, submit them from the function's own thread, or with `asyncio.to_thread` or "
            "`contextvars.copy_context().run`"
        )

    job_id = str(handled_job or os.environ.get(VARIABLE, ""))
    return f"raftq-parent-job: {job_id}\r\n" if job_id.isascii() and job_id.isdigit() else ""

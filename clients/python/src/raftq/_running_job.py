"""Identifies the job that submits other jobs, so that its batch or its schedule's run includes them."""

from __future__ import annotations

import functools
import logging
import os
import sys
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from datetime import datetime
from typing import NamedTuple, Protocol

JOB_VARIABLE = "RAFTQ_JOB_ID"
TIME_VARIABLE = "RAFTQ_SCHEDULED_AT"
#: Names a file with the ID of the job that is running now, for the processes of a pool that outlives a job.
POOL_VARIABLE = "RAFTQ_POOL_JOB_FILE"
ID_WIDTH = 20

log = logging.getLogger("raftq")


class Attempt(Protocol):
    is_closed: bool


class _HandledJob(NamedTuple):
    id: int
    attempt: Attempt
    process: int


#: The job whose handler has created this context. An asyncio task, or a thread in free-threaded Python, can outlive that job.
_context_job: ContextVar[_HandledJob | None] = ContextVar("context_job", default=None)
#: Raises an exception if the running workflow must not submit a job or send a signal now.
submission_check: ContextVar[Callable[[], None] | None] = ContextVar("submission_check", default=None)


class _ProcessJobs:
    """What is known about the sender if a thread lacks the handler's context, as the threads of a pool do."""

    def __init__(self) -> None:
        #: The running job, if it has this process to itself.
        self.sole: int | None = None
        #: The descriptor of the file in `POOL_VARIABLE`.
        self.pool_file: int | None = None
        #: The running jobs of schedules that share this process.
        self.scheduled: set[int] = set()
        self.has_warned = False


_process = _ProcessJobs()


@contextmanager
def identify(job_id: int, attempt: Attempt, run_at: datetime | None, *, owns_process: bool) -> Iterator[None]:
    """Makes the job the sender of the submissions from the current context, and from the whole process if it owns that.

    `run_at` is the scheduled time of a schedule's job, and None for any other job.
    """
    _context_job.set(_HandledJob(job_id, attempt, os.getpid()))
    inherited: dict[str, str | None] = {}
    if owns_process:
        _process.sole = job_id
        inherited = {JOB_VARIABLE: os.environ.get(JOB_VARIABLE)}
        _job_exporter()(job_id)
        _tell_pools(job_id)
        if run_at is not None:
            inherited |= _export({TIME_VARIABLE: run_at.strftime("%Y-%m-%dT%H:%M:%SZ")})
    elif run_at is not None:
        _process.scheduled.add(job_id)

    try:
        yield
    finally:
        if owns_process:
            _process.sole = None
            _tell_pools(0)
        _process.scheduled.discard(job_id)
        _export(inherited)


def share_with_pools() -> None:
    """Publishes the running job's ID in a file, because `multiprocessing` children keep their initial environment."""
    if sys.platform == "linux":
        _process.pool_file = _anonymous_file()
        os.environ[POOL_VARIABLE] = f"/proc/{os.getpid()}/fd/{_process.pool_file}"


def _anonymous_file() -> int:
    if hasattr(os, "memfd_create"):
        return os.memfd_create("raftq-job")
    import tempfile  # noqa: PLC0415  The import is slow, and only builds for an old glibc need it.

    with tempfile.TemporaryFile() as file:
        return os.dup(file.fileno())


def _tell_pools(job_id: int) -> None:
    if _process.pool_file is not None:
        os.pwrite(_process.pool_file, b"%*d" % (ID_WIDTH, job_id), 0)


def _job_of_pool() -> int | None:
    """Returns the job that uses this process's pool now, 0 between jobs, and `None` outside the pool of a worker."""
    multiprocessing = sys.modules.get("multiprocessing")
    parent = multiprocessing and multiprocessing.parent_process()
    path = os.environ.get(POOL_VARIABLE, "")
    if parent and path.startswith(f"/proc/{parent.pid}/"):
        with suppress(OSError, ValueError), open(path, "rb") as file:
            return int(file.read(ID_WIDTH))
    return None


@functools.cache
def _job_exporter() -> Callable[[int], object]:
    """Returns the function that sets a job's ID in the environment.

    glibc never frees a value that `os.environ` has set, which would leak memory at the job rate. `putenv` reuses one buffer.
    """

    def export_by_copying(job_id: int) -> object:
        return _export({JOB_VARIABLE: str(job_id)})

    if sys.platform != "linux" or not isinstance(getattr(os.environ, "_data", None), dict):
        return export_by_copying
    try:
        import ctypes  # noqa: PLC0415 - Only workers need this module, and some builds lack it.

        putenv = ctypes.CDLL(None).putenv
    except (ImportError, OSError, AttributeError):
        return export_by_copying

    name = JOB_VARIABLE.encode()
    entry = ctypes.create_string_buffer(64)
    variables: dict[bytes, bytes] = vars(os.environ)["_data"]

    def export_in_place(job_id: int) -> object:
        variables[name] = b"%d" % job_id
        entry.value = b"%b=%d" % (name, job_id)
        return putenv(entry)

    return export_in_place


def _export(variables: Mapping[str, str | None]) -> dict[str, str | None]:
    """Sets or removes environment variables, and returns their previous values."""
    previous = {name: os.environ.get(name) for name in variables}
    for name, value in variables.items():
        if value is None:
            os.environ.pop(name, None)
        else:
            os.environ[name] = value
    return previous


def has_own_process() -> bool:
    return _process.sole is not None


def check_submission() -> None:
    job = _context_job.get()
    if (check := submission_check.get()) is not None and not (job and job.attempt.is_closed):
        check()


def _current_job() -> int | None:
    """Returns the running job's ID, 0 in an idle pool, or `None` if the caller should read the environment."""
    job = _context_job.get()
    # A forked process never learns that the job in its copy of the context has ended.
    if (job is None or job.process != os.getpid()) and (pool_job := _job_of_pool()) is not None:
        return pool_job
    return job.id if job and not job.attempt.is_closed else _process.sole


def parent_header(*, is_submission: bool = True) -> str:
    """Returns the header line that names the sender."""
    job_id = sender(is_submission=is_submission)
    return "" if job_id is None else f"raftq-parent-job: {job_id}\r\n"


def sender(*, is_submission: bool = True) -> int | None:
    """Returns the current handler's job, or else the job that runs in this process."""
    if is_submission:
        check_submission()

    handled_job = _current_job()
    if is_submission and handled_job is None and _process.scheduled and not _process.has_warned:
        _process.has_warned = True
        log.warning(
            "a thread outside any job has submitted jobs while a schedule's job was running, so that run's outcome omits "
            "them; if they are the run's work, submit them from the function's own thread, or with `asyncio.to_thread` or "
            "`contextvars.copy_context().run`"
        )

    job_id = os.environ.get(JOB_VARIABLE, "") if handled_job is None else str(handled_job or "")
    if is_submission and not job_id and os.environ.get(TIME_VARIABLE):
        raise ValueError(
            f"cannot submit: {TIME_VARIABLE} is set without {JOB_VARIABLE}, so the jobs would belong to no run; pass the ID of "
            f"the running job in {JOB_VARIABLE}, or use `raftq schedule backfill`"
        )
    return int(job_id) if job_id.isascii() and job_id.isdigit() else None

"""Identifies the job that submits other jobs, so that the callbacks of its batch also wait for them."""

from __future__ import annotations

import os
from contextvars import ContextVar

#: The ID of the job whose handler is running.
running_job: ContextVar[int | None] = ContextVar("running_job", default=None)


def parent_header() -> str:
    """Returns the header line that names the current handler's job, or else the job whose command runs this process."""
    job_id = str(running_job.get() or os.environ.get("RAFTQ_JOB_ID", ""))
    return f"raftq-parent-job: {job_id}\r\n" if job_id.isascii() and job_id.isdigit() else ""

"""Stores the handles that a step returns, as in `task.step("mail", lambda: send_mail.delay(to))`."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from .. import aio
from .._blocking_job import Job
from .._results import MARK
from .pending import Pending

if TYPE_CHECKING:
    from ..client import Client

#: What a handle knows only from the submission or signal that returned it. It can fetch everything else.
ATTRIBUTES = ("existed", "submit_outcome", "limit_differences", "stream_after")


class ForeignHandle(Exception):
    """The worker's client cannot rebuild a handle."""


def encode(client: Client, value: Any) -> dict[str, Any] | None:
    """Returns `None` if the value is not a handle."""
    job: Job | aio.Job
    if type(value) is Pending:
        # Only the function's own client can rebuild its result.
        name, job, is_own = "Pending", value.job, value.job.client is client
    elif type(value) is Job:
        name, job, is_own = "Job", value, value.client.servers == client.servers
    elif type(value) is aio.Job:
        name, job, is_own = "aio.Job", value, value._client.settings["servers"] == client.settings["servers"]  # noqa: SLF001
    else:
        return None

    if not is_own:
        raise ForeignHandle(f"the handle of job {job.id} belongs to another client; return its `id`")
    return {MARK: name, "value": {"id": job.id, **{attribute: getattr(job, attribute) for attribute in ATTRIBUTES}}}


def decode(client: Client, name: str, data: dict[str, Any]) -> Any:
    job = aio.Job(client.functions._aio_client(), data["id"]) if name == "aio.Job" else Job(client, data["id"])  # noqa: SLF001
    for attribute in ATTRIBUTES:
        setattr(job, attribute, data[attribute])
    return Pending(job) if name == "Pending" and isinstance(job, Job) else job

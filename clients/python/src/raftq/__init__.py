"""A client for raftq, the replicated job queue.

    import raftq

    client = raftq.Client("n1:7401,n2:7401,n3:7401")
    job = client.submit(shell="sort out.csv | uniq", cwd="/srv/etl")
    job.wait(timeout=60)

The package has three layers, which you can use independently: API calls (`Client`, `Job`), custom workers (`Client.worker`,
`Task`) and functions as jobs (`Client.task`). `raftq.aio` provides the API calls for asyncio.
"""

import importlib
from types import ModuleType
from typing import TYPE_CHECKING

from ._results import JobResult
from ._stream import StreamEvent
from .client import Client, Job
from .errors import (
    Aborted,
    ApiError,
    BadAnswer,
    Busy,
    Canceling,
    Claimed,
    Conflict,
    Drained,
    Error,
    Finished,
    Forbidden,
    Gone,
    GroupFailed,
    Internal,
    Invalid,
    JobFailed,
    KeyExpired,
    MethodNotAllowed,
    NoLeader,
    NoSpace,
    NotCancelable,
    NotClaimed,
    NotFetched,
    NotFinal,
    NotFound,
    NotLeader,
    OutcomeUnknown,
    OutputIncomplete,
    QueueFull,
    ResultDiscarded,
    StaleLease,
    StepFailed,
    StepTimedOut,
    Timeout,
    TlsRequired,
    TooLarge,
    Unauthorized,
    Unavailable,
    Unreachable,
    UnsupportedMediaType,
)
from .events import Event
from .functions import ChildCall, Function, Pending, current_task
from .functions.pending import OutboxEntry
from .group import Group
from .worker import Worker
from .worker.failures import Failure
from .worker.task import Fail, Snooze, Task

if TYPE_CHECKING:
    from . import aio as aio
else:

    def __getattr__(name: str) -> ModuleType:
        """Imports `raftq.aio` on first use, because asyncio is slow to import and few programs need it."""
        if name == "aio":
            return importlib.import_module(".aio", __name__)
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")


__version__ = "0.17.0"

__all__ = [
    "Aborted",
    "ApiError",
    "BadAnswer",
    "Busy",
    "Canceling",
    "ChildCall",
    "Claimed",
    "Client",
    "Conflict",
    "Drained",
    "Error",
    "Event",
    "Fail",
    "Failure",
    "Finished",
    "Forbidden",
    "Function",
    "Gone",
    "Group",
    "GroupFailed",
    "Internal",
    "Invalid",
    "Job",
    "JobFailed",
    "JobResult",
    "KeyExpired",
    "MethodNotAllowed",
    "NoLeader",
    "NoSpace",
    "NotCancelable",
    "NotClaimed",
    "NotFetched",
    "NotFinal",
    "NotFound",
    "NotLeader",
    "OutboxEntry",
    "OutcomeUnknown",
    "OutputIncomplete",
    "Pending",
    "QueueFull",
    "ResultDiscarded",
    "Snooze",
    "StaleLease",
    "StepFailed",
    "StepTimedOut",
    "StreamEvent",
    "Task",
    "Timeout",
    "TlsRequired",
    "TooLarge",
    "Unauthorized",
    "Unavailable",
    "Unreachable",
    "UnsupportedMediaType",
    "Worker",
    "current_task",
]

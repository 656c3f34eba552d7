"""The messages between a worker and its child processes.

On a channel, a message is a JSON array of its tag and its fields. After an upgrade of the package, a running worker starts
children of the new version, so tags and fields never change, and a new fact needs a new message.

A message about a task names its lease, because a thread of an earlier function can still send messages.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, NamedTuple, Union

from ...worker.stop_state import StopCause

# From the worker to a child.


class Configure(NamedTuple):
    """The worker's settings and the cluster's members, which precede a task whenever they have changed."""

    settings: list[Any]
    members: str
    cluster: str | None = None


class AllowVerbatimOutcomes(NamedTuple):
    """The worker can read the item of `TaskFinished` after the array, where it needs no escaping."""


class RunTask(NamedTuple):
    """The child must run the function of a claimed job."""

    claimed: dict[str, Any]


class RequestStop(NamedTuple):
    """The function should return, and can use its grace period."""

    lease: int
    cause: StopCause | None = "canceled"


class Interrupt(NamedTuple):
    """The child must raise an exception in the function."""

    lease: int
    cause: StopCause | None = None


class RejectWait(NamedTuple):
    """Too many functions are already waiting for other jobs."""

    lease: int


class AnnounceFailure(NamedTuple):
    """The child must call the failure hooks for an attempt whose own process could not."""

    claimed: dict[str, Any]
    reason: str
    details: str
    is_final: bool


class ShutDown(NamedTuple):
    """The child must run its shutdown code, and will then be killed."""


# From a child to the worker.


class Ready(NamedTuple):
    """The modules are imported, and declare this configuration."""

    configuration: dict[str, Any]


class LoadFailed(NamedTuple):
    """An import or a lifespan hook has failed."""

    error: str


class TaskUpdate(NamedTuple):
    """Progress, a checkpoint, a log line or an emitted value."""

    lease: int
    field: str
    encoded_value: str


class RecordSteps(NamedTuple):
    """An encoded `record` call, to which the worker sends a `Reply`."""

    lease: int
    item: str


class WatchedCauses(NamedTuple):
    """The stop causes that the function checks for, and for which it therefore gets its grace period."""

    lease: int
    causes: Sequence[str]


class RestartTimeLimit(NamedTuple):
    """One of the workflow's waits has opened or ended."""

    lease: int


class InterruptReceived(NamedTuple):
    """The function has been interrupted, and needs time to clean up."""

    lease: int


class FailureHooksStarted(NamedTuple):
    """The child announces this attempt's failure itself."""

    lease: int


class WaitStarted(NamedTuple):
    """The function is blocked until other jobs finish."""

    lease: int


class AwaitedJobs(NamedTuple):
    """The jobs that block the function."""

    lease: int
    job_ids: Sequence[int]


class WaitEnded(NamedTuple):
    """The function is no longer blocked."""

    lease: int


class LendSlot(NamedTuple):
    """All of the workflow's calls are waiting. The worker sends a `Reply` with the field `loan`."""

    lease: int


class ReclaimSlot(NamedTuple):
    """The workflow needs a slot again. The worker responds as to `LendSlot`."""

    lease: int


class GpuUnusable(NamedTuple):
    """The child must not run another function on its GPUs. Precedes `TaskFinished`."""

    lease: int
    #: What the job did, for the log.
    cause: str


class TaskFinished(NamedTuple):
    """The function has returned or raised, and the child is idle."""

    #: The encoded lease call with the outcome.
    item: str
    #: Where the function was interrupted, if it was.
    traceback: str
    #: Whether the function has left processes or threads that require a new child.
    has_leftovers: bool


class FailureAnnounced(NamedTuple):
    """The response to `AnnounceFailure`."""


class ShutdownFinished(NamedTuple):
    """The child has run its shutdown code."""


# Between the worker and the preloading process.


class Fork(NamedTuple):
    """Requests a new child and its PID. The descriptors of its channels travel on the second socket."""


class CheckExit(NamedTuple):
    """Asks whether a child has exited."""

    pid: int


class Reap(NamedTuple):
    """Requests a child's exit code."""

    pid: int


class Ping(NamedTuple):
    """Checks that the preloading process responds."""


class PreloaderResult(NamedTuple):
    value: Any


class PreloaderError(NamedTuple):
    error: str


class UnknownMessage(NamedTuple):
    """A message of a later version, which the recipient ignores."""

    tag: str


class Reply(NamedTuple):
    """The only message on the second channel, which therefore has no tag. `fields` also describes the worker's state."""

    lease: int
    fields: dict[str, Any]


#: Any of these classes. They compare as tuples, and one without fields is false, so tell them apart with `isinstance`.
Message = tuple[Any, ...]
#: The messages that the child reads while a function runs.
TaskCommand = Union[RequestStop, Interrupt, RejectWait]

TAGS: dict[type[Message], str] = {
    Configure: "configure",
    AllowVerbatimOutcomes: "verbatim",
    RunTask: "run",
    RequestStop: "cancel",
    Interrupt: "stop",
    RejectWait: "refuse",
    AnnounceFailure: "announce",
    ShutDown: "shutdown",
    Ready: "ready",
    LoadFailed: "wrong",
    TaskUpdate: "news",
    RecordSteps: "record",
    WatchedCauses: "looks",
    RestartTimeLimit: "restart",
    InterruptReceived: "heard",
    FailureHooksStarted: "failed",
    WaitStarted: "waits",
    AwaitedJobs: "awaits",
    WaitEnded: "goes on",
    LendSlot: "lend",
    ReclaimSlot: "reclaim",
    GpuUnusable: "gpu unusable",
    TaskFinished: "done",
    FailureAnnounced: "announced",
    ShutdownFinished: "closed",
    Fork: "fork",
    CheckExit: "has exited",
    Reap: "reap",
    Ping: "ping",
    PreloaderResult: "ok",
    PreloaderError: "error",
}
_CLASSES: dict[str, Any] = {tag: message_class for message_class, tag in TAGS.items()}
#: The items of these messages' lists follow the lease directly, instead of forming a nested array.
_FLATTENED = (WatchedCauses, AwaitedJobs)


def encode(message: Message) -> Sequence[Any]:
    if isinstance(message, Reply):
        return message

    tag = TAGS[type(message)]
    if isinstance(message, _FLATTENED):
        lease, items = message
        return (tag, lease, *items)
    return (tag, *message)


def decode(array: Sequence[Any]) -> Message:
    """Raises `TypeError` if the fields don't match the tag, because a function can corrupt its channel."""
    tag, *fields = array
    if isinstance(tag, int):
        return Reply(tag, fields[0])

    message_class = _CLASSES.get(tag)
    if message_class is None:
        return UnknownMessage(tag)
    if message_class in _FLATTENED:
        fields = [fields[0], fields[1:]]
    message: Message = message_class(*fields)
    return message

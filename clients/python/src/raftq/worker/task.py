"""A job in the hands of this process: what is to be done, and how it ended."""

from __future__ import annotations

import contextlib
import inspect
import logging
import os
import sys
import threading
import traceback
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping
from types import TracebackType
from typing import TYPE_CHECKING, Any, Protocol, Union

from .._transport.clock import now
from .._transport.request import to_json
from ..spec import Priority, Spec, decode_body, serialize_spec
from .signals import Stopped

if TYPE_CHECKING:
    from typing_extensions import Self

log = logging.getLogger("raftq")

PACKAGE = os.path.dirname(os.path.dirname(__file__))

# What a node takes of an error (4 KiB). A character may have four bytes.
ERROR_BYTES_MAX = 4 << 10
REASON_BYTES_MAX = 200
# A job keeps 2 MiB in all.
LOG_BYTES_MAX = 1 << 20
# What a node takes as JSON. A checkpoint has room for 256 KiB in base64.
UPDATE_BYTES_MAX = {"progress": 4 << 10, "checkpoint": 349_544}
LEVELS_MAX = 100

NEVER_RUNS = "has a `yield`, so a call would run none of its code: return a list instead"


Exceptions = Union[type[BaseException], tuple[type[BaseException], ...]]


class Fail(Exception):
    """Raised by a task: it failed for this reason. `retryable=False` says that trying again is of no use."""

    def __init__(self, reason: object, error: object = "", *, retryable: bool = True, delay: Any = None) -> None:
        self.reason = str(reason)
        self.error = str(error)
        super().__init__(self.reason, self.error)
        self.retryable = retryable
        #: Seconds until the next try, in place of the back-off. A `timedelta` will do.
        self.delay: float | None = None if delay is None else _seconds(delay)


class LeaseHolder(Protocol):
    """Whoever keeps the lease of a task, and tells the cluster about it."""

    def end(self, task: Task, item: bytes) -> None:
        """Tells how `task` ended."""

    def news(self, task: Task) -> None:
        """`task` has something to tell."""

    def look(self, task: Task) -> None:
        """Brings `canceled` and `lost` up to date."""


class Task:
    """A claimed job.

        with task:
            send(task.body)

    Left in order, the task has succeeded, with `task.result` as its result. An exception is a failure with its text. If the
    program is told to end meanwhile (`KeyboardInterrupt`, `SystemExit`), the job goes back into its queue.
    """

    __slots__ = (
        "_dropped",
        "_holder",
        "_news",
        "began",
        "claimed",
        "ended",
        "ends",
        "gone",
        "has_warned",
        "id",
        "is_canceled",
        "is_removed",
        "lease",
        "left",
        "result",
        "retry_on",
        "told_at",
        "touch_at",
    )

    def __init__(self, claimed: dict[str, Any], sent: float, holder: LeaseHolder) -> None:
        #: All that the claim has brought.
        self.claimed = claimed
        self._holder = holder
        self.id: int = claimed["job"]["id"]
        #: The number of the lease. It rises with each grant, so it can serve as a fencing number outside.
        self.lease: int = claimed["lease"]
        #: What a success leaves as the result, any JSON.
        self.result: Any = None
        #: The outcome is on its way.
        self.ended = False
        self.gone = False
        #: It has been told something after its end.
        self.has_warned = False
        self.is_canceled = False
        #: A success deletes the job.
        self.is_removed = False
        #: After other exceptions trying again is of no use.
        self.retry_on: Exceptions = BaseException
        #: Nobody keeps the lease any longer.
        self.left = False
        #: Names of fields and their JSON, for the next touch. Any thread may add some.
        self._news: deque[tuple[str, str]] = deque()
        #: Names of fields of which the log says that a value was not kept.
        self._dropped: tuple[str, ...] = ()
        self.began = sent
        self.ends = self.touch_at = self.told_at = 0.0
        self.renewed(sent, claimed["lease_ms"])

    @property
    def kind(self) -> str:
        return str(self.claimed["op"]["kind"])

    @property
    def args(self) -> Any:
        return self.claimed["op"].get("args")

    @property
    def title(self) -> str:
        """The function that it calls, or its kind."""
        return str(self.args["function"]) if isinstance(self.args, dict) and "function" in self.args else self.kind

    @property
    def body(self) -> str | bytes | None:
        return decode_body(self.claimed["op"].get("body"))

    @property
    def attempt(self) -> int:
        """1 for the first run."""
        return int(self.claimed["op"]["attempts"])

    @property
    def job(self) -> Mapping[str, Any]:
        """The job as the claim shows it: `queue`, `name`, `priority`, `meta`, `checkpoint`, `results` and more."""
        job: Mapping[str, Any] = self.claimed["job"]
        return job

    @property
    def canceled(self) -> bool:
        """Somebody has canceled the job. End the work in order."""
        self._holder.look(self)
        return self.is_canceled

    @property
    def lost(self) -> bool:
        """The lease is over, and somebody else may run the job. Stop at once. What came of it is not reported."""
        self._holder.look(self)
        return self.is_lost

    @property
    def is_lost(self) -> bool:
        """The same, as far as it is known here. That the function itself asks means that it ends when it has to."""
        if not self.ended and now() >= self.ends:
            self.gone = True
        return self.gone

    def progress(self, value: Any) -> None:
        """Shows any JSON up to 4 KiB while the job runs. More is dropped with a warning."""
        self._keep("progress", value)

    def checkpoint(self, value: Any) -> None:
        """Keeps any JSON up to 341 KiB for the next attempt, in `task.job["checkpoint"]`. More is dropped with a warning."""
        self._keep("checkpoint", value)

    def _keep(self, name: str, value: Any) -> None:
        """A node would refuse the whole touch for one value that is too large, and so all else that the task has told."""
        text = to_json(value)
        if len(text) > UPDATE_BYTES_MAX[name]:
            why = f"it has {len(text)} bytes, and may have {UPDATE_BYTES_MAX[name]}"
        elif _is_too_deep(value):
            why = f"it is more than {LEVELS_MAX} levels deep"
        else:
            return self.tell(name, text.decode())
        if name not in self._dropped:
            self._dropped += (name,)
            log.warning("a %s of job %s was not kept: %s", name, self.id, why)
            self.log(f"a {name} was not kept: {why}")
        return None

    def log(self, text: object) -> None:
        """Adds a line to the job's log."""
        self.tell("log", to_json({"text": _head(str(text), ERROR_BYTES_MAX)}).decode())

    def succeed(self, result: Any = None, jobs: Iterable[Spec] = (), *, remove: bool = False) -> None:
        """Ends the task well. `jobs` are submitted in the same moment. With `remove` nothing is left of the job."""
        specs = [serialize_spec(spec) for spec in jobs]
        if result is None and not specs and not remove:
            return self._send('"do":"finish","outcome":"success"')
        fields: dict[str, Any] = {"do": "finish", "outcome": "success", "result": result}
        if specs:
            fields["jobs"] = specs
        if remove:
            fields["remove"] = True
        self._end(fields)

    def fail(self, reason: str, error: str = "", *, retryable: bool = True, delay: float | None = None) -> None:
        """Ends the task badly. What becomes of the job stands in docs/jobs.md, Failures and retries."""
        fields = {"do": "finish", "outcome": "failure", "fail_reason": _printable(reason) or "failed"}
        fields["error"] = _tail(str(error), ERROR_BYTES_MAX)
        more: dict[str, Any] = {} if retryable else {"retryable": False}
        if delay is not None:
            more["delay_ms"] = _ms(delay)
        self._end({**fields, **more})

    def release(self, delay: float = 0, priority: Priority | None = None) -> None:
        """Puts the job back into its queue, with a new priority if there is one. That uses no retry."""
        self._end({"do": "release", "delay_ms": _ms(delay), **_priority_field(priority)})

    def bury(self, reason: object = "", priority: Priority | None = None) -> None:
        """Puts the job aside until somebody kicks it, with a new priority if there is one."""
        self._end({"do": "bury", "reason": _head(str(reason), ERROR_BYTES_MAX) or None, **_priority_field(priority)})

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None) -> bool:
        ends = error is not None and _is_shutdown(error)
        if self.ended:
            if error is not None and not ends:
                log.warning("job %s had ended before this error: %r", self.id, error, exc_info=error)
        elif error is None:
            self._succeed()
        elif ends:
            self.release()
        else:
            self._fail(error)
        return not ends

    def _succeed(self) -> None:
        try:
            self.succeed(self.result, remove=self.is_removed)
        except Exception as cause:  # noqa: BLE001  The encoder raises whatever an object of the user's raises.
            # The work has been done. A failure would do it again.
            log.warning("job %s has succeeded, but its result is no JSON and not kept: %s", self.id, cause)
            self.log(f"the result is no JSON, and was not kept: {cause}")
            self.succeed(remove=self.is_removed)

    def _fail(self, error: BaseException) -> None:
        if isinstance(error, Fail):
            # A subclass may lack the fields, and a delay may be infinite. Then it is an exception like any other.
            with contextlib.suppress(AttributeError, TypeError, ValueError, OverflowError):
                return self.fail(error.reason, error.error, retryable=error.retryable, delay=error.delay)
            retryable = getattr(error, "retryable", True)
        else:
            retryable = isinstance(error, self.retry_on)
        log.warning("job %s failed: %r", self.id, error, exc_info=error)
        return self.fail(type(error).__name__, format_traceback(error), retryable=retryable)

    def renewed(self, sent: float, lease_ms: int) -> None:
        """The lease holds from `sent` on, when the call was sent that renewed it. The cluster counts from later."""
        self.ends = sent + lease_ms / 1000
        self.touch_at = sent + lease_ms / 3000

    def item(self, fields: str) -> bytes:
        """A lease call as JSON. `fields` are JSON already."""
        return f'{{"job":{self.id},"lease":{self.lease},{fields}}}'.encode()

    @property
    def has_news(self) -> bool:
        """Whether the task has told something since the last touch."""
        return bool(self._news)

    def touch(self) -> bytes:
        """The call that keeps the lease, with all that the task has told since the last one."""
        self.told_at = now()
        latest: dict[str, str] = {}
        lines: list[str] = []
        for name, text in self.take_news():
            if name == "log":
                lines.append(text)
            else:
                latest[name] = text
        if lines:
            latest["log"] = f"[{','.join(_newest(lines))}]"
        return self.item('"do":"touch"' + "".join(f',"{name}":{text}' for name, text in latest.items()))

    def take_news(self) -> Iterator[tuple[str, str]]:
        """What the task has told since the last touch: names of fields, and their JSON."""
        with contextlib.suppress(IndexError):
            while True:
                yield self._news.popleft()

    def tell(self, name: str, text: str) -> None:
        """Adds a field for the next touch. `text` is JSON already."""
        if self.ended:
            if not self.has_warned:
                log.warning("job %s has ended, so its %s is not kept", self.id, name)
            self.has_warned = True
            return
        self._news.append((name, text))
        self._holder.news(self)

    def send(self, item: bytes) -> None:
        """Ends the task with a lease call that is JSON already."""
        if self.ended:
            raise RuntimeError(f"job {self.id} has been ended already")
        if self.is_lost:
            log.warning("job %s was lost before it ended: what came of it is not reported", self.id)
        self.ended = True
        self._holder.end(self, item)

    def _end(self, fields: dict[str, Any]) -> None:
        self._send(to_json(fields)[1:-1].decode())

    def _send(self, fields: str) -> None:
        self.send(self.item(fields))

    def __repr__(self) -> str:
        return f"<task {self.id} {self.kind}>"


def invoke_handler(handle: Callable[[Task], object], task: Task) -> object:
    """What `handle` returns. `sys.exit` in a job ends the job and not the worker."""
    try:
        return handle(task)
    except Stopped:
        raise
    except SystemExit as error:
        why = f"the job called sys.exit({error.code!r})"
        raise Fail("SystemExit", why, retryable=isinstance(error, task.retry_on)) from None
    except GeneratorExit as error:
        raise Fail("GeneratorExit", format_traceback(error), retryable=isinstance(error, task.retry_on)) from None


def is_generator_function(function: object) -> bool:
    """Whether a call only makes a generator."""
    return inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function)


def _is_shutdown(error: BaseException) -> bool:
    """Whether an exception is meant for the program around a task, and not for the task."""
    if isinstance(error, KeyboardInterrupt):
        return threading.current_thread() is threading.main_thread()
    asyncio = sys.modules.get("asyncio")
    if asyncio is not None and isinstance(error, asyncio.CancelledError):
        # Within a coroutine, the coroutine itself is canceled.
        return asyncio._get_running_loop() is not None  # noqa: SLF001  The public function raises without one.
    return isinstance(error, (SystemExit, GeneratorExit))


def format_traceback(error: BaseException) -> str:
    """The traceback through the user's code, or as much as can be said of an exception that breaks when it is printed."""
    try:
        whole = traceback.TracebackException.from_exception(error)
        theirs = [frame for frame in whole.stack if not frame.filename.startswith(PACKAGE)]
        whole.stack = traceback.StackSummary.from_list(theirs)
        return "".join(whole.format())
    except Exception as cause:  # noqa: BLE001  Its `__str__` is the user's.
        return f"{type(error).__name__}, which can't be printed: {type(cause).__name__}"


def _is_too_deep(value: Any) -> bool:
    level = [value]
    for _ in range(LEVELS_MAX + 1):
        nests = [one.values() if isinstance(one, dict) else one for one in level if isinstance(one, (dict, list, tuple))]
        if not nests:
            return False
        level = [one for nest in nests for one in nest]
    return True


def _newest(lines: list[str]) -> list[str]:
    """As many of the last lines as a job keeps."""
    size = 0
    for at in range(len(lines), 0, -1):
        size += len(lines[at - 1])
        if size > LOG_BYTES_MAX:
            return lines[at:]
    return lines


def _priority_field(priority: Priority | None) -> dict[str, Any]:
    return {} if priority is None else {"priority": priority}


def _seconds(time: Any) -> float:
    """Seconds, also of a `timedelta`."""
    return float(time.total_seconds() if hasattr(time, "total_seconds") else time)


def _ms(time: Any) -> int:
    return max(int(_seconds(time) * 1000), 0)


def _printable(reason: str) -> str:
    """A reason as a node takes it: a few words on one line."""
    return _head("".join(character if character.isprintable() else " " for character in str(reason)), REASON_BYTES_MAX)


def _head(text: str, size: int) -> str:
    return text.encode("utf-8", "replace")[:size].decode("utf-8", "ignore")


def _tail(text: str, size: int) -> str:
    return text.encode("utf-8", "replace")[-size:].decode("utf-8", "ignore")

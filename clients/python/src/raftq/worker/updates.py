"""What a task reports while it runs: progress, checkpoints, log lines and the values of its stream."""

from __future__ import annotations

import contextlib
import logging
import threading
from collections import deque
from collections.abc import Callable, Iterator
from functools import partial
from typing import TYPE_CHECKING, Any, cast

from .._codec.plain import json_copy
from .._transport.clock import now
from .._wire.request import to_json
from .error_text import ERROR_BYTES_MAX, head
from .workflow._emitted import EmittedValues
from .workflow.methods import WorkflowMethods

if TYPE_CHECKING:
    from ._client import WorkerClient
    from .task import Task

log = logging.getLogger("raftq")

# A job stores at most 2 MiB in total.
LOG_BYTES_MAX = 1 << 20
# The server's limits for the encoded JSON. A checkpoint can hold 256 KiB of base64-encoded data.
UPDATE_BYTES_MAX = {"progress": 4 << 10, "checkpoint": 349_544}
VALUE_BYTES_MAX = 64 << 10
LEVELS_MAX = 100
# Values are never dropped, so a burst is split into renewals that each fit well within the job's log.
VALUES_PER_TOUCH = 1000
VALUE_BYTES_PER_TOUCH = 256 << 10

_first_value = threading.Lock()


class TaskUpdates(WorkflowMethods):
    """The part of `Task` that queues updates for its lease holder."""

    __slots__ = ("_dropped", "_emitted", "_log_seq", "_news", "has_values", "has_warned", "told_at")

    def __init__(self, client: WorkerClient | None) -> None:
        super().__init__(client)
        #: The field names and JSON values for the next renewal. Any thread can append.
        self._news: deque[tuple[str, str]] = deque()
        #: The fields for which a dropped value has been logged.
        self._dropped: tuple[str, ...] = ()
        self._log_seq = 0
        self._emitted: EmittedValues | None = None
        #: Whether the pending updates include emitted values, which must not wait for a timer.
        self.has_values = False
        #: Whether a warning about an update after the outcome was logged.
        self.has_warned = False
        self.told_at = 0.0

    def progress(self, value: Any) -> None:
        """Publishes a JSON value of up to 4 KiB while the job runs. A larger value is dropped with a warning."""
        if not self._is_unwinding:
            self._keep("progress", value, self._tell_once)

    def checkpoint(self, value: Any) -> None:
        """Saves up to 341 KiB of JSON for the next attempt's `task.job["checkpoint"]`. Drops a larger value with a warning."""
        self._keep("checkpoint", json_copy(value), self.tell)

    def log(self, text: object) -> None:
        """Appends a line to the job's log."""
        self._tell_once("log", _log_line(text))

    def log_always(self, text: object) -> None:
        """Like `log`, but also during a replay."""
        self.tell("log", _log_line(text))

    def emit(self, value: Any) -> None:
        """Sends a JSON value to the readers of `job.stream()`. Raises `ValueError` if it is larger than 64 KiB."""
        violation = excess_of(value, len(to_json(value)), VALUE_BYTES_MAX)
        if violation is not None:
            raise ValueError(f"cannot emit the value: {violation}; emit it in parts")

        step = None if self._workflow is None else self._workflow.origin_step
        if step is None:
            self._emit_outside_steps(to_json(value).decode())
        # A thread cannot be stopped, so it can outlive a step that has timed out or lost its race.
        elif step.stop_cause is None:
            self._emitted_values.flush()
            self.tell("value", to_json({"value": value, "step": step.name}).decode())

    @property
    def has_news(self) -> bool:
        """Whether the task has updates that have not been sent."""
        return bool(self._news)

    def touch(self) -> bytes:
        """Encodes a renewal with the pending updates. Only the lease holder's thread can call this method."""
        self.told_at = now()
        self.has_values = False

        fields: dict[str, str] = {}
        lines: list[str] = []
        size = 0
        value_count = 0
        for name, text in self.take_news():
            if name not in ("log", "value"):
                fields[name] = text
                continue
            lines.append(text)
            size += len(text)
            value_count += name == "value"
            if value_count and (value_count >= VALUES_PER_TOUCH or size >= VALUE_BYTES_PER_TOUCH):
                self.has_values = True
                break

        if lines:
            fields["log"] = f"[{','.join(_newest(lines))}]"
        if value_count:
            # A call can be sent again under a new idempotency key, and a reader must not see a value twice.
            self._log_seq += 1
            fields["log_seq"] = str(self._log_seq)
        return self._task.item('"do":"touch"' + "".join(f',"{name}":{text}' for name, text in fields.items()))

    def take_news(self) -> Iterator[tuple[str, str]]:
        """Removes and yields the pending updates, as field names and JSON values."""
        with contextlib.suppress(IndexError):
            while True:
                yield self._news.popleft()

    def tell(self, name: str, text: str) -> None:
        """Queues an update for the next renewal. `text` is JSON-encoded."""
        task = self._task
        if task.ended:
            if not self.has_warned:
                log.warning("job %s has finished, so its %s was discarded", task.id, name)
            self.has_warned = True
            return

        self._news.append((name, text))
        if name == "value":
            self.has_values = True
        task._holder.news(task)  # noqa: SLF001  The two classes form one object.

    @property
    def _task(self) -> Task:
        return cast("Task", self)

    @property
    def _is_unwinding(self) -> bool:
        """Whether the caller is code outside steps that runs only because a step has ended the run, or to supply undos."""
        run = self._workflow
        return run is not None and (run.is_cut_short or run.is_undoing) and run.origin_step is None

    def _emit_outside_steps(self, value: str) -> None:
        if not self._is_unwinding:
            self._emitted_values.add(value)

    @property
    def _emitted_values(self) -> EmittedValues:
        """Created on first use, because most jobs have neither steps nor values."""
        with _first_value:
            if self._emitted is None:
                self._emitted = EmittedValues(self._task.claimed.get("replay") or {}, partial(self.tell, "value"))
            return self._emitted

    def _tell_once(self, name: str, text: str) -> None:
        """Like `tell`, for an update that a replay must not repeat."""
        if self.is_replaying:
            self._run.hold_update(name, text)
        else:
            self.tell(name, text)

    def _keep(self, name: str, value: Any, tell: Callable[[str, str], None]) -> None:
        """Validates an update locally, because one oversized value would make the server reject all updates in the renewal."""
        text = to_json(value)
        violation = excess_of(value, len(text), UPDATE_BYTES_MAX[name])
        if violation is None:
            tell(name, text.decode())
        elif name not in self._dropped:
            self._dropped += (name,)
            log.warning("cannot store the %s of job %s: %s", name, self._task.id, violation)
            tell("log", _log_line(f"cannot store the {name}: {violation}"))


def _log_line(text: object) -> str:
    return to_json({"text": head(str(text), ERROR_BYTES_MAX)}).decode()


def excess_of(value: Any, size: int, size_max: int) -> str | None:
    """Describes the limit that a value exceeds, or returns `None` if the value is valid."""
    if size > size_max:
        return f"it has {size} bytes, and may have {size_max}"
    return f"it is more than {LEVELS_MAX} levels deep" if _is_too_deep(value) else None


def _is_too_deep(value: Any) -> bool:
    level = [value]
    for _ in range(LEVELS_MAX + 1):
        containers = [
            item.values() if isinstance(item, dict) else item for item in level if isinstance(item, (dict, list, tuple))
        ]
        if not containers:
            return False
        level = [item for container in containers for item in container]
    return True


def _newest(lines: list[str]) -> list[str]:
    """Returns the most recent lines that fit in a job's log."""
    size = 0
    for index in range(len(lines), 0, -1):
        size += len(lines[index - 1])
        if size > LOG_BYTES_MAX:
            return lines[index:]
    return lines

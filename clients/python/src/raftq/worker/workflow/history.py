"""The stored steps of a job, and a worker's cache of them."""

from __future__ import annotations

import json
import math
import threading
from collections import OrderedDict, deque
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, NamedTuple

from ..._wire.request import Fields

#: A step with one of these statuses is no longer part of the history.
FORGOTTEN = ("canceled", "reopened")
# An estimate of the memory that a step occupies apart from its JSON.
STEP_OVERHEAD_BYTES = 300


class StoredStep(NamedTuple):
    #: Infinite while the step has no outcome.
    order: float
    type: str
    is_cancellation: bool
    #: The step's record as JSON, so that a handler that changes a result doesn't change the next replay.
    encoded: str


class History:
    """The steps of one job, up to `version`."""

    def __init__(self) -> None:
        self.version: str | None = None
        self.size = 0
        #: The waits that an uncommitted call withdraws. A read that began earlier must not restore them.
        self.withdrawn: set[str] = set()
        self._steps: dict[str, StoredStep] = {}

    def __len__(self) -> int:
        return len(self._steps)

    def orders(self) -> Iterable[tuple[float, str]]:
        return ((step.order, name) for name, step in self._steps.items())

    def outcomes(self) -> list[tuple[str, StoredStep]]:
        """Returns the steps that have an outcome, in the order of their commits."""
        return sorted((item for item in self._steps.items() if item[1].order < math.inf), key=lambda item: item[1].order)

    def record(self, name: str) -> Fields | None:
        """Returns a copy of a step's record, with its children in `jobs`."""
        step = self._steps.get(name)
        record: Fields | None = None if step is None else json.loads(step.encoded)
        return record

    def apply(self, pages: Sequence[Fields], since: str | None, own_results: Mapping[str, Any] | None = None) -> list[Fields]:
        """Adds the pages of one read, and returns the records of the steps that are new or have a new outcome.

        `own_results` contains the results that the response to a `record` call omits.
        """
        if pages[0].get("reset"):
            self._steps.clear()
            self.size = 0

        # Another read has overtaken this one, so some of these records can be outdated.
        is_overtaken = since != self.version
        changed = []
        for name, record in records_of(pages).items():
            stored = self._steps.get(name)
            order = record.get("order", math.inf)
            if stored is not None and is_overtaken and not _is_later(order, stored.order):
                continue

            self._remove(name)
            if record["status"] in FORGOTTEN or name in self.withdrawn:
                continue
            if own_results and name in own_results and record["status"] == "success":
                record["result"] = own_results[name]

            is_cancellation = record["status"] == "error" and record.get("reason") == "canceled"
            self._steps[name] = StoredStep(order, record.get("type", "run"), is_cancellation, json.dumps(record))
            self.size += len(self._steps[name].encoded) + STEP_OVERHEAD_BYTES
            if stored is None or stored.order != order:
                changed.append(record)

        self.version = pages[-1].get("version")
        return changed

    def withdraw(self, name: str) -> None:
        self.withdrawn.add(name)
        self._remove(name)

    def _remove(self, name: str) -> None:
        step = self._steps.pop(name, None)
        if step is not None:
            self.size -= len(step.encoded) + STEP_OVERHEAD_BYTES


class HistoryCache:
    """The histories of suspended jobs, of which the least recently used are dropped first. A run owns its history."""

    def __init__(self, size_max: float) -> None:
        self._size_max = size_max
        self._size = 0
        self._histories: OrderedDict[int, History] = OrderedDict()
        self._lock = threading.Lock()

    def take(self, job_id: int) -> History | None:
        with self._lock:
            return self._remove(job_id)

    def put(self, job_id: int, history: History) -> None:
        if history.version is None or history.withdrawn or history.size > self._size_max:
            return
        with self._lock:
            self._remove(job_id)
            self._histories[job_id] = history
            self._size += history.size
            while self._size > self._size_max:
                self._remove(next(iter(self._histories)))

    def _remove(self, job_id: int) -> History | None:
        history = self._histories.pop(job_id, None)
        if history is not None:
            self._size -= history.size
        return history


class ReplayPosition:
    """How far the handler has come through the steps that were stored when its run began."""

    def __init__(self, orders: Iterable[tuple[float, str]] = (), received: float = math.inf) -> None:
        """`received` is the first order that no earlier run is known to have received."""
        self._received = received
        listed = sorted(orders)
        self._outcomes = deque(entry for entry in listed if entry[0] < math.inf)
        self._unreached_waits = {name for order, name in listed if order == math.inf}
        self._given_up: set[str] = set()
        self.last_order = self._outcomes[-1][0] if self._outcomes else -math.inf
        #: Whether the handler has called a step that is not stored, or received an outcome for the first time.
        self.is_ahead = False

    @property
    def is_replaying(self) -> bool:
        return not self.is_ahead and bool(self._outcomes or self._unreached_waits)

    @property
    def next_order(self) -> float:
        """The order of the earliest stored outcome that the handler has neither received nor passed."""
        return self._outcomes[0][0] if self._outcomes else math.inf

    def reach(self, name: str) -> bool:
        """Returns whether an earlier run was already waiting at this step."""
        was_waiting = name in self._unreached_waits
        self._unreached_waits.discard(name)
        return was_waiting

    def receive(self, order: float) -> None:
        """Moves past an outcome, and past any earlier outcome that the handler has not requested."""
        self.is_ahead |= order >= self._received
        while self._outcomes and (self._outcomes[0][0] <= order or self._outcomes[0][1] in self._given_up):
            self._outcomes.popleft()

    def give_up(self, name: str) -> None:
        self._given_up.add(name)
        self.receive(-math.inf)


def records_of(pages: Sequence[Fields]) -> dict[str, Fields]:
    """Returns the steps of one read by name, each with its children in `jobs`."""
    records = {record["name"]: {**record, "jobs": []} for page in pages for record in page["steps"]}
    for child in (child for page in pages for child in page["children"]):
        records[child["step"]]["jobs"].append(child)
    return records


def _is_later(order: float, known: float) -> bool:
    return order < math.inf and (known == math.inf or order > known)

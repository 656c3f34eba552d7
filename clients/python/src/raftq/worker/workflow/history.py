"""The stored steps of a job, and a worker's cache of them."""

from __future__ import annotations

import json
import math
import threading
from collections import OrderedDict, deque
from collections.abc import Mapping, Sequence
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
    status: str
    is_optional: bool
    undo: str | None
    position: int
    #: The step's record as JSON, so that a handler that changes a result doesn't change the next replay.
    encoded: str


class History:
    """The steps of one job, up to `version`."""

    def __init__(self) -> None:
        self.version: str | None = None
        self.size = 0
        self.steps: dict[str, StoredStep] = {}

    def record(self, name: str) -> Fields | None:
        """Returns a copy of a step's record, with its children in `jobs`. A step that has only declared its undo has none."""
        step = self.steps.get(name)
        record: Fields | None = None if step is None or step.status == "started" else json.loads(step.encoded)
        return record

    def apply(self, pages: Sequence[Fields], since: str | None, own_results: Mapping[str, Any] | None = None) -> list[Fields]:
        """Adds the pages of one read, and returns the records of the steps that are new or have a new outcome.

        `own_results` contains the results that the response to a `record` call omits.
        """
        if pages[0].get("reset"):
            self.steps.clear()
            self.size = 0

        # Another read has overtaken this one, so some of these records can be outdated.
        is_overtaken = since != self.version
        changed = []
        for name, record in records_of(pages).items():
            stored = self.steps.get(name)
            order = record.get("order", math.inf)
            known = None if stored is None or stored.status == "started" else stored.order
            if is_overtaken and known is not None and not (order < math.inf and (known == math.inf or order > known)):
                continue

            self._remove(name)
            if record["status"] in FORGOTTEN:
                continue
            if own_results and name in own_results and record["status"] == "success":
                record["result"] = own_results[name]

            details = (record["status"], record.get("optional", False), record.get("undo"), record.get("position", 0))
            self.steps[name] = StoredStep(order, record.get("type", "run"), *details, json.dumps(record))
            self.size += len(self.steps[name].encoded) + STEP_OVERHEAD_BYTES
            if record["status"] != "started" and known != order:
                changed.append(record)

        self.version = pages[-1].get("version")
        return changed

    def _remove(self, name: str) -> None:
        step = self.steps.pop(name, None)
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
        if history.version is None or history.size > self._size_max:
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

    def __init__(self, history: History, replay: Fields) -> None:
        #: The first order that no earlier run is known to have received.
        self._received: float = replay.get("received", math.inf)
        stored = history.steps.items()
        self._outcomes = deque(sorted((step.order, name) for name, step in stored if step.order < math.inf))
        self._given_up: set[str] = set()
        self.last_order = self._outcomes[-1][0] if self._outcomes else -math.inf
        #: Whether the handler has called a step that is not stored, or received an outcome for the first time.
        self.is_ahead = False

        #: The steps that have started, but that the history doesn't list.
        self.started = [name for name in replay.get("started", ()) if name not in history.steps]
        owed = (name for name, step in stored if replay.get("undoing") and step.undo in ("pending", "unknown"))
        #: The uncalled steps that keep the replay behind.
        self.missing = dict.fromkeys([*(name for name, step in stored if not step.is_optional), *self.started, *owed])
        #: The uncalled steps that show that an earlier run has come further than the handler.
        self.passed = {*self.started, *(name for name, step in stored if step.status != "abandoned" and not is_undo(name))}

    @property
    def is_replaying(self) -> bool:
        return not self.is_ahead and bool(self._outcomes or self.passed)

    @property
    def next_order(self) -> float:
        """The order of the earliest stored outcome that the handler has neither received nor passed."""
        return self._outcomes[0][0] if self._outcomes else math.inf

    def misses_step_before(self, order: float) -> bool:
        return self.next_order < order and self._outcomes[0][1] in self.missing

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


def is_undo(name: str) -> bool:
    return name.startswith("undo(") and name.endswith(")")

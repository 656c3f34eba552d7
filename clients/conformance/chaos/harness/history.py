"""Records the events of all handlers, and the faults."""

import threading
import time
from collections import defaultdict
from typing import NamedTuple

from runner.messages import Json


class Line(NamedTuple):
    at: float
    text: str


class History:
    def __init__(self) -> None:
        self.faults: list[Line] = []
        self._events: defaultdict[int | None, list[Json]] = defaultdict(list)
        self._lock = threading.Lock()

    def add_fault(self, description: str) -> None:
        self.faults.append(Line(time.monotonic(), f"FAULT    {description}"))

    def add_event(self, event: Json) -> None:
        with self._lock:
            self._events[event.get("job")].append(event | {"at": time.monotonic()})

    def events(self, job: int, event: str, /, **fields: object) -> list[Json]:
        """The job's events so far. They arrive through a pipe, so they can lag behind the cluster's responses."""
        wanted = fields | {"event": event}
        with self._lock:
            return [candidate for candidate in self._events[job] if wanted.items() <= candidate.items()]

    def lines(self, job: int) -> list[Line]:
        with self._lock:
            return [Line(event["at"], f"handler  {_describe(event)}") for event in self._events[job]]


def _describe(event: Json) -> str:
    fields = (f"{name}={value}" for name, value in event.items() if name not in ("at", "event") and value is not None)
    return " ".join([event["event"], *fields])

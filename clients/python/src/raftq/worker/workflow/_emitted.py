"""Gives each value that a run emits outside steps its place, by which the cluster recognizes the values of earlier runs."""

from __future__ import annotations

import threading
from collections import Counter
from collections.abc import Callable

from ..._wire.request import Fields, to_json


class EmittedValues:
    def __init__(self, replay: Fields, send: Callable[[str], None]) -> None:
        """`replay` is that field of the grant."""
        self._send = send
        self._last_place: int = replay.get("last_place", -1)
        #: An earlier run had emitted this many values, and had nothing left to do, when it reached `_settled_place`.
        self._settled_count: int = replay.get("emitted", 0)
        self._settled_place: int = replay.get("received", 0) if self._settled_count else -1

        self._lock = threading.RLock()
        self.count = 0
        self._place = 0
        self._counts: Counter[int] = Counter()
        #: The place, the number and the JSON of the replay's values, which wait until the counts are known.
        self._held: list[tuple[int, int, str]] = []
        #: The places that a concurrent branch could have filled with a new value, and whether such a branch was seen.

        self._is_settled = self._settled_place >= 0
        self._unsettled: set[int] = set()
        self._has_raced = False

        #: Up to this place, an earlier run had work left that could emit more values.
        self._unfinished_place: int = replay.get("received", 0) if replay.get("emitted") == 0 else -1

    def on_delivered(self, order: int) -> None:
        with self._lock:
            self._place = order + 1
            self._is_settled &= self._place <= self._settled_place

    def on_paused(self, has_pending_work: Callable[[], bool]) -> None:
        """Marks a moment at which the handler's code has stopped, unless another branch is working outside steps."""
        self._has_raced = self._has_raced or (bool(self._unsettled) and has_pending_work())

    def add(self, value: str) -> None:
        with self._lock:
            place = self._place
            number = self._counts[self._place]
            if place <= self._last_place:
                self._held.append((place, number, value))
                self._unsettled.update(() if self._is_settled else (place,))
            else:
                self.flush()
                self._send_at(value, {"after": place, "number": number, "uncertain": self.count < self._settled_count})

            self._counts[place] += 1
            self.count += 1

    def discard(self) -> None:
        with self._lock:
            self._held = []

    def flush(self) -> None:
        """Sends the held values, unless they are all that an earlier run has sent."""
        with self._lock:
            held, self._held = self._held, []
            ambiguous = self._unsettled if self._has_raced else set()
            self._unsettled = set()
            is_settled = not ambiguous and all(place <= self._settled_place for place, _, _ in held)
            if is_settled and self.count == self._settled_count:
                return

            # Values can have moved between places, so an equal count at one place proves nothing if the total has changed.
            total = sum(count for place, count in self._counts.items() if place <= self._settled_place) if held else 0
            has_shifted = 0 <= self._settled_place <= self._place and total != self._settled_count
            for place, number, value in held:
                is_ambiguous = has_shifted or place in ambiguous or place <= self._unfinished_place
                count = None if is_ambiguous else self._counts[place]
                uncertain = count is None or place > self._settled_place
                self._send_at(value, {"after": place, "number": number, "count": count, "uncertain": uncertain})

    def _send_at(self, value: str, place: Fields) -> None:
        self._send(f'{{"value":{value},"place":{to_json(place).decode()}}}')

"""Checks that earlier runs have really sent the values that a replay withholds.

The position of a replay cannot prove that, because a run can end while one of its branches is working outside steps.
"""

from __future__ import annotations

import threading
import zlib
from collections.abc import Callable

from .step import Fields


class EmittedValues:
    """The values that one run emits outside steps."""

    def __init__(self, replay: Fields, send: Callable[[str], None]) -> None:
        """`replay` is that field of the grant."""
        self._send = send
        self._earlier_count: int | None = replay.get("emitted")
        self._earlier_checksum: int | None = replay.get("checksum")
        self._lock = threading.Lock()
        self._count = 0
        self._checksum = 0
        #: The withheld values, until the checksum confirms that an earlier run has sent them.
        self._unconfirmed: list[str] = []
        #: Whether a different checksum can mean a new value. Otherwise, a value has only changed, as a timestamp does.
        self._might_have_new_values = False

    def add(self, text: str, *, is_replaying: bool, is_concurrent: bool) -> bool:
        """Sends a value unless an earlier run appears to have sent it. Returns whether it was sent."""
        with self._lock:
            self._count += 1
            self._checksum = (self._checksum + zlib.crc32(text.encode())) % (1 << 32)

            is_additional = self._earlier_count is not None and self._count > self._earlier_count
            self._might_have_new_values |= is_concurrent or (is_replaying and is_additional)
            is_withheld = is_replaying and not is_additional
            if self._earlier_count is not None:
                if is_withheld:
                    self._unconfirmed.append(text)
                self._compare(self._earlier_count)

            if not is_withheld:
                self._send(text)
            return not is_withheld

    def finish(self) -> None:
        """The handler has ended, so no further value can confirm the withheld ones."""
        with self._lock:
            self._repeat_if_in_doubt()

    def receipt_fields(self) -> Fields:
        with self._lock:
            return {"emitted": self._count, "checksum": self._checksum}

    def _compare(self, earlier_count: int) -> None:
        if self._count == earlier_count and self._checksum == self._earlier_checksum:
            self._unconfirmed.clear()
        elif self._count >= earlier_count:
            self._repeat_if_in_doubt()

    def _repeat_if_in_doubt(self) -> None:
        if self._might_have_new_values:
            for text in self._unconfirmed:
                self._send(text)
            self._unconfirmed.clear()

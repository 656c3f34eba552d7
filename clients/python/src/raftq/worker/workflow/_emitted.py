"""Keeps a replay from repeating the values that earlier runs have sent.

Only the count and the checksum in the grant prove that a value was sent. The position of the replay does not, because a deploy or
the timing of branches can put a new value before a stored step.
"""

from __future__ import annotations

import hashlib
import threading
from collections.abc import Callable

from .step import Fields


class EmittedValues:
    """The values that one run emits outside steps."""

    def __init__(self, replay: Fields, send: Callable[[str], None]) -> None:
        """`replay` is that field of the grant."""
        self._send = send
        self._earlier_count: int | None = replay.get("emitted")
        self._earlier_checksum: int | None = replay.get("checksum")
        self._lock = threading.RLock()
        self._count = 0
        self._checksum = 0
        #: Whether the run can still reach the count at which the checksums are compared.
        self._awaits_proof = bool(self._earlier_count)
        #: The values of the replay, which the proof discards.
        self._withheld: list[str] = []
        #: The values after the replay, which wait only so that they do not overtake the withheld ones.
        self._queued: list[str] = []

    def add(self, text: str, *, is_replaying: bool) -> None:
        # A CRC is linear, so the sums for similar values would collide too often.
        digest = int.from_bytes(hashlib.sha256(text.encode()).digest()[:4], "big")
        with self._lock:
            # A signal handler can raise between any two lines, and must not leave a value counted but unsent.
            (self._withheld if is_replaying else self._queued).append(text)
            self._count += 1
            self._checksum = (self._checksum + digest) % (1 << 32)

            if self._count == self._earlier_count:
                self._awaits_proof = False
                if self._checksum == self._earlier_checksum:
                    self._withheld.clear()
            if not (self._awaits_proof and self._withheld):
                self.flush()

    def flush(self) -> None:
        """Stops waiting for the proof, and sends every value that is left."""
        with self._lock:
            self._awaits_proof = False
            for text in (*self._withheld, *self._queued):
                self._send(text)
            self._withheld.clear()
            self._queued.clear()

    def flush_for_receipt(self) -> Fields:
        """A receipt is the next run's proof, so it must not count a value that is still withheld."""
        with self._lock:
            self.flush()
            return {"emitted": self._count, "checksum": self._checksum}

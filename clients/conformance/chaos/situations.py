"""The situations that a soak must reach. If the stories are too short or too tidy, finding nothing proves little."""

import threading
from enum import Enum


class Situation(Enum):
    LONG_CHAIN = "a chain of three jobs"
    PAGED_HISTORY = "a history of several pages on a new worker"
    DIVERGENCE = "a diverged workflow"
    REDIRECTED_RETRY = "a lost response followed by a redirect"
    LATE_RESULT = "a late result"
    FAIR_RESTART = "a fair queue across a restart"
    ARCHIVED_MEMBER = "an archived member"


class Coverage:
    """Counts how often each situation was reached."""

    def __init__(self) -> None:
        self._counts = dict.fromkeys(Situation, 0)
        self._lock = threading.Lock()

    def reach(self, situation: Situation) -> None:
        with self._lock:
            self._counts[situation] += 1

    def missing(self) -> list[Situation]:
        return [situation for situation, count in self._counts.items() if count == 0]

    def __str__(self) -> str:
        return ", ".join(f"{situation.value}: {count}" for situation, count in self._counts.items())

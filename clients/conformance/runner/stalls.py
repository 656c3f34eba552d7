"""Measures how long the machine keeps a scenario's processes from running."""

import threading
import time
from collections import deque
from collections.abc import Callable, Iterable
from contextlib import suppress
from pathlib import Path

SAMPLES_PER_WINDOW = 4


class StallMeter:
    """Within a `with` block, finds the most time that one thread loses during any period of `window_s`.

    A thread loses time while it is ready but has no core, which the kernel counts. If the whole machine pauses, the kernel
    counts nothing, but the meter itself wakes up late. A process that sleeps or was frozen on purpose loses no time.
    """

    def __init__(self, pids: Callable[[], Iterable[int]], window_s: float) -> None:
        self.longest_s = 0.0
        self._pids = pids
        self._interval_s = window_s / SAMPLES_PER_WINDOW
        self._stopped = threading.Event()
        self._thread = threading.Thread(target=self._measure, daemon=True)

    def __enter__(self) -> "StallMeter":
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._stopped.set()
        self._thread.join()

    def _measure(self) -> None:
        samples = deque([self._run_queue_times()], maxlen=SAMPLES_PER_WINDOW)
        is_last = False
        while not is_last:
            due = time.monotonic() + self._interval_s
            is_last = self._stopped.wait(self._interval_s)
            latest = self._run_queue_times()
            lateness_s = time.monotonic() - due

            waits_s = [total - samples[0].get(thread, 0) for thread, total in latest.items()]
            self.longest_s = max(self.longest_s, lateness_s, *waits_s)
            samples.append(latest)

    def _run_queue_times(self) -> dict[str, float]:
        """Returns the seconds that each thread has waited for a core since it started."""
        times = {}
        for pid in self._pids():
            # Processes and threads can exit at any moment.
            with suppress(OSError):
                for thread in Path(f"/proc/{pid}/task").iterdir():
                    with suppress(OSError):
                        times[thread.name] = int((thread / "schedstat").read_bytes().split()[1]) / 1e9
        return times

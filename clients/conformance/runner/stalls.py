"""Measures how long the machine keeps a scenario's processes from running."""

import os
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
    A process that a driver has started also loses its time on a core, because its start counts toward a job's deadlines.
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
        samples = deque([self._lost_times()], maxlen=SAMPLES_PER_WINDOW)
        is_last = False
        while not is_last:
            due = time.monotonic() + self._interval_s
            is_last = self._stopped.wait(self._interval_s)
            latest = self._lost_times()
            lateness_s = time.monotonic() - due

            waits_s = [total - samples[0].get(thread, 0) for thread, total in latest.items()]
            self.longest_s = max(self.longest_s, lateness_s, *waits_s)
            samples.append(latest)

    def _lost_times(self) -> dict[str, float]:
        """Returns the seconds that each thread has lost since it started."""
        times = {}
        pids = set(self._pids())
        for pid in pids | _descendants(pids - {os.getpid()}):
            # Processes and threads can exit at any moment.
            with suppress(OSError):
                for thread in Path(f"/proc/{pid}/task").iterdir():
                    with suppress(OSError):
                        running_ns, waiting_ns, _ = map(int, (thread / "schedstat").read_bytes().split())
                        times[thread.name] = (waiting_ns if pid in pids else waiting_ns + running_ns) / 1e9
        return times


def _descendants(pids: set[int]) -> set[int]:
    children: set[int] = set()
    for pid in pids:
        with suppress(OSError):
            for listing in Path(f"/proc/{pid}/task").glob("*/children"):
                with suppress(OSError):
                    children.update(map(int, listing.read_bytes().split()))
    return children and children | _descendants(children)

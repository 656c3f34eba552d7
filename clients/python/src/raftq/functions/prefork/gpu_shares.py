"""Accounts for the GPU memory of child processes.

GPU libraries cache the memory that a function has freed, and only the exit of the process reliably returns it. A process
therefore holds the share of its jobs from its start until its exit, even while it is idle.
"""

from __future__ import annotations

import threading
from collections import Counter
from collections.abc import Iterable
from typing import TYPE_CHECKING, NamedTuple

from ...worker.resources import GPU, UNIT

if TYPE_CHECKING:
    from ...worker.task import Task


class GpuShare(NamedTuple):
    """The devices of a job or a process, and its part of each."""

    devices: tuple[str, ...]
    thousandths: int


NO_GPUS = GpuShare((), 0)


class GpuLedger:
    """The shares of all processes that have not exited. Any thread can call the methods."""

    def __init__(self) -> None:
        self._held: list[GpuShare] = []
        self._changed = threading.Condition()

    def acquire(self, share: GpuShare, timeout: float) -> bool:
        """Waits until `share` is free, and takes it. Returns false after `timeout` seconds."""
        with self._changed:
            is_free = self._changed.wait_for(lambda: not oversubscribed_devices([*self._held, share]), timeout)
            if is_free:
                self._held.append(share)
            return is_free

    def release(self, share: GpuShare) -> None:
        with self._changed:
            self._held.remove(share)
            self._changed.notify_all()


def share_of(task: Task) -> GpuShare:
    devices = task.claimed.get("gpus")
    return GpuShare(tuple(devices), min(round(task.resources[GPU] * UNIT), UNIT)) if devices else NO_GPUS


def oversubscribed_devices(shares: Iterable[GpuShare]) -> set[str]:
    totals: Counter[str] = Counter()
    for share in shares:
        for device in share.devices:
            totals[device] += share.thousandths
    return {device for device, total in totals.items() if total > UNIT}

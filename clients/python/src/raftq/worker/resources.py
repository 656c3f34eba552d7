"""Tracks a worker's named resources: GPUs, amounts and labels.

Each claim offers the resources that are free. The cluster grants only jobs that fit, and chooses their devices.
Amounts are integers in thousandths.
"""

from __future__ import annotations

import math
import re
import threading
from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING, Any, Union

from .gpus import Gpus, resolve

if TYPE_CHECKING:
    from .task import Task

GPU = "gpu"
UNIT = 1000
NAME = re.compile(r"[A-Za-z0-9_./-]+")

#: The amount of each resource, or `True` for a label.
Resources = Mapping[str, Union[float, bool]]


class Offer:
    """The resources that were free when a claim was sent."""

    def __init__(self, labels: list[str], amounts: dict[str, int], devices: dict[str, int]) -> None:
        self._labels = labels
        self._amounts = amounts
        #: The free share of each GPU, by device ID.
        self._devices = devices
        #: The tasks that were using the other resources.
        self.users: list[Task] = []

    @property
    def is_outdated(self) -> bool:
        """Whether more resources have become free."""
        return any(task.ended for task in self.users)

    @property
    def fields(self) -> dict[str, Any]:
        """The fields for a claim or a registration."""
        named: dict[str, Any] = dict.fromkeys(self._labels, True)
        named.update((name, amount / UNIT) for name, amount in self._amounts.items())
        if self._devices:
            named[GPU] = [share / UNIT for share in self._devices.values()]
        identified = {"gpu_ids": list(self._devices)} if self._devices else {}
        return {"named_resources": named, **identified} if named else {}

    def assign(self, granted: Iterable[dict[str, Any]]) -> None:
        """Adds the assigned device IDs to each job of a claim response, as `gpus`."""
        for claimed in granted if self._devices else ():
            if claimed.get("ok", True):
                claimed["gpus"] = claimed["job"].get("gpus") or []

    def subtract(self, claimed: Mapping[str, Any]) -> None:
        """Removes the resources that a claimed job uses."""
        requests = _requests(claimed)
        for name in requests.keys() & self._amounts.keys():
            self._amounts[name] -= requests[name]
        for device in claimed.get("gpus", ()):
            self._devices[device] -= min(requests[GPU], UNIT)


class ResourceLedger:
    """A worker's capacity, and the tasks that use it."""

    def __init__(self, gpus: Gpus = (), resources: Resources | None = None) -> None:
        """Raises `ValueError` for an invalid device list, name or amount."""
        self._devices = resolve(gpus)
        self.gpus = [device.id for device in self._devices]
        resources = resources or {}
        for name, amount in resources.items():
            check_resource(name, amount)
        self._labels = [name for name, amount in resources.items() if amount is True]
        self._amounts = {name: round(amount * UNIT) for name, amount in resources.items() if not isinstance(amount, bool)}
        self._tasks: list[Task] = []
        #: Whether any resource can run out. If so, two concurrent claims would offer the same resources twice.
        self.is_limited = bool(self.gpus or self._amounts)
        #: If `is_limited`, held from an offer until its tasks are tracked.
        self.lock = threading.Lock()

    @property
    def capacity(self) -> Offer:
        return Offer(self._labels, dict(self._amounts), dict.fromkeys(self.gpus, UNIT))

    @property
    def is_busy(self) -> bool:
        """Whether any task is using resources."""
        return any(not task.ended for task in self._tasks)

    def with_gpu_identities(self, registration: Mapping[str, Any]) -> dict[str, Any]:
        """Adds what identifies the devices to a registration, so that they can be paused."""
        if not self._devices:
            return dict(registration)
        uuids = [device.uuid for device in self._devices if device.uuid is not None]
        return {**registration, "gpu_ids": self.gpus, "metadata": {**registration["metadata"], "gpu_hardware": {"uuids": uuids}}}

    def offer(self) -> Offer:
        """Returns the free resources. A task that has lost its lease keeps its resources until its code has stopped."""
        offer = self.capacity
        offer.users = [task for task in self._tasks if not task.ended]
        for task in offer.users:
            offer.subtract(task.claimed)
        return offer

    def track(self, tasks: Iterable[Task]) -> None:
        if self.is_limited:
            self._tasks = [task for task in (*self._tasks, *tasks) if not task.ended and task.resources]


def check_resource(name: str, amount: object) -> None:
    """Raises `ValueError` unless a worker can have this resource."""
    if name == GPU:
        raise ValueError("invalid resource 'gpu': list the device IDs in `gpus` or --gpus instead")
    if not NAME.fullmatch(name):
        raise ValueError(f"invalid resource name {name!r}: expected only the characters A-Z a-z 0-9 - _ . /")
    is_amount = isinstance(amount, (int, float)) and 0 <= amount < math.inf and math.isclose(amount, round(amount, 3))
    if not is_amount:
        raise ValueError(f"invalid amount {amount!r} for {name}: expected a nonnegative number with at most three decimals")


def _requests(claimed: Mapping[str, Any]) -> dict[str, int]:
    return {name: round(amount * UNIT) for name, amount in (claimed["job"].get("resources") or {}).items()}

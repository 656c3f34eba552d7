"""Tracks a worker's named resources: GPUs, amounts and labels.

Each claim offers the resources that are free. The cluster grants only jobs that fit, and this module then assigns devices by
the cluster's rule and in the cluster's order, so that every granted job finds room. Amounts are integers in thousandths.
"""

from __future__ import annotations

import math
import os
import re
import subprocess
import threading
from collections.abc import Iterable, Mapping
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Union

if TYPE_CHECKING:
    from .task import Task

GPU = "gpu"
UNIT = 1000
NAME = re.compile(r"[A-Za-z0-9_./-]+")
#: The variables that select devices for NVIDIA and AMD libraries.
DEVICE_VARIABLES = ("CUDA_VISIBLE_DEVICES", "HIP_VISIBLE_DEVICES", "ROCR_VISIBLE_DEVICES")
DETECTION_TIMEOUT_S = 30

#: Device IDs as a list or a comma-separated string, or `auto`.
Gpus = Union[str, Iterable[Union[int, str]]]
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
        """The fields for a claim or a registration. They are empty without resources, because older nodes reject them."""
        named: dict[str, Any] = dict.fromkeys(self._labels, True)
        named.update((name, amount / UNIT) for name, amount in self._amounts.items())
        if self._devices:
            named[GPU] = [share / UNIT for share in self._devices.values()]
        return {"named_resources": named} if named else {}

    def assign(self, granted: Iterable[dict[str, Any]]) -> None:
        """Adds the assigned device IDs to each job of a claim response, as `gpus`."""
        for claimed in granted if self._devices else ():
            if claimed.get("ok", True):
                claimed["gpus"] = self._select_devices(_requests(claimed).get(GPU, 0))
                self.subtract(claimed)

    def subtract(self, claimed: Mapping[str, Any]) -> None:
        """Removes the resources that a claimed job uses."""
        requests = _requests(claimed)
        for name in requests.keys() & self._amounts.keys():
            self._amounts[name] -= requests[name]
        for device in claimed.get("gpus", ()):
            self._devices[device] -= min(requests[GPU], UNIT)

    def _select_devices(self, amount: int) -> list[str]:
        """Puts a fraction on the fullest device with enough room, which leaves whole devices for the jobs that need them."""
        fitting = [device for device, free in self._devices.items() if free >= min(amount, UNIT)]
        return sorted(fitting, key=self._devices.__getitem__)[: math.ceil(amount / UNIT)]


class ResourceLedger:
    """A worker's capacity, and the tasks that use it."""

    def __init__(self, gpus: Gpus = (), resources: Resources | None = None) -> None:
        """Raises `ValueError` for an invalid device list, name or amount."""
        self.gpus = device_ids(gpus)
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


def device_ids(gpus: Gpus) -> list[str]:
    """Converts a device list to IDs. Raises `ValueError` if the list is invalid."""
    if gpus == "auto":
        return _detect_devices()
    if isinstance(gpus, (int, float)):
        raise ValueError(f'invalid gpus {gpus!r}: expected device IDs such as [0, 1], or "auto"')
    ids = [str(device).strip() for device in (gpus.split(",") if isinstance(gpus, str) else gpus)]
    if len(set(ids)) < len(ids) or not all(NAME.fullmatch(device) and device[0] != "-" for device in ids):
        raise ValueError(f"invalid gpus {gpus!r}: expected distinct device IDs such as 0,1, or auto")
    return ids


def device_environment(gpus: Iterable[str]) -> dict[str, str]:
    """Returns the variables that restrict a process to these devices."""
    listed = ",".join(gpus)
    return {_device_variable(): listed} if listed else dict.fromkeys(DEVICE_VARIABLES, "")


def _device_variable() -> str:
    """Returns the variable that selects this machine's devices. Setting several would apply the indexes twice on AMD."""
    is_amd = os.path.exists("/dev/kfd") and not os.path.exists("/dev/nvidiactl")
    default = "ROCR_VISIBLE_DEVICES" if is_amd else "CUDA_VISIBLE_DEVICES"
    return next((name for name in DEVICE_VARIABLES if name in os.environ), default)


def _detect_devices() -> list[str]:
    """Returns the devices in this process's device list, or else the devices that `nvidia-smi` reports."""
    listed = os.environ.get(_device_variable())
    if listed is None:
        command = ["nvidia-smi", "--query-gpu=index", "--format=csv,noheader"]
        with suppress(OSError, subprocess.SubprocessError):
            found = subprocess.run(command, capture_output=True, text=True, check=True, timeout=DETECTION_TIMEOUT_S)
            listed = ",".join(found.stdout.split())
    # These values mean that no device is visible.
    if listed in (None, "", "-1", "NoDevFiles"):
        raise ValueError("cannot detect any GPU: list the device IDs instead of auto, for example 0,1")
    return device_ids(str(listed).split(","))


def _requests(claimed: Mapping[str, Any]) -> dict[str, int]:
    return {name: round(amount * UNIT) for name, amount in (claimed["job"].get("resources") or {}).items()}

"""Resolves a worker's GPUs, and restricts a process to some of them, as docs/reference/gpu-devices.md specifies."""

from __future__ import annotations

import logging
import os
import re
from collections.abc import Iterable
from dataclasses import dataclass, replace
from itertools import takewhile
from typing import Union

from . import gpu_hardware
from .gpu_hardware import Card, Hardware

log = logging.getLogger("raftq")

CUDA_LIST = "CUDA_VISIBLE_DEVICES"
HIP_LIST = "HIP_VISIBLE_DEVICES"
ROCR_LIST = "ROCR_VISIBLE_DEVICES"
#: The variables that select devices. On AMD, ROCm applies its list first, and the others select among what remains.
DEVICE_VARIABLES = (CUDA_LIST, HIP_LIST, ROCR_LIST)
#: By default, CUDA numbers the fastest device first, while `nvidia-smi` follows the PCI bus.
DEVICE_ORDER = "CUDA_DEVICE_ORDER"
DEVICES_MAX = 256

_DRIVER_ID = re.compile(r"[0-9]+|(GPU|MIG)-[A-Za-z0-9/-]+")
#: Without a driver's list, an application that assigns devices itself can give them any name.
_NAME = re.compile(r"[A-Za-z0-9_./][A-Za-z0-9_./-]*")
_RANGE = re.compile(r"([0-9]+)-([0-9]+)")

#: Device IDs as a list or a comma-separated string, or `auto`.
Gpus = Union[str, Iterable[Union[int, str]]]


@dataclass(frozen=True)
class Device:
    #: Selects the device in a job's list, and names it in the cluster.
    id: str
    #: The complete UUID, if the driver has confirmed it.
    uuid: str | None = None

    @property
    def identity(self) -> str:
        return self.uuid or self.id


def resolve(gpus: Gpus) -> list[Device]:
    """Returns the selected devices. Raises `ValueError` if the selection is invalid, or `auto` finds none."""
    ids = None if gpus == "auto" else _parse_selection(gpus)
    if ids == []:
        return []

    hardware = gpu_hardware.query()
    if hardware.error is not None:
        log.warning("cannot query the GPUs: %s", hardware.error)

    table = _DeviceTable(hardware)
    if ids is not None:
        return table.selected(ids)
    devices = [] if hardware.error is not None else table.visible()
    if not devices:
        raise ValueError("cannot detect any GPU: list the device IDs instead of auto, for example 0,1")
    return devices[:DEVICES_MAX]


def device_ids(gpus: Gpus) -> list[str]:
    """Converts a device list to IDs. Raises `ValueError` if the list is invalid."""
    return [device.id for device in resolve(gpus)]


def device_environment(gpus: Iterable[str]) -> dict[str, str]:
    """Returns the variables that restrict a process to these devices."""
    ids = list(gpus)
    if not ids:
        return dict.fromkeys(DEVICE_VARIABLES, "")

    name = _list_variable()
    variables = {name: ",".join(ids)}
    if name == ROCR_LIST:
        # Ray reads only HIP's list, whose indexes are relative to ROCm's.
        variables[HIP_LIST] = ",".join(map(str, range(len(ids))))
    elif name == HIP_LIST and ROCR_LIST in os.environ:
        variables[ROCR_LIST] = os.environ[ROCR_LIST]
    elif name not in os.environ:
        # An inherited list was written for the order that this process has.
        variables[DEVICE_ORDER] = os.environ.get(DEVICE_ORDER, "PCI_BUS_ID")
    return variables


def restricted_environment(gpus: Iterable[str]) -> dict[str, str]:
    """Returns this process's environment for these devices. Another inherited list would select among them again."""
    lists = (*DEVICE_VARIABLES, "GPU_DEVICE_ORDINAL")
    return {**{name: value for name, value in os.environ.items() if name not in lists}, **device_environment(gpus)}


class _DeviceTable:
    """The cards that the IDs of this process's device list refer to."""

    def __init__(self, hardware: Hardware) -> None:
        self._list = _list_variable()
        self._is_complete = hardware.is_complete
        self._cards = list(hardware.cards)
        if self._list == HIP_LIST and ROCR_LIST in os.environ:
            named = (next((card for card in hardware.cards if _refers_to(id_, card)), None) for id_ in _inherited_ids(ROCR_LIST))
            remaining = filter(None, takewhile(bool, named))
            self._cards = [replace(card, index=index) for index, card in enumerate(remaining)]

    def visible(self) -> list[Device]:
        if self._list in os.environ:
            return self._inherited()
        # CUDA's indexes differ from those of `nvidia-smi` if a card is missing or has MIG instances.
        has_usable_indexes = all(card.index == position and not card.instances for position, card in enumerate(self._cards))
        ids = [str(card.index) if has_usable_indexes or card.uuid is None else card.uuid for card in self._cards]
        return [device for id_, card in zip(ids, self._cards) for device in _devices_of(id_, card)]

    def selected(self, ids: list[str]) -> list[Device]:
        selected: list[Device] = []
        for id_ in ids:
            matches = self._matches(id_)
            if len(matches) > 1:
                raise ValueError(f"cannot use GPU {id_}: it matches several devices; specify more of the UUID")
            if not matches:
                hint = "select auto, or device IDs such as 0-3 instead of a count"
                raise ValueError(f"cannot use GPU {id_}: the driver does not list it; {hint}")

            devices = matches[0]
            self._check_inherited(id_, devices)
            if _identities(devices) & _identities(selected):
                raise ValueError(f"cannot use GPU {id_}: the list already contains that device under another ID")
            selected += devices
        return selected

    def _check_inherited(self, id_: str, devices: list[Device]) -> None:
        """A batch system might have granted only some of the devices."""
        if self._list not in os.environ or id_ in _inherited_ids(self._list):
            return
        if not _identities(devices) <= _identities(self._inherited()):
            inherited = f"{self._list}={os.environ[self._list]}"
            raise ValueError(f"cannot use GPU {id_}: it is not in the inherited list {inherited}; select auto, or unset it")

    def _inherited(self) -> list[Device]:
        devices: dict[str, Device] = {}
        for matches in takewhile(lambda found: len(found) == 1, map(self._matches, _inherited_ids(self._list))):
            for device in matches[0]:
                devices.setdefault(device.identity, device)
        return list(devices.values())

    def _matches(self, id_: str) -> list[list[Device]]:
        """Returns the devices of each card or instance that the ID names. The list is empty if there is certainly none."""
        matches = [_devices_of(id_, card) for card in self._cards if _refers_to(id_, card)]
        matches += [[Device(id_, uuid)] for card in self._cards for uuid in card.instances if uuid.startswith(id_)]
        # Newer drivers accept the old form of MIG IDs, but do not list it.
        may_exist = not self._is_complete or id_.startswith("MIG-GPU-")
        return [[Device(id_)]] if may_exist and not matches else matches


def _list_variable() -> str:
    """Returns the variable in which this process's device IDs are valid."""
    is_amd = gpu_hardware.is_amd()
    lists = (HIP_LIST, ROCR_LIST, CUDA_LIST) if is_amd else DEVICE_VARIABLES
    return next((name for name in lists if name in os.environ), ROCR_LIST if is_amd else CUDA_LIST)


def _inherited_ids(variable: str) -> list[str]:
    """Reads a device list as CUDA does: the first invalid entry, such as `-1` or Slurm's `NoDevFiles`, ends the list."""
    return list(takewhile(_DRIVER_ID.fullmatch, map(str.strip, os.environ[variable].split(","))))


def _parse_selection(gpus: Gpus) -> list[str]:
    if isinstance(gpus, (int, float)):
        raise ValueError(f'invalid gpus {gpus!r}: expected device IDs such as [0, 1], or "auto"')

    ids: list[str] = []
    for entry in gpus.split(",") if isinstance(gpus, str) else gpus:
        text = str(entry).strip()
        bounds = _RANGE.fullmatch(text)
        if bounds is None:
            listed = [text]
        else:
            # One ID beyond the limit is enough to reject a huge range.
            indexes = range(int(bounds[1]), int(bounds[2]) + 1)[: DEVICES_MAX + 1]
            listed = [str(index) for index in indexes]

        if not listed or not _NAME.fullmatch(text) or not set(ids).isdisjoint(listed):
            raise ValueError(f"invalid gpus {gpus!r}: expected distinct device IDs such as 0,1 or 0-3, or auto")
        ids += listed
        if len(ids) > DEVICES_MAX:
            raise ValueError(f"invalid gpus {gpus!r}: expected at most {DEVICES_MAX} devices")
    return ids


def _refers_to(id_: str, card: Card) -> bool:
    return id_ == str(card.index) or (card.uuid is not None and card.uuid.startswith(id_))


def _devices_of(id_: str, card: Card) -> list[Device]:
    """A card with MIG instances expands to those instances."""
    return [Device(uuid, uuid) for uuid in card.instances] or [Device(id_, card.uuid)]


def _identities(devices: list[Device]) -> set[str]:
    return {device.identity for device in devices}

"""Queries the NVIDIA or AMD driver for the GPUs that this process can access."""

from __future__ import annotations

import re
import subprocess
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

#: The root of `/dev` and `/sys`.
ROOT = Path("/")
#: `nvidia-smi` can hang if a device has failed.
DETECTION_TIMEOUT_S = 15

_NVIDIA_LINE = re.compile(r"\s*(?:GPU (?P<index>\d+):|MIG ).*\(UUID: (?P<uuid>.+)\)\s*")


@dataclass(frozen=True)
class Card:
    """One physical GPU."""

    #: The position in PCI bus order for NVIDIA, and in the kernel's order for AMD.
    index: int
    uuid: str | None = None
    #: The UUIDs of the card's MIG instances.
    instances: tuple[str, ...] = ()


@dataclass(frozen=True)
class Hardware:
    cards: tuple[Card, ...] = ()
    #: Whether a device that is not among the cards certainly does not exist.
    is_complete: bool = False
    #: The error that the driver reported.
    error: str | None = None


def is_amd() -> bool:
    return (ROOT / "dev/kfd").exists() and not (ROOT / "dev/nvidiactl").exists()


def query() -> Hardware:
    return _query_amd() if is_amd() else _query_nvidia()


def _query_nvidia() -> Hardware:
    command = ["nvidia-smi", "-L"]
    try:
        process = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, check=False, timeout=DETECTION_TIMEOUT_S)
    except FileNotFoundError:
        # CUDA numbers the accessible devices from 0, whatever their file names are.
        return Hardware(tuple(Card(index) for index, _ in enumerate(_numbered_files(ROOT / "dev", "nvidia"))))
    except (OSError, subprocess.SubprocessError) as error:
        return Hardware(error=f"cannot run nvidia-smi: {error}")

    if process.returncode != 0:
        lines = (process.stdout + b"\n" + process.stderr).decode(errors="replace").splitlines()
        text = " ".join(line.strip() for line in lines if line.strip() and not _NVIDIA_LINE.fullmatch(line))
        return Hardware(error=f"nvidia-smi failed with exit code {process.returncode}: {text}")

    cards: list[Card] = []
    for match in filter(None, map(_NVIDIA_LINE.fullmatch, process.stdout.decode(errors="replace").splitlines())):
        if match["index"] is not None:
            cards.append(Card(int(match["index"]), match["uuid"]))
        elif cards:
            cards[-1] = Card(cards[-1].index, cards[-1].uuid, (*cards[-1].instances, match["uuid"]))
    return Hardware(tuple(cards), is_complete=bool(cards))


def _query_amd() -> Hardware:
    """Skips CPUs, and the GPUs whose properties or render device a container or a cgroup hides, as ROCm does."""
    topology = ROOT / "sys/class/kfd/kfd/topology/nodes"
    uuids: list[str | None] = []
    for node in _numbered_files(topology, ""):
        with suppress(OSError):
            text = (topology / f"{node}/properties").read_text()
            values = {name: int(value) for name, value in re.findall(r"^(\w+) (\d+)\s*$", text, re.MULTILINE)}
            if values.get("simd_count") and (ROOT / f"dev/dri/renderD{values.get('drm_render_minor')}").exists():
                uuids.append(f"GPU-{values['unique_id']:016x}" if values.get("unique_id") else None)

    # The partitions of one card can report the same ID, which then identifies none of them.
    cards = (Card(index, uuid if uuids.count(uuid) == 1 else None) for index, uuid in enumerate(uuids))
    return Hardware(tuple(cards), is_complete=topology.exists())


def _numbered_files(directory: Path, prefix: str) -> list[int]:
    suffixes = (path.name[len(prefix) :] for path in directory.glob(f"{prefix}*"))
    return sorted(int(suffix) for suffix in suffixes if suffix.isdecimal())

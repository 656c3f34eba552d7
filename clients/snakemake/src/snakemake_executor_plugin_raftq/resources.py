"""Translates a rule's threads and resources into raftq's resource requests."""

import math
import re
from collections.abc import Mapping

from raftq.spec import Needs

# Snakemake's standard name, and the names that profiles for Slurm and Kubernetes commonly use.
GPU_RESOURCES = ("gpu", "gpus", "nvidia_gpu")


class ResourceError(ValueError):
    """A rule requests something that raftq can't provide."""


def needs_of(threads: int, resources: Mapping[str, object]) -> Needs:
    """Returns the `needs` of a job spec.

    `disk_mb` is omitted on purpose. Snakemake derives that value from the inputs, which are on the shared file system, while
    raftq would compare the value with the worker's local disk.
    """
    needs: Needs = {"cores": threads}
    if memory_mb := _amount(resources, "mem_mb"):
        needs["ram_mb"] = math.ceil(memory_mb)
    if minutes := _amount(resources, "runtime"):
        needs["time_s"] = math.ceil(minutes * 60)
    return needs


def named_resources_of(resources: Mapping[str, object]) -> dict[str, float]:
    """Returns the `resources` of a job spec. A rule can state the same GPUs under several names, so the largest count applies."""
    counts = [_gpu_count(name, resources[name]) for name in GPU_RESOURCES if resources.get(name)]
    gres = [entry.strip().partition(":") for entry in str(resources.get("gres")).split(",")]
    counts.append(sum(_gpu_count("gres", request or 1) for name, _, request in gres if name == "gpu"))
    return {"gpu": max(counts)} if max(counts) else {}


def _gpu_count(name: str, value: object) -> float:
    """Parses `COUNT`, `MODEL:COUNT`, or in `gres` also `MODEL`. raftq doesn't distinguish models."""
    text = str(value).rpartition(":")[2]
    if name == "gres" and text[:1].isalpha() and text == value:
        return 1
    count = float(text) if re.fullmatch(r"\d*\.?\d+", text) else None
    if count is None or (count > 1 and not count.is_integer()):
        raise ResourceError(f"invalid {name} {value!r}: expected a whole number of GPUs or a fraction of one GPU")
    return count


def _amount(resources: Mapping[str, object], name: str) -> float:
    value = resources.get(name) or 0
    if not isinstance(value, int | float) or value < 0:
        raise ResourceError(f"invalid {name} {value!r}: expected a nonnegative number")
    return value

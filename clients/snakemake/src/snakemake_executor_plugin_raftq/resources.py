"""Translates a rule's threads and resources into raftq's resource requests."""

import math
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
    _reject_gpus(resources)
    needs: Needs = {"cores": threads}
    if memory_mb := _amount(resources, "mem_mb"):
        needs["ram_mb"] = math.ceil(memory_mb)
    if minutes := _amount(resources, "runtime"):
        needs["time_s"] = math.ceil(minutes * 60)
    return needs


def _reject_gpus(resources: Mapping[str, object]) -> None:
    requested = [name for name in GPU_RESOURCES if resources.get(name) not in (None, 0, "0", "")]
    if any(entry.split(":")[0] == "gpu" for entry in str(resources.get("gres")).split(",")):
        requested.append("gres")
    if requested:
        name = requested[0]
        raise ResourceError(
            f"the rule requests GPUs ({name}={resources[name]}), which raftq can't schedule; "
            "remove that resource, and set raftq_queue to a queue that only GPU machines serve"
        )


def _amount(resources: Mapping[str, object], name: str) -> float:
    value = resources.get(name) or 0
    if not isinstance(value, int | float) or value < 0:
        raise ResourceError(f"invalid {name} {value!r}: expected a nonnegative number")
    return value

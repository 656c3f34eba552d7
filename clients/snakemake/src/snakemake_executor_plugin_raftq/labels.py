"""Translates a job's priority, wildcards and log files."""

import json
from typing import Any

from snakemake_interface_executor_plugins.jobs import JobExecutorInterface

# `--prioritize` sets the largest 64-bit integer, which raftq rejects.
PRIORITY_MAX = 1_000_000_000
META_BYTES_MAX = 16 << 10


def priority_of(job: JobExecutorInterface) -> int:
    """Snakemake runs higher values first, and raftq runs lower values first."""
    priority: float = getattr(job, "priority", 0)  # Every job has this attribute, but the interface omits it.
    return -round(max(-PRIORITY_MAX, min(priority, PRIORITY_MAX)))


def meta_of(job: JobExecutorInterface) -> dict[str, Any]:
    """Returns the `meta` of a job spec. The lists of a large group job are shortened, so that raftq accepts the job."""
    targets: Any = job.get_target_spec()  # The interface declares a string, but the value is a list.
    members = [{"rule": target.rulename, "wildcards": dict(target.wildcards_dict)} for target in targets]
    meta: dict[str, Any] = {"jobs": members} if job.is_group() else {"wildcards": members[0]["wildcards"]}
    meta["log"] = [str(path) for path in job.log]
    while len(json.dumps(meta)) > META_BYTES_MAX:
        meta = {name: value[: len(value) // 2] for name, value in meta.items() if isinstance(value, list)} | {"truncated": True}
    return meta

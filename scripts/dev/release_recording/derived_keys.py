"""Submissions whose keys the release derives. tests/cluster/upgrade/derived_keys.rs repeats them with today's CLI."""

from __future__ import annotations

import json
from typing import Any

from .cluster import ENVIRONMENT, Cluster

ONCE = ["--once", "--env-inherit"]
PIPELINE = [
    {"as": "east", "groups": ["sales", "gpu"], "shell": "echo east1"},
    {"as": "sum", "groups": ["sum"], "shell": "echo sum", "depends": [["group:sales", []]]},
]
# The first feature level, the arguments and the standard input of each submission.
SUBMISSIONS = {
    "job": (4, [*ONCE, "--shell", "echo job"], ""),
    "list": (4, [*ONCE, "--group", "list", "--commands", "-"], "echo first\necho second\n"),
    "table": (12, [*ONCE, "--group", "table", "--table", "-", "--shell", "echo row"], "n\n1\n2\n"),
    "keyed job": (15, ["--group", "single", "--key", "job", "--", "true"], ""),
    "keyed table": (14, ["--group", "rows", "--key", "n", "--prune", "--table", "-", "--shell", "echo row"], "n\n1\n"),
    "pipeline": (14, ["--key", "as", "--file", "-"], "".join(json.dumps(line) + "\n" for line in PIPELINE)),
}


def submit(cluster: Cluster) -> dict[str, Any]:
    """Runs the submissions that the release supports. Returns each one with the IDs of its jobs, which have succeeded."""
    submissions = {}
    for name, (first_level, arguments, stdin) in SUBMISSIONS.items():
        if cluster.level() < first_level:
            continue
        jobs = [int(job) for job in cluster.cli("submit", *arguments, stdin=stdin).split()]
        for job in jobs:
            cluster.wait(job, "success")
        submissions[name] = {"arguments": arguments, "stdin": stdin, "environment": ENVIRONMENT, "jobs": jobs}
    return submissions

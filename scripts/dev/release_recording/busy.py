"""Records `busy.tar.gz`: a cluster that is killed in the middle of its work.

Nodes 1 and 2 have the first part of the work in their stores, and the rest only in their logs. Node 3 has all of it in its
store, so its rows and its state hash show what the release made of that log tail.
"""

from __future__ import annotations

import json
import pathlib
from typing import Any

from . import derived_keys, keyed_files, suspended
from .cluster import FORMED, NODES, Cluster, task
from .contention import Contention

HOST = "127.0.0.32"
# The tail begins with a request that changes nothing but contains this name. A test replaces that entry with a feature level.
TAIL_MARKER = "start-of-tail"
# The output is longer than the part that a job's record keeps.
OUTPUT_LINES = 3000
# The first release with output files has this level.
OUTPUT_FILES_LEVEL = 10


def record(program: pathlib.Path, folder: pathlib.Path) -> None:
    cluster = Cluster(program, folder, HOST)
    try:
        cluster.start_at(FORMED)
        answers = run_workload(cluster)
    finally:
        cluster.close()

    for node in NODES:
        tables = b"".join(table.read_bytes() for table in (folder / f"node{node}/state").rglob("*.sst"))
        if b"flushed-command" not in tables or (b"tail-command" in tables) != (node == 3):
            raise SystemExit(f"cannot record the cluster: node {node} has flushed other rows than intended")
    (folder / "answers.json").write_text(json.dumps(answers, sort_keys=True))


def run_workload(cluster: Cluster) -> dict[str, Any]:
    level = cluster.level()
    commands = [run_command(cluster, "flushed-command")]
    submissions = derived_keys.submit(cluster)
    files = keyed_files.submit(cluster) if level >= 16 else None
    workflows = suspended.suspend(cluster)
    contention = Contention(cluster)
    contention.run(4)
    wait_for_retries(cluster)
    cluster.flush(*NODES)

    cluster.put(f"/v1/queues/{TAIL_MARKER}", paused=False)
    commands.append(run_command(cluster, "tail-command"))
    suspended.send_signals(cluster, workflows)
    if level >= 12:
        contention.repair_input()
        contention.change_input()
    elif level < 7:
        contention.bury_input()
    elif level < 11:
        contention.remove_input()
    if level >= 16:
        contention.share_key()
        contention.submit_from_job()
    contention.run(12)
    wait_for_retries(cluster)
    cluster.submit(task(queue="last", name="last"))

    cluster.until("node 3 has applied the tail", lambda: len({applied(cluster, node) for node in NODES}) == 1)
    cluster.flush(3)
    jobs = [job["id"] for job in cluster.get("/v1/jobs?fields=id&limit=1000")["jobs"]]
    return {
        "feature_level": level,
        "jobs": {job: cluster.get(f"/v1/jobs/{job}") for job in jobs},
        "leases": contention.leases(),
        "outputs": dict.fromkeys(commands, OUTPUT_LINES) if level >= OUTPUT_FILES_LEVEL else {},
        "submissions": submissions,
        "keyed_files": files,
    }


def run_command(cluster: Cluster, name: str) -> int:
    (job,) = cluster.submit({"name": name, "shell": f"seq {OUTPUT_LINES}"})
    cluster.wait(job, "success")
    return job


def wait_for_retries(cluster: Cluster) -> None:
    """A delayed job would change its status as soon as the stored cluster starts."""
    cluster.until("no job is delayed", lambda: not cluster.get("/v1/jobs?status=delayed&fields=id")["jobs"])


def applied(cluster: Cluster, node: int) -> int:
    return int(cluster.call("GET", "/v1/cluster", node=node, raftq_consistency="local")["applied"])

"""Records `stored.tar.gz`: a drained cluster that has every kind of row, and its backup."""

from __future__ import annotations

import json
import pathlib
import urllib.request
from typing import Any

from . import basics, levels, rights
from .cluster import FORMED, Cluster

HOST = "127.0.0.31"


def record(program: pathlib.Path, folder: pathlib.Path) -> None:
    cluster = Cluster(program, folder, HOST)
    try:
        cluster.start_at(FORMED)
        basics.settings(cluster)
        basics.schedules(cluster)
        basics.commands(cluster)
        basics.worker(cluster)

        # Node 1 keeps everything in its log, node 3 keeps everything in its snapshot, and node 2 keeps half in each.
        cluster.call("POST", "/v1/cluster/snapshot", {}, node=2)
        basics.waiting(cluster)
        basics.many(cluster)
        basics.of_level_4(cluster)
        basics.of_level_11(cluster)

        level = cluster.level()
        more_paths = levels.of_level_12(cluster) if level >= 12 else []
        more_paths += levels.of_level_13(cluster) if level >= 13 else []
        more_paths += levels.of_level_14(cluster) if level >= 14 else []
        more_paths += levels.of_level_15(cluster) if level >= 15 else []
        if level >= 16:
            more_paths += levels.of_level_16(cluster)
            (folder / "secrets.json").write_text(json.dumps(rights.record(cluster), indent=1, sort_keys=True))

        basics.drain(cluster)
        cluster.call("POST", "/v1/cluster/snapshot", {}, node=3)
        (folder / "answers.json").write_text(json.dumps(answers(cluster, more_paths), indent=1, sort_keys=True))
        urllib.request.urlretrieve(f"http://{cluster.addresses[1]}/v1/cluster/backup", folder / "backup.raftq")
    finally:
        cluster.close()


def answers(cluster: Cluster, more_paths: list[str]) -> dict[str, Any]:
    """Returns the responses to compare. The keys are paths under /v1, except for the few that the upgrade tests know by name."""
    status = cluster.get("/v1/cluster")
    names = ["drain", "policy", "pool", "queues", "schedules", "workers", "schedules/nightly", "schedules/often", "tokens"]
    names.append("jobs?queue=many&status=queued&order=priority&fields=id&limit=1000")
    responses = {name: cluster.get(f"/v1/{name}") for name in [*names, *more_paths]}
    responses["cluster"] = {field: status[field] for field in ("applied", "cluster", "feature_level", "hash")}
    for token in responses["tokens"]["tokens"]:
        # Each node knows only the uses that it has seen since its start.
        token.pop("last_used_at", None)
    responses["limits"] = cluster.get("/v1/limits/db")

    listed = cluster.get("/v1/jobs?archived=true&fields=id&limit=1000")
    if listed["next"]:
        raise SystemExit("cannot record the jobs: they do not fit in one page of results")
    jobs = [cluster.get(f"/v1/jobs/{job['id']}") for job in listed["jobs"]]
    responses["jobs"] = {str(job["id"]): job for job in jobs}
    responses |= {f"log{job['id']}": cluster.get(f"/v1/jobs/{job['id']}/log") for job in jobs if job["log_serial"]}
    return responses

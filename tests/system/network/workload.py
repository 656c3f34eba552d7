"""Shell jobs that record overlaps, ordering violations and their own completion in files, independently of raftq."""

from __future__ import annotations

import random
from pathlib import Path
from typing import Any

from local_cluster import Cluster

Json = dict[str, Any]

TENANTS = ("acme", "globex", "initech")
#: The slots of a worker for each queue. Short jobs have their own workers, because a long command stops prefetching.
QUEUE_SLOTS = {"default": 3, "short": 1}
BURST_SIZE = 30
FAILED_STATUSES = ("buried", "error", "canceled")


class Violation(Exception):
    """A scenario's property does not hold."""


class Workload:
    def __init__(self, cluster: Cluster, generator: random.Random) -> None:
        self._cluster = cluster
        self._generator = generator
        self._directory = cluster.directory / "workload"
        self._job_count = 0
        #: The name of each acknowledged job, by ID.
        self.acknowledged: dict[int, str] = {}
        #: The jobs that were seen in the prefetched phase. This is a sample, because the phase is brief.
        self.prefetched: set[int] = set()
        self._directory.mkdir()
        self._violations.touch()
        for queue in QUEUE_SLOTS:
            cluster.request("PUT", f"/v1/queues/{queue}", {"fair": True})

    def submit_batch(self) -> None:
        """Submits a burst of short jobs, a long job, jobs with limits, and a group with a job that depends on it."""
        group = f"group{self._job_count}"
        members = [self._job(self._sleep(0.2), groups=[group]) for _ in range(2)]
        members_are_done = " && ".join(f"[ -e {member['name']}.done ]" for member in members)
        jobs = [
            *(self._job(":", queue="short") for _ in range(BURST_SIZE)),
            self._job(self._sleep(3)),
            *(self._job(":", limits=["metered:2/s"]) for _ in range(2)),
            *(self._job(f"{lock(8, 'exclusive')}; {self._sleep(0.2)}", limits=["exclusive:1"]) for _ in range(2)),
            *members,
            self._job(
                f"{members_are_done} || echo 'a job started before {group} had finished' >>violations",
                depends=[[f"group:{group}", ["success"]]],
            ),
        ]
        self.acknowledged.update(zip(submit(self._cluster, jobs), (job["name"] for job in jobs), strict=True))

    def poll(self) -> int:
        """Returns the number of unfinished jobs. Raises `Violation` if a job has failed or has recorded a violation."""
        statuses = ",".join(("queued", "delayed", "blocked", "reserved", "running", *FAILED_STATUSES))
        jobs = self._list(f"status={statuses}&fields=id,status,lease_phase,fail_reason,error_line")
        if violations := self._violations.read_text():
            raise Violation(violations.strip())
        if failed := [job for job in jobs if job["status"] in FAILED_STATUSES]:
            raise Violation(f"jobs failed: {failed}")
        self.prefetched.update(job["id"] for job in jobs if job["lease_phase"] == "prefetched")
        return len(jobs)

    def verify(self) -> None:
        """Checks that the cluster has exactly the acknowledged jobs, and that each one succeeded and ran to its end."""
        self.poll()
        actual = {(job["id"], job["name"], job["status"]) for job in self._list("fields=id,name,status")}
        expected = {(job_id, name, "success") for job_id, name in self.acknowledged.items()}
        if actual != expected:
            raise Violation(f"missing jobs: {sorted(expected - actual)}; unexpected jobs: {sorted(actual - expected)}")
        if skipped := [name for name in self.acknowledged.values() if not (self._directory / f"{name}.done").exists()]:
            raise Violation(f"jobs succeeded without running to their end: {skipped}")

    @property
    def _violations(self) -> Path:
        return self._directory / "violations"

    def _job(self, command: str, **fields: object) -> Json:
        self._job_count += 1
        name = f"job{self._job_count}"
        shell = f"{lock(9, name)}; {command}; : >{name}.done"
        return {"name": name, "shell": shell, "cwd": str(self._directory), "tenant": self._generator.choice(TENANTS), **fields}

    def _sleep(self, seconds_max: float) -> str:
        return f"sleep {self._generator.uniform(0, seconds_max):.3f}"

    def _list(self, query: str) -> list[Json]:
        path = f"/v1/jobs?{query}&archived=true&limit=1000"
        page = self._cluster.request("GET", path)
        jobs: list[Json] = page["jobs"]
        while page["next"]:
            page = self._cluster.request("GET", f"{path}&after={page['next']}")
            jobs += page["jobs"]
        return jobs


def lock(descriptor: int, name: str) -> str:
    """Returns shell code that holds a lock until the command and its children have exited, or else records an overlap."""
    return f"exec {descriptor}>{name}.lock; flock -n {descriptor} || echo 'two commands overlapped on {name}.lock' >>violations"


def submit(cluster: Cluster, jobs: list[Json]) -> list[int]:
    """Returns the IDs of the jobs once the cluster has acknowledged them."""
    results = cluster.request("POST", "/v1/jobs", {"jobs": jobs})["results"]
    if errors := [result["error"] for result in results if result.get("error")]:
        raise Violation(f"the cluster rejected jobs: {errors}")
    return [result["id"] for result in results]

"""Workers that compete for jobs. A log entry holds only the claim, so replaying it by other rules grants other leases."""

from __future__ import annotations

import random
from typing import Any

from .cluster import DAY_MS, Cluster, task

QUEUES = ["red", "green"]
CORES = {"small": 2, "medium": 4, "large": 8}
RAM_MB_PER_CORE = 1000
SHORT_BACKOFF = {"base_ms": 1, "cap_ms": 1}

Json = dict[str, Any]


class Contention:
    """Submits more work than fits, under limits, priorities, resources and tenants."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.level = cluster.level()
        self.random = random.Random(1)
        self.submitted = 0
        self.specs: dict[int, Json] = {}
        #: The grants that each worker has not finished.
        self.grants: dict[str, list[Json]] = {worker: [] for worker in CORES}

        cluster.put("/v1/limits/db", max=3)
        if self.level >= 11:
            cluster.put("/v1/queues/red", fair=True)
        for worker, cores in CORES.items():
            entry = {"kind": "task", "host": worker, "slots": 8, "resources": {"cores": cores, "ram_mb": cores * RAM_MB_PER_CORE}}
            if self.level >= 11:
                entry["named_resources"] = {"license": 2}
            else:
                entry |= {"kind": "runner", "metadata": {"queues": QUEUES, "kinds": ["task"]}}
            cluster.put(f"/v1/workers/{worker}", **entry, ttl_ms=DAY_MS)

    def run(self, rounds: int) -> None:
        for _ in range(rounds):
            specs = [self.spec() for _ in range(7)]
            self.specs.update(zip(self.cluster.submit(*specs), specs, strict=True))
            for worker in self.random.sample(list(CORES), len(CORES)):
                self.finish_some(worker)
                self.claim(worker)

    def leases(self) -> dict[int, int]:
        return {grant["job"]: grant["lease"] for grants in self.grants.values() for grant in grants}

    def spec(self) -> Json:
        pick = self.random.choice
        self.submitted += 1
        cores = pick([1, 1, 1, 2, 2, 4, 8])
        spec = task(
            queue=pick(QUEUES),
            name=f"contended-{self.submitted}",
            # Large jobs are urgent, so that the scheduler has to reserve capacity for them.
            priority=pick([0, 0, 1, 2]) + cores // 4 * 3,
            limits=pick([[], [], ["db"], ["api:2"]]),
            needs={"cores": cores, "ram_mb": 500, "time_s": pick([60, 600])},
            needs_override=2,
            retries=1,
            backoff=SHORT_BACKOFF,
            on_failure="error",
        )
        if self.level >= 11:
            spec |= {"tenant": pick(["north", "north", "south", "west"]), **pick([{}, {}, {"resources": {"license": 1}}])}
        return spec

    def claim(self, worker: str) -> None:
        held = self.grants[worker]
        cores = CORES[worker] - sum(grant["cores"] for grant in held)
        claim = {"worker": {"id": worker, "host": worker, "pid": 1}, "queues": QUEUES, "max": 4, "start": True}
        claim |= {"lease_ms": DAY_MS, "free": {"cores": cores, "ram_mb": cores * RAM_MB_PER_CORE}}
        if self.level >= 11:
            claim["named_resources"] = {"license": 2 - sum(grant["licenses"] for grant in held)}

        for grant in self.cluster.call("POST", "/v1/claim", claim)["jobs"]:
            job = grant["job"]["id"]
            spec = self.specs.get(job, {})
            amounts = {"cores": spec.get("needs", {}).get("cores", 0), "licenses": spec.get("resources", {}).get("license", 0)}
            held.append({"job": job, "lease": grant["lease"], **amounts})

    def finish_some(self, worker: str) -> None:
        held = self.grants[worker]
        for grant in [grant for grant in held if self.random.random() < 0.7]:
            held.remove(grant)
            lease = {grant["job"]: grant["lease"]}
            if self.random.random() < 0.15:
                exit_code = self.random.choice([1, 128])
                self.cluster.report(lease, "finish", outcome="failure", fail_reason="exit_nonzero", exit_code=exit_code)
            else:
                self.cluster.report(lease, "finish", outcome="success", result=grant["lease"])

    def bury_input(self) -> None:
        """Buries a failed job. Since level 7, a job that depends on its failure then competes for the workers."""
        alert = task(queue="red", name="alert", priority=9, depends=[[-1, ["error"]]])
        source, _ = self.cluster.submit(task(queue="inputs", name="buried-source", retries=0, on_failure="bury"), alert)
        self.cluster.report(self.cluster.claim(source), "finish", outcome="failure", fail_reason="exit_nonzero", exit_code=1)

    def remove_input(self) -> None:
        """Depends on a job that has deleted itself. Since level 15, that job stays for its reader, so the new job takes an ID."""
        reader = task(queue="readers", name="reader", depends=[[-1, ["success"]]])
        source, _ = self.cluster.submit(task(queue="inputs", name="removed-source"), reader)
        self.cluster.report(self.cluster.claim(source), "finish", outcome="success", remove=True)
        self.cluster.call("POST", "/v1/jobs", {"jobs": [{**reader, "depends": [[source, ["success"]]]}]})

    def repair_input(self) -> None:
        """Reruns a failed job. Since level 14, its dependent follows the rerun, and competes for the workers."""
        dependent = task(queue="red", name="repair-reader", priority=9, depends=[[-1, ["success"]]])
        source, _ = self.cluster.submit(task(queue="inputs", name="repair-source", retries=0, on_failure="bury"), dependent)
        self.cluster.report(self.cluster.claim(source), "finish", outcome="failure", exit_code=1)
        self.cluster.verb(source, "rerun")
        self.cluster.report(self.cluster.claim_from("inputs"), "finish", outcome="success")

    def change_input(self) -> None:
        """Submits a finished job again with another input. Only level 14 creates a new job, which takes an ID."""
        inputs = self.cluster.submit(*(task(queue="inputs", name=f"input-{number}") for number in range(2)))
        self.cluster.report(self.cluster.claim(*inputs), "finish", outcome="success")
        for source in inputs:
            self.cluster.submit(
                task(queue="inputs", name="invoice", unique="invoice", depends=[[source, ["success"]]]), once=True
            )
            self.cluster.report(self.cluster.claim_from("inputs"), "finish", outcome="success")

    def share_key(self) -> None:
        """Submits a call for two tenants. Since level 16, each tenant gets a job, so the second one takes an ID."""
        call = task(queue="inputs", name="tenant-call", unique="0" * 64)
        jobs = [self.cluster.submit({**call, "tenant": tenant})[0] for tenant in ("north", "south")]
        self.cluster.report(self.cluster.claim(*jobs), "finish", outcome="success")

    def submit_from_job(self) -> None:
        """A job submits its own unique key, which takes no ID. A submission in its name after its end takes one."""
        spec = task(queue="inputs", name="sender", unique="sender")
        (sender,) = self.cluster.submit(spec)
        lease = self.cluster.claim(sender)
        self.cluster.call("POST", "/v1/jobs", {"jobs": [spec]}, raftq_parent_job=str(sender))
        self.cluster.report(lease, "finish", outcome="success")

        self.cluster.call("POST", "/v1/jobs", {"jobs": [task(queue="inputs", name="late")] * 2}, raftq_parent_job=str(sender))
        for _ in range(2):
            self.cluster.report(self.cluster.claim_from("inputs"), "finish", outcome="success")

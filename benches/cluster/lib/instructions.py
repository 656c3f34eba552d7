"""Counts the instructions that a single node spends on a workload, with Valgrind's callgrind."""

from __future__ import annotations

import pathlib
import re
import uuid
from contextlib import closing
from dataclasses import dataclass

import local_cluster

from .client import Client, Json, Rejected
from .processes import WAIT_SECONDS, run_process, temporary_directory, wait_until

QUEUE = "load"
# The comparison of rows and RocksDB's flushes run on timers. Their share would depend on how slowly the node runs.
# So would that of the supervisor, which restarts endlessly under Valgrind, and scans the machine's processes each time.
TIMER_FUNCTIONS = ("::hash_range [", "::BGThread(", "::reap_supervisor [")


@dataclass
class Workload:
    name: str
    requests: int
    jobs_per_request: int
    #: Whether the jobs are also claimed and finished.
    completes: bool


def count_instructions(binary: pathlib.Path, workload: Workload, profiles: pathlib.Path) -> int:
    """Returns the instructions per job, and leaves the profile in the directory `profiles`."""
    output = profiles / workload.name
    with temporary_directory() as directory, closing(create_node(binary, directory, output)) as cluster:
        # The supervisor of commands cannot start under Valgrind, so the node serves jobs but never reports that it is ready.
        cluster.spawn(1)
        pid = str(cluster.processes[1].pid)
        client = Client(int(cluster.servers.rpartition(":")[2]))
        wait_until("the node is at its newest feature level", lambda: is_at_newest_level(client), 0.2, local_cluster.TIMEOUT_S)

        run_process(["callgrind_control", "--zero", pid], WAIT_SECONDS)
        run_workload(client, workload)
        run_process(["callgrind_control", "--dump", pid], WAIT_SECONDS)

    return read_profile(output.with_suffix(".1")) // (workload.requests * workload.jobs_per_request)


def create_node(binary: pathlib.Path, directory: pathlib.Path, output: pathlib.Path) -> local_cluster.Cluster:
    host = local_cluster.Host("127.0.0.1", ["valgrind", "--tool=callgrind", "--fair-sched=yes", f"--callgrind-out-file={output}"])
    return local_cluster.Cluster(directory, 1, settings="[pool]\nsize = 0\n", host=host.address, hosts={1: host}, program=binary)


def is_at_newest_level(client: Client) -> bool:
    if not client.serves("/v1/queues"):
        return False
    status = client.call("GET", "/v1/cluster")
    return bool(status["feature_level"] == status["feature_level_known"])


def run_workload(client: Client, workload: Workload) -> None:
    jobs = [{"queue": QUEUE, "body": "x" * 200}] * workload.jobs_per_request
    outcomes: list[Json] = []
    for _ in range(workload.requests):
        client.call_batch("/v1/jobs", {"jobs": jobs}, key=str(uuid.uuid4()))
        if workload.completes:
            outcomes = finish_and_claim(client, outcomes, len(jobs))
    if outcomes:
        client.call_batch("/v1/leases", {"items": outcomes})


def finish_and_claim(client: Client, outcomes: list[Json], count: int) -> list[Json]:
    """Like a worker, reports the outcomes together with the next claim. Returns the outcomes of the claimed jobs."""
    claim = {"worker": {"id": "worker"}, "queues": [QUEUE], "start": True, "max": count}
    if outcomes:
        response = client.call("POST", "/v1/leases", {"items": outcomes, "claim": claim})
    else:
        response = {"results": [], **client.call("POST", "/v1/claim", claim)}

    grants = response["jobs"]
    if len(grants) != count or not all(result["ok"] for result in response["results"]):
        raise Rejected(f"cannot finish and claim {count} jobs: {response}")
    return [{"do": "finish", "job": grant["job"]["id"], "lease": grant["lease"], "outcome": "success"} for grant in grants]


def read_profile(profile: pathlib.Path) -> int:
    report = run_process(["callgrind_annotate", "--inclusive=yes", "--threshold=100", profile], WAIT_SECONDS)
    rows = [(int(count.replace(",", "")), name) for count, name in re.findall(r"^ *([\d,]+) (.*)", report, re.MULTILINE)]

    total = next(count for count, name in rows if "PROGRAM TOTALS" in name)
    timers = (next((count for count, name in rows if function in name), 0) for function in TIMER_FUNCTIONS)
    return total - sum(timers)

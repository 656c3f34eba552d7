"""Applies each fault that a soak adds to the stories once, and checks what it could break.

A slow machine weakens the faults that last a fixed time, but no check depends on time.
"""

from contextlib import closing, contextmanager
from typing import NamedTuple

import pytest
from joined_cluster import JoinedCluster
from local_cluster import ClusterError

from chaos.harness.api import Api
from chaos.harness.heavy_clients import LARGE_JOB, LARGE_QUEUE, LARGE_SUBMISSION, LARGE_TEXT, HeavyClients
from chaos.harness.machines import Machines
from chaos.harness.resources import ALLOCATOR_VARIABLES, MEMORY_VARIABLES, memory_limit
from chaos.harness.terminal import finish
from runner.polling import let_time_pass, until

FAULT_MS = 3000
#: Their results are larger than the memory of a node.
RETRIES = 320
SMALL_JOB = {"kind": "small"}
#: New jobs leave 48 MiB of it free.
DISK_BYTES = 150 << 20
#: More than a leader can start before it compares its clock with the others.
SCHEDULED_RUNS = 4


class Site(NamedTuple):
    cluster: JoinedCluster
    machines: Machines
    api: Api


@contextmanager
def running_site(directory, size):
    machines = Machines(directory)
    with closing(JoinedCluster(directory, size, ALLOCATOR_VARIABLES)) as cluster:
        cluster.node_variables = {node: machines.variables(node) | MEMORY_VARIABLES for node in cluster.addresses}
        cluster.start()
        with closing(Api(cluster, cluster.admin_token_file)) as api:
            yield Site(cluster, machines, api)


@pytest.fixture
def site(tmp_path):
    """A single node cannot leave a fault to the other members."""
    with running_site(tmp_path, size=1) as site:
        yield site


def fill_disk(cluster):
    """Submits large jobs until the node rejects one."""
    with pytest.raises(ClusterError, match="no_space"):
        until("a rejection", lambda: not cluster.request("POST", "/v1/jobs", LARGE_JOB))


def test_concurrent_large_submissions_stay_within_the_memory_limit(site):
    with memory_limit(site.cluster):
        with closing(HeavyClients(site.cluster, 1)) as clients:
            clients.submit_large_jobs()
            let_time_pass(FAULT_MS)
            site.api.submit([SMALL_JOB])

        site.api.call("POST", "/v1/jobs", LARGE_SUBMISSION)


def test_retried_results_during_a_disk_stall_stay_within_the_memory_limit(site):
    (job,) = site.api.submit([SMALL_JOB])
    claim = {"worker": {"id": "worker"}, "queues": ["default"], "max": 1, "start": True, "lease_ms": 3_600_000}
    (grant,) = site.api.call("POST", "/v1/claim", claim)["jobs"]
    report = {"items": [finish(grant, outcome="success", result=LARGE_TEXT)]}

    with memory_limit(site.cluster):
        with site.machines.hung_disk(1), closing(HeavyClients(site.cluster, 1)) as clients:
            clients.repeat_post("/v1/leases", report, clients=40, timeout_ms=500)
            until("the retries", lambda: clients.calls >= RETRIES)

        site.api.call("POST", "/v1/leases", report)

    assert site.api.get(f"/v1/jobs/{job}")["status"] == "success"


def test_slow_clients_stay_within_the_memory_limit_and_let_small_requests_pass(site):
    (job,) = site.api.submit([LARGE_JOB])

    with memory_limit(site.cluster), closing(HeavyClients(site.cluster, 1)) as clients:
        clients.stall_uploads()
        clients.download_slowly(f"/v1/jobs/{job}", clients=24)
        let_time_pass(FAULT_MS)

        site.api.submit([SMALL_JOB])


def test_full_disk_with_a_slow_backup_accepts_jobs_after_a_deletion(site):
    with site.machines.small_disk(1, DISK_BYTES), closing(HeavyClients(site.cluster, 1)) as clients:
        fill_disk(site.cluster)
        clients.download_slowly("/v1/cluster/backup")
        until("the backup to start", clients.is_downloading.is_set)

        for verb in ("cancel", "delete"):
            site.api.call("POST", "/v1/jobs/bulk", {"do": verb, "select": {"queue": LARGE_QUEUE}})

        # A shorter log also makes some room, so an accepted job alone would not show that the deleted jobs are gone.
        until("half of the disk to be free", lambda: site.cluster.metric(1, "raftq_disk_free_bytes") > DISK_BYTES / 2)
        site.api.submit([SMALL_JOB])


def test_leader_with_a_wrong_clock_keeps_running_schedules(tmp_path):
    with running_site(tmp_path, size=3) as site, site.machines.wrong_clock(site.cluster.leader()):
        site.api.call("PUT", "/v1/schedules/tick", {"every_ms": 1000, "overlap": "allow", "spec": SMALL_JOB})

        until("the schedule's runs", lambda: len(site.api.get("/v1/jobs", fields="id")["jobs"]) >= SCHEDULED_RUNS)

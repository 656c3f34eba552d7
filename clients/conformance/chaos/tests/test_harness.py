"""The faults and measurements on which other tests rely have their effect."""

import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, nullcontext
from types import SimpleNamespace

import pytest
from joined_cluster import JoinedCluster

from chaos.harness.machines import Machines
from chaos.harness.network import PeerNetwork
from chaos.harness.resources import ResourceMonitor
from runner.polling import until
from runner.scenario import timing_sensitive

LEAKING_PROGRAM = """
import os, sys
for line in sys.stdin:
    print([os.dup(0) for _ in range(int(line))], flush=True)
"""
GROWING_PROGRAM = """
import sys
blocks = []
for line in sys.stdin:
    blocks.append(b"x" * int(line))
    print(flush=True)
"""
GROWTH_BYTES = 12 << 20


def test_partition_of_leader_elects_another_node(tmp_path):
    with closing(JoinedCluster(tmp_path)) as cluster:
        cluster.set_up()
        with closing(PeerNetwork(cluster)) as network:
            cluster.start()
            network.isolated = cluster.leader()
            others = set(cluster.addresses) - {network.isolated}

            assert until("another leader", lambda: any(map(cluster.is_leader, others)))


def test_hung_disk_of_leader_elects_another_node(tmp_path):
    machines = Machines(tmp_path)
    with closing(JoinedCluster(tmp_path)) as cluster, ThreadPoolExecutor() as pool:
        cluster.node_variables = {node: machines.variables(node) for node in cluster.addresses}
        cluster.start()
        leader = cluster.leader()
        others = set(cluster.addresses) - {leader}

        with machines.hung_disk(leader):
            write = pool.submit(cluster.request, "POST", "/v1/jobs", {"kind": "x"})
            until("another node to lead", lambda: any(map(cluster.is_leader, others)))
            assert write.result()["results"][0]["id"] == 1


@pytest.mark.parametrize(("opened", "leaks"), [((50, 50, 50), 1), ((50, 50, 20), 0)])
def test_monitor_reports_only_steady_growth(opened, leaks):
    with subprocess.Popen(
        [sys.executable, "-c", LEAKING_PROGRAM], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    ) as process:
        monitor = ResourceMonitor(process.pid, {}, lambda: 0)
        for count in opened:
            print(count, file=process.stdin, flush=True)
            process.stdout.readline()
            monitor.sample()

    assert len(monitor.leaks()) == leaks


@pytest.mark.parametrize(("reported_growth", "leaks"), [(0, 1), (GROWTH_BYTES, 0)])
def test_monitor_reports_small_node_whose_store_does_not_explain_its_growth(reported_growth, leaks):
    with subprocess.Popen(
        [sys.executable, "-c", GROWING_PROGRAM], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    ) as process:
        reports = iter([reported_growth, 2 * reported_growth, 3 * reported_growth])
        monitor = ResourceMonitor(process.pid, {}, lambda: next(reports))
        for _ in range(3):
            print(GROWTH_BYTES, file=process.stdin, flush=True)
            process.stdout.readline()
            monitor.sample()

    assert len(monitor.leaks()) == leaks


@pytest.mark.parametrize(("stall_s", "retries"), [(0.05, 0), (0.1, 1), (100, 3)])
def test_failed_scenario_is_retried_only_after_stall(monkeypatch, stall_s, retries):
    meter = nullcontext()
    meter.longest_s = stall_s
    monkeypatch.setattr("runner.scenario.StallMeter", lambda *_, **__: meter)
    scenario = SimpleNamespace(short_ms=1000, retries=[], pids=list)
    scenario.reset = lambda time_scale: setattr(scenario, "short_ms", 1000 * time_scale)

    @timing_sensitive
    def fail(_scenario):
        raise AssertionError("lost the lease")

    with pytest.raises(AssertionError, match="lost the lease"):
        fail(scenario)
    assert len(scenario.retries) == retries

"""A worker has died with a long lease."""

import pytest
from cluster import Cluster, Node
from page import Page
from polling import until


@pytest.fixture
def cluster(cluster_with_dead_worker: Cluster) -> Cluster:
    return cluster_with_dead_worker


def test_evict_dead_worker_from_overview_requeues_its_job(page: Page, cluster: Cluster, node: Node) -> None:
    until("the worker is silent", lambda: "worker evict gpu-1" in node.get("health")["text"], timeout_s=150)
    assert "worker evict gpu-1" in cluster.administer("why", "1")
    assert "gpu-1" in cluster.administer("workers")
    page.open("workers")
    page.see(".worker[aria-label=gpu-1]", "unresponsive for", "Evict worker")

    page.open()
    page.see("li.problem", "Worker gpu-1 is silent")
    page.click("li.problem a", "Show")
    page.see(".panel .callout", "gpu-1 is unresponsive")
    page.audit()
    page.click(".panel button", "Evict worker")
    page.confirm("Evict worker")

    page.see(".panel header .badge", "waiting")
    page.see(".attempts", "Run 1:")
    page.open("workers")
    page.see("main", "0 external workers")

"""Suspended workflows. tests/cluster/upgrade/workflows.rs resumes them, and depends on these names and values."""

from __future__ import annotations

from typing import Any

from .cluster import Cluster, task

INBOXES = ["no-receipts", "receipts", "continued"]


def suspend(cluster: Cluster) -> dict[str, int]:
    """Suspends a workflow in each of several queues. Returns the job IDs by queue."""
    level = cluster.level()
    queues = [*(["approvals"] if level >= 12 else []), *(INBOXES if level >= 13 else []), *(["chain"] if level >= 14 else [])]
    jobs = {queue: cluster.submit(task(queue=queue, name=queue))[0] for queue in queues}

    for queue in queues:
        if queue == "approvals":
            charge = {"name": "charge", "type": "run", "result": 1}
            steps = [{"name": "approval", "type": "signal"}, charge, {"name": "review", "type": "signal"}]
            cluster.report(cluster.claim_from(queue, **cluster.basic_steps()), "suspend", steps=steps)
        elif queue in INBOXES:
            cluster.report(claim(cluster, queue), "suspend", steps=[item_wait(0)])
            # This signal ends the open wait, and the next one is stored.
            send_items(cluster, jobs[queue], 0, 1)
    return jobs


def send_signals(cluster: Cluster, jobs: dict[str, int]) -> None:
    for queue, job in jobs.items():
        if queue == "approvals":
            cluster.verb(job, "signals", name="stored", value="stored")
        elif queue in INBOXES:
            send_items(cluster, job, 2)
        else:
            continue_chain(cluster, job)


def continue_chain(cluster: Cluster, first: int) -> None:
    """Suspends a continuation whose handler has received only the first of two signals that have ended its waits."""
    send_items(cluster, first, 0, 1, 2)
    cluster.report(claim(cluster, "chain"), "finish", outcome="success", continue_as=task(queue="chain", name="next"), receipt={})

    lease = claim(cluster, "chain")
    cluster.report(lease, "record", steps=[item_wait(0), item_wait(1)], receipt={})
    cluster.report(lease, "suspend", resume=True, receipt={"received": 1, "read": ["item 0"]})


def claim(cluster: Cluster, queue: str) -> dict[int, int]:
    return cluster.claim_from(queue, steps=True, step_outcomes=True)


def item_wait(number: int) -> dict[str, Any]:
    return {"name": f"item {number}", "type": "signal", "signal": "item"}


def send_items(cluster: Cluster, job: int, *numbers: int) -> None:
    for number in numbers:
        cluster.verb(job, "signals", name="item", value=number, key=str(number))

"""Workflows in each state of their undos and replays (level 16).

Each has a queue of its own, with the job's name. tests/cluster/upgrade/released.rs continues them, and depends on these names.
"""

from __future__ import annotations

from typing import Any

from .cluster import Cluster, task

APPROVAL = {"name": "approval", "type": "signal"}
DIVERGENCE = {"steps": ["charge"], "message": "charge was not called"}


def record(cluster: Cluster) -> list[str]:
    """Returns the paths under /v1 that show the workflows."""
    jobs = [
        scenario(cluster) for scenario in (pending, half_undone, failed, undone, skipped, diverged, accepted, woken, restarted)
    ]

    deleted, lease = start(cluster, "undo-deleted")
    suspend(cluster, lease, APPROVAL)
    cluster.expect_conflict("DELETE", f"/v1/jobs/{deleted}")
    cluster.call("DELETE", f"/v1/jobs/{deleted}", {"force": True})
    return [f"jobs/{job}/{view}" for job in jobs for view in ("steps", "steps/summary")]


def resume(cluster: Cluster, job: int) -> dict[int, int]:
    return cluster.claim(job, step_outcomes=True, undo=True)


def start(cluster: Cluster, name: str, **fields: Any) -> tuple[int, dict[int, int]]:
    """Starts a workflow, and runs the steps `reserve` and `charge`, which have undos."""
    (job,) = cluster.submit(task(queue=name, name=name, retries=0, **fields))
    lease = resume(cluster, job)
    for step in ("reserve", "charge"):
        cluster.report(lease, "record", running=[{"name": step}], undos=[step], receipt={})
        cluster.report(lease, "record", steps=[{"name": step, "type": "run", "result": step}], running=[], receipt={})
    return job, lease


def suspend(cluster: Cluster, lease: dict[int, int], *steps: dict[str, Any], **more: Any) -> None:
    ((job, number),) = lease.items()
    version = cluster.get(f"/v1/jobs/{job}/replay?lease={number}")["version"]
    cluster.report(lease, "suspend", since=version, steps=steps, receipt={}, **more)


def undo(cluster: Cluster, lease: dict[int, int], *steps: str) -> None:
    for step in steps:
        cluster.report(lease, "record", steps=[{"name": f"undo({step})", "type": "run"}], receipt={})


def pending(cluster: Cluster) -> int:
    """An entity that waits for a signal and for a child with an undo, behind the marker of a code change."""
    job, lease = start(cluster, "undo-pending", unique="undo-pending")
    cluster.report(lease, "record", steps=[{"name": "changed(packing)", "type": "run"}], receipt={})
    pack = {"name": "pack", "type": "children", "jobs": [task(queue="undo-children", name="undo-child")], "digest": "one box"}
    suspend(cluster, lease, pack, APPROVAL, undos=["pack"])
    cluster.expect_conflict("POST", f"/v1/jobs/{job}/signals", {"name": "charge", "step": "charge"})
    cluster.expect_conflict("POST", f"/v1/jobs/{job}/retry", {"accept_code": True})
    return job


def half_undone(cluster: Cluster) -> int:
    """A canceled workflow that has run one of its two undos."""
    job, lease = start(cluster, "undo-half")
    suspend(cluster, lease, APPROVAL)
    cluster.verb(job, "cancel")
    lease = resume(cluster, job)
    undo(cluster, lease, "charge")
    cluster.report(lease, "release", cause="interrupted")
    return job


def fail_step(cluster: Cluster, name: str) -> int:
    job, lease = start(cluster, name)
    cluster.report(lease, "record", steps=[{"name": "ship", "type": "run", "error": "no courier"}], receipt={})
    failure = {"fail_reason": "exception", "summary": "no courier", "raised_by_handler": True, "retryable": False}
    cluster.report(lease, "finish", outcome="failure", **failure, step_failed=True, failed_steps=["ship"], receipt={})
    return job


def failed(cluster: Cluster) -> int:
    """A workflow whose undos are due, because it has passed on a step's error."""
    return fail_step(cluster, "undo-failed")


def undone(cluster: Cluster) -> int:
    """A workflow that has failed after its undos."""
    job = fail_step(cluster, "undo-done")
    lease = resume(cluster, job)
    undo(cluster, lease, "charge", "reserve")
    cluster.report(lease, "finish", outcome="success", receipt={})
    cluster.expect_conflict("POST", f"/v1/jobs/{job}/retry", {})
    return job


def skipped(cluster: Cluster) -> int:
    """A running workflow whose forced cancellation waits for the worker."""
    job, _ = start(cluster, "undo-skipped", grace_s=86_400)
    cluster.verb(job, "cancel", kill=True, force=True)
    return job


def diverge(cluster: Cluster, name: str) -> int:
    job, lease = start(cluster, name)
    suspend(cluster, lease, APPROVAL)
    cluster.verb(job, "signals", name="approval", step="approval", value=True)
    suspend(cluster, resume(cluster, job), diverged=DIVERGENCE)
    # A delayed job would change its status as soon as the stored cluster starts.
    cluster.wait(job, "queued")
    return job


def diverged(cluster: Cluster) -> int:
    return diverge(cluster, "undo-diverged")


def accepted(cluster: Cluster) -> int:
    """A diverged workflow whose new code was accepted during its current run."""
    job = diverge(cluster, "undo-accepted")
    resume(cluster, job)
    cluster.verb(job, "retry", accept_code=True)
    return job


def woken(cluster: Cluster) -> int:
    """A workflow that a signal without a wait has woken. The next signal stays in the mailbox, although it has a wait."""
    job, lease = start(cluster, "undo-woken")
    suspend(cluster, lease, APPROVAL)
    for name in ("coupon", "approval"):
        cluster.verb(job, "signals", name=name, value=name)
    return job


def restarted(cluster: Cluster) -> int:
    """A failed workflow that an edit has restarted from its last step."""
    job, lease = start(cluster, "undo-restarted")
    cluster.report(lease, "record", steps=[{"name": "ship", "type": "run"}], receipt={})
    cluster.report(
        lease, "finish", outcome="failure", fail_reason="exception", raised_by_handler=True, retryable=False, receipt={}
    )
    cluster.call("PATCH", f"/v1/jobs/{job}", {"body": "another day", "from_step": "ship"})
    return job

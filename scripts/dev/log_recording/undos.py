"""The scenarios for undos, divergences and signals without a wait (level 16)."""

from __future__ import annotations

from .node import DAY_MS, Json, Node, task
from .step_outcomes import suspend
from .workflows import children, step

DIVERGENCE = {"steps": ["charge"], "message": "charge was not called"}


def resume(node: Node, job: int) -> list[Json]:
    return node.claim(ids=[job], step_outcomes=True, undo=True)


def charge(node: Node, lease: list[Json]) -> None:
    """Runs two steps that have undos."""
    for name in ("reserve", "charge"):
        node.report(lease, "record", running=[{"name": name}], undos=[name], receipt={})
        node.report(lease, "record", steps=[step(name, "run", result=name)], running=[], receipt={})


def start(node: Node, **fields: object) -> tuple[int, list[Json]]:
    (job,) = node.submit(task("sagas", retries=0, **fields))
    lease = resume(node, job)
    charge(node, lease)
    return job, lease


def undo(node: Node, job: int, *names: str) -> None:
    """Tries to finish before each undo, which is rejected."""
    lease = resume(node, job)
    for name in names:
        node.succeed(lease, receipt={})
        node.report(lease, "record", steps=[step(f"undo({name})", "run")], receipt={})
    node.succeed(lease, receipt={})


def fail_handler(node: Node, lease: list[Json], **details: object) -> None:
    node.fail(lease, "exception", raised_by_handler=True, retryable=False, receipt={}, **details)


def canceled_with_children(node: Node) -> None:
    """Cancels a parent whose children have undos. One child has succeeded, and the other one waits."""
    job, lease = start(node)
    suspend(node, lease, children("trip", task("legs"), task("legs")) | {"digest": "two legs"}, undos=["trip"], receipt={})
    legs = node.claim(queues=["legs"], step_outcomes=True, undo=True)
    charge(node, legs)
    node.succeed(legs[:1], result=1, receipt={})
    suspend(node, legs[1:], step("approval", "signal"), receipt={})

    node.call("DELETE", f"/v1/jobs/{job}")
    node.act(job, "cancel")
    # The parent waits for its child's undos, which a worker without undos must not receive.
    resume(node, job)
    node.claim(queues=["legs"], steps=True, step_outcomes=True)
    undo(node, legs[1]["job"], "charge", "reserve")
    undo(node, job, "trip", "charge", "reserve")
    node.act(legs[0]["job"], "retry")


def failed_steps(node: Node) -> None:
    """Passes on a step's error. The first undo run fails, and only a retry from the first step can follow the undos."""
    job, lease = start(node)
    node.report(lease, "record", steps=[step("ship", "run", error="no courier")], receipt={})
    fail_handler(node, lease, step_failed=True, failed_steps=["ship"])
    fail_handler(node, resume(node, job))
    node.act(job, "retry")
    undo(node, job, "charge", "reserve")

    for options in ({}, {"from_step": "charge"}, {"from_step": "reserve"}):
        node.act(job, "retry", **options)
    node.succeed(resume(node, job), receipt={})


def kept_undos(node: Node) -> None:
    """A handler's own error keeps the job live, until an edit restarts it or force discards the undos."""
    jobs = []
    for _ in range(3):
        job, lease = start(node, on_failure="error")
        node.report(lease, "record", steps=[step("ship", "run")], receipt={})
        fail_handler(node, lease)
        jobs.append(job)

    node.edit(jobs[0], args=[2])
    node.edit(jobs[0], args=[2], from_step="ship")
    node.succeed(resume(node, jobs[0]), receipt={})
    node.act(jobs[1], "cancel", force=True)
    node.call("DELETE", f"/v1/jobs/{jobs[2]}", {"force": True})

    job, lease = start(node)
    node.act(job, "cancel", kill=True, force=True)
    node.report(lease, "release", cause="interrupted")


def dropped_undos(node: Node) -> None:
    """Continues, and moves on to the next op, with undos of successful, failed and abandoned steps."""
    job, lease = start(node)
    losers = [step("pay", "run", error="declined"), step("quote", "run", abandoned=True)]
    node.report(lease, "record", running=[{"name": "pay"}, {"name": "quote"}], undos=["pay", "quote"], receipt={})
    node.report(lease, "record", steps=losers, running=[], receipt={})
    node.succeed(lease, continue_as=task("sagas"), receipt={})
    node.act(job, "cancel")

    job, lease = start(node, ops=[{"kind": "task"}] * 2)
    node.succeed(lease, receipt={})
    node.act(job, "cancel")


def divergences(node: Node) -> None:
    for is_running in (False, True):
        job, lease = start(node)
        node.report(lease, "record", steps=[step("changed(payment)", "run")], receipt={})
        node.act(job, "retry", accept_code=True)
        suspend(node, lease, diverged=DIVERGENCE, receipt={})
        if is_running:
            node.restart(node.level, DAY_MS // 24)
            node.wait_for_tick()
            lease = resume(node, job)

        node.act(job, "retry", accept_code=True)
        suspend(node, lease, diverged=DIVERGENCE, receipt={})
        node.succeed(resume(node, job), receipt={})


def entities(node: Node) -> None:
    """Wakes an entity with a signal that has no wait, and tries to take the entity's key."""
    job, lease = start(node, unique="entity")
    suspend(node, lease, step("approval", "signal"), receipt={})
    for name in ("coupon", "coupon", "approval"):
        node.signal(job, name, value=name)
    lease = resume(node, job)
    node.report(lease, "record", steps=[step("coupon", "signal"), step("review", "signal")], receipt={})
    for name in ("charge", "review"):
        node.signal(job, "review", step=name)

    fail_handler(node, lease)
    for policy in ("replace", "add_if_failed", "retry_failed"):
        node.submit(task("sagas", unique="entity", on_conflict=policy, retries=0))
    node.succeed(resume(node, job), receipt={"received": 6, "read": ["approval", "coupon", "review"]})


SCENARIOS = [divergences, canceled_with_children, failed_steps, kept_undos, dropped_undos, entities]

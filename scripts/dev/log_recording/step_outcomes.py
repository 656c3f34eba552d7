"""The scenarios for step outcomes, final runs, compensation and streams (level 13)."""

from __future__ import annotations

from .node import DAY_MS, SHORT_BACKOFF, Json, Node, task
from .workflows import children, step


def start(node: Node, **fields: object) -> tuple[int, list[Json]]:
    """Submits and claims a workflow. Returns its ID and its lease."""
    (job,) = node.submit(task("flow", **fields))
    return job, resume(node, job)


def resume(node: Node, job: int) -> list[Json]:
    return node.claim(ids=[job], steps=True, step_outcomes=True)


def suspend(node: Node, leases: list[Json], *steps: Json, **details: object) -> None:
    """Suspends each run with its current history, because an older version would requeue the job immediately."""
    for lease in leases:
        version = node.get(f"/v1/jobs/{lease['job']}/replay?lease={lease['lease']}").get("version")
        node.report([lease], "suspend", steps=steps, **({"since": version} if version else {}), **details)


def races(node: Node) -> None:
    job, lease = start(node)
    for name in ("second", "first", "second", "unread"):
        node.signal(job, name, value=name)
    waits = [step("first", "signal"), step("second", "signal"), step("deadline", "sleep", ms=DAY_MS)]
    node.report(lease, "record", steps=[*waits, children("parts", task("part"), task("part"))], running=[{"name": "slow"}])
    running_child = node.claim(queues=["part"], max=1)

    losers = [step("second", "signal"), step("deadline", "sleep"), step("parts", "children", children=2), step("slow", "run")]
    node.report(lease, "record", steps=[{**loser, "abandoned": True} for loser in losers], running=[], reached=5)
    node.report(running_child, "release", cause="interrupted")
    suspend(node, lease, step("again", "signal", signal="second"), resume=True)

    # A worker without step outcomes must not receive the job.
    node.claim(ids=[job], steps=True)
    node.succeed(resume(node, job))


def final_runs(node: Node) -> None:
    for reason, raised_by_handler in [("time", False), ("exception", False), ("exception", True)]:
        job, lease = start(node, retries=0, backoff=SHORT_BACKOFF, on_failure="error")
        node.report(lease, "record", steps=[step("charge", "run", result=1)], running=[{"name": "ship", "retries": 1}], reached=1)
        for _ in range(2):
            node.fail(lease, reason, summary="no courier", raised_by_handler=raised_by_handler)
            node.wait_for_tick()
            lease = resume(node, job)

        failure = step("ship", "run", error="no courier", error_type="LookupError", reason=reason, data={"code": 5})
        node.report(lease, "record", steps=[failure, step("refund", "run")], running=[], reached=3)
        node.fail(lease, "exception", retryable=False, raised_by_handler=True)

        for name in ("unknown", "ship", "charge"):
            node.act(job, "retry", from_step=name)
        node.succeed(resume(node, job))


def compensations(node: Node) -> None:
    """Cancels a workflow that compensates, in each state and in each way."""
    for state in ("running", "returning", "suspended", "held"):
        for options in ({}, {"kill": True}, {"force": True}):
            job, lease = start(node)
            steps = [step("charge", "run"), children("pack", task("part")), step("approval", "signal")]
            node.report(lease, "record", steps=steps, compensate_on_cancel=True)
            if state in ("suspended", "held"):
                suspend(node, lease)
            if state == "held":
                node.act(job, "bury")

            node.act(job, "cancel", **options)
            if state == "running":
                node.report(lease, "release", cause="interrupted")
            elif state == "returning":
                node.succeed(lease)

            lease = resume(node, job)
            node.report(lease, "record", steps=[step("approval", "signal", error="canceled", reason="canceled")])
            node.act(job, "cancel", **options)
            node.report(lease, "record", steps=[step("refund", "run")])
            node.succeed(lease)


def shared_children(node: Node) -> None:
    shared = children("part", task("part", unique="common part", retries=0, on_failure="bury"))
    parents = []
    for _ in range(3):
        job, lease = start(node)
        suspend(node, lease, shared)
        parents.append(job)

    node.act(parents.pop(0), "cancel")
    child = node.claim(queues=["part"])
    node.fail(child, "exception", summary="out of stock")
    for job in parents:
        node.fail(resume(node, job), "exception", retryable=False, failed_steps=["part"])

    node.bulk("retry", {"queue": "part", "status": "buried"})
    # A result of this size is stored once for all steps.
    node.succeed(node.claim(queues=["part"]), result="x" * 2000)
    for job in parents:
        node.act(job, "retry")
        suspend(node, resume(node, job), shared)
    node.finish_all("part", "flow")


def entities_and_streams(node: Node) -> None:
    message = {"unique": "chat", "name": "message"}
    node.call("POST", "/v1/signals", message)
    for key in "aabc":
        job = node.call("POST", "/v1/signals", {**message, "key": key, "value": key, "job": task("flow")})["id"]

    for turn in ("turn 1", "turn 2"):
        lease = resume(node, job)
        node.report(lease, "record", steps=[step(turn, "signal", signal="message")])
        node.report(lease, "touch", log=[{"value": turn, "step": turn}, {"text": "line"}, {"value": None}], log_seq=1)
        node.report(lease, "release", cause="interrupted")

    # The job finishes with an unread signal.
    node.succeed(resume(node, job))
    node.call("POST", "/v1/signals", {**message, "job": task("flow")})
    node.finish_all("flow")


SCENARIOS = [races, final_runs, compensations, shared_children, entities_and_streams]

"""The scenarios for compensating waits, the places of emitted values and retained children (level 15)."""

from __future__ import annotations

from .node import DAY_MS, Node, task
from .receipts import claim_flows
from .step_outcomes import resume, start, suspend
from .workflows import children, step


def compensating_waits(node: Node) -> None:
    """Cancels a workflow that has a running child and waits for another child, which undoes its work."""
    for kill in (False, True):
        job, lease = start(node, retries=0, on_failure="error")
        steps = [children("pack", task("part")), children("refund", task("refunds")), step("nap", "sleep", ms=DAY_MS)]
        node.report(lease, "record", steps=steps, compensate_on_cancel=True, receipt={"compensations": ["refund"]})
        child = node.claim(queues=["part"])
        suspend(node, lease, receipt={})

        node.act(job, "cancel", kill=kill)
        early = resume(node, job)
        node.succeed(child)
        node.finish_all("refunds")
        node.succeed(early or resume(node, job), receipt={"canceled": True})


def placed_values(node: Node) -> None:
    """Emits the same values in two runs, and one more in the second run."""
    job, lease = start(node)
    for count in (2, 3):
        values = [{"value": number, "place": {"after": 0, "number": number}} for number in range(count)]
        node.report(lease, "touch", log=values, log_seq=1)
        suspend(node, lease, resume=True, receipt={})
        lease = resume(node, job)
    node.succeed(lease, receipt={})


def continuations_that_remove_themselves(node: Node) -> None:
    job, lease = start(node, name="removed-chain")
    node.succeed(lease, continue_as=task("flow"), remove=True, receipt={})
    node.succeed(claim_flows(node), continue_as=task("flow"), remove=True, receipt={})
    node.signal(job, "item")
    node.succeed(claim_flows(node), remove=True, receipt={})
    node.signal(job, "item")
    node.finish_all("flow")


def retained_children(node: Node) -> None:
    """Retries a failed workflow after the retention of its failed child, which has steps of its own, has passed."""
    node.put("/v1/queues/short-lived", delete_after_ms=60_000)
    job, lease = start(node, retries=0)
    suspend(node, lease, children("stage", task("short-lived", retries=0, on_failure="error")), receipt={})
    child = node.claim(queues=["short-lived"], steps=True, step_outcomes=True)
    node.report(child, "record", steps=[step("download", "run")], receipt={})
    node.fail(child, retryable=False)
    node.fail(resume(node, job), "exception", raised_by_handler=True, retryable=False, receipt={"received": 1})

    node.restart(node.level, 120_000)
    node.pass_time(1500)
    node.act(job, "retry")
    node.succeed(node.claim(queues=["short-lived"], steps=True, step_outcomes=True), receipt={})
    node.succeed(resume(node, job), receipt={})


SCENARIOS = [retained_children, compensating_waits, placed_values, continuations_that_remove_themselves]

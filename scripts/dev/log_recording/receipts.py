"""The scenarios for receipts, mailboxes, continuations and cancellations between steps (level 14)."""

from __future__ import annotations

from .batches import submit_callbacks
from .node import DAY_MS, SHORT_BACKOFF, Json, Node, after, task
from .step_outcomes import resume, start, suspend
from .workflows import children, step


def claim_flows(node: Node) -> list[Json]:
    return node.claim(queues=["flow"], steps=True, step_outcomes=True)


def mailboxes(node: Node) -> None:
    message = {"unique": "inbox", "name": "message", "job": task("flow")}
    for key in "aabcd":
        job = node.call("POST", "/v1/signals", {**message, "key": key, "value": key})["id"]
    first, second, renamed = (step(name, "signal", signal="message") for name in ("first", "second", "renamed"))

    lease = resume(node, job)
    node.report(lease, "record", steps=[first, second], receipt={})
    node.report(lease, "touch", log=[{"value": "reply"}], log_seq=1)
    receipt = {"received": 1, "read": ["first"], "held": ["second"], "emitted": 1, "resume_after_ms": 1}
    suspend(node, lease, step("close", "signal"), receipt=receipt)
    node.wait_for_tick()

    lease = resume(node, job)
    node.report(lease, "record", steps=[renamed], receipt={"received": 1, "withdrawn": ["second"]})
    node.succeed(lease, receipt={"read": ["renamed"]}, remove=True)

    # A successor has taken over the unread signals and the keys.
    node.signal(job, "message", key="d")
    lease = claim_flows(node)
    node.report(lease, "record", steps=[first, second], receipt={})
    node.succeed(lease, receipt={"received": 2, "read": ["first", "second"]})


def continuations(node: Node) -> None:
    """Applies each action to the first ID of a workflow that has continued twice."""
    for action in ("none", "cancel", "bury", "retry", "rerun", "archive", "delete", "edit", "resubmit"):
        name = f"chain-{action}"
        options: Json = {"unique": name, "groups": [name], "priority": 3, "tenant": "north", "retries": 5, "timeout_s": 900}
        job, lease = start(node, **options, name=name, meta={"owner": 1}, limits=["chains:9"])
        node.submit(task("callback", depends=after(job, "success")), task("callback", depends=after(f"group:{name}", "success")))
        node.signal(job, "item", key="first")
        node.report(lease, "record", steps=[children("open", task("part")), step("item", "signal")], receipt={})
        node.succeed(lease, continue_as=task("flow", body="second"), receipt={})
        node.succeed(claim_flows(node), continue_as=task("flow", kind="other", retries=0), receipt={})

        if action == "retry":
            node.fail(claim_flows(node), retryable=False)
        if action == "delete":
            node.call("DELETE", f"/v1/jobs/{job}")
        elif action == "edit":
            node.edit(job, priority=1)
        elif action == "resubmit":
            node.submit(task("flow", **options), once=True)
        elif action != "none":
            node.act(job, action)

        node.signal(job, "item", key="second")
        node.submit(task("callback", depends=after(job, "success")))
        node.succeed(claim_flows(node), result=action, receipt={})
        node.act(job, "rerun")
        node.finish_all("flow", "part", "callback")


def children_that_continue_or_fail(node: Node) -> None:
    job, lease = start(node, groups=["family"])
    suspend(node, lease, children("continues", task("flow")), children("fails", task("part", retries=0)), receipt={})
    submit_callbacks(node, "family")
    node.succeed(claim_flows(node), continue_as=task("flow"), receipt={})
    node.succeed(claim_flows(node), result="last")
    node.fail(node.claim(queues=["part"]))

    node.succeed(resume(node, job), receipt={"received": 2})
    node.bulk("retry", {"queue": "part"})
    node.finish_all("part", "callback")


def step_backoffs(node: Node) -> None:
    job, lease = start(node, retries=3, backoff=SHORT_BACKOFF)
    node.report(lease, "record", steps=[step("close", "signal")], running=[{"name": "ship", "retries": 2}], receipt={})
    receipt = {"retrying": ["ship"], "resume": True}
    node.fail(lease, "exception", raised_by_handler=True, delay_ms=DAY_MS, receipt=receipt)

    lease = resume(node, job)
    suspend(node, lease, receipt={"backoff": ["ship"]})
    node.report(lease, "suspend", steps=[], resume=True)
    node.succeed(resume(node, job), receipt={})


def cancellations_between_steps(node: Node) -> None:
    """Cancels a running workflow without `kill`, and ends its run in each way."""
    for compensates in (False, True):
        for ending in ("unaware", "aware", "continued", "raised", "crashed", "lost", "buried", "killed"):
            job, lease = start(node, retries=0, on_failure="error")
            steps = [step("debit", "run"), children("pack", task("part"))]
            node.report(lease, "record", steps=steps, compensate_on_cancel=compensates, receipt={})
            child = node.claim(queues=["part"])

            node.act(job, "cancel")
            end_canceled_run(node, job, lease, ending)
            node.succeed(resume(node, job), receipt={"canceled": True})
            node.succeed(child)


def end_canceled_run(node: Node, job: int, lease: list[Json], ending: str) -> None:
    if ending in ("unaware", "aware"):
        node.succeed(lease, receipt={"canceled": ending == "aware"})
    elif ending == "continued":
        node.succeed(lease, continue_as=task("part"), receipt={})
    elif ending == "raised":
        node.fail(lease, "exception", retryable=False, raised_by_handler=True, receipt={"canceled": True})
    elif ending in ("crashed", "lost"):
        node.fail(lease, "signal" if ending == "crashed" else "lost_contact")
    elif ending == "buried":
        node.report(lease, "bury")
    else:
        node.report(lease, "record", steps=[], running=[{"name": "refund"}], receipt={"canceled": True, "compensating": True})
        node.act(job, "cancel", kill=True)
        node.succeed(lease, receipt={"canceled": True})


SCENARIOS = [mailboxes, continuations, children_that_continue_or_fail, step_backoffs, cancellations_between_steps]

"""The scenarios for what a queue hands out: start deadlines, function routing, pauses and postponed holds (level 14)."""

from __future__ import annotations

from .node import DAY_MS, Node, after, task


def start_deadlines(node: Node) -> None:
    expired, edited, started, two_ops, _ = node.submit(
        task("urgent", expire_ms=1),
        task("urgent", expire_ms=DAY_MS, on_failure="error"),
        task("urgent", expire_ms=DAY_MS),
        task("urgent", ops=[{"kind": "task"}] * 2, later_expire_ms=[1]),
        task("urgent", expire_ms=1, depends=after(-1, "success")),
    )
    node.succeed(node.claim(ids=[started, two_ops]))
    node.edit(edited, expire_ms=1)
    node.wait_for_tick()

    node.edit(expired, expire_ms=None)
    node.act(expired, "retry")
    node.finish_all("urgent")


def function_routing(node: Node) -> None:
    node.put("/v1/workers/generic", kind="task", host="generic", slots=1, queues=["calls"], kinds=["python"], ttl_ms=DAY_MS)
    node.submit(*(task("calls", kind=kind) for kind in ("python:send", "python:resize", "python", "task")))
    for kinds in (["python", "python:send"], ["python"], ["task"]):
        node.succeed(node.claim("generic", queues=["calls"], kinds=kinds))


def queue_settings(node: Node) -> None:
    admin, operator = (node.create_token(f"queue-{role}", "--role", role) for role in ("admin", "operate"))
    node.token = admin
    node.put("/v1/auth", mode="require", same_user=True)

    for token in (operator, admin):
        node.token = token
        node.put("/v1/applications/billing", queues={"invoices": {"fair": True, "failed_jobs_max": 3}})
        for settings in ({"paused": True}, {"paused": False}, {"fair": False}):
            node.put("/v1/queues/invoices", **settings)

    node.put("/v1/auth", mode="off")
    node.token = None


def postponed_holds(node: Node) -> None:
    """Halts more members than one entry can hold, and claims in the same request."""
    for _ in range(8):
        node.submit(*[task("halted", groups=["halted"], max_fails=1, retries=0)] * 1000)
    (lease,) = node.claim(queues=["halted"], max=1)

    failure = {**lease, "do": "finish", "outcome": "failure", "exit_code": 1}
    claim = {"worker": {"id": "large"}, "queues": ["halted"], "max": 5}
    node.call("POST", "/v1/leases", {"items": [failure], "claim": claim})
    node.wait_for_tick()


SCENARIOS = [start_deadlines, function_routing, queue_settings]

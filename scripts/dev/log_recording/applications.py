"""The scenarios for deploys, queue retention, declared batches and the entry budget (level 13)."""

from __future__ import annotations

from .batches import expose_outcome, member, submit_callbacks
from .node import DAY_MS, Node, after, task
from .workflows import children


def deploys(node: Node) -> None:
    schedule = {"every_ms": 500 * DAY_MS, "spec": task("shop")}
    node.put("/v1/applications/shop", schedules={"report": schedule, "cleanup": schedule}, limits={"mail": [2, "5/s"], "sms": 1})
    node.put("/v1/applications/other", schedules={"report": schedule}, limits={"mail": 1})
    node.put("/v1/applications/shop", schedules={"report": schedule}, limits={"mail": 3}, prune=True)
    for name in ("report", "cleanup"):
        node.put(f"/v1/schedules/{name}", **schedule, unless_deployed=True)

    node.put("/v1/workers/shop", kind="task", host="shop", slots=1, queues=["shop"], kinds=["task"], ttl_ms=DAY_MS)
    node.submit(task("shop", limits=["mail"]), task("shop", kind="undeclared"))
    node.finish_all("shop")


def queue_retention(node: Node) -> None:
    node.put("/v1/queues/brief", failed_jobs_max=2, delete_after_ms="never")
    node.fail(node.claim(ids=node.submit(*[task("brief", retries=0)] * 4)))
    node.wait_for_tick()

    node.put("/v1/queues/brief", finish_failed_after_ms=60_000, delete_after_ms=60_000)
    node.restart(node.level, 120_000)
    node.pass_time(1500)
    node.bulk("retry", {"queue": "brief"})
    node.finish_all("brief")


def declared_batches(node: Node) -> None:
    kept, old, removed = node.submit(*(member("table", unique=f"row {number}") for number in range(3)))
    node.succeed(node.claim(ids=[kept]))
    node.fail(node.claim(ids=[old]))
    submit_callbacks(node, "table")

    node.call("POST", "/v1/groups/table/batches", {})
    *_, new = node.submit(*(member("table", unique=f"row {number}") for number in range(4)), once=True)
    node.call("POST", "/v1/groups/table/replace", {"jobs": [{"old": old, "new": new}, {"old": removed}]})
    node.act(kept, "rerun")
    expose_outcome(node, "table")


def batches_of_runs(node: Node) -> None:
    node.put("/v1/schedules/yearly", cron="0 0 1 6 *", spec=task("runs"))
    for _ in range(2):
        node.call("POST", "/v1/schedules/yearly/backfill", {"from": node.now_ms() - 730 * DAY_MS, "to": node.now_ms() - DAY_MS})

    callback = task("callback", depends=after("group:year", "success"))
    while runs := node.claim(queues=["runs"]):
        node.succeed(runs, jobs=[member("year"), callback])
    node.fail(node.claim(queues=["member"], max=1))
    node.finish_all("member", "callback")


def forced_users(node: Node) -> None:
    admin = node.create_token("deployer", "--role", "admin")
    confined = node.create_token("confined", "--role", "submit", "--run-as", "nobody")
    node.token = admin
    node.put("/v1/auth", mode="require", same_user=True)
    node.token = confined
    parent = node.submit(task("confined"))

    node.token = admin
    lease = node.claim(ids=parent, steps=True)
    node.report(lease, "record", steps=[children("command", task("confined", shell="id"))])
    node.succeed(lease, jobs=[task("confined", shell="id")])
    node.finish_all("confined")
    node.put("/v1/auth", mode="off")
    node.token = None


def entry_budget(node: Node) -> None:
    """Cancels more dependents than one entry can, so the claim runs while consequences are pending."""
    (root,) = node.submit(task("wide"))
    for _ in range(4):
        node.submit(*[task("wide", groups=["wide"], depends=after(root, "success"))] * 1000)
    submit_callbacks(node, "wide")
    node.act(root, "cancel")
    node.finish_all("callback")
    node.wait_for_tick()


SCENARIOS = [deploys, queue_retention, declared_batches, batches_of_runs, forced_users, entry_budget]

"""The scenarios for the descendants of keyed jobs, source tables and deferred removals (level 15).

The scenarios of level 14 reach the rules for overlapping lists, changed inputs and the runs of schedules.
"""

from __future__ import annotations

from .batches import expose_outcome, member
from .node import DAY_MS, Node, after, task
from .resubmissions import merge, table
from .schedule_runs import backfill


def run_owners(node: Node, group: str, revision: str) -> None:
    """Acts as each ready keyed job, which submits a row of its own, a shared row and a plain child."""
    for lease in node.claim(queues=["owners"]):
        node.parent_job = lease["job"]
        sample = node.get(f"/v1/jobs/{lease['job']}")["params"]["sample"]
        node.submit_keyed(f"{group}-parts", table(**{sample: revision, "shared": "1"}))
        node.parent_job = None
        node.succeed([lease], jobs=[member(f"{group}-parts")])


def submit_owners(node: Node, group: str, **revisions: str) -> list[int]:
    return node.submit_keyed(group, {key: {**spec, "queue": "owners"} for key, spec in table(**revisions).items()})


def descendants(node: Node) -> None:
    """Replaces one owner and prunes the other, while their descendants wait or after they have finished."""
    for state in ("waiting", "finished"):
        group = f"owners-{state}"
        _, second = submit_owners(node, group, a="1", b="1")
        run_owners(node, group, "1")
        node.submit(merge(f"{group}-parts"), once=True, revisions=["1"])
        if state == "finished":
            node.finish_all("member", "callback")

        submit_owners(node, group, a="2")
        run_owners(node, group, "2")
        node.call("POST", f"/v1/groups/{group}/replace", {"jobs": [{"old": second}]})
        node.submit(merge(f"{group}-parts"), once=True, revisions=["1"])
        expose_outcome(node, f"{group}-parts")


def backfills_that_prune(node: Node) -> None:
    """Repeats two runs, which keep one row and prune the other. The first runs stay live for a day."""
    node.put("/v1/schedules/pruning", cron="0 0 1 6 *", spec=task("runs"))
    backfill(node, "pruning")
    rows = []
    leases = node.claim(queues=["runs"], lease_ms=DAY_MS)
    for lease in leases:
        node.parent_job = lease["job"]
        rows.append(node.submit_keyed("pruning", table(a="1", b="1")))
        node.submit(task("member"))
    node.parent_job = None
    node.finish_all("member")
    node.restart(node.level, DAY_MS // 2)
    node.succeed(leases)

    backfill(node, "pruning")
    for lease, (_, pruned) in zip(node.claim(queues=["runs"]), rows, strict=False):
        node.parent_job = lease["job"]
        node.submit_keyed("pruning", table(a="1"))
        node.call("POST", "/v1/groups/pruning/replace", {"jobs": [{"old": pruned}]})
        node.submit(merge("pruning"), once=True, revisions=["1"])
        node.parent_job = None
        node.succeed([lease])
    node.finish_all("runs", "member", "callback")


def source_tables(node: Node) -> None:
    for name, numbers in [("first.csv", [1, 2]), ("second.csv", [2, 3]), ("first.csv", [1])]:
        node.submit(*(member("sources", unique=f"source {n}", params={"n": n}) for n in numbers), once=True, table=name)
    expose_outcome(node, "sources")


def removed_inputs(node: Node) -> None:
    """Finishes a job that deletes itself while a reader is live, and then reruns the reader."""
    source, reader = node.submit(task("member"), task("callback", depends=after(-1, "success")))
    node.succeed(node.claim(ids=[source]), result=1, remove=True)

    # A new dependency is rejected once its input is gone.
    for _ in range(2):
        node.submit(task("callback", depends=after(source, "success")))
        node.finish_all("callback")
        node.wait_for_tick()
    node.act(reader, "rerun")
    node.finish_all("callback")


SCENARIOS = [descendants, backfills_that_prune, source_tables, removed_inputs]

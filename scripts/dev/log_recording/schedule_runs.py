"""The scenarios for the recorded runs of schedules (level 14)."""

from __future__ import annotations

from .batches import member
from .node import DAY_MS, Node, task, wait_until
from .resubmissions import merge, table


def backfill(node: Node, name: str, **options: object) -> None:
    """Submits the last two occurrences of a yearly schedule."""
    period = {"from": node.now_ms() - 730 * DAY_MS, "to": node.now_ms() - DAY_MS}
    node.call("POST", f"/v1/schedules/{name}/backfill", {**period, **options})


def run_scripts(node: Node, group: str) -> None:
    """Acts as the script of each run, which submits a table, a callback and a job outside the group."""
    while lease := node.claim(queues=["runs"], max=1):
        node.parent_job = lease[0]["job"]
        node.submit_keyed(group, table(a="1", b="1"))
        node.submit(merge(group), task("member", unique=f"{group} load"), once=True)
        node.parent_job = None
        node.succeed(lease)


def repaired_runs(node: Node) -> None:
    node.put("/v1/schedules/loads", cron="0 0 1 6 *", spec=task("runs"))
    backfill(node, "loads")
    run_scripts(node, "loads")
    node.fail(node.claim(queues=["member"], max=1))
    node.finish_all("member", "callback")

    for _ in range(2):
        backfill(node, "loads", missing=True)
        run_scripts(node, "loads")
        node.finish_all("member", "callback")
        node.bulk("delete", {"queue": "runs", "status": "success"})


def runs_that_reuse_a_job(node: Node) -> None:
    for policy in ("retry_failed", "replace"):
        node.put(f"/v1/schedules/{policy}", cron="0 0 1 6 *", spec=task("runs", unique=f"run {policy}", on_conflict=policy))
        node.call("POST", f"/v1/schedules/{policy}/run", {})
        node.fail(node.claim(queues=["runs"]), retryable=False)
        for _ in range(2):
            node.call("POST", f"/v1/schedules/{policy}/run", {})
        node.finish_all("runs")
    node.call("DELETE", "/v1/schedules/replace")


def overlapping_runs(node: Node) -> None:
    """Skips an occurrence because of a batch that the continuation of an earlier run has submitted."""
    path = "/v1/schedules/whole"
    node.put(path, every_ms=1000, overlap="skip", whole_run=True, spec=task("runs"))
    wait_until("the schedule runs", lambda: node.get(path)["submitted"])
    node.succeed(node.claim(queues=["runs"], steps=True, step_outcomes=True), continue_as=task("runs"), receipt={})
    node.succeed(node.claim(queues=["runs"]), jobs=[member("whole")])

    skipped = node.get(path)["skipped"]
    wait_until("the schedule skips an occurrence", lambda: node.get(path)["skipped"] > skipped)
    node.call("POST", f"{path}/pause", {})
    node.finish_all("member", "runs")


SCENARIOS = [repaired_runs, runs_that_reuse_a_job, overlapping_runs]

"""The scenarios for batches and sweeps (level 12). The callbacks that run expose each batch's outcome to the hash."""

from __future__ import annotations

from .node import DAY_MS, Json, Node, after, task


def member(group: str, **fields: object) -> Json:
    return task("member", groups=[group], retries=0, on_failure="error", **fields)


def submit_callbacks(node: Node, group: str) -> None:
    """Submits a callback for each outcome, a job that follows the last callback, and a job that accepts any outcome."""
    callbacks = [task("callback", depends=after(f"group:{group}", status)) for status in ("success", "canceled", "error")]
    node.submit(*callbacks, task("callback", depends=after(-1, "success")), task("callback", depends=after(f"group:{group}")))


def expose_outcome(node: Node, group: str) -> None:
    submit_callbacks(node, group)
    node.finish_all("member", "callback")


def start_groups_before_upgrade(node: Node) -> None:
    """Leaves groups at level 11 that the upgrade converts to batches."""
    for group, size in [("old-open", 4), ("old-finished", 2)]:
        jobs = node.submit(*[member(group, max_fails=2)] * size)
        node.fail(node.claim(ids=jobs[:1]))
        node.succeed(node.claim(ids=jobs[1:2]))
    submit_callbacks(node, "old-open")


def finish_groups_after_upgrade(node: Node) -> None:
    node.fail(node.claim(queues=["member"], max=1))
    node.finish_all("member", "callback")
    node.bulk("retry", {"group": "old-open"})
    node.bulk("unhold", {"group": "old-open"})
    node.finish_all("member", "callback")
    node.bulk("delete", {"group": "old-finished", "status": "error"})
    expose_outcome(node, "old-finished")


def outcomes(node: Node) -> None:
    """Applies each action to a failed member while the callbacks still wait for another member."""
    for action in ("keep", "delete", "archive", "retry", "rerun", "resubmit", "leave", "cancel"):
        group = f"batch-{action}"
        failed, _ = node.submit(member(group, unique=group), member(group))
        submit_callbacks(node, group)

        if action == "leave":
            node.edit(failed, groups=["elsewhere"])
        elif action == "cancel":
            node.act(failed, "cancel")
        node.fail(node.claim(ids=[failed]))

        if action in ("delete", "archive", "retry"):
            node.bulk(action, {"ids": [failed]})
        elif action == "rerun":
            node.act(failed, "rerun")
            node.bulk("retry", {"group": group})
        elif action == "resubmit":
            node.submit(member(group, unique=group))

        node.finish_all("member", "callback")
        expose_outcome(node, group)


def descendants(node: Node) -> None:
    leases = node.claim(ids=node.submit(member("tree"), member("tree")))
    submit_callbacks(node, "tree")
    node.call("POST", "/v1/jobs", {"jobs": [member("tree")]}, raftq_parent_job=str(leases[0]["job"]))
    node.succeed(leases, jobs=[task("member", retries=0, on_failure="error")])
    node.submit(member("tree", delay_ms=DAY_MS), member("tree", depends=after("group:tree", "success")))

    node.finish_all("callback")
    node.fail(node.claim(queues=["member"], max=2))
    node.finish_all("member", "callback")
    node.bulk("cancel", {"group": "tree"})


def batch_boundaries(node: Node) -> None:
    """Submits a member after a failed batch, which either starts a new batch or reopens the failed one."""
    for ending in ("none", "reset", "cancel", "delete", "callback"):
        group = f"reused-{ending}"
        node.fail(node.claim(ids=node.submit(member(group))))
        if ending == "reset":
            node.call("POST", f"/v1/groups/{group}/reset", {})
        elif ending == "callback":
            expose_outcome(node, group)
        elif ending != "none":
            node.bulk(ending, {"group": group})
        node.submit(member(group))
        expose_outcome(node, group)

    node.succeed(node.claim(ids=node.submit(member("stale-success"))))
    node.fail(node.claim(ids=node.submit(member("stale-error"))))
    for group in ("stale-success", "stale-error"):
        node.bulk("delete", {"group": group, "queue": "member"})

    node.restart(node.level, DAY_MS)
    node.wait_for_tick()
    expose_outcome(node, "stale-success")
    node.submit(member("stale-error"))
    expose_outcome(node, "stale-error")


def sweeps(node: Node) -> None:
    jobs = node.submit(*(member("grid", index=index, params={"rate": index / 10}, max_fails=2) for index in range(8)))
    submit_callbacks(node, "grid")
    node.edit(jobs[7], index=70, params={"seed": 1})

    leases = node.claim(queues=["member"], max=3)
    node.fail(leases[:2])
    node.report(leases[2:], "release")

    node.submit(member("grid", index=8, max_fails=2))
    node.bulk("unhold", {"group": "grid", "index": "3-4"})
    node.finish_all("member", "callback")

    node.bulk("edit", {"group": "grid", "index": [5, 6]}, set={"priority": 4})
    node.act(jobs[0], "rerun", set={"params": {"rate": 1}})
    node.bulk("retry", {"group": "grid"})
    node.bulk("unhold", {"group": "grid"})
    node.finish_all("member", "callback")


def batches_of_users(node: Node) -> None:
    """Also covers the other rules of level 12 that need tokens: fixed tenants and the role `backup`."""
    admin = node.create_token("owner", "--role", "admin")
    roles = ["--role", "submit", "--role", "work", "--role", "read"]
    north, south = (node.create_token(name, *roles, "--tenant", name) for name in ("north", "south"))
    backup = node.create_token("backup", "--role", "backup")

    node.token = admin
    node.put("/v1/auth", mode="require", same_user=True)
    node.put("/v1/queues/member", fair=True)

    node.token = north
    failed, edited, *_ = node.submit(*[member("common", max_fails=1)] * 2, member("common", unique="common"), member("other"))
    node.submit(member("common", tenant="south"))
    node.edit(edited, tenant="south")
    node.fail(node.claim("north", ids=[failed]))
    submit_callbacks(node, "common")

    node.token = south
    node.submit(*[member("common", max_fails=1)] * 2, member("common", unique="common"))
    node.signal(edited, "foreign")
    node.call("POST", "/v1/groups/common/reset", {})
    submit_callbacks(node, "common")

    node.token = backup
    node.call("POST", "/v1/cluster/backup/confirm", {})
    node.submit(member("common"))

    node.token = admin
    node.call("PATCH", f"/v1/tokens/{south.split('_')[1]}", {"tenant": None})
    expose_outcome(node, "common")
    node.bulk("unhold", {"group": "common"})

    node.token = south
    node.submit(member("common", tenant="west"))

    node.token = admin
    node.finish_all("member", "callback")
    node.put("/v1/auth", mode="off")
    node.token = None


SCENARIOS = [outcomes, descendants, sweeps, batch_boundaries, batches_of_users]

"""The scenarios for workflows (level 12)."""

from __future__ import annotations

from .node import DAY_MS, SHORT_BACKOFF, Json, Node, after, task


def step(name: str, step_type: str, **fields: object) -> Json:
    return {"name": name, "type": step_type, **fields}


def children(name: str, *specs: Json) -> Json:
    return step(name, "children", jobs=specs)


def start(node: Node, **fields: object) -> tuple[int, list[Json]]:
    """Submits and claims a workflow. Returns its ID and its lease."""
    (job,) = node.submit(task("flow", **fields))
    return job, resume(node, job)


def resume(node: Node, job: int) -> list[Json]:
    return node.claim(ids=[job], steps=True)


def recorded_steps(node: Node) -> None:
    job, lease = start(node, retries=1, backoff=SHORT_BACKOFF, unique="order")
    listing = step("list", "run", result=["a", "b"], wall_ms=12)
    for steps in ([listing], [listing], [step("list", "sleep", ms=1)], [step("twice", "run")] * 2):
        node.report(lease, "record", steps=steps)

    node.fail(lease, "exception")
    node.wait_for_tick()
    node.claim(queues=["flow"])

    lease = resume(node, job)
    node.report(lease, "record", steps=[step("large", "run", result="x" * 70_000), step("pay", "run", error="declined")])
    node.fail(lease, "exception", retryable=False, failed_steps=["pay"])
    node.edit(job, comment="edited")
    node.act(job, "retry")

    lease = resume(node, job)
    node.report(lease, "record", steps=[step("pay", "run", result=1)])
    node.succeed(lease)
    node.report(lease, "record", steps=[step("late", "run")])

    node.act(job, "rerun")
    node.call("DELETE", f"/v1/jobs/{job}")

    _, lease = start(node, unique="replaced")
    node.report(lease, "suspend", steps=[step("wait", "signal")])
    node.submit(task("flow", unique="replaced", on_conflict="replace", body="new"))

    job, lease = start(node, ops=[{"kind": "task"}, {"kind": "task"}])
    for op in range(2):
        node.report(lease, "record", steps=[step("same name", "run", result=op)])
        node.report(lease, "release")
        node.succeed(resume(node, job))
        lease = resume(node, job)

    node.finish_all("flow")


def signals_and_sleeps(node: Node) -> None:
    job, lease = start(node, limits=["flows:1"])
    for key, value in [("a", 1), ("a", 2), ("b", 3)]:
        node.signal(job, "early", key=key, value=value)
    waits = [step(f"early {number}", "signal", signal="early") for number in range(3)]
    node.report(lease, "suspend", steps=[*waits, step("approval", "signal"), step("long", "sleep", ms=DAY_MS)])
    node.report(resume(node, job), "suspend", steps=[])
    node.succeed(node.claim(ids=node.submit(task("flow", limits=["flows"]))))

    node.act(job, "bury")
    node.signal(job, "approval", value={"by": "ada"})
    resume(node, job)
    node.act(job, "kick")
    lease = resume(node, job)

    # This wait ends while the job is running, so the suspension requeues the job.
    node.signal(job, "early")
    node.report(lease, "suspend", steps=[])

    node.report(resume(node, job), "suspend", steps=[step("nap", "sleep", ms=30), step("reply", "signal", timeout_ms=60)])
    node.pass_time(100)
    node.fail(resume(node, job), "exception", retryable=False, failed_steps=["reply"])

    node.act(job, "retry")
    node.report(resume(node, job), "suspend", steps=[step("reply", "signal", timeout_ms=DAY_MS)])
    node.signal(job, "reply", value="yes")
    node.succeed(resume(node, job))

    node.signal(job, "reply")
    node.signal(999_999, "reply")


def child_steps(node: Node) -> None:
    node.submit(task("part", unique="shared"))
    job, lease = start(node, tenant="north", priority=3, groups=["flows"])
    parts = [task("part", retries=0, name=f"part {number}") for number in range(5)]

    node.put("/v1/drain", drained=True, reason="maintenance")
    node.report(lease, "suspend", steps=[children("parts", *parts, task("part", unique="shared")), children("none")])
    node.put("/v1/drain", drained=False)
    node.report(resume(node, job), "suspend", steps=[])

    leases = node.claim(queues=["part"], max=4)
    node.succeed(leases[:2], result={"rows": 1}, wall_ms=40)
    node.fail(leases[2:3], "exception", error="not an image")
    node.report(leases[3:], "bury")
    node.bulk("delete", {"queue": "part", "name": "part 3"})
    node.bulk("cancel", {"queue": "part", "name": "part 4"})

    node.report(resume(node, job), "release")
    node.bulk("kick", {"queue": "part", "status": "buried"})
    node.finish_all("part")

    node.fail(resume(node, job), "exception", retryable=False, failed_steps=["parts"])
    node.act(job, "retry")
    node.report(resume(node, job), "suspend", steps=[children("parts", *parts, task("part", unique="shared"))])
    node.finish_all("part", "flow")


def rejected_children(node: Node) -> None:
    job, lease = start(node, unique="parent", groups=["family"])
    for fields in ({"depends": after(job)}, {"unique": "parent"}, {"depends": after("group:family", "success")}):
        node.report(lease, "record", steps=[children("cycle", task("part", **fields))])

    node.put("/v1/policy", live_jobs_max=1)
    node.report(lease, "suspend", steps=[children("full", task("part"))])
    node.put("/v1/policy", live_jobs_max=100_000)

    node.act(job, "cancel", kill=True)
    node.report(lease, "record", steps=[children("late", task("part"))])
    node.report(lease, "release", cause="interrupted")
    node.finish_all("part", "flow")


def ended_parents(node: Node) -> None:
    """Ends a workflow that has a running child, a suspended child and a grandchild in each possible way."""
    for action, options in [("cancel", {}), ("cancel", {"kill": True}), ("delete", {}), ("finish", {})]:
        job, lease = start(node)
        node.report(lease, "suspend", steps=[children("parts", *[task("part")] * 3), step("go", "signal")])
        leases = node.claim(queues=["part"], max=2, steps=True)
        node.report(leases[:1], "suspend", steps=[children("nested", task("part"))])

        if action == "finish":
            node.signal(job, "go")
            node.succeed(resume(node, job))
        else:
            node.bulk(action, {"ids": [job]}, **options)

        node.report(leases[1:], "touch")
        node.succeed(leases[1:])
        node.finish_all("part", "flow")


SCENARIOS = [recorded_steps, signals_and_sleeps, child_steps, rejected_children, ended_parents]

"""The scenarios for the rules of levels 1 to 11."""

from __future__ import annotations

from .node import DAY_MS, FAIL_REASONS, QUEUES, SHORT_BACKOFF, WORKERS, Node, after, task, wait_until
from .random_workload import RandomWorkload


def pool_commands(node: Node) -> None:
    node.put("/v1/policy", on_failure_run="true")
    node.put("/v1/pool", size=3, queues=["default"])

    commands = ["true", "exit 3", "exit 128", "kill -9 $$", "echo '{\"sleep\": 0}' > $RAFTQ_JOBS_FILE"]
    specs = [task("default", shell=command, retries=1, backoff=SHORT_BACKOFF, on_failure="error") for command in commands]
    node.submit(*specs, task("default", argv=["/no/such/program"]), task("default", shell="true", cwd="/no/such/directory"))
    node.submit(task("default", shell="true", run_as="nobody"), task("default", shell="exit 1", on_failure_run="exit 1"))
    node.submit(*({"sleep": 0} for _ in range(30)), environment={"REGION": "north"})

    node.wait_for_tick()
    node.put("/v1/policy", on_failure_run=None)


def failures(node: Node) -> None:
    """Reports each failure reason on one worker after another, until the retries are exhausted."""
    for worker in WORKERS:
        node.register(worker, ["failures", *QUEUES])

    needs = {"cores": 1, "ram_mb": 800, "time_s": 60}
    for number, reason in enumerate(FAIL_REASONS):
        common = task("failures", shell="work", retries=2, backoff=SHORT_BACKOFF, needs=needs)
        jobs = node.submit(common, {**common, "on_failure": "error", "rerun_on_loss": False}, {**common, "needs_override": 2})
        node.submit(task("failures", depends=after(jobs[0], "error")), task("failures", depends=after(jobs[1], "success")))
        for worker in [*WORKERS, "large"]:
            leases = node.claim(worker, ids=jobs, free=WORKERS[worker])
            node.fail(leases[:1], reason, exit_code=127 + number % 3, wall_ms=500, peak_ram_mb=850)
            node.fail(leases[1:], reason, error="there is no space left in /scratch")
            node.bulk("kick", {"ids": jobs, "status": "delayed"})

        node.act(jobs[0], "bury", reason="held after a failure")
        node.edit(jobs[0], needs=needs)
        node.edit(jobs[2], comment="edited", needs={"ram_mb": 900})
        node.bulk("kick", {"ids": jobs})
        node.succeed(node.claim("small", queues=["failures"], free=WORKERS["small"]))


def lost_leases(node: Node) -> None:
    specs = [task("lost", lost_limit=1), task("lost", rerun_on_loss=False, unique="fragile"), task("lost")]
    specs.append(task("lost", rerun_on_loss=False, on_failure="error", unique="finished"))
    jobs = node.submit(*specs)

    expired = node.claim(ids=jobs, lease_ms=1000)
    node.claim(ids=node.submit(task("lost")), lease_ms=1000, start=False)
    node.register("small", ["lost"], ttl_ms=1000)
    wait_until("the leases expire", lambda: node.get(f"/v1/jobs/{jobs[2]}")["status"] != "running")

    node.succeed(expired)
    node.submit(*specs, once=True)
    node.fail(node.claim(queues=["lost"]), "lost_contact", wall_ms=2 * DAY_MS)


def dependencies(node: Node) -> None:
    first, second, *_ = node.submit(
        task("graph", groups=["stage"], on_failure="error", **{"as": "first"}),
        task("graph", depends=after("@first", "success"), groups=["stage"]),
        task("graph", depends=after(-1, "success"), delay_ms=DAY_MS),
        task("graph", depends=after("@first", "error", "canceled")),
        task("graph", ops=[{"kind": "task"}, {"kind": "task", "depends": after(-3, "success"), "priority": 5}]),
    )
    node.submit(task("graph", depends=after("group:stage")))

    cycle = [task("graph", depends=after(f"@{other}"), **{"as": name}) for name, other in ("ab", "ba")]
    node.submit(*cycle, task("graph"))
    node.submit(*cycle, task("graph"), atomic=True)

    node.fail(node.claim(ids=[first]))
    node.act(first, "archive")
    node.act(second, "kick")
    node.bulk("kick", {"queue": "graph", "archived": True})
    node.act(first, "rerun")
    node.call("DELETE", f"/v1/jobs/{first}")

    for _ in range(4):
        node.succeed(node.claim(queues=["graph"]))


def resubmitted_lists(node: Node) -> None:
    def submit_list(revision: int, **options: object) -> list[int]:
        return node.submit(
            task("list", unique="extract", groups=[f"run{revision}"]),
            task("list", unique="load", on_failure="error", retries=revision, needs={"ram_mb": 100 + revision}),
            task("list", unique=f"clean{revision // 2}"),
            task("list", unique="report", depends=after(-1, "success") + after(-2, "success"), priority=revision),
            task("list", shell="work", unique="command-" + "0" * 32, env={"A": "1"}),
            **options,
        )

    original = submit_list(0, once=node.level >= 4)
    node.succeed(node.claim(ids=original[:1]))
    node.fail(node.claim(ids=[*original[1:3], original[4]]))

    for revision in range(1, 4):
        submit_list(revision, once=True)
        node.act(original[3], "kick")
        node.fail(node.claim(queues=["list"], max=2), retryable=False)

    submit_list(4, once=True, earlier=node.last_job)
    submit_list(5)

    node.claim(ids=node.submit(task("list", unique="until-start", unique_until="start")))
    node.submit(task("list", unique="until-start", unique_until="start"))


def deferred_children(node: Node) -> None:
    """Finishes jobs with children while the cluster is drained, and while it is full."""
    parents = node.claim(ids=node.submit(*(task("parent", reason="r" * 900) for _ in range(5))))
    (dependency,) = node.submit(task("parent"))
    children = [task("child", limits=["children:1"], unique="child"), task("child", depends=after(dependency, "success"))]
    cycle = [task("child", depends=after(f"@{other}"), **{"as": name}) for name, other in ("ab", "ba")]

    node.put("/v1/drain", drained=True, reason="maintenance")
    node.submit(task("parent"))
    node.succeed(parents[:1], jobs=children)
    node.succeed(parents[1:2], jobs=[*cycle, {"nonsense": 1}])
    node.act(dependency, "cancel")
    node.call("DELETE", f"/v1/jobs/{dependency}")

    node.put("/v1/drain", drained=False)
    node.wait_for_tick()

    node.put("/v1/policy", live_jobs_max=1)
    node.succeed(parents[2:3], jobs=[task("child")] * 5)
    node.succeed(parents[3:4], jobs=children, atomic_children=True)
    node.submit(task("parent"))

    node.put("/v1/policy", live_jobs_max=100_000)
    node.succeed(parents[4:], jobs=children, remove=node.level >= 4)
    node.wait_for_tick()
    node.succeed(node.claim(queues=["child"]))


def resources(node: Node) -> None:
    node.put("/v1/policy", bury_impossible=True)
    node.register("medium", ["sized"])
    node.register("small", ["sized"], kinds=["task"])
    node.submit(task("sized", needs={"ram_mb": 5000}), task("sized", needs={"cores": 64}), task("sized", shell="work"))

    for peak in (2900, 40, 50):
        learned = task("sized", resource_group="learned", needs={"ram_mb": 100, "time_s": 60})
        node.succeed(node.claim(ids=node.submit(learned)), wall_ms=peak * 100, cpu_ms=peak * 150, peak_ram_mb=peak)

    # Small jobs keep arriving while a wide job of a higher priority waits for the whole worker.
    for time_s in (60, 7200, 100_000):
        narrow = task("sized", needs={"cores": 1, "time_s": time_s})
        running = node.claim("medium", ids=node.submit(narrow), free=WORKERS["medium"])
        node.submit(task("sized", needs={"cores": 4}, priority="very-high"), narrow, narrow, learned)
        running += node.claim("medium", queues=["sized"], free={"cores": 3, "ram_mb": 2000})
        node.succeed(running)
        node.succeed(node.claim("medium", queues=["sized"], free=WORKERS["medium"]))

    node.call("DELETE", "/v1/workers/medium")
    node.wait_for_tick()
    node.register("large", ["sized", *QUEUES])
    node.wait_for_tick()
    node.succeed(node.claim(queues=["sized"], free=WORKERS["large"]))
    node.call("DELETE", "/v1/stats/groups/learned")


def schedules(node: Node) -> None:
    spec = task("scheduled")
    node.put("/v1/schedules/often", every_ms=1000, overlap="allow", spec=spec)
    node.put("/v1/schedules/unique", every_ms=1000, overlap="skip", spec={**spec, "unique": "slot"})
    node.put("/v1/schedules/nightly", cron="30 2 * * *", time_zone="Europe/Berlin", missed="once", spec=spec)
    node.put("/v1/schedules/minutely", cron="* * * * *", missed="skip", spec=spec)
    node.put("/v1/schedules/often", every_ms=5000, if_absent=True, spec=spec)

    for action in ("pause", "run", "resume", "run"):
        node.call("POST", f"/v1/schedules/nightly/{action}", {})

    for clock_change_ms in (2 * DAY_MS, -DAY_MS):
        node.fail(node.claim(queues=["scheduled"], wait_ms=3000))
        node.submit(task("scheduled", run_at_ms=node.now_ms() + DAY_MS), {"sleep": 2})
        node.restart(node.level, clock_change_ms)
        node.wait_for_tick()
    node.succeed(node.claim(queues=["scheduled"], wait_ms=3000))

    for name in ("often", "unique"):
        node.call("DELETE", f"/v1/schedules/{name}")


def idempotency(node: Node) -> None:
    for key, queue in [("client/5", "a"), ("client/5", "a"), ("client/5", "b"), ("client/4", "a"), *[("single", "a")] * 2]:
        node.call("POST", "/v1/jobs", task(queue), idempotency_key=key)
    leases = node.claim(queues=["a"])
    node.report(leases[:1], "touch", checkpoint="x" * 300_000)
    node.succeed(leases)
    node.succeed(leases)
    node.bulk("delete", {"queue": "a"})
    node.call("DELETE", "/v1/queues/a")


def tokens(node: Node, workload: RandomWorkload) -> None:
    admin = node.create_token("admin", "--role", "admin")
    roles = ["--role", "submit", "--role", "work", "--role", "operate", "--role", "read"]
    scoped = node.create_token("scoped", *roles, "--queue", "red")
    users = [scoped, node.create_token("wide", *roles), node.create_token("prefix", *roles[:4], "--queue", "g*")]
    users.append(node.create_token("gateway", "--role", "submit", "--role", "work", "--role", "read", "--speaks-for-others"))

    for mode in ({"mode": "observe"}, {"mode": "require", "same_user": True}):
        node.token = admin
        node.put("/v1/auth", **mode)
        for _ in range(100):
            node.token = workload.random.choice(users)
            node.user = workload.random.choice(["guest", "wide"]) if node.token == users[-1] else None
            workload.step()
        node.user = None

    node.token = admin
    path = f"/v1/tokens/{scoped.split('_')[1]}"
    node.call("PATCH", path, {"name": "edited", "queues": ["blue"]})
    node.token = scoped
    workload.run(20)

    node.token = admin
    node.call("POST", f"{path}/revoke", {"release": True})
    node.call("DELETE", path, {})
    node.call("POST", f"/v1/tokens/{users[1].split('_')[1]}/revoke", {"at": node.now_ms() + 50})
    node.wait_for_tick()

    node.put("/v1/auth", mode="off")
    node.token = None


def shared_resources(node: Node) -> None:
    """Covers level 11: tenants, rates, named resources, conflict policies, failure limits, prefetching and eviction."""
    node.put("/v1/queues/shared", fair=True)
    node.put("/v1/limits/mail", rate="4/m")
    for tenant in ("north", "north", "south"):
        node.submit(*[task("shared", tenant=tenant, limits=["mail"])] * 2, task("shared", tenant=tenant, resources={"gpu": 1}))
    leases = node.claim(queues=["shared"], free=WORKERS["large"], named_resources={"gpu": [1, 1]}, largest_first=True)
    node.fail(leases[:2], signal=9, process_started=True, delay_limit={"name": "mail", "delay_ms": 1})
    node.succeed(leases[2:])

    for policy in ("keep", "replace", "retry_failed", "add_if_failed", "skip_succeeded"):
        for body in ("old", "new", "newest"):
            node.submit(task("conflicts", unique=policy, on_conflict=policy, body=body, retries=0))
            if body == "new":
                node.fail(node.claim(queues=["conflicts"]))

    members = node.submit(*[task("sweep", groups=["sweep"], max_fails=2, retries=0)] * 5)
    node.fail(node.claim(queues=["sweep"], max=2), process_started=False)
    node.act(members[0], "rerun")

    node.submit(*[task("prefetched")] * 6)
    node.register("small", ["prefetched"])
    node.report(node.claim("small", queues=["prefetched"], max=4, prefetch=3)[:2], "release")
    for action in ("pause", "evict", "resume"):
        node.call("POST", f"/v1/workers/small/{action}", {})


def drain_backlog(node: Node) -> None:
    """Runs the remaining jobs. The hash covers only responses, so these claims expose differences in the state."""
    node.put("/v1/policy", archive_after_ms=1000, delete_after_ms=3000)
    for queue in QUEUES:
        node.put(f"/v1/queues/{queue}", paused=False)

    queues = [queue["name"] for queue in node.get("/v1/queues")["queues"]]
    for round_number in range(6):
        if round_number == 3:
            node.bulk("kick", {"status": ["buried", "delayed"]})
        node.succeed(node.claim(queues=queues, max=500))

    node.call("POST", "/v1/archive", {"age_s": 5})
    node.bulk("cancel", {"status": ["queued", "blocked", "buried", "running", "reserved"]}, kill=True)

"""Jobs in every status and every kind of setting, up to feature level 11."""

from __future__ import annotations

from typing import Any

from .cluster import DAY_MS, STARTED_AGAIN, WORKER, Cluster, task


def settings(cluster: Cluster) -> None:
    cluster.put("/v1/policy", archive_after_ms=3000 * DAY_MS, delete_after_ms=3600 * DAY_MS, bury_impossible=True)
    cluster.put("/v1/pool", size=4, queues=["default", "reports"])
    cluster.put("/v1/queues/reports", paused=True)
    cluster.put("/v1/limits/db", max=5)
    cluster.put("/v1/workers/w1", kind="task", host="worker", slots=9, resources={"cores": 4, "ram_mb": 8000}, ttl_ms=DAY_MS)


def schedules(cluster: Cluster) -> None:
    """Creates schedules that fire both before and after a period without a leader. None is due soon after the recording."""
    spec = {"queue": "scheduled", "body": "a slot"}
    cluster.put("/v1/schedules/nightly", cron="30 2 * * *", time_zone="Europe/Berlin", spec=spec)
    cluster.put("/v1/schedules/weekly", cron="0 4 * * fri#2", missed="skip", spec=spec)
    cluster.put("/v1/schedules/rare", every_ms=500 * DAY_MS, spec={**spec, "unique": "rare", "groups": ["slots"]})
    cluster.put("/v1/schedules/often", every_ms=1000, overlap="skip", spec=spec)
    cluster.until("some slots are taken", lambda: cluster.get("/v1/schedules/often")["skipped"] > 1)

    skipped = cluster.get("/v1/schedules/often")["skipped"]
    cluster.close()
    cluster.start_at(STARTED_AGAIN)
    cluster.until("a slot is taken after the pause", lambda: cluster.get("/v1/schedules/often")["skipped"] > skipped)

    cluster.call("POST", "/v1/schedules/often/pause", {})
    cluster.until("the nightly slot is taken", lambda: cluster.get("/v1/schedules/nightly")["submitted"] == 1)
    cluster.call("POST", "/v1/schedules/rare/run", {})


def commands(cluster: Cluster) -> None:
    """Runs commands in the pool, one at a time, so that job IDs and leases are the same in every recording."""

    def run(status: str, **spec: Any) -> int:
        (job,) = cluster.submit({"on_failure": "error", **spec})
        cluster.wait(job, status)
        return job

    no_backoff = {"base_ms": 1, "cap_ms": 1}
    old = run("success", shell="echo out; echo err >&2", keep_output=True, name="old")
    cluster.verb(old, "archive")
    run("success", shell="echo '::raftq log halfway'; echo '::raftq progress 0.5 half'; echo '{\"n\": 7}' > $RAFTQ_RESULT_FILE")
    run("success", ops=[{"shell": "echo 7 > $RAFTQ_RESULT_FILE"}, {"shell": "grep 7 $RAFTQ_RESULTS_FILE"}, {"sleep": 0}])
    run("success", shell='echo half > $RAFTQ_CHECKPOINT_FILE; test "$RAFTQ_ATTEMPT" = 2', retries=2, backoff=no_backoff)
    run("success", shell='test "$REGION$DAY" = north1', environment={"REGION": "north", "DAY": "0"}, env={"DAY": "1"})
    run("success", shell='echo \'{"queue": "later", "body": "of a command"}\' > $RAFTQ_JOBS_FILE', priority="high")

    run("error", argv=["sh", "-c", "echo no >&2; exit 3"], retries=1, backoff=no_backoff)
    run("error", ops=[{"argv": ["/no/such/program"]}, {"sleep": 0}])
    run("buried", shell="kill -9 $$", on_failure="bury", comment="somebody has to look at it")
    run("error", shell="sleep 9", timeout_s=0.1)


def worker(cluster: Cluster) -> None:
    """Acts as a custom worker that holds some leases and has reported on others."""
    many_ops = {"ops": [{"kind": "task", "body": "first"}, {"kind": "task", "args": {"n": [1, 2.50]}, "priority": 5}]}
    learned = {"resource_group": "transform", "needs": {"cores": 0.5, "ram_mb": 50, "time_s": 60}}
    # The limit group has capacity for all jobs except the last.
    *jobs, _ = cluster.submit(*(task(name=f"held-{n}", limits=["db:2"], rerun_on_loss=n > 1) for n in range(6)))
    cluster.claim(jobs[0], start=False)
    running = cluster.claim(*jobs[1:])
    lines = [{"type": "message", "text": "begun"}, {"type": "message", "text": "goes on: \u00e9\u4e2d"}]
    cluster.report(running, "touch", log=lines, log_seq=1, progress={"fraction": 0.5, "text": "half"}, checkpoint={"row": 12})
    # This checkpoint exceeds the first release's size limit.
    cluster.report({jobs[1]: running[jobs[1]]}, "touch", checkpoint="x" * 300_000)
    cluster.verb(jobs[4], "cancel", kill=True, reason="too late")

    def ended(do: str, spec: dict[str, Any], **more: Any) -> None:
        (job,) = cluster.submit(task(**spec))
        cluster.report(cluster.claim(job), do, **more)

    measured = {"wall_ms": 61_000, "cpu_ms": 50_000, "peak_ram_mb": 230, "stdout": "out\n", "stderr": "err\n"}
    ended("finish", learned, outcome="success", result={"rows": 12, "sum": 1.50}, log=lines, log_seq=1, **measured)
    cluster.submit(task(**learned), task(**learned, needs_override=2))
    ended(
        "finish", many_ops, outcome="success", result=[1, None], jobs=[task(queue="later"), {"argv": ["true"], "queue": "later"}]
    )
    ended("finish", {"retries": 3, "backoff": {"base_ms": 900 * DAY_MS}}, outcome="failure", fail_reason="smtp", error="550")
    ended("finish", {"retries": 3, "on_failure": "error"}, outcome="failure", exit_code=4, retryable=False)
    ended("release", {}, reason="not here")
    ended("bury", {}, reason="the file is damaged")


def waiting(cluster: Cluster) -> None:
    """Creates delayed and blocked jobs, and jobs whose status changed because of a dependency."""
    base, late, _ = cluster.submit(
        task(delay_ms=900 * DAY_MS, unique="base", groups=["a", "b"], meta={"owner": {"id": 12345678901234567890}}),
        task(run_at_ms=round(STARTED_AGAIN.timestamp() * 1000) + 900 * DAY_MS, priority="very-low", lost_limit=1),
        task(unique="base", groups=["c"]),
    )

    # A job whose start time has passed still waits for the next tick.
    (past,) = cluster.submit(task(run_at_ms=1_000_000_000_000, no_retry_after_ms=5000))
    cluster.wait(past, "queued")

    chain = cluster.submit(
        task(**{"as": "load"}, limits=["api:1"], reason="asked for by the owner"),
        task(depends=[["@load", ["success"]], [base, []]], limits=["api"]),
        task(ops=[{"kind": "task", "depends": [[-1, ["success", "canceled"]]]}, {"kind": "sleep", "seconds": 1}]),
        *(task(depends=[[late, ["success"]]], name=f"after-{n}") for n in range(3)),
        task(name="gone"),
        environment={"REGION": "south"},
    )

    cluster.verb(chain[3], "cancel", reason="not needed")
    cluster.submit(task(depends=[[chain[3], ["success"]]]), task(depends=[[chain[3], ["canceled"]]]))
    cluster.verb(chain[0], "bury", reason="the source is closed")
    cluster.verb(chain[4], "priority", priority=-3)
    cluster.call("PATCH", f"/v1/jobs/{chain[5]}", {"comment": "edited", "body": "another day"})
    cluster.call("DELETE", f"/v1/jobs/{chain[6]}")

    cluster.submit(*({"queue": "reports", "shell": f"./report {n}", "cwd": "/srv", "environment": {"N": "1"}} for n in range(5)))


def many(cluster: Cluster) -> None:
    """Plain jobs, which are stored in a compact form until they change."""
    jobs = cluster.submit(*({"queue": "many", "name": f"m{n}", "body": str(n), "priority": n % 7} for n in range(250)))
    cluster.report(cluster.claim(*jobs[20:130]), "finish", outcome="success")
    cluster.call("POST", "/v1/jobs/bulk", {"do": "bury", "reason": "all of them", "select": {"ids": jobs[200:210]}})


def of_level_4(cluster: Cluster) -> None:
    """Uses the features of level 4: tokens, a group dependency, a timed pause and a submit-once job."""
    # An admin token cannot be restricted to queues.
    reach = {"admin": [], "work": ["--queue", "re*"], "submit": ["--queue", "re*"]}
    tokens = [cluster.create_token(role, role, *queues) for role, queues in reach.items()]
    cluster.administer("token", "revoke", tokens[1].split("_")[1])
    cluster.put("/v1/queues/later", paused=True, for_ms=900 * DAY_MS)
    cluster.submit(task(groups=["night"]), task(depends=[["group:night", []]]))
    cluster.submit(task(unique="once"), once=True)


def of_level_11(cluster: Cluster) -> None:
    """Uses the fields that level 11 added to stored structs."""
    cluster.put("/v1/queues/shared", fair=True)
    cluster.put("/v1/limits/mail", rate="100/m")
    cluster.submit(
        task(queue="shared", tenant="north", resources={"license": 2}, limits=["mail"], delay_ms=900 * DAY_MS),
        task(queue="shared", tenant="south", groups=["sweep"], max_fails=3),
        *(task(queue="shared", unique="debounced", on_conflict="replace", body=body) for body in ("old", "new")),
    )

    (crashed,) = cluster.submit(task(retries=0))
    cluster.report(cluster.claim(crashed), "finish", outcome="failure", signal=9, process_started=True)

    cluster.submit(task(queue="prefetched"))
    claim = {"worker": WORKER, "queues": ["prefetched"], "max": 1, "prefetch": 1, "start": True, "lease_ms": DAY_MS}
    if not cluster.call("POST", "/v1/claim", claim)["jobs"]:
        raise SystemExit("no job was prefetched")


def drain(cluster: Cluster) -> None:
    """Drains the cluster, then finishes a job whose follow-up jobs are held until the drain ends."""
    held = cluster.claim(*cluster.submit(task(name="parent")))
    cluster.put("/v1/drain", drained=True, reason="maintenance")
    cluster.report(held, "finish", outcome="success", result=1, jobs=[task(queue="later", name=f"kept-{n}") for n in range(3)])

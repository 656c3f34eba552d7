"""The rows and fields that each feature level has added, starting with level 12."""

from __future__ import annotations

from typing import Any

from . import shell_commands, undos
from .cluster import DAY_MS, FORMED, WORKER, Cluster, task


def of_level_12(cluster: Cluster) -> list[str]:
    """Creates the rows and fields that level 12 added. Returns the paths under /v1 that show them."""
    cluster.put("/v1/policy", limit_delay_max_ms=60_000)
    cluster.create_token("north", "submit", "--tenant", "north")
    cluster.create_token("backup", "backup")
    (limited,) = cluster.submit(task(timeout_s=86_400, grace_s=30))
    cluster.claim(limited, worker={**WORKER, "instance": 7})
    devices(cluster)
    return [*workflow(cluster), *batches(cluster), "jobs?index=1-2&fields=id,index,params"]


def workflow(cluster: Cluster) -> list[str]:
    """Suspends a workflow that waits for a child, a sleep and a signal, and has another signal that no step has consumed.

    tests/cluster/upgrade/released.rs resumes the workflow, and depends on these names and values.
    """
    (job,) = cluster.submit(task(queue="flow", name="order"))
    lease = cluster.claim(job, **cluster.basic_steps())
    recorded = [{"name": "list", "type": "run", "result": ["a", "b"]}, {"name": "pay", "type": "run", "error": "declined"}]
    cluster.report(lease, "record", steps=recorded)
    cluster.verb(job, "signals", name="address", key="first", value={"city": "Oslo"})

    waits = [
        {"name": "parts", "type": "children", "jobs": [task(queue="parts", name=f"part-{n}") for n in range(2)]},
        {"name": "cool-off", "type": "sleep", "ms": 900 * DAY_MS},
        {"name": "approval", "type": "signal", "timeout_ms": 900 * DAY_MS},
    ]
    # A worker with step outcomes must name its version of the history.
    since = {"since": cluster.get(f"/v1/jobs/{job}/replay?lease={lease[job]}")["version"]} if cluster.level() >= 16 else {}
    cluster.report(lease, "suspend", steps=waits, **since)

    first_child = cluster.get(f"/v1/jobs/{job}/steps")["children"][0]["id"]
    cluster.report(cluster.claim(first_child), "finish", outcome="success", result="first")
    cluster.wait(job, "blocked")
    return [f"jobs/{job}/steps", f"jobs/{job}/steps/summary"]


def batches(cluster: Cluster) -> list[str]:
    """Creates a finished batch, and an open batch that is a sweep. Only the batches still know of their deleted failures.

    tests/cluster/upgrade/released.rs finishes the open batch, and depends on these names.
    """
    paths = []
    for group, size in [("finished", 2), ("open", 3)]:
        member = task(queue="members", groups=[group], retries=0, on_failure="error")
        jobs = cluster.submit(*({**member, "index": n, "params": {"rate": n / 10}} for n in range(size)))
        for status in ("success", "error"):
            cluster.submit(task(queue="callbacks", name=f"{group}-{status}", depends=[[f"group:{group}", [status]]]))

        cluster.report(cluster.claim(jobs[0]), "finish", outcome="failure", exit_code=1)
        cluster.report(cluster.claim(jobs[1]), "finish", outcome="success", result=group)
        cluster.call("DELETE", f"/v1/jobs/{jobs[0]}")
        paths += [f"groups/{group}", f"groups/{group}/results"]
    return paths


def devices(cluster: Cluster) -> None:
    """Registers a worker with a paused GPU, a GPU on which a job has failed, and a GPU that is in use."""
    gpus: dict[str, Any] = {"named_resources": {"gpu": [1, 1, 1]}, "gpu_ids": ["GPU-a", "GPU-b", "GPU-c"]}
    cluster.put("/v1/workers/gpus", kind="task", host="gpus", slots=3, ttl_ms=DAY_MS, **gpus)
    cluster.call("POST", "/v1/workers/gpus/pause", {"gpus": ["GPU-a"]})
    (job,) = cluster.submit(task(queue="gpu", resources={"gpu": 1}, retries=1, backoff={"base_ms": 1, "cap_ms": 1}))
    claimer = {"id": "gpus", "host": "gpus", "pid": 4322}
    cluster.report(cluster.claim(job, worker=claimer, **gpus), "finish", outcome="failure", exit_code=1)
    cluster.wait(job, "queued")
    cluster.claim(job, worker=claimer, **gpus)


def of_level_13(cluster: Cluster) -> list[str]:
    """Creates the rows and fields that level 13 added. Returns the paths under /v1 that show them."""
    schedule = {"every_ms": 500 * DAY_MS, "spec": task(queue="shop")}
    cluster.put("/v1/applications/shop", schedules={"report": schedule, "removed": schedule})
    cluster.put("/v1/applications/shop", schedules={"report": schedule}, limits={"sms": 3}, prune=True)
    cluster.put("/v1/workers/shop", kind="task", host="shop", slots=1, queues=["shop"], kinds=["task"], ttl_ms=DAY_MS)
    cluster.put("/v1/queues/shop", delete_after_ms="never", failed_jobs_max=5, finish_failed_after_ms=900 * DAY_MS)

    cluster.call("POST", "/v1/groups/declared/batches", {})
    failed = cluster.submit(task(queue="shop", groups=["declared"], unique="row", retries=0))
    cluster.report(cluster.claim(*failed), "finish", outcome="failure", fail_reason="exception", summary="out of stock")
    return ["limits/sms", "groups/declared", *entity(cluster), *compensation(cluster)]


def entity(cluster: Cluster) -> list[str]:
    """Suspends a workflow that has stored signals, a stream, an abandoned step and a child with a shared result.

    tests/cluster/upgrade/released.rs resumes the workflow, and depends on these names and values.
    """
    for number, name in enumerate(["item", "coupon", "item"]):
        signal = {"unique": "cart", "name": name, "value": number, "job": task(queue="carts", name="cart")}
        job = cluster.call("POST", "/v1/signals", signal)["id"]
    lease = cluster.claim(job, steps=True, step_outcomes=True)
    cluster.report(lease, "touch", log=[{"value": "opened"}], log_seq=1)
    steps = [{"name": "idle", "type": "sleep", "abandoned": True}, {"name": "prices", "type": "children", "jobs": [task()]}]
    cluster.report(lease, "record", steps=steps, reached=1)
    child = cluster.get(f"/v1/jobs/{job}/steps")["children"][0]["id"]
    cluster.report(cluster.claim(child), "finish", outcome="success", result="x" * 2000)

    version = cluster.get(f"/v1/jobs/{job}/replay?lease={lease[job]}")["version"]
    cluster.report(lease, "suspend", since=version, steps=[{"name": "checkout", "type": "signal"}])
    cluster.wait(job, "blocked")
    return [f"jobs/{job}/steps", f"jobs/{job}/steps/summary", f"jobs/{job}/stream"]


def compensation(cluster: Cluster) -> list[str]:
    """Cancels a workflow that compensates. tests/cluster/upgrade/released.rs performs its final run."""
    (job,) = cluster.submit(task(queue="refunds", name="refund"))
    lease = cluster.claim(job, steps=True, step_outcomes=True)
    charge = {"name": "charge", "type": "run", "result": 120}
    cluster.report(lease, "record", steps=[charge], running=[{"name": "ship", "retries": 2}], compensate_on_cancel=True)
    cluster.verb(job, "cancel", kill=True)
    cluster.report(lease, "release", cause="interrupted")
    cluster.wait(job, "queued")
    return [f"jobs/{job}/steps/summary"]


def of_level_14(cluster: Cluster) -> list[str]:
    """Creates the rows and fields that level 14 added. Returns the paths under /v1 that show them.

    tests/cluster/upgrade/released.rs continues this work, and depends on the names and values in the following functions.
    """
    cluster.put("/v1/applications/billing", queues={"invoices": {"fair": True, "failed_jobs_max": 3}})
    two_ops = task(queue="urgent", ops=[{"kind": "task"}] * 2, expire_ms=900 * DAY_MS, later_expire_ms=[DAY_MS])
    expired, _ = cluster.submit(task(queue="urgent", expire_ms=1, on_failure="error"), two_ops)
    cluster.wait(expired, "error")

    keyed_commands(cluster)
    return [*keyed_rows(cluster), *continuation(cluster), *step_backoff(cluster), *schedule_runs(cluster)]


def keyed_commands(cluster: Cluster) -> None:
    """Submits a table with the CLI, whose later versions must derive the same keys and revisions."""
    table = cluster.directory / "lanes.csv"
    table.write_text("lane,depth\na,1\nb,2\n")
    options = ["--queue", "lanes", "--group", "lanes", "--name", "lane-{lane}", "--cwd", "/", "--key", "lane"]
    cluster.cli("submit", *options, "--table", str(table), "--", "echo", "{depth}")


def keyed_rows(cluster: Cluster) -> list[str]:
    """Corrects one row of a table whose callback has succeeded, and for whose old job another job is waiting."""

    def submit_row(key: str, revision: str) -> int:
        (plan,) = cluster.call("POST", "/v1/groups/samples/plan", {"rows": [{"key": key, "revision": revision}]})["rows"]
        spec = task(queue="samples", name=f"sample-{key}{revision}", groups=["samples"], params={"sample": key})
        return cluster.submit({**spec, "unique": plan["unique"]}, once=True, revisions=[revision])[0]

    kept = submit_row("a", "1")
    wrong = submit_row("b", "1")
    callback = task(queue="merges", unique="merge", depends=[["group:samples", ["success"]]])
    merge = cluster.submit(callback, once=True, revisions=["1"])
    cluster.report(cluster.claim(kept, wrong), "finish", outcome="success", result=10)
    cluster.report(cluster.claim(*merge), "finish", outcome="success", result=20)

    submit_row("b", "2")
    cluster.submit(task(queue="plots", name="plot", depends=[[wrong, ["success"]]]))
    return ["groups/samples", "groups/samples/results"]


def continuation(cluster: Cluster) -> list[str]:
    """Suspends the third job of a chain. Of four signals, two were read, one has ended a wait, and one is in the mailbox."""
    for number in range(4):
        signal = {"unique": "account", "name": "deposit", "key": str(number), "value": number}
        job = cluster.call("POST", "/v1/signals", {**signal, "job": task(queue="accounts", name="account-0")})["id"]
    cluster.submit(task(queue="statements", name="statement", depends=[[job, ["success"]]]))
    deposit = {"name": "deposit", "type": "signal"}

    for number in (1, 2):
        lease = cluster.claim(job, steps=True, step_outcomes=True)
        cluster.report(lease, "record", steps=[deposit], receipt={})
        successor = task(queue="accounts", name=f"account-{number}")
        cluster.report(lease, "finish", outcome="success", continue_as=successor, receipt={"received": 1, "read": ["deposit"]})
        job = cluster.get(f"/v1/jobs/{job}")["continued_as"]

    lease = cluster.claim(job, steps=True, step_outcomes=True)
    cluster.report(lease, "record", steps=[deposit, {"name": "close", "type": "signal"}], receipt={})
    cluster.report(lease, "touch", log=[{"value": "balance"}], log_seq=1)
    version = cluster.get(f"/v1/jobs/{job}/replay?lease={lease[job]}")["version"]
    cluster.report(lease, "suspend", since=version, steps=[], receipt={"held": ["deposit"], "emitted": 1})
    cluster.wait(job, "blocked")
    return [f"jobs/{job}/steps", f"jobs/{job}/steps/summary", f"jobs/{job}/stream"]


def step_backoff(cluster: Cluster) -> list[str]:
    """Creates a workflow that has received a child's failure, and has a step that waits for its next attempt."""
    (job,) = cluster.submit(task(queue="shipments", name="shipment", retries=3))
    lease = cluster.claim(job, steps=True, step_outcomes=True)
    label = {"name": "label", "type": "children", "jobs": [task(queue="labels", retries=0)]}
    cluster.report(lease, "record", steps=[label], running=[{"name": "ship", "retries": 2}], receipt={})
    child = cluster.get(f"/v1/jobs/{job}/steps")["children"][0]["id"]
    cluster.report(cluster.claim(child), "finish", outcome="failure", exit_code=1)

    failure = {"fail_reason": "exception", "raised_by_handler": True, "delay_ms": DAY_MS}
    cluster.report(lease, "finish", outcome="failure", **failure, receipt={"received": 1, "retrying": ["ship"], "resume": True})
    cluster.wait(job, "queued")
    return [f"jobs/{job}/steps"]


def schedule_runs(cluster: Cluster) -> list[str]:
    """Backfills three runs: one has succeeded and its job is deleted, one has a failed batch, and one has an open batch."""
    cluster.put("/v1/schedules/loads", cron="0 0 1 6 *", overlap="skip", whole_run=True, spec=task(queue="scripts"))
    end_ms = round(FORMED.timestamp() * 1000)
    cluster.call("POST", "/v1/schedules/loads/backfill", {"from": end_ms - 3 * 365 * DAY_MS, "to": end_ms})
    runs = [run["job"] for run in cluster.get("/v1/schedules/loads")["runs"]]

    for run, outcome in zip(runs, ["success", "failure", None], strict=True):
        lease = cluster.claim(run)
        spec = task(queue="loads", groups=["loads"], retries=0)
        member = cluster.call("POST", "/v1/jobs", {"jobs": [spec]}, raftq_parent_job=str(run))["results"][0]["id"]
        cluster.report(lease, "finish", outcome="success")
        if outcome:
            cluster.report(cluster.claim(member), "finish", outcome=outcome, exit_code=int(outcome == "failure"))

    cluster.call("DELETE", f"/v1/jobs/{runs[0]}")
    return ["schedules/loads"]


def of_level_15(cluster: Cluster) -> list[str]:
    """Creates the rows and fields that level 15 added. Returns the paths under /v1 that show them.

    tests/cluster/upgrade/released.rs continues this work, and depends on the names and values in the following functions.
    """
    row = task(queue="tables", groups=["tables"], unique="table row", params={"n": 1})
    cluster.submit(row, once=True, table="rows.csv")
    deferred_removal(cluster)
    return [*lineage(cluster), *next_batch(cluster), *placed_values(cluster)]


def deferred_removal(cluster: Cluster) -> None:
    """Finishes a job that asks to be deleted, and whose result a live job still needs."""
    source = task(queue="sources", name="removed-source")
    job, _ = cluster.submit(source, task(queue="readers", depends=[[-1, ["success"]]]))
    cluster.report(cluster.claim(job), "finish", outcome="success", result=5, remove=True)


def lineage(cluster: Cluster) -> list[str]:
    """Runs two keyed jobs. Each submits a keyed job of its own, and one that both share."""

    def submit_keyed(name: str, group: str, **headers: str) -> int:
        body = {"jobs": [task(queue=group, name=name, groups=[group], unique=name)], "once": True, "revisions": ["1"]}
        return int(cluster.call("POST", "/v1/jobs", body, 1, **headers)["results"][0]["id"])

    for name in ("east", "west"):
        owner = submit_keyed(name, "regions")
        lease = cluster.claim(owner)
        for child in (f"{name}-map", "shared-map"):
            submit_keyed(child, "maps", raftq_parent_job=str(owner))
        cluster.report(lease, "finish", outcome="success")
    return ["groups/regions", "groups/maps"]


def next_batch(cluster: Cluster) -> list[str]:
    """Ends a batch, and begins an overlapping list whose first new job has not arrived."""
    days = [task(queue="days", name=f"day-{day}", groups=["days"], unique=f"day {day}") for day in (1, 2)]
    cluster.report(cluster.claim(*cluster.submit(*days, once=True)), "finish", outcome="success")
    callback = cluster.submit(task(queue="days", depends=[["group:days", ["success"]]]))
    cluster.report(cluster.claim(*callback), "finish", outcome="success")
    cluster.submit(days[1], once=True)
    return ["groups/days"]


def placed_values(cluster: Cluster) -> list[str]:
    """Suspends a workflow that has emitted a value outside its steps, and whose wait undoes earlier work."""
    (job,) = cluster.submit(task(queue="bookings", name="booking"))
    lease = cluster.claim(job, steps=True, step_outcomes=True)
    cluster.report(lease, "touch", log=[{"value": "booked", "place": {"after": 0, "number": 0}}], log_seq=1)
    undo = {"name": "undo", "type": "signal"}
    cluster.report(lease, "record", steps=[undo], compensate_on_cancel=True, receipt={"compensations": ["undo"]})

    version = cluster.get(f"/v1/jobs/{job}/replay?lease={lease[job]}")["version"]
    cluster.report(lease, "suspend", since=version, steps=[], receipt={})
    cluster.wait(job, "blocked")
    return [f"jobs/{job}/steps", f"jobs/{job}/stream"]


def of_level_16(cluster: Cluster) -> list[str]:
    """Creates the rows and fields that level 16 added, except for those of tokens. Returns the paths under /v1 that show them.

    tests/cluster/upgrade/released.rs continues this work, and depends on the names and values in the following functions.
    """
    shell_commands.record(cluster)
    cluster.call("PATCH", "/v1/schedules/weekly", {"cron": "0 5 * * fri#2", "spec": {"body": "an edited slot"}})
    return [*limit_sources(cluster), *explicit_batches(cluster), *labeled_rows(cluster), *undos.record(cluster)]


def limit_sources(cluster: Cluster) -> list[str]:
    """Creates a limit group with values of an operator and of a job, and a removed one that a live job still names."""
    for name in ("mixed", "removed"):
        cluster.put(f"/v1/limits/{name}", max=2, if_absent=True)
    cluster.expect_conflict("PUT", "/v1/limits/mixed", {"max": 3, "if_absent": True})
    cluster.submit(task(queue="limited", limits=["mixed:10/m", "removed"]))
    cluster.put("/v1/limits/removed", max=None)
    return ["limits/mixed", "limits/removed"]


def explicit_batches(cluster: Cluster) -> list[str]:
    """Creates a batch without jobs, and one that a job without a key has joined after its callback."""
    cluster.cli("submit", "--group", "empty", "--commands", "/dev/null")

    member = task(queue="ambiguous", groups=["ambiguous"])
    callback = task(queue="ambiguous", depends=[["group:ambiguous", ["success"]]])
    for spec in (member, callback):
        cluster.report(cluster.claim(*cluster.submit(spec)), "finish", outcome="success")
    cluster.submit(member)
    return ["groups/empty", "groups/ambiguous"]


def labeled_rows(cluster: Cluster) -> list[str]:
    """Replaces a row that has an output file, and lets the new job submit a row of its own."""

    def submit_row(key: str, revision: str, **headers: str) -> int:
        rows = {"rows": [{"key": key, "revision": revision}], "directory": "/srv/study"}
        (plan,) = cluster.call("POST", "/v1/groups/labeled/plan", rows, 1, **headers)["rows"]
        spec = {"queue": "labeled", "name": f"{key}-{revision}", "groups": ["labeled"], "shell": f"./align {revision}"}
        spec |= {"unique": plan["unique"], "stdout_file": f"/srv/study/{key}.log"}
        files = {"inputs": [{"path": f"/srv/study/{key}.csv", "digest": revision}], "outputs": [f"/srv/study/{key}.bam"]}
        body = {
            "once": True,
            "revisions": [revision],
            "keys": [{"name": key, "group": "labeled"}],
            "directory": "/srv/study",
            "files": [files],
        }
        (result,) = cluster.accepted(
            cluster.call("POST", "/v1/jobs", {"jobs": [{**spec, "index": len(key)}], **body}, 1, **headers)
        )
        return int(result["id"])

    for key in ("lung", "liver"):
        cluster.report(cluster.claim(submit_row(key, "1")), "finish", outcome="success")
    submit_row("lung", "2")
    sender = submit_row("liver", "2")
    lease = cluster.claim(sender)
    submit_row("genome", "1", raftq_parent_job=str(sender))
    cluster.report(lease, "finish", outcome="success")
    return ["groups/labeled", "jobs?group=labeled&key=liver&fields=id,key", "jobs?group=labeled&index=6&fields=id,index"]

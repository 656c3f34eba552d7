"""Every route of a real cluster matches the OpenAPI specification that the node serves."""

from __future__ import annotations

import json
import time
import uuid
from collections.abc import Iterator
from contextlib import closing
from typing import Any

import cluster_routes
import edges
import join_routes
import pytest
from contract import QUEUE, Contract
from local_cluster import Cluster

# Operations that never return an error.
INFALLIBLE_OPERATIONS = {"isAlive", "showMetrics", "showContract", "showPage"}


@pytest.fixture(scope="module")
def contract(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Contract]:
    """Calls every operation, and yields the recorded results."""
    with closing(Cluster(tmp_path_factory.mktemp("contract"), 1)) as cluster:
        cluster.start_uninitialized(1)
        contract = Contract(cluster.addresses[1])

        cluster_routes.check_initialization(contract)
        check_submissions(contract)
        check_outbox(contract)
        check_leases(contract)
        check_job_changes(contract)
        check_workflows(contract)
        check_commands(contract)
        cluster_routes.check_administration(contract)
        cluster_routes.check_cluster_settings(contract)
        check_batches(contract)
        check_schedules(contract)
        cluster_routes.check_authentication(contract, cluster)
        check_queries(contract)
        cluster_routes.check_restore(contract, cluster)
        cluster_routes.check_recovery(contract, cluster)
        cluster_routes.check_membership(contract, cluster)
        cluster_routes.check_test_clock(contract)
        join_routes.call_all(contract, tmp_path_factory.mktemp("join"))

        yield contract


def test_requests_and_responses_match_the_specification(contract: Contract) -> None:
    assert not contract.faults, "\n".join(contract.faults)


def test_each_operation_has_a_tested_success_and_error(contract: Contract) -> None:
    undone = [name for name, statuses in contract.statuses.items() if 200 not in statuses]
    assert not undone
    never_refused = {name for name, statuses in contract.statuses.items() if not any(status >= 400 for status in statuses)}
    assert never_refused == INFALLIBLE_OPERATIONS


def test_everything_has_a_description(contract: Contract) -> None:
    silent = [name for name, schema in contract.document["components"]["schemas"].items() if "description" not in schema]
    for name, operation in contract.operations.items():
        parameters = map(contract.resolved, operation.described.get("parameters", []))
        silent += [f"{name}: {parameter['name']}" for parameter in parameters if "description" not in parameter]
        silent += [name] if "summary" not in operation.described else []
    assert not silent


def test_specified_limits_match_the_node(contract: Contract) -> None:
    faults = list(edges.faults(contract))
    assert not faults, "\n".join(faults)


def check_submissions(contract: Contract) -> None:
    invoke = contract.invoke
    whole = {
        "queue": QUEUE,
        "name": "whole",
        "groups": ["a", "b"],
        "resource_group": "r",
        "priority": "very-high",
        "unique": "u",
        "unique_until": "start",
        "limits": ["l:5", "m:2"],
        "needs": {"cores": 0.5, "ram_mb": 10, "disk_mb": 1, "time_s": 5},
        "needs_override": 1,
        "lease_ms": 60_000,
        "on_failure": "error",
        "on_failure_run": "true",
        "on_failure_job": {"queue": QUEUE, "kind": "alert"},
        "rerun_on_loss": False,
        "retries": 2,
        "lost_limit": 2,
        "grace_s": 30,
        "backoff": {"base_ms": 1, "cap_ms": 2},
        "no_retry_after_ms": 100_000,
        "meta": {"any": [1, None]},
        "comment": "c",
        "reason": "r",
        "keep_output": True,
        "environment": {"A": "b"},
        "ops": [
            {"argv": ["true"], "cwd": "/", "env": {"A": "c"}, "timeout_s": 5, "max_ram_mb": 1000, "priority": 3},
            {"shell": "true", "stdin_file": "/dev/null", "stdout_file": "/dev/null", "stderr_file": "/dev/null"},
            {"shell": "true", "env_file": "/dev/null", "run_as": "nobody", "credential": False},
            {"sleep": 0.1},
            {"kind": "mail", "args": {"to": "ann"}, "timeout_s": 5},
            {"body": {"base64": "AAE="}},
        ],
    }
    key = {"idempotency-key": "contract/1", "raftq-user": "ann", "raftq-timeout-ms": "9000", "raftq-forward": "1"}
    invoke("submitJobs", body=whole, headers=key)
    batch = [
        {"as": "first", "body": "1", "queue": QUEUE},
        {"body": "2", "queue": QUEUE, "depends": [["@first", ["success"]], [1]]},
    ]
    invoke("submitJobs", body={"jobs": [*batch, {"argv": ["a"], "shell": "b"}], "environment": {"B": "c"}})
    invoke("submitJobs", body={"jobs": [*batch, {"depends": [[10**9]], "body": ""}], "atomic": True})
    invoke("submitJobs", body={"colour": 1}, expect=400)
    invoke("submitJobs", body={"kind": "x", "depends": [[10**9]]}, expect=400)


def check_outbox(contract: Contract) -> None:
    invoke = contract.invoke
    specs = [{"queue": "relayed", "body": ""}, {"colour": 1}]
    rows = [{"id": str(uuid.uuid4()), "age_ms": 1, "spec": json.dumps(spec)} for spec in specs]
    version = invoke("relayRows", "shop", body={})["version"]
    invoke("relayRows", "shop", body={"version": version, "rows": rows, "rejected": 0, "has_more": False})
    invoke("relayRows", "shop", body={"colour": 1}, expect=400)

    assert [list(invoke("showOutboxRow", row["id"], wait_ms=1)) for row in rows] == [["job"], ["error"]]
    invoke("showOutboxRow", "no-uuid", expect=400)
    invoke("removeOutbox", "shop")
    invoke("removeOutbox", "shop", expect=404)


def claim(contract: Contract, queue: str, **more: Any) -> tuple[int, int]:
    """Claims the next job from a queue, and returns its ID and lease."""
    claimed = contract.invoke("claim", body={"worker": {"id": "w", "host": "h", "pid": 7}, "queues": [queue], **more})["jobs"][0]
    return claimed["job"]["id"], claimed["lease"]


def check_leases(contract: Contract) -> None:
    invoke = contract.invoke
    invoke("submitJobs", body={"jobs": [{"queue": "work", "body": "b", "retries": 9, "backoff": {"base_ms": 1}}] * 6})
    free = {"cores": 4, "ram_mb": 1000, "disk_mb": None, "time_s": 100}
    job, lease = claim(contract, "work", kinds=["body"], max=1, wait_ms=100, lease_ms=60_000, free=free)
    invoke("claim", body={"worker": {"id": "v"}, "ids": [job, 10**9], "start": True})
    invoke("claim", body={"worker": {"id": "v"}, "queues": ["nothing"], "wait_ms": 1, "start_rerunnable": True})
    invoke("claim", body={"queues": ["work"]}, expect=400)

    lease_fields = {"job": job, "lease": lease}
    log = [{"text": "t"}, {"type": "note", "text": "u"}]
    touch = {"log": log, "log_seq": 1, "progress": {"at": 1}, "checkpoint": [1], "output": {"stdout": "so far"}}
    byte_counts = {"raftq-output-bytes": f"{lease}:6:0"}
    invoke("updateLeases", body={"items": [{**lease_fields, "do": "start", "host": "h", "pid": 8}]})
    invoke("updateLeases", body={"items": [{**lease_fields, "do": "touch", **touch}]}, headers=byte_counts)
    invoke(
        "updateLeases",
        body={"items": [{**lease_fields, "do": "touch", "output": "o"}, {**lease_fields, "lease": 10**9, "do": "touch"}]},
    )
    invoke("showOutput", job)

    from_start: dict[str, Any] = {"from": 0}
    for stream in ("Stdout", "Stderr"):
        upload = invoke(f"keep{stream}", job, body=b"a\xff", lease=lease, last="true", **from_start)
        assert upload["next"] == 2
        invoke(f"keep{stream}", job, body=b"a", lease=lease + 1, expect=409)
        invoke(f"read{stream}", job, headers={"range": "bytes=-1"}, expect=206)
        invoke(f"read{stream}", job, headers={"range": "bytes=9-"}, expect=416)
        invoke(f"read{stream}", job, op=0, attempt=1, **from_start)
    chunks = [{"job": job, "lease": held, "stderr": False, "from": 0, "data": "a"} for held in (lease, lease + 1)]
    assert invoke("keepChunks", body={"chunks": chunks})["next"] == [2, None]
    invoke("keepChunks", body={"chunks": [{"job": job}]}, expect=400)

    invoke("showJob", job)
    invoke("whyJob", job)
    invoke("cancelJob", job, expect=409)
    invoke("deleteJob", job, expect=409)

    report = {"exit_code": 0, "stdout": "o", "stderr": "e", "wall_ms": 1, "cpu_ms": 1, "peak_ram_mb": 1, "shell": "/bin/sh"}
    success = {
        "outcome": "success",
        "result": {"a": 1},
        "jobs": [{"queue": "work", "body": "child"}, {"body": "", "depends": [[10**9]]}],
    }
    next_claim = {"claim": {"worker": {"id": "w"}, "queues": ["work"], "start": True}}
    response = invoke(
        "updateLeases", body={"items": [{**lease_fields, "do": "finish", **success, **report, "log": log}], **next_claim}
    )

    lease_fields = {"job": response["jobs"][0]["job"]["id"], "lease": response["jobs"][0]["lease"]}
    failure = {
        "outcome": "failure",
        "fail_reason": "odd",
        "retryable": True,
        "delay_ms": 1,
        "error": "e",
        **report,
        "exit_code": 3,
    }
    invoke("updateLeases", body={"items": [{**lease_fields, "do": "finish", **failure}]})

    for verb in ({"do": "release", "delay_ms": 5, "reason": "r", "cause": "unstarted"}, {"do": "bury", "reason": "r"}):
        job, lease = claim(contract, "work")
        invoke("updateLeases", body={"items": [{"job": job, "lease": lease, **verb}]})

    job, lease = claim(contract, "work", start=True)
    invoke("cancelJob", job, body={"kill": True, "reason": "r"})
    assert invoke("watchStops", "w", since=0, wait_ms=10_000)["stops"][0]["lease"] == lease
    invoke("watchStops", "w", colour=1, expect=400)
    invoke("withdrawOffers", "w")
    invoke("withdrawOffers", "w", colour=1, expect=400)
    invoke("showJob", job)
    assert invoke("updateLeases", body={"items": [{"job": job, "lease": lease, "do": "touch"}]})["results"][0]["cancel"] == "term"
    invoke("updateLeases", body={"items": [{"job": job, "lease": lease, "do": "leap"}]}, expect=400)


def check_job_changes(contract: Contract) -> None:
    invoke = contract.invoke
    results = invoke("submitJobs", body={"jobs": [{"queue": "change", "shell": "true"}] * 8})["results"]
    job, *others = (result["id"] for result in results)

    invoke("editJob", job, body={"priority": "low", "env": {"A": "b", "C": None}, "comment": None, "needs": {"cores": 1}})
    invoke("editJob", job, body={"comment": "c", "version": 1}, expect=409)
    invoke("setPriority", job, body={"priority": -5})
    invoke("setPriority", job, body={"priority": "urgent"}, expect=400)

    invoke("holdJob", job, body={"reason": "r"})
    invoke("whyJob", job)
    invoke("retryJob", job, expect=409)
    invoke("unholdJob", job)
    invoke("retryJob", job)
    invoke("rerunJob", job)
    invoke("rerunJob", job, body={"set": {"shell": "false"}})

    dependent = invoke("submitJobs", body={"queue": "graph", "shell": "true", "depends": [[others[-1], []]], "index": 3})
    assert len(invoke("showGraph", dependent["results"][0]["id"])["edges"]) == 1
    invoke("showGraph", 10**9, expect=404)
    select = {"queue": "graph", "state": ["waiting"], "index": "1-5"}
    assert invoke("changeJobs", body={"do": "edit", "set": {"params": {"lr": 1}}, "select": select})["changed"] == 1

    invoke("rerunJobs", body={"ids": [job, 10**9]})
    invoke("rerunJobs", body={"ids": []}, expect=400)
    invoke("rerunJobs", body={"ids": [job], "dry_run": True})
    invoke("selectJobs", purpose="rerun", state="failed")
    invoke("selectJobs", purpose="rerun", state="done", expect=400)

    invoke("archiveJob", job, expect=409)
    invoke("cancelJob", job, body={"after_op": False})
    invoke("holdJob", job, expect=409)
    invoke("whyJob", job)
    invoke("archiveJob", job)
    invoke("deleteJob", job)
    for name in ("holdJob", "unholdJob"):
        invoke(name, job, expect=404)
    for name in ("showJob", "deleteJob", "whyJob", "showLog", "showOutput", "waitJob", "retryJob", "rerunJob"):
        invoke(name, job, expect=404)

    invoke("changeJobs", body={"do": "hold", "reason": "r", "select": {"queue": "change", "status": ["queued"]}, "limit": 2})
    invoke("changeJobs", body={"do": {"verb": "cancel", "kill": True}, "select": {"ids": [others[0], 10**9]}})
    invoke("changeJobs", body={"do": "kick", "select": {}, "dry_run": True, "after": "1"})
    invoke("changeJobs", body={"do": "leap", "select": {}}, expect=400)

    invoke("autoarchive", body={"age_s": 10**6, "limit": 10})
    invoke("autoarchive", body={"age_s": "all"})
    invoke("autoarchive", body={"all": True, "after": "1.1"})
    invoke("autoarchive", body={}, expect=400)


def check_workflows(contract: Contract) -> None:
    """Runs a workflow with a step of each type, and reads the results of other jobs."""
    invoke = contract.invoke
    invoke("submitJobs", body={"queue": "flow", "kind": "order"})
    job, lease = claim(contract, "flow", start=True, steps=True, step_outcomes=True)

    done = [{"name": "list", "type": "run", "result": [1], "wall_ms": 1}, {"name": "pay", "type": "run", "error": "declined"}]
    waits = [
        {"name": "parts", "type": "children", "jobs": [{"queue": "parts", "kind": "part", "groups": ["parts"]}] * 2},
        {"name": "nap", "type": "sleep", "ms": 10**7},
        {"name": "approval", "type": "signal", "signal": "yes", "timeout_ms": 10**7},
    ]
    for verb, steps in (("record", done), ("suspend", waits)):
        assert invoke("updateLeases", body={"items": [{"job": job, "lease": lease, "do": verb, "steps": steps}]})["results"][0][
            "ok"
        ]
    invoke("whyJob", job)

    for outcome in ({"outcome": "success", "result": 1}, {"outcome": "failure", "fail_reason": "odd", "error": "e"}):
        child, child_lease = claim(contract, "parts", start=True)
        invoke("updateLeases", body={"items": [{"job": child, "lease": child_lease, "do": "finish", **outcome}]})
    invoke("sendSignal", job, body={"name": "yes", "value": True, "key": "k"})
    invoke("listSteps", job, after=invoke("listSteps", job, limit=1)["next"])
    invoke("summarizeSteps", job)
    invoke("readHistory", job, after=invoke("readHistory", job, limit=1)["next"])

    job, lease = claim(contract, "flow", start=True, steps=True, step_outcomes=True)
    assert len(invoke("replaySteps", job, lease=lease)["children"]) == 2
    invoke("replaySteps", job, lease=lease + 1, expect=409)
    failure = {"do": "finish", "outcome": "failure", "fail_reason": "step_failed", "failed_steps": ["parts"]}
    invoke("updateLeases", body={"items": [{"job": job, "lease": lease, **failure}]})
    invoke("sendSignal", 10**9, body={"name": "yes"}, expect=404)
    check_step_outcomes(contract)

    invoke("listGroupResults", "parts", limit=1)
    invoke("listGroupResults", "parts", limit=0, expect=400)
    invoke("submitJobs", body={"queue": "flow", "kind": "report", "depends": [[child], ["group:parts"]]})
    job, lease = claim(contract, "flow", start=True)
    assert invoke("listDependencies", job) == invoke("listInputs", job, lease=lease)
    invoke("listInputs", job, lease=lease + 1, expect=409)
    invoke("updateLeases", body={"items": [{"job": job, "lease": lease, "do": "finish", "outcome": "success"}]})

    for name in ("listSteps", "readHistory", "summarizeSteps", "listDependencies"):
        invoke(name, 10**9, expect=404)


def check_batches(contract: Contract) -> None:
    invoke = contract.invoke
    invoke("replaceMembers", "sweep", body={"jobs": [{"old": 1, "new": 2}]})
    invoke("replaceMembers", "sweep", body={"jobs": 1}, expect=400)
    invoke("startBatch", "empty", body={"only_for_run": False})
    invoke("startBatch", "empty", body={"only_for_run": 1}, expect=400)
    invoke("listJobs", group="empty", members="batch")

    table = {"rows": [{"key": "a", "revision": "1"}]}
    (row,) = invoke("planRows", "keyed", body=table)["rows"]
    job = {"queue": "sweep", "body": "", "groups": ["keyed"], "unique": row["unique"]}
    invoke("submitJobs", body={"jobs": [job], "once": True, "revisions": ["0"]})
    assert invoke("planRows", "keyed", body=table)["rows"][0]["action"] == "replace"
    invoke("planRows", "keyed", body={"rows": [{"key": ""}]}, expect=400)


def check_schedules(contract: Contract) -> None:
    invoke = contract.invoke
    spec = {"queue": QUEUE, "sleep": 0, "environment": {"A": "b"}, "reason": "r"}
    daily = {"cron": "30 2 * * *", "time_zone": "Europe/Berlin", "missed": "skip", "overlap": "skip", "paused": False}
    invoke("addSchedule", "daily", body={**daily, "if_absent": True, "spec": spec})
    invoke("addSchedule", "daily", body={**daily, "if_absent": True, "spec": spec}, expect=409)
    invoke("addSchedule", "soon", body={"every_ms": 1_000, "spec": {**spec, "unique": "one"}})

    invoke("editSchedule", "daily", body={"missed": "once", "spec": {"retries": 1}})
    invoke("editSchedule", "missing", body={"every_ms": 60_000}, expect=404)

    invoke("listScheduleNames")
    invoke("listScheduleNames", colour=1, expect=400)
    invoke("pauseSchedule", "daily")
    invoke("showSchedule", "daily", whole="true")
    invoke("resumeSchedule", "daily")
    invoke("runSchedule", "daily")
    invoke("backfillSchedule", "daily", body={"from": 1_600_000_000_000, "to": 1_600_086_400_000})
    invoke("backfillSchedule", "missing", body={"from": 1_600_000_000_000, "to": 1_600_086_400_000}, expect=404)

    while not invoke("showSchedule", "soon")["last"]:
        time.sleep(0.1)
    invoke("listSchedules")
    invoke("removeSchedule", "soon")

    declared = {"schedules": {"daily": {**daily, "spec": spec}}, "limits": {"smtp": ["50/s", 4]}}
    invoke("deployApplication", "shop", body={**declared, "prune": True, "dry_run": False})
    invoke("deployApplication", "blog", body=declared, expect=409)
    invoke("addSchedule", "daily", body={**daily, "unless_deployed": True, "spec": spec}, expect=409)
    invoke("showSchedule", "daily")
    invoke("showLimit", "smtp")

    invoke("setQueue", "kept", body={"delete_after_ms": "never", "finish_failed_after_ms": 60_000, "failed_jobs_max": 9})
    invoke("listQueues")
    invoke("setQueue", "kept", body={"delete_after_ms": None, "finish_failed_after_ms": None, "failed_jobs_max": None})

    for name in ("showSchedule", "pauseSchedule", "resumeSchedule", "runSchedule", "removeSchedule"):
        invoke(name, "soon", expect=404)


def check_commands(contract: Contract) -> None:
    """Runs commands to completion in the built-in pool."""
    invoke = contract.invoke
    specs = [
        {"shell": "echo out; echo error >&2"},
        {"shell": "echo why >&2; exit 3"},
        {"argv": ["/nowhere"], "on_failure": "error"},
    ]
    for result in invoke("submitJobs", body={"jobs": specs})["results"]:
        job = result["id"]
        version = 0
        while (update := invoke("waitJob", job, since=version, log_serial=0, timeout_ms=5_000))["job"]["status"] in {
            "queued",
            "reserved",
            "running",
        }:
            version = update["job"]["version"]
        invoke("showOutput", job, all="true")
        invoke("showLog", job, after=0, limit=10)
        invoke("whyJob", job)
    invoke("listFailures")


def check_queries(contract: Contract) -> None:
    invoke = contract.invoke
    job_fields = contract.document["components"]["schemas"]["Job"]["properties"]
    invoke("listJobs", fields=",".join(name for name, schema in job_fields.items() if not schema.get("x-list-marker")))
    invoke("listJobs", ids=f"1,{10**9}")
    invoke("listJobs", similar=1, archived="true")
    invoke("listJobs", status="queued,error", queue=QUEUE, unclaimed="true", order="priority", limit=2)
    invoke("listJobs", group="a", name="whole", unique="u", words="true", filter="priority < 5", order="newest", wait_ms=1)
    invoke("listJobs", state="waiting,on_hold", tenant="t", index="1-5,7")
    invoke("listJobs", limit=10**6, expect=400)
    invoke("listFailures", retrying="true", queue=QUEUE)

    invoke("showJob", 1, fields="id,status")
    invoke("showJob", 1, headers={"raftq-consistency": "local"})
    new = invoke("submitJobs", body={"queue": QUEUE, "body": "b"})["results"][0]["id"]
    invoke("waitJob", new, since=10**9, timeout_ms=1)

    invoke("showStats")
    invoke("showDemand", queues=QUEUE, workers="w")
    invoke("showDemand", wait_ms=60_001, expect=400)
    invoke("showActivity", queue=QUEUE, range="day")
    invoke("showActivity", range="century", expect=400)
    invoke("showHistory")
    invoke("showHistory", range="day")
    invoke("showHistory", range="century", expect=400)

    invoke("showMetrics")
    invoke("showContract")
    invoke("showPage")
    invoke("showPageFile", "main.js")
    invoke("showPageFile", "nothing.js", expect=404)

    beginning: dict[str, Any] = {"from": "0.0"}
    events = [json.loads(line[5:]) for line in invoke("followEvents", **beginning).splitlines() if line.startswith(b"data:")]
    for event in events:
        contract.check("Event", event)
    assert {"job", "schedule", "slot"} <= {name for event in events for name in event}
    invoke("followEvents", headers={"last-event-id": "x"}, expect=400)

    settings = ["showDrain", "showPool", "listLimits", "showPolicy", "listQueues", "listSchedules", "listWorkers", "listFailures"]
    for name in [*settings, "showStats", "showHealth", "showCluster", "backup", "confirmBackup"]:
        invoke(name, colour=1, expect=400)
    invoke("showLimit", "l", colour=1, expect=400)


def check_step_outcomes(contract: Contract) -> None:
    invoke = contract.invoke
    invoke("signalByKey", body={"unique": "order", "name": "yes"}, expect=404)
    invoke("signalByKey", body={"unique": "order", "name": "yes", "job": {"queue": "orders", "kind": "order", "retries": 0}})
    job, lease = claim(contract, "orders", start=True, steps=True, step_outcomes=True)

    steps = [
        {"name": "card", "type": "run", "error": "no", "error_type": "Declined", "reason": "error", "data": 1},
        {"name": "parts", "type": "children", "children": 2, "abandoned": True},
    ]
    calls: list[dict[str, Any]] = [
        {"do": "record", "steps": steps, "running": [{"name": "ship", "retries": 0}], "reached": 2},
        {"do": "touch", "log": [{"value": 1, "step": "ship"}]},
        {"do": "finish", "outcome": "failure", "fail_reason": "time"},
    ]
    for call in calls:
        assert invoke("updateLeases", body={"items": [{"job": job, "lease": lease, **call}]})["results"][0]["ok"]

    assert invoke("summarizeSteps", job)["final_run"]["reason"] == "time"
    job, lease = claim(contract, "orders", start=True, steps=True, step_outcomes=True)
    assert invoke("replaySteps", job, lease=lease, since="other")["reset"]
    assert [event["type"] for event in invoke("readStream", job)["events"]] == ["value", "retry"]
    invoke("readStream", 10**9, expect=404)
    invoke("updateLeases", body={"items": [{"job": job, "lease": lease, "do": "finish", "outcome": "success"}]})

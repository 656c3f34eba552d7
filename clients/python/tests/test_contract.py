"""Every route of a real cluster matches the OpenAPI specification that the node serves."""

from __future__ import annotations

import json
import time
from collections.abc import Iterator
from contextlib import closing
from typing import Any

import edges
import join_routes
import pytest
from contract import Contract
from local_cluster import Cluster, binary

from raftq.testing import Node

# Operations that never return an error.
ALWAYS_RIGHT = {"isAlive", "showMetrics", "showContract", "showPage"}
QUEUE = "contract"


@pytest.fixture(scope="module")
def contract(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Contract]:
    """Calls every operation, and yields the recorded results."""
    with closing(Cluster(tmp_path_factory.mktemp("contract"), 1)) as cluster:
        cluster.start_uninitialized(1)
        contract = Contract(cluster.addresses[1])

        form(contract)
        submit(contract)
        work(contract)
        change(contract)
        suspend(contract)
        run(contract)
        operate(contract)
        declare_batches(contract)
        schedule(contract)
        authenticate(contract, cluster)
        look(contract)
        restore(contract, cluster)
        recover(contract, cluster)
        grow(contract, cluster)
        skip_time(contract)
        join_routes.call_all(contract, tmp_path_factory.mktemp("join"))

        yield contract


def test_requests_and_responses_match_the_specification(contract: Contract) -> None:
    assert not contract.faults, "\n".join(contract.faults)


def test_each_operation_has_a_tested_success_and_error(contract: Contract) -> None:
    undone = [name for name, answered in contract.answered.items() if 200 not in answered]
    assert not undone
    never_refused = {name for name, answered in contract.answered.items() if not any(status >= 400 for status in answered)}
    assert never_refused == ALWAYS_RIGHT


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


def form(contract: Contract) -> None:
    ask = contract.ask
    ask("isAlive")
    ask("isReady", expect=503)
    ask("showCluster")
    ask("showHealth")
    ask("listJobs", expect=503)

    ask("initCluster", body={"colour": 1}, expect=400)
    ask("initCluster", body={"insecure": False})
    ask("initCluster", expect=409)

    while (cluster := ask("showCluster"))["feature_level"] < cluster["feature_level_known"]:
        time.sleep(0.05)
    ask("isReady")


def submit(contract: Contract) -> None:
    ask = contract.ask
    whole = {
        "queue": QUEUE,
        "name": "whole",
        "groups": ["a", "b"],
        "resource_group": "r",
        "priority": "very-high",
        "unique": "u",
        "unique_until": "start",
        "limits": ["l:5", "m"],
        "needs": {"cores": 0.5, "ram_mb": 10, "disk_mb": 1, "time_s": 5},
        "needs_override": 1,
        "lease_ms": 60_000,
        "on_failure": "error",
        "on_failure_run": "true",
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
            {"shell": "true", "env_file": "/dev/null", "run_as": "nobody"},
            {"sleep": 0.1},
            {"kind": "mail", "args": {"to": "ann"}, "timeout_s": 5},
            {"body": {"base64": "AAE="}},
        ],
    }
    key = {"idempotency-key": "contract/1", "raftq-user": "ann", "raftq-timeout-ms": "9000", "raftq-forward": "1"}
    ask("submitJobs", body=whole, headers=key)
    batch = [
        {"as": "first", "body": "1", "queue": QUEUE},
        {"body": "2", "queue": QUEUE, "depends": [["@first", ["success"]], [1]]},
    ]
    ask("submitJobs", body={"jobs": [*batch, {"argv": ["a"], "shell": "b"}], "environment": {"B": "c"}})
    ask("submitJobs", body={"jobs": [*batch, {"depends": [[10**9]], "body": ""}], "atomic": True})
    ask("submitJobs", body={"colour": 1}, expect=400)
    ask("submitJobs", body={"kind": "x", "depends": [[10**9]]}, expect=400)


def claim(contract: Contract, queue: str, **more: Any) -> tuple[int, int]:
    """Claims the next job from a queue, and returns its ID and lease."""
    claimed = contract.ask("claim", body={"worker": {"id": "w", "host": "h", "pid": 7}, "queues": [queue], **more})["jobs"][0]
    return claimed["job"]["id"], claimed["lease"]


def work(contract: Contract) -> None:
    ask = contract.ask
    ask("submitJobs", body={"jobs": [{"queue": "work", "body": "b", "retries": 9, "backoff": {"base_ms": 1}}] * 6})
    free = {"cores": 4, "ram_mb": 1000, "disk_mb": None, "time_s": 100}
    job, lease = claim(contract, "work", kinds=["body"], max=1, wait_ms=100, lease_ms=60_000, free=free)
    ask("claim", body={"worker": {"id": "v"}, "ids": [job, 10**9], "start": True})
    ask("claim", body={"worker": {"id": "v"}, "queues": ["nothing"], "wait_ms": 1, "start_rerunnable": True})
    ask("claim", body={"queues": ["work"]}, expect=400)

    lease_fields = {"job": job, "lease": lease}
    log = [{"text": "t"}, {"type": "note", "text": "u"}]
    touch = {"log": log, "log_seq": 1, "progress": {"at": 1}, "checkpoint": [1], "output": {"stdout": "so far"}}
    byte_counts = {"raftq-output-bytes": f"{lease}:6:0"}
    ask("updateLeases", body={"items": [{**lease_fields, "do": "start", "host": "h", "pid": 8}]})
    ask("updateLeases", body={"items": [{**lease_fields, "do": "touch", **touch}]}, headers=byte_counts)
    ask(
        "updateLeases",
        body={"items": [{**lease_fields, "do": "touch", "output": "o"}, {**lease_fields, "lease": 10**9, "do": "touch"}]},
    )
    ask("showOutput", job)

    from_start: dict[str, Any] = {"from": 0}
    for stream in ("Stdout", "Stderr"):
        upload = ask(f"keep{stream}", job, body=b"a\xff", lease=lease, last="true", **from_start)
        assert upload["next"] == 2
        ask(f"keep{stream}", job, body=b"a", lease=lease + 1, expect=409)
        ask(f"read{stream}", job, headers={"range": "bytes=-1"}, expect=206)
        ask(f"read{stream}", job, headers={"range": "bytes=9-"}, expect=416)
        ask(f"read{stream}", job, op=0, attempt=1, **from_start)

    ask("showJob", job)
    ask("whyJob", job)
    ask("cancelJob", job, expect=409)
    ask("deleteJob", job, expect=409)

    report = {"exit_code": 0, "stdout": "o", "stderr": "e", "wall_ms": 1, "cpu_ms": 1, "peak_ram_mb": 1, "shell": "/bin/sh"}
    success = {
        "outcome": "success",
        "result": {"a": 1},
        "jobs": [{"queue": "work", "body": "child"}, {"body": "", "depends": [[10**9]]}],
    }
    next_claim = {"claim": {"worker": {"id": "w"}, "queues": ["work"], "start": True}}
    response = ask(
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
    ask("updateLeases", body={"items": [{**lease_fields, "do": "finish", **failure}]})

    for verb in ({"do": "release", "delay_ms": 5, "reason": "r", "cause": "unstarted"}, {"do": "bury", "reason": "r"}):
        job, lease = claim(contract, "work")
        ask("updateLeases", body={"items": [{"job": job, "lease": lease, **verb}]})

    job, lease = claim(contract, "work", start=True)
    ask("cancelJob", job, body={"kill": True, "reason": "r"})
    assert ask("watchStops", "w", since=0, wait_ms=10_000)["stops"][0]["lease"] == lease
    ask("watchStops", "w", colour=1, expect=400)
    ask("withdrawOffers", "w")
    ask("withdrawOffers", "w", colour=1, expect=400)
    ask("showJob", job)
    assert ask("updateLeases", body={"items": [{"job": job, "lease": lease, "do": "touch"}]})["results"][0]["cancel"] == "term"
    ask("updateLeases", body={"items": [{"job": job, "lease": lease, "do": "leap"}]}, expect=400)


def change(contract: Contract) -> None:
    ask = contract.ask
    results = ask("submitJobs", body={"jobs": [{"queue": "change", "shell": "true"}] * 8})["results"]
    job, *others = (result["id"] for result in results)

    ask("editJob", job, body={"priority": "low", "env": {"A": "b", "C": None}, "comment": None, "needs": {"cores": 1}})
    ask("editJob", job, body={"comment": "c", "version": 1}, expect=409)
    ask("setPriority", job, body={"priority": -5})
    ask("setPriority", job, body={"priority": "urgent"}, expect=400)

    ask("buryJob", job, body={"reason": "r"})
    ask("whyJob", job)
    ask("kickJob", job)
    ask("retryJob", job)
    ask("rerunJob", job)
    ask("rerunJob", job, body={"set": {"shell": "false"}})

    dependent = ask("submitJobs", body={"queue": "graph", "shell": "true", "depends": [[others[-1], []]], "index": 3})
    assert len(ask("showGraph", dependent["results"][0]["id"])["edges"]) == 1
    ask("showGraph", 10**9, expect=404)
    select = {"queue": "graph", "state": ["waiting"], "index": "1-5"}
    assert ask("changeJobs", body={"do": "edit", "set": {"params": {"lr": 1}}, "select": select})["changed"] == 1

    ask("rerunJobs", body={"ids": [job, 10**9]})
    ask("rerunJobs", body={"ids": []}, expect=400)
    ask("rerunJobs", body={"ids": [job], "dry_run": True})
    ask("selectJobs", purpose="rerun", state="failed")
    ask("selectJobs", purpose="rerun", state="done", expect=400)

    ask("archiveJob", job, expect=409)
    ask("cancelJob", job, body={"after_op": False})
    ask("buryJob", job, expect=409)
    ask("whyJob", job)
    ask("archiveJob", job)
    ask("deleteJob", job)
    for name in ("showJob", "deleteJob", "whyJob", "showLog", "showOutput", "waitJob", "kickJob", "retryJob", "rerunJob"):
        ask(name, job, expect=404)

    ask("changeJobs", body={"do": "bury", "reason": "r", "select": {"queue": "change", "status": ["queued"]}, "limit": 2})
    ask("changeJobs", body={"do": {"verb": "cancel", "kill": True}, "select": {"ids": [others[0], 10**9]}})
    ask("changeJobs", body={"do": "kick", "select": {}, "dry_run": True, "after": "1"})
    ask("changeJobs", body={"do": "leap", "select": {}}, expect=400)

    ask("autoarchive", body={"age_s": 10**6, "limit": 10})
    ask("autoarchive", body={"age_s": "all"})
    ask("autoarchive", body={"all": True, "after": "1.1"})
    ask("autoarchive", body={}, expect=400)


def suspend(contract: Contract) -> None:
    """Runs a workflow with a step of each type, and reads the results of other jobs."""
    ask = contract.ask
    ask("submitJobs", body={"queue": "flow", "kind": "order"})
    job, lease = claim(contract, "flow", start=True, steps=True)

    done = [{"name": "list", "type": "run", "result": [1], "wall_ms": 1}, {"name": "pay", "type": "run", "error": "declined"}]
    waits = [
        {"name": "parts", "type": "children", "jobs": [{"queue": "parts", "kind": "part", "groups": ["parts"]}] * 2},
        {"name": "nap", "type": "sleep", "ms": 10**7},
        {"name": "approval", "type": "signal", "signal": "yes", "timeout_ms": 10**7},
    ]
    for verb, steps in (("record", done), ("suspend", waits)):
        assert ask("updateLeases", body={"items": [{"job": job, "lease": lease, "do": verb, "steps": steps}]})["results"][0]["ok"]
    ask("whyJob", job)

    for outcome in ({"outcome": "success", "result": 1}, {"outcome": "failure", "fail_reason": "odd", "error": "e"}):
        child, child_lease = claim(contract, "parts", start=True)
        ask("updateLeases", body={"items": [{"job": child, "lease": child_lease, "do": "finish", **outcome}]})
    ask("sendSignal", job, body={"name": "yes", "value": True, "key": "k"})
    ask("listSteps", job, after=ask("listSteps", job, limit=1)["next"])
    ask("summarizeSteps", job)

    job, lease = claim(contract, "flow", start=True, steps=True)
    assert len(ask("replaySteps", job, lease=lease)["children"]) == 2
    ask("replaySteps", job, lease=lease + 1, expect=409)
    failure = {"do": "finish", "outcome": "failure", "fail_reason": "step_failed", "failed_steps": ["parts"]}
    ask("updateLeases", body={"items": [{"job": job, "lease": lease, **failure}]})
    ask("sendSignal", 10**9, body={"name": "yes"}, expect=404)
    check_step_outcomes(contract)

    ask("listGroupResults", "parts", limit=1)
    ask("listGroupResults", "parts", limit=0, expect=400)
    ask("submitJobs", body={"queue": "flow", "kind": "report", "depends": [[child], ["group:parts"]]})
    job, lease = claim(contract, "flow", start=True)
    assert ask("listDependencies", job) == ask("listInputs", job, lease=lease)
    ask("listInputs", job, lease=lease + 1, expect=409)
    ask("updateLeases", body={"items": [{"job": job, "lease": lease, "do": "finish", "outcome": "success"}]})

    for name in ("listSteps", "summarizeSteps", "listDependencies"):
        ask(name, 10**9, expect=404)


def operate(contract: Contract) -> None:
    ask = contract.ask
    entry = {"kind": "k", "host": "h", "pid": 1, "version": "1", "slots": 2, "metadata": {"a": 1}, "ttl_ms": 60_000}
    ask("enterWorker", "a worker", body={**entry, "resources": {"cores": 2, "ram_mb": 5}})
    ask("enterWorker", "another", body={})
    ask("enterWorker", "pool-1", body={}, expect=400)
    ask("enterWorker", "gpu", body={"instance": "a1", "named_resources": {"gpu": [1, 0.5], "io": 4, "avx512": True}})
    ask("pauseWorker", "gpu")
    ask("listWorkers")
    ask("resumeWorker", "gpu")
    ask("evictWorker", "gpu", body={"force": True})
    for name in ("pauseWorker", "resumeWorker", "evictWorker"):
        ask(name, "gpu", body={"colour": 1}, expect=400)

    member = {"queue": "sweep", "body": "", "groups": ["sweep"], "tenant": "acme", "resources": {"gpu": 0.5}, "max_fails": 2}
    ask("submitJobs", body={"jobs": [{**member, "limits": ["smtp:5/s"]}, {**member, "limits": ["smtp:3"]}]})
    ask("listGroups", prefix="sw", active="true")
    ask("listGroups", limit=0, expect=400)
    ask("showGroup", "sweep")
    ask("showGroup", "unknown", expect=404)
    ask("resetGroup", "sweep")
    ask("resetGroup", "unknown", expect=404)

    ask("setQueue", "sweep", body={"fair": True})
    ask("setLimit", "smtp", body={"rate": "100/m", "delay_ms": 1000})
    ask("removeWorker", "another")
    ask("removeWorker", "another", expect=404)

    ask("setQueue", QUEUE, body={"paused": True})
    ask("setQueue", "-", body={"paused": True}, expect=400)
    ask("showHealth")
    ask("setQueue", QUEUE, body={"paused": False})
    ask("listQueues")
    ask("forgetQueue", "default")
    ask("forgetQueue", "nobody's", expect=404)
    ask("listQueues")

    ask("showDrain")
    ask("setDrain", body={"drained": True, "reason": "r"}, headers={"raftq-user": "ann"})
    ask("submitJobs", body={"sleep": 1}, expect=503)
    ask("setDrain", body={"drained": False})
    ask("setDrain", body={}, expect=400)

    ask("showPool")
    ask("setPool", body={"active": True, "size": 2, "queues": ["default"]})
    ask("setPool", body={"size": 10**6}, expect=400)

    ask("listLimits")
    ask("listLimits", limit=1)
    ask("showLimit", "l")
    ask("setLimit", "l", body={"max": None})
    ask("setLimit", "l", body={}, expect=400)

    ask("showPolicy")
    policy = {"live_jobs_max": 10**6, "archive_after_ms": 10**9, "delete_after_ms": None, "on_failure_run": None}
    ask("setPolicy", body={**policy, "bury_impossible": False, "pool_timeout_ms": 10_000})
    ask("setPolicy", body={"live_jobs_max": -1}, expect=400)
    ask("forgetResourceGroup", "r")
    ask("forgetResourceGroup", "r", expect=404)


def declare_batches(contract: Contract) -> None:
    ask = contract.ask
    ask("replaceMembers", "sweep", body={"jobs": [{"old": 1, "new": 2}]})
    ask("replaceMembers", "sweep", body={"jobs": 1}, expect=400)
    ask("startBatch", "empty", body={"only_for_run": False})
    ask("startBatch", "empty", body={"only_for_run": 1}, expect=400)
    ask("listJobs", group="empty", members="batch")

    table = {"rows": [{"key": "a", "revision": "1"}]}
    (row,) = ask("planRows", "keyed", body=table)["rows"]
    job = {"queue": "sweep", "body": "", "groups": ["keyed"], "unique": row["unique"]}
    ask("submitJobs", body={"jobs": [job], "once": True, "revisions": ["0"]})
    assert ask("planRows", "keyed", body=table)["rows"][0]["action"] == "replace"
    ask("planRows", "keyed", body={"rows": [{"key": ""}]}, expect=400)


def schedule(contract: Contract) -> None:
    ask = contract.ask
    spec = {"queue": QUEUE, "sleep": 0, "environment": {"A": "b"}, "reason": "r"}
    daily = {"cron": "30 2 * * *", "time_zone": "Europe/Berlin", "missed": "skip", "overlap": "skip", "paused": False}
    ask("addSchedule", "daily", body={**daily, "if_absent": True, "spec": spec})
    ask("addSchedule", "daily", body={**daily, "if_absent": True, "spec": spec}, expect=409)
    ask("addSchedule", "soon", body={"every_ms": 1_000, "spec": {**spec, "unique": "one"}})

    ask("pauseSchedule", "daily")
    ask("showSchedule", "daily", whole="true")
    ask("resumeSchedule", "daily")
    ask("runSchedule", "daily")
    ask("backfillSchedule", "daily", body={"from": 1_600_000_000_000, "to": 1_600_086_400_000})
    ask("backfillSchedule", "missing", body={"from": 1_600_000_000_000, "to": 1_600_086_400_000}, expect=404)

    while not ask("showSchedule", "soon")["last"]:
        time.sleep(0.1)
    ask("listSchedules")
    ask("removeSchedule", "soon")

    declared = {"schedules": {"daily": {**daily, "spec": spec}}, "limits": {"smtp": ["50/s", 4]}}
    ask("deployApplication", "shop", body={**declared, "prune": True, "dry_run": False})
    ask("deployApplication", "blog", body=declared, expect=409)
    ask("addSchedule", "daily", body={**daily, "unless_deployed": True, "spec": spec}, expect=409)
    ask("showSchedule", "daily")
    ask("showLimit", "smtp")

    ask("setQueue", "kept", body={"delete_after_ms": "never", "finish_failed_after_ms": 60_000, "failed_jobs_max": 9})
    ask("listQueues")
    ask("setQueue", "kept", body={"delete_after_ms": None, "finish_failed_after_ms": None, "failed_jobs_max": None})

    for name in ("showSchedule", "pauseSchedule", "resumeSchedule", "runSchedule", "removeSchedule"):
        ask(name, "soon", expect=404)


def authenticate(contract: Contract, cluster: Cluster) -> None:
    ask = contract.ask
    token = cluster.create_token("ops", "admin")
    ask("logIn", body={"token": token})
    ask("logIn", body={"token": "x"}, expect=401)
    ask("logOut")
    ask("logOut", body={"colour": 1}, expect=400)

    contract.token = token
    new = {"id": "abcdefgh", "name": "n", "roles": ["submit"], "queues": ["build-*"], "sha256": "0" * 64}
    ask("createToken", body=new)
    ask("createToken", body={**new, "name": "other"}, expect=409)
    ask("editToken", "abcdefgh", body={"name": "m", "roles": ["submit", "read"], "queues": [], "run_as": None})
    ask("editToken", "abcdefgh", body={"colour": 1}, expect=400)

    ask("revokeToken", "abcdefgh", body={"at": 10**13})
    ask("revokeToken", "abcdefgh")
    ask("listTokens")
    ask("deleteToken", "abcdefgh")
    for name in ("revokeToken", "deleteToken"):
        ask(name, "abcdefgh", expect=404)

    contract.token = None
    ask("createToken", body=new, expect=403)
    ask("setAuth", body={"mode": "observe"})
    ask("setAuth", body={"mode": "require"}, expect=403)
    ask("showAuth")
    ask("setAuth", body={"mode": "off"})
    for name in ("showAuth", "listTokens"):
        ask(name, colour=1, expect=400)


def run(contract: Contract) -> None:
    """Runs commands to completion in the built-in pool."""
    ask = contract.ask
    specs = [
        {"shell": "echo out; echo error >&2"},
        {"shell": "echo why >&2; exit 3"},
        {"argv": ["/nowhere"], "on_failure": "error"},
    ]
    for result in ask("submitJobs", body={"jobs": specs})["results"]:
        job, known = result["id"], 0
        while (news := ask("waitJob", job, since=known, log_serial=0, timeout_ms=5_000))["job"]["status"] in {
            "queued",
            "reserved",
            "running",
        }:
            known = news["job"]["version"]
        ask("showOutput", job, all="true")
        ask("showLog", job, after=0, limit=10)
        ask("whyJob", job)
    ask("listFailures")


def look(contract: Contract) -> None:
    ask = contract.ask
    job_fields = contract.document["components"]["schemas"]["Job"]["properties"]
    ask("listJobs", fields=",".join(name for name, schema in job_fields.items() if not schema.get("x-list-marker")))
    ask("listJobs", ids=f"1,{10**9}")
    ask("listJobs", similar=1, archived="true")
    ask("listJobs", status="queued,error", queue=QUEUE, unclaimed="true", order="priority", limit=2)
    ask("listJobs", group="a", name="whole", unique="u", words="true", filter="priority < 5", order="newest", wait_ms=1)
    ask("listJobs", state="waiting,on_hold", tenant="t", index="1-5,7")
    ask("listJobs", limit=10**6, expect=400)
    ask("listFailures", retrying="true", queue=QUEUE)

    ask("showJob", 1, fields="id,status")
    ask("showJob", 1, headers={"raftq-consistency": "local"})
    new = ask("submitJobs", body={"queue": QUEUE, "body": "b"})["results"][0]["id"]
    ask("waitJob", new, since=10**9, timeout_ms=1)

    ask("showStats")
    ask("showDemand", queues=QUEUE, workers="w")
    ask("showDemand", wait_ms=60_001, expect=400)
    ask("showActivity", queue=QUEUE, range="day")
    ask("showActivity", range="century", expect=400)
    ask("showHistory")
    ask("showHistory", range="day")
    ask("showHistory", range="century", expect=400)

    ask("showMetrics")
    ask("showContract")
    ask("showPage")
    ask("showPageFile", "main.js")
    ask("showPageFile", "nothing.js", expect=404)

    beginning: dict[str, Any] = {"from": "0.0"}
    events = [json.loads(line[5:]) for line in ask("followEvents", **beginning).splitlines() if line.startswith(b"data:")]
    for event in events:
        contract.check("Event", event)
    assert {"job", "schedule", "slot"} <= {name for event in events for name in event}
    ask("followEvents", headers={"last-event-id": "x"}, expect=400)

    settings = ["showDrain", "showPool", "listLimits", "showPolicy", "listQueues", "listSchedules", "listWorkers", "listFailures"]
    for name in [*settings, "showStats", "showHealth", "showCluster", "backup", "confirmBackup"]:
        ask(name, colour=1, expect=400)
    ask("showLimit", "l", colour=1, expect=400)


def restore(contract: Contract, cluster: Cluster) -> None:
    backup = contract.ask("backup")
    contract.ask("confirmBackup")
    with closing(Cluster(cluster.directory / "other", 1)) as other:
        other.start_uninitialized(1)
        contract.ask("restore", body=b"nothing", node=other.addresses[1], expect=400)
        contract.ask("restore", body=backup, node=other.addresses[1], after_job=10**6, paused="false")


def recover(contract: Contract, cluster: Cluster) -> None:
    contract.ask("recover", body={"accept_data_loss": True}, expect=409)
    with Cluster(cluster.directory / "pair", 2) as pair:
        pair.kill(2)
        contract.ask("recover", node=pair.addresses[1], expect=400)
        contract.ask("recover", body={"accept_data_loss": True}, node=pair.addresses[1])


def skip_time(contract: Contract) -> None:
    ask = contract.ask
    ask("advanceClock", body={"advance_ms": 1}, expect=409)
    ask("showIdle", expect=409)
    with Node(binary()) as node:
        address = node.address.removeprefix("http://")
        ask("advanceClock", body={"advance_ms": 1000}, node=address)
        ask("advanceClock", body={"advance_ms": -1}, node=address, expect=400)
        ask("showIdle", node=address)


def grow(contract: Contract, cluster: Cluster) -> None:
    ask = contract.ask
    peer = cluster.add(2)
    ask("addMember", body={"peer": "nowhere"}, expect=400)
    ask("addMember", body={"peer": peer, "id": 2, "api": cluster.addresses[2]})
    while not ask("showCluster", node=cluster.addresses[2])["leader"]:
        time.sleep(0.05)
    ask("submitJobs", body={"sleep": 0}, node=cluster.addresses[2], expect=307)

    ask("promoteMember", 2, headers={"raftq-timeout-ms": "20000"})
    ask("promoteMember", 9, expect=404)
    ask("showCluster")
    ask("showHealth")

    ask("snapshot")
    ask("snapshot", body={"colour": 1}, expect=400)
    ask("transfer", body={"to": 9}, expect=404)
    ask("transfer", body={"to": 1, "now": True})

    ask("removeMember", 2)
    ask("removeMember", 2, expect=404)


def check_step_outcomes(contract: Contract) -> None:
    ask = contract.ask
    ask("signalByKey", body={"unique": "order", "name": "yes"}, expect=404)
    ask("signalByKey", body={"unique": "order", "name": "yes", "job": {"queue": "orders", "kind": "order", "retries": 0}})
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
        assert ask("updateLeases", body={"items": [{"job": job, "lease": lease, **call}]})["results"][0]["ok"]

    assert ask("summarizeSteps", job)["final_run"]["reason"] == "time"
    job, lease = claim(contract, "orders", start=True, steps=True, step_outcomes=True)
    assert ask("replaySteps", job, lease=lease, since="other")["reset"]
    assert [event["type"] for event in ask("readStream", job)["events"]] == ["value", "retry"]
    ask("readStream", 10**9, expect=404)
    ask("updateLeases", body={"items": [{"job": job, "lease": lease, "do": "finish", "outcome": "success"}]})

"""Start deadlines and time limits mean the same however a job is submitted, and follow the test clock."""

import json
import random
import subprocess
import sys

import pytest
from local_cluster import Cluster, clean_environment

from chaos.promises import Promise
from runner.clients import find_clients
from runner.polling import until

HOUR_MS = 3_600_000
#: What a user does an hour after submitting a job that must start within two, and the job's outcome two hours later.
ACTIONS = {
    "nothing": ((), "expired"),
    "shorten": (("edit", "--expire", "30m"), "expired"),
    "extend": (("edit", "--expire", "150m"), "waiting"),
    "change something else": (("edit", "--retries", "3"), "expired"),
    "cancel": (("cancel",), "canceled"),
    "hold": (("hold",), "on_hold"),
}


@pytest.fixture
def cluster(tmp_path):
    with Cluster(tmp_path / "node", 1, variables={"RAFTQ_TEST_CLOCK": "1"}) as cluster:
        yield cluster


def flags(queue):
    return ["-q", queue, "--expire", "2h", "--time-limit", "1m", "--limit", f"{queue}:1/h", "--shell", "true"]


def commands(cluster, queue, count):
    return [int(job) for job in cluster.administer("submit", "--array", f"1-{count}", *flags(queue)).split()]


def scheduled_runs(cluster, queue, count):
    cluster.administer("schedule", "add", queue, "--every", "100d", *flags(queue))
    return [cluster.request("POST", f"/v1/schedules/{queue}/run", {})["id"] for _ in range(count)]


def function_calls(cluster, queue, count):
    options = {"queue": queue, "expire_ms": 2 * HOUR_MS, "timeout_s": 60, "limits": [f"{queue}:1/h"]}
    script = f"import raftq; f = raftq.Client({cluster.servers!r}).task('f', **{options})(abs)\n"
    script += f"print([f.delay(number).id for number in range({count})])"
    environment = clean_environment() | {"PYTHONPATH": str(find_clients()["python"].directory / "src")}
    return json.loads(subprocess.check_output([sys.executable, "-c", script], env=environment))


def advance(cluster, hours):
    cluster.request("POST", "/v1/test/clock", {"advance_ms": hours * HOUR_MS})


def outcome(cluster, job):
    view = cluster.request("GET", f"/v1/jobs/{job}")
    return view["fail_reason"] if view["state"] == "failed" and not view["attempts"] else view["state"]


def claim(cluster, queue):
    return cluster.request("POST", "/v1/claim", {"worker": {"id": queue}, "queues": [queue], "max": 100})["jobs"]


@pytest.mark.parametrize("submit", [function_calls, commands, scheduled_runs])
def test_deadline_follows_clock_edits_and_reruns(cluster, verdict, seed, submit):
    def expect(moment, actual, expected):
        verdict.compare(Promise.START_DEADLINES, {moment: actual, "expected": expected}, f"jobs: {jobs}")

    actions = random.Random(seed).sample(list(ACTIONS), len(ACTIONS))
    jobs = dict(zip(actions, submit(cluster, "late", len(actions)), strict=True))
    advance(cluster, 1)
    for action, job in jobs.items():
        expect("before the deadline", outcome(cluster, job), "waiting")
        if arguments := ACTIONS[action][0]:
            cluster.administer(*arguments, str(job))

    advance(cluster, 2)
    for action, job in jobs.items():
        expect(f"after '{action}'", outcome(cluster, job), ACTIONS[action][1])

    # The rate allows one claim, which no expired job may use up.
    cluster.administer("unhold", str(jobs["hold"]))
    cluster.administer("edit", str(jobs["extend"]), "--time-limit", "10m")
    grants = [(grant["job"]["id"], grant["op"]["timeout_ms"]) for grant in claim(cluster, "late")]
    expect("claimed", grants, [(jobs["extend"], 600_000)])

    cluster.administer("retry", str(jobs["nothing"]))
    again = [jobs["nothing"], cluster.request("POST", f"/v1/jobs/{jobs['cancel']}/rerun", {})["id"]]
    for expected in ("waiting", "expired"):
        advance(cluster, 1)
        expect("after a retry and a rerun", [outcome(cluster, job) for job in again], [expected] * 2)
    expect("after a hold", outcome(cluster, jobs["hold"]), "expired")


def test_claim_behind_more_expired_jobs_than_one_tick_handles_gets_only_fresh_job(cluster, verdict):
    spec = {"kind": "sms", "queue": "sms", "limits": ["sms:1/h"]}
    batch = {"jobs": [spec | {"expire_ms": 0}] * 2500 + [spec], "atomic": True}
    fresh = cluster.request("POST", "/v1/jobs", batch)["results"][-1]["id"]
    claimed = [grant["job"]["id"] for grant in until("a job", lambda: claim(cluster, "sms"))]
    verdict.compare(Promise.START_DEADLINES, {"claimed": claimed, "expected": [fresh]}, "")


def test_status_after_skip_shows_age_by_test_clock(cluster):
    cluster.request("POST", "/v1/jobs", {"kind": "sms", "queue": "sms"})
    advance(cluster, 72)
    assert "3 d ago" in next(line for line in cluster.administer("status").splitlines() if line.startswith("sms"))

"""The scenarios for how leases start and end at level 12."""

from __future__ import annotations

from .node import DAY_MS, SHORT_BACKOFF, Node, task


def offers(node: Node) -> None:
    node.submit(task("offer"), task("offer", rerun_on_loss=False), task("offer", lost_limit=1))
    leases = node.claim(queues=["offer"], start=False, start_rerunnable=True, lease_ms=1000)
    node.report(leases, "start")
    node.pass_time(600)
    # Another process repeats the start, which renews the lease.
    node.report(leases, "start", host="other", pid=2)
    node.pass_time(600)
    node.succeed(leases)
    node.finish_all("offer")


def release_causes(node: Node) -> None:
    for cause in ("unstarted", "snoozed", "interrupted"):
        for is_started in (False, True):
            jobs = node.submit(task("release"), task("release", rerun_on_loss=False), task("release", limits=["release:1"]))
            leases = node.claim(ids=jobs, start=is_started)
            node.act(jobs[2], "cancel", after_op=True)
            node.report(leases, "release", cause=cause, **({"delay_ms": 10} if cause == "snoozed" else {}))
            node.wait_for_tick()
            node.finish_all("release")


def time_limits(node: Node) -> None:
    """Ends overdue and canceled attempts in each way: by a finish, a release and an expiry."""
    overdue = task("limited", timeout_s=0.05, grace_s=0.3, retries=1, backoff=SHORT_BACKOFF)
    canceled = task("limited", grace_s=0.3)
    jobs = node.submit(*[overdue] * 4, {**overdue, "rerun_on_loss": False}, *[canceled] * 3)
    leases = node.claim(ids=jobs, lease_ms=1500)

    node.bulk("cancel", {"ids": jobs[5:]}, kill=True)
    # A repeated cancellation has no grace period.
    node.act(jobs[7], "cancel", kill=True)

    node.pass_time(100)
    node.report(leases, "touch")
    node.succeed(leases[:1])
    node.report([leases[1], leases[5]], "release")
    node.fail(leases[2:3], "time")

    node.pass_time(400)
    node.report(leases[3:], "touch")
    node.pass_time(1500)
    node.finish_all("limited")

    node.bulk("kick", {"ids": jobs})
    node.finish_all("limited")


def recalls(node: Node) -> None:
    node.register("small", ["recall"])
    jobs = node.submit(*[task("recall")] * 8, task("recall", lost_limit=1), task("recall", rerun_on_loss=False))
    leases = node.claim("small", queues=["recall"], max=10, prefetch=10, lease_ms=1000)

    node.bulk("hold", {"ids": jobs[0:3]}, reason="not yet")
    node.bulk("cancel", {"ids": jobs[3:6]})
    node.act(jobs[0], "bury")

    node.report(leases, "touch")
    node.report([leases[0], leases[3]], "release", cause="unstarted")
    node.report([leases[1], leases[4]], "start")
    node.succeed([leases[1], leases[4]])

    node.pass_time(1100)
    node.finish_all("recall")
    node.bulk("unhold", {"ids": jobs})
    node.finish_all("recall")


def dead_processes(node: Node) -> None:
    """Loses the same jobs repeatedly, until they must not share a worker."""
    node.submit(*[task("crash", lost_limit=3, backoff=SHORT_BACKOFF)] * 4)
    leases = node.claim("crashing", instance=99, queues=["crash"], max=1)
    for instance in (1, 2, 3):
        node.claim("crashing", instance=instance, queues=["crash"])
        node.call("POST", "/v1/workers/crashing/evict", {"instance": instance})
        node.wait_for_tick()

    for worker in ("crashing", "spare", "crashing"):
        leases += node.claim(worker, queues=["crash"])
    node.succeed(leases)
    node.succeed(node.claim("spare", queues=["crash"]))

    node.register("medium", ["crash"])
    node.call("POST", "/v1/workers/medium/pause", {})
    node.call("POST", "/v1/workers/medium/evict", {"force": True})
    node.submit(task("crash"))
    node.succeed(node.claim("medium", queues=["crash"]))


def limit_delays(node: Node) -> None:
    node.put("/v1/limits/throttled", max=5)
    node.put("/v1/policy", limit_delay_max_ms=50)
    node.submit(*[task("throttled", limits=["throttled"], backoff=SHORT_BACKOFF)] * 2)
    node.fail(node.claim(queues=["throttled"], max=1), delay_limit={"delay_ms": DAY_MS})
    node.pass_time(100)
    node.finish_all("throttled")


def limit_quota(node: Node) -> None:
    """Lets jobs pin as many limit groups as they can, after which an operator defines another group."""
    for declaration in (":1", ""):
        names = [f"q{number}{declaration}" for number in range(10_000)]
        node.submit(*(task("quota", limits=names[first : first + 16]) for first in range(0, len(names), 16)))
    node.put("/v1/limits/operator", max=1)


def superseded_jobs(node: Node) -> None:
    spec = task("replace", unique="latest", on_conflict="replace", retries=3, backoff=SHORT_BACKOFF)
    for action, details in [("finish", {"outcome": "failure", "exit_code": 1}), ("release", {}), ("bury", {})]:
        leases = node.claim(ids=node.submit({**spec, "body": "old"}))
        node.submit({**spec, "body": "new"})
        node.report(leases, action, **details)
        node.wait_for_tick()
        node.finish_all("replace")


def large_claims(node: Node) -> None:
    """Queues more bytes than one claim can grant. A schedule submits the jobs, so that the log has their spec only once."""
    node.put("/v1/schedules/bulky", every_ms=300 * DAY_MS, overlap="allow", spec=task("bulky", body="x" * 1_000_000))
    for _ in range(18):
        node.call("POST", "/v1/schedules/bulky/run", {})
    node.call("DELETE", "/v1/schedules/bulky")
    node.finish_all("bulky")


SCENARIOS = [offers, release_causes, time_limits, recalls, dead_processes, limit_delays, superseded_jobs, large_claims]

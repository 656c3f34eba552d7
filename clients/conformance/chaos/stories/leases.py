"""Stories in which the user is the worker, and speaks the protocol directly."""

from runner.messages import Json

from ..harness.story import JOB_DEFAULTS, Story
from ..harness.terminal import finish
from ..promises import Promise
from ..situations import Situation

SHORT_LEASE_MS = 1000
LONG_LEASE_MS = 3_600_000
TENANTS = ("first", "second", "third")
TURNS = 3


def late_result(story: Story) -> None:
    """A worker reports a result after its lease has expired, either before or after the next claim."""
    job = story.submit({"kind": "manual", "queue": story.key})
    expired = _claim(story, SHORT_LEASE_MS)
    story.until("the lease to expire", lambda: story.job(job)["status"] == "queued")
    current = _claim(story, LONG_LEASE_MS) if story.chance(0.5) else None

    is_accepted = _report(story, expired, "late")
    story.deployment.coverage.reach(Situation.LATE_RESULT)
    assert not is_accepted, "the result of an expired lease was acknowledged"

    _report(story, current or _claim(story, LONG_LEASE_MS), "current")
    story.expect(Promise.EXCLUSIVE_LEASES, story.result(job) == "current", "the job has the late result")


def fair_queue(story: Story) -> None:
    """Tenants keep taking turns, whichever node decides."""
    deployment = story.deployment
    story.request("PUT", f"/v1/queues/{story.key}", {"fair": True}, deployment.admin_api)
    tenants = [tenant for tenant in TENANTS for _ in range(TURNS)]
    specs = [JOB_DEFAULTS | {"kind": "manual", "queue": story.key, "tenant": tenant, "args": tenant} for tenant in tenants]
    story.jobs.update(deployment.admin_api.submit(specs))

    served = []
    restarts = set()
    for _ in specs:
        grant = _claim(story, LONG_LEASE_MS)
        restarts.add(deployment.node_restarts)
        served.append(grant["op"]["args"])
        _report(story, grant, "served")
        story.hesitate(1)

    if len(restarts) > 1:
        deployment.coverage.reach(Situation.FAIR_RESTART)
    story.expect(Promise.REPLICA_CONSISTENCY, served == [*TENANTS] * TURNS, f"the tenants were served as {served}")
    story.request("PUT", f"/v1/queues/{story.key}", {"fair": False}, deployment.admin_api)


def _claim(story: Story, lease_ms: int) -> Json:
    claim = {"worker": {"id": story.key}, "queues": [story.key], "max": 1, "start": True, "lease_ms": lease_ms}
    responses = (story.request("POST", "/v1/claim", claim, story.deployment.worker_api) for _ in story.polls("a job to claim"))
    return next(dict(response["jobs"][0]) for response in responses if response["jobs"])


def _report(story: Story, grant: Json, result: str) -> bool:
    items = [finish(grant, outcome="success", result=result)]
    return bool(story.request("POST", "/v1/leases", {"items": items}, story.deployment.worker_api)["results"][0]["ok"])

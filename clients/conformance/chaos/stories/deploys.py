"""Deploys that change a schedule and the settings of a queue together."""

from contextlib import suppress

from ..harness.api import Rejected
from ..harness.story import Story
from ..promises import Promise


def declared_queue(story: Story) -> None:
    """Each version has its number in both declarations. Some deploys are dry runs, are invalid, or lack the role."""
    deployment = story.deployment
    obstacles = [None, *story.random.sample([None, "dry run", "invalid queue", "narrow token"], 3)]
    current = 0
    for version, obstacle in enumerate(obstacles, start=1):
        schedule = {"cron": "@yearly", "paused": True, "spec": {"kind": "unserved", "comment": str(version)}}
        invalid_queue = {"~": {"fair": True}} if obstacle == "invalid queue" else {}
        queues = {story.key: {"failed_jobs_max": version}} | invalid_queue
        body = {"schedules": {story.key: schedule}, "queues": queues, "dry_run": obstacle == "dry run"}
        api = deployment.operator_api if obstacle == "narrow token" else deployment.admin_api
        with suppress(*([Rejected] if obstacle else [])):
            story.request("PUT", f"/v1/applications/{story.key}", body, api)
        current = current if obstacle else version

        story.hesitate(0.5)
        spec = api.get(f"/v1/schedules/{story.key}")["spec"]
        (queue,) = (queue for queue in api.get("/v1/queues")["queues"] if queue["name"] == story.key)
        found = [int(spec["comment"]), queue["retention"]["failed_jobs_max"]]
        story.expect(Promise.ATOMIC_DEPLOYS, found == [current] * 2, f"found the versions {found} instead of {current}")

    removal = {"queues": {story.key: {"failed_jobs_max": None}}, "prune": True}
    story.request("PUT", f"/v1/applications/{story.key}", removal, deployment.admin_api)

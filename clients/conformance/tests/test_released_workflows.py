"""Workflows that a released client has left with pending undos continue with today's client and node.

`scripts/dev/release_recording/clients.py` has the stories. Each was left three times: to be approved, to be canceled, and
with a cancellation for which no worker has run yet.
"""

from contextlib import closing
from pathlib import Path

import pytest
from local_cluster import Cluster, clean_environment
from released_clients import RELEASES, stored_node

from runner.clients import Client, driver_command
from runner.driver import Driver
from runner.polling import PATIENCE_S, until
from runner.scenario import FINAL_STATUSES, LONG_LEASE_MS

#: The steps that run after the approval, and the undos that run after a cancellation, with the results that they receive.
#: A child that has succeeded and a job that has continued have dropped their undos.
STORIES: dict[str, tuple[list[str], list[tuple[str, object]]]] = {
    "steps": (["ship"], [("charge", "charge"), ("reserve", "reserve")]),
    "finished child": (["ship"], [("hotel", [["book"]]), ("reserve", "reserve")]),
    "waiting child": (["ship"], [("book", "book"), ("charge", "charge"), ("reserve", "reserve")]),
    "failed step": (["ship"], [("charge", None), ("reserve", "reserve")]),
    "abandoned step": (["ship"], [("quote", None), ("reserve", "reserve")]),
    "before continuation": (["charge", "ship"], [("reserve", "reserve")]),
    "continuation": (["ship"], [("charge", "charge")]),
    "continued child": (["ship"], [("charge", "charge"), ("reserve", "reserve")]),
}


def finish(node: Cluster, job_id: int) -> tuple[str, list[int]]:
    """Waits for the end of a job and its continuations. Returns the final status, and the IDs of those jobs."""
    job = until(
        f"job {job_id} to finish",
        lambda: view if (view := node.request("GET", f"/v1/jobs/{job_id}"))["status"] in FINAL_STATUSES else None,
    )
    status, successors = finish(node, job["continued_as"]) if job.get("continued_as") else (job["status"], [])
    return status, [job_id, *successors]


@pytest.mark.only("python", "typescript", "go", "rust")
@pytest.mark.parametrize("release", RELEASES)
def test_stored_workflows_succeed_without_undos_or_undo_once(client: Client, release: str, tmp_path: Path) -> None:
    with stored_node(release, tmp_path) as (node, answers):
        stories = answers["workflows"][client.name]
        for copies in stories.values():
            node.request("POST", f"/v1/jobs/{copies['approved']['waiter']}/signals", {"name": "approval"})
            node.request("POST", f"/v1/jobs/{copies['canceled']['job']}/cancel", {})

        variables = {"RAFTQ_SERVER": node.servers, "CONFORMANCE_TIMEOUT_MS": str(int(PATIENCE_S * 1000))}
        with closing(Driver(driver_command(client), clean_environment() | variables)) as worker:
            worker.ok("work", queue=client.name, slots=4, grace_ms=LONG_LEASE_MS)
            ends = {(story, copy): finish(node, stories[story][copy]["job"]) for story in stories for copy in stories[story]}
            steps, undos = worker.events("step"), worker.events("undo")

    for (story, copy), (status, chain) in ends.items():
        family = {*stories[story][copy]["family"], *chain}
        started = [event["name"] for event in steps if event["job"] in family]
        undone = [(event["name"], event["result"]) for event in undos if event["job"] in family]
        later_steps, pending_undos = STORIES[story]
        expected = ("success", later_steps, []) if copy == "approved" else ("canceled", [], pending_undos)
        assert (status, started, undone) == expected, (story, copy)

    # No other job, such as a child that had succeeded, has run anything.
    assert len(steps) == sum(len(STORIES[story][0]) for story in stories)
    assert len(undos) == sum(len(STORIES[story][1]) for story in stories) * 2

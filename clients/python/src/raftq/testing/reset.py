"""Removes what earlier tests have left on a shared test node."""

from __future__ import annotations

import time
from contextlib import suppress
from typing import TYPE_CHECKING

from .._transport.clock import now
from .._wire.request import segment
from ..errors import NotFound

if TYPE_CHECKING:
    from ..client import Client

POLL_INTERVAL_S = 0.01
ALL_JOBS = {"archived": True}
NEW_QUEUE = {"paused": False, "fair": False, "delete_after_ms": None, "finish_failed_after_ms": None, "failed_jobs_max": None}


def reset(client: Client) -> None:
    # Only a node with a test clock accepts this request, so a wrong address can't empty a real cluster.
    client.request("GET", "/v1/test/idle")

    for schedule in client.schedules():
        client.remove_schedule(schedule["name"])
    for worker in client.workers():
        with suppress(NotFound):
            client.evict_worker(worker["id"], force=True)
    _delete_jobs(client)

    for limit in client.limits():
        client.set_limit(limit["name"], max=None, rate=None, delay_ms=0)
    for queue in client.queues():
        client.request("PUT", f"/v1/queues/{segment(queue['name'])}", NEW_QUEUE)
    client.resume("*")


def _delete_jobs(client: Client) -> None:
    """Repeats, because one request changes only a page of jobs, and a running job takes a moment to stop."""
    deadline = now() + client.timeout
    while True:
        client.request("POST", "/v1/jobs/bulk", {"do": "cancel", "kill": True, "force": True, "select": ALL_JOBS})
        if not client.request("POST", "/v1/jobs/bulk", {"do": "delete", "select": ALL_JOBS})["matched"]:
            return
        if now() >= deadline:
            raise TimeoutError("cannot delete the jobs of earlier tests: stop their workers, or restart the node")
        time.sleep(POLL_INTERVAL_S)

"""Sends the requests of people who watch the web UI, search for jobs and read output.

The web UI's requests and intervals follow src/server/ui: main.js, overview-view.js, job-list.js, job-counts.js and
job-output.js. The intervals of searches and output readers are assumptions about a busy team.
"""

from __future__ import annotations

import asyncio
import itertools
import math
import time
import urllib.parse
from collections.abc import Sequence
from typing import Any

from .activity import Activity
from .async_client import AsyncClient
from .client import Json

VIEW_SECONDS = 2
HEALTH_SECONDS = 4
HISTORY_SECONDS = 6
SEARCH_PAUSE_SECONDS = 10
LISTING_PAUSE_SECONDS = 3
OUTPUT_PAUSE_SECONDS = 2
OUTPUT_READERS = 2

PAGE_ROWS = 50
SEARCH_SECONDS_MAX = 4
COUNT_SECONDS_MAX = 1
RUNNING_FIELDS = "id,name,queue,status,worker,started_at,run_started_at,progress,resources,ops"
ROW_FIELDS = (
    "id,name,queue,priority,archived,status,suspended,replaced_by,fail_reason,blocked_by,kind,groups,received_at,started_at,"
    "run_started_at,run_ms,peak_ram_mb,ended_at,changed_at,exit_code,error_line,signal,failed_at,ready_at,wait_reasons,"
    "reasons,max_fails,tenant,resources,progress,worker,lease_phase"
)
COUNTED_STATUSES = ["queued,delayed,blocked,reserved,running,canceling,buried", "success", "error,canceled"]


class SimulatedUsers:
    """The users look for a few finished jobs that have output. Their name and their queue are both `subject`."""

    def __init__(self, client: AsyncClient, subject: str, job_ids: Sequence[int]) -> None:
        self.client = client
        self.subject = subject
        self.job_ids = itertools.cycle(job_ids)
        self.listings = itertools.cycle([{"name": subject}, {"status": "error"}, {"queue": subject}])

    def activities(self, start: float) -> list[Activity]:
        """Returns activities that begin at different times after `start` seconds."""
        readers = [start + OUTPUT_PAUSE_SECONDS * reader / OUTPUT_READERS for reader in range(OUTPUT_READERS)]
        return [
            Activity("Web UI overview", self.refresh_overview, VIEW_SECONDS, start),
            Activity("Web UI health", lambda: self.client.send("GET", "/v1/health"), HEALTH_SECONDS, start + 0.5),
            Activity("Web UI chart", lambda: self.client.send("GET", "/v1/stats/history?range=hour"), HISTORY_SECONDS, start),
            Activity("Web UI searches", self.search_words, SEARCH_PAUSE_SECONDS, start + 1.5),
            Activity("Listings", self.list_jobs, LISTING_PAUSE_SECONDS, start + 1),
            *(Activity("Output reads", self.read_output, OUTPUT_PAUSE_SECONDS, delay) for delay in readers),
        ]

    async def refresh_overview(self) -> None:
        queue_list, *_ = await asyncio.gather(
            self.client.call("GET", "/v1/queues"),
            self.client.send("GET", "/v1/stats"),
            self.client.send("GET", "/v1/failures"),
            self.fetch_page(status="running", limit=8, fields=RUNNING_FIELDS),
        )
        busy = [queue["name"] for queue in queue_list["queues"] if queue["counts"]["queued"] and queue["counts"]["running"]]
        await asyncio.gather(*(self.estimate_backlog(queue) for queue in busy))

    async def estimate_backlog(self, queue: str) -> None:
        await asyncio.gather(
            self.fetch_page(queue=queue, status="success", order="newest", limit=30, fields="run_ms,started_at,ended_at"),
            self.fetch_page(queue=queue, status="running", limit=1000, fields="id"),
        )

    async def search_words(self) -> None:
        jobs = await self.scan({"words": self.subject, "order": "newest", "fields": "id", "limit": PAGE_ROWS}, SEARCH_SECONDS_MAX)
        if ids := ",".join(str(job["id"]) for job in jobs):
            await asyncio.gather(*(self.fetch_page(ids=ids, archived="true", fields=fields) for fields in (ROW_FIELDS, "id,ops")))
        count = {"words": self.subject, "similar": 1, "fields": "status"}
        await asyncio.gather(*(self.scan({**count, "status": status}, COUNT_SECONDS_MAX) for status in COUNTED_STATUSES))

    async def list_jobs(self) -> None:
        """Reads every match, like `raftq list` with --name, --state or --queue."""
        await self.scan({**next(self.listings), "fields": ROW_FIELDS}, math.inf)

    async def read_output(self) -> None:
        job = f"/v1/jobs/{next(self.job_ids)}"
        await self.client.send("GET", job)
        await asyncio.gather(self.client.send("GET", f"{job}/output?all=true"), self.client.send("GET", f"{job}/log?after=0"))
        await self.client.send("GET", f"{job}/output/stdout")

    async def scan(self, parameters: Json, seconds: float) -> list[Json]:
        """Reads pages until the list ends or the time is up."""
        deadline = time.monotonic() + seconds
        page = await self.fetch_page(**parameters)
        jobs: list[Json] = page["jobs"]
        while page.get("next") and time.monotonic() < deadline:
            page = await self.fetch_page(**parameters, after=page["next"])
            jobs += page["jobs"]
        return jobs

    async def fetch_page(self, **parameters: Any) -> Any:
        return await self.client.call("GET", f"/v1/jobs?{urllib.parse.urlencode(parameters)}")

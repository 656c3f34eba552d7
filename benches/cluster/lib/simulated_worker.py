"""Sends the requests of a `raftq worker` without running commands. The intervals are those of src/worker/src/remote."""

from __future__ import annotations

from dataclasses import dataclass

from .activity import Activity
from .async_client import AsyncClient
from .client import Json

CLAIM_WAIT_SECONDS = 20
# The first claims are spread over this time, and each waits until a different point of the later intervals.
RAMP_UP_SECONDS = 3
HEARTBEAT_SECONDS = 10
SLOTS = 4
RESOURCES = {"cores": SLOTS, "ram_mb": 16_000, "disk_mb": 100_000}
KINDS = ["exec", "exec_to_files", "exec_as", "sleep"]


@dataclass
class SimulatedWorker:
    name: str
    queue: str
    client: AsyncClient
    next_wait_seconds: float = CLAIM_WAIT_SECONDS

    def activities(self, phase: float) -> list[Activity]:
        """`phase` is between 0 and 1, and spreads the requests of different workers over each interval."""
        self.next_wait_seconds = (1 - phase) * CLAIM_WAIT_SECONDS
        return [
            Activity("Worker claims", self.claim_and_finish, 0, phase * RAMP_UP_SECONDS),
            Activity("Worker heartbeats", self.register, HEARTBEAT_SECONDS, phase * HEARTBEAT_SECONDS),
        ]

    async def register(self) -> None:
        metadata = {"queues": [self.queue], "kinds": KINDS, "heartbeat_ms": HEARTBEAT_SECONDS * 1000}
        entry = {"kind": "runner", "host": self.name, "pid": 1, "slots": SLOTS, "resources": RESOURCES, "ttl_ms": 70_000}
        await self.client.send("PUT", f"/v1/workers/{self.name}", {**entry, "metadata": metadata})

    async def claim_and_finish(self) -> None:
        worker = {"id": self.name, "host": self.name, "pid": 1}
        claim: Json = {"worker": worker, "queues": [self.queue], "kinds": KINDS, "max": SLOTS, "free": RESOURCES}
        offer = {**claim, "wait_ms": round(self.next_wait_seconds * 1000), "start_rerunnable": True}
        self.next_wait_seconds = CLAIM_WAIT_SECONDS
        granted = (await self.client.call("POST", "/v1/claim", offer))["jobs"]
        while granted:
            finishes = lease_items(granted, {"do": "finish", "outcome": "success"})
            request = {"items": finishes, "claim": {**claim, "start": True}}
            granted = (await self.client.call("POST", "/v1/leases", request))["jobs"]


def lease_items(granted: list[Json], action: Json) -> list[Json]:
    return [{"job": grant["job"]["id"], "lease": grant["lease"], **action} for grant in granted]

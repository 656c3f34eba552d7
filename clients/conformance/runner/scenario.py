"""The resources of one scenario: a queue, a proxy and the drivers."""

import functools
import os
import socket
import uuid
from collections.abc import Callable, Iterable
from contextlib import AbstractContextManager, ExitStack
from pathlib import Path
from typing import Any, TypeVar
from urllib.parse import quote

from local_cluster import Cluster, clean_environment

from .clients import Client, driver_command
from .driver import Driver
from .messages import Json, is_offer
from .polling import PATIENCE_S, until
from .proxy import Proxy
from .stalls import StallMeter

T = TypeVar("T")

#: Long enough that a lease does not expire during a scenario.
LONG_LEASE_MS = 3_600_000
LONG_GRACE_S = 3600
TIME_SCALES = (1, 3, 9, 27)
#: A scenario's shortest period is a quarter of `short_ms`, during which the client, the proxy and the nodes can each stall.
STALL_SHARE = 1 / 12
FINAL_STATUSES = ("success", "error", "canceled", "buried")


def create_cluster(directory: Path, *, tls: bool = False) -> Cluster:
    # Long election timeouts keep the leader stable on a loaded machine. Followers detect a killed leader immediately.
    timers = "[raft]\nheartbeat_ms = 200\nelection_min_ms = 1500\nelection_max_ms = 2500\n"
    return Cluster(directory, settings=f"{timers}[pool]\nsize = 0\ntimeout_ms = 30000\n", tls=tls)


class Scenario:
    def __init__(self, cluster: Cluster, client: Client, directory: Path) -> None:
        self.cluster = cluster
        self.client = client
        self.directory = directory
        #: The reason for each repetition of the scenario.
        self.retries: list[str] = []
        self._resources = ExitStack()
        self.reset(time_scale=1)

    def reset(self, time_scale: int) -> None:
        """Stops the drivers, and starts over with a new queue and a new proxy."""
        self._resources.close()
        self._drivers: list[Driver] = []
        #: One second, or longer when a scenario is repeated for a slow machine.
        self.short_ms = 1000 * time_scale
        self.queue = f"q{uuid.uuid4().hex}"
        #: Creating this file lets the `hold`, `report` and `block` handlers return.
        self.release_file = self.directory / self.queue
        self.proxy = Proxy(self.cluster.addresses.values())
        self._resources.callback(self.proxy.close)

    def close(self) -> None:
        self._resources.close()

    def enter(self, resource: AbstractContextManager[T]) -> T:
        """Keeps a resource open until the scenario ends or starts over."""
        return self._resources.enter_context(resource)

    def pids(self) -> list[int]:
        """The processes of the runner, the nodes and the drivers."""
        nodes = list(self.cluster.processes.values())
        return [os.getpid(), *(node.pid for node in nodes), *(driver.pid for driver in self._drivers)]

    def address(self, node: int) -> str:
        """The proxy's address for a node."""
        return self.proxy.addresses[self.cluster.addresses[node]]

    def closed_address(self) -> str:
        """An address that refuses connections. The port stays reserved, so no other process can listen there."""
        reservation = self.enter(socket.socket())
        reservation.bind(("127.0.0.1", 0))
        return f"127.0.0.1:{reservation.getsockname()[1]}"

    def driver(
        self,
        servers: Iterable[str] | None = None,
        *,
        client: Client | None = None,
        timeout_ms: int = int(PATIENCE_S * 1000),
        environment: dict[str, str] | None = None,
    ) -> Driver:
        """Starts a driver, by default for the client under test and with the proxy's addresses."""
        variables = clean_environment() | {"TMPDIR": str(self.directory)} | (environment or {})
        variables["RAFTQ_SERVER"] = ",".join(servers or self.proxy.addresses.values())
        variables["CONFORMANCE_TIMEOUT_MS"] = str(timeout_ms)
        driver = Driver(driver_command(client or self.client), variables)
        self._resources.callback(driver.close)
        self._drivers.append(driver)
        return driver

    def worker(self, slots: int = 1, *, grace_ms: int = LONG_LEASE_MS, driver: Driver | None = None, **options: int) -> Driver:
        """Starts a worker for the scenario's queue."""
        driver = driver or self.driver()
        driver.ok("work", queue=self.queue, slots=slots, grace_ms=grace_ms, **options)
        return driver

    def idle_worker(self, slots: int = 1) -> Driver:
        """Starts a worker, and waits for its first offer."""
        worker = self.worker(slots)
        until("an offer", lambda: self.proxy.requests(is_offer))
        return worker

    def spec(self, kind: str = "echo", args: object = None, **fields: object) -> Json:
        return {"kind": kind, "queue": self.queue, "args": args, **fields}

    def enqueue(self, kind: str = "echo", args: object = None, **fields: object) -> int:
        """Submits a job directly to the cluster."""
        return self.enqueue_all([self.spec(kind, args, **fields)])[0]

    def enqueue_held(self, kind: str = "hold", **fields: object) -> int:
        """Submits a job that runs until `release` is called."""
        # Only `block` ignores a request to stop. The other handlers get all the time that they need to react.
        defaults = {} if kind == "block" else {"grace_s": LONG_GRACE_S}
        return self.enqueue(kind, self.held_args(), **defaults | fields)

    def enqueue_all(self, specs: Iterable[Json]) -> list[int]:
        defaults = {"lease_ms": LONG_LEASE_MS, "lost_limit": 1000, "backoff": {"base_ms": 1, "cap_ms": 1}}
        jobs = [self.client.runnable(defaults | spec) for spec in specs]
        results = self.cluster.request("POST", "/v1/jobs", {"jobs": jobs})["results"]
        assert all(result["ok"] for result in results), results
        return [result["id"] for result in results]

    def claim(self, job_id: int) -> int:
        """Starts a job without a worker, and returns the lease."""
        claim = {"worker": {"id": self.queue}, "ids": [job_id], "start": True}
        (grant,) = self.cluster.request("POST", "/v1/claim", claim)["jobs"]
        return int(grant["lease"])

    def held_args(self) -> Json:
        return {"path": str(self.release_file), "progress": {"percent": 50}, "log": "halfway"}

    def release(self) -> None:
        self.release_file.touch()

    def cancel(self, job_id: int) -> None:
        self.cluster.request("POST", f"/v1/jobs/{job_id}/cancel", {"kill": True})

    def worker_name(self) -> str:
        """The name of the first worker that has sent a claim."""
        claims = until("a claim", lambda: self.proxy.requests(lambda request: request.path == "/v1/claim"))
        return str(claims[0].json["worker"]["id"])

    def evict_first_worker(self) -> None:
        """Expires the worker's leases, however long they are."""
        self.cluster.request("POST", f"/v1/workers/{quote(self.worker_name(), safe='')}/evict", {"force": True})

    def kill_first_worker(self, worker: Driver) -> None:
        """Also pauses the worker, because a claim that is still in the proxy would take a job and never finish it."""
        worker.close()
        self.cluster.request("POST", f"/v1/workers/{quote(self.worker_name(), safe='')}/pause", {})
        self.evict_first_worker()

    def job(self, job_id: int) -> Json:
        return dict(self.cluster.request("GET", f"/v1/jobs/{job_id}"))

    def jobs(self, queue: str | None = None) -> list[Json]:
        """All jobs in a queue, by default the scenario's queue."""
        jobs: list[Json] = []
        cursor = ""
        while True:
            page = self.cluster.request("GET", f"/v1/jobs?queue={queue or self.queue}&fields=id,status,ops&limit=1000{cursor}")
            jobs += page["jobs"]
            if page["next"] is None:
                return jobs
            cursor = f"&after={page['next']}"

    def wait_for_job(self, job_id: int, description: str, condition: Callable[[Json], object]) -> Json:
        return until(f"job {job_id} {description}", lambda: job if condition(job := self.job(job_id)) else None)

    def assert_lease_is_renewed(self, job_id: int) -> None:
        """Waits until the cluster has seen a renewal after the job's current lease would have expired."""

        def has_lost_lease(job: Json) -> bool:
            return job["lost"] > 0 or job["status"] in FINAL_STATUSES

        def renewed_after(time: float) -> Json:
            job = self.wait_for_job(
                job_id, "to be renewed", lambda job: has_lost_lease(job) or job["ops"][0].get("heard_at", 0) > time
            )
            assert not has_lost_lease(job), "the worker lost or gave up the lease"
            return job

        job = renewed_after(0)
        renewed_after(job["ops"][0]["heard_at"] + job["lease_ms"])

    def assert_interrupted(self, worker: Driver, job_id: int, cause: str) -> None:
        if self.client.name != "worker":
            assert worker.wait_for_event("interrupted", job=job_id)["cause"] == cause
        elif cause == "lost":
            # Another worker might already be running the job, so the command can be killed without a warning.
            process = Path(f"/proc/{worker.wait_for_event('started', job=job_id)['pid']}")
            until("the command to exit", lambda: not process.exists())
        else:
            worker.wait_for_event("interrupted", job=job_id)

    def finished_job(self, job_id: int) -> Json:
        return self.wait_for_job(job_id, "to finish", lambda job: job["status"] in FINAL_STATUSES)


def timing_sensitive(test: Callable[..., None]) -> Callable[..., None]:
    """Marks a scenario in which a stalled process can make a correct client time out or lose a lease.

    After a measured stall, a failure is inconclusive, so the scenario is repeated with a longer `short_ms`, and the summary
    reports the retry. Any other failure counts, because repeating it would hide a race.
    """

    @functools.wraps(test)
    def run(scenario: Scenario, **arguments: Any) -> None:
        for time_scale in TIME_SCALES[1:]:
            short_s = scenario.short_ms / 1000
            stalls = StallMeter(scenario.pids, window_s=short_s)
            try:
                with stalls:
                    return test(scenario, **arguments)
            except AssertionError as failure:
                if stalls.longest_s < short_s * STALL_SHARE:
                    print(f"not retried, because the longest stall was {stalls.longest_s:.2f} s")
                    raise
                cause = str(failure).partition("\n")[0]
                scenario.retries.append(f"after a stall of {stalls.longest_s:.2f} s: {cause}")

            scenario.reset(time_scale)
        return test(scenario, **arguments)

    return run

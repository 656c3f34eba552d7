"""Runs the nodes whose data is recorded."""

from __future__ import annotations

import contextlib
import datetime
import pathlib
import shutil
import subprocess
import time
from collections.abc import Callable, Iterator, Sequence
from typing import Any

import local_cluster

NODES = (1, 2, 3)
# Hides this machine's name and the working directory. Each program execs the next one, so a signal reaches the node.
PRIVATE_HOST = ["unshare", "--uts", "--map-root-user", "sh", "-c", 'hostname node && cd / && exec "$@"', "sh"]
# The nodes' time when the cluster is formed, and when it is restarted just before the `nightly` schedule is due.
FORMED = datetime.datetime(2026, 12, 1, 1, 0, 0, tzinfo=datetime.timezone.utc)
STARTED_AGAIN = datetime.datetime(2026, 12, 1, 1, 29, 58, tzinfo=datetime.timezone.utc)
DAY_MS = 86_400_000
WORKER = {"id": "w1", "host": "worker", "pid": 4321}
# The environment of the CLI. Before 0.14.0, derived keys covered the last two variables.
ENVIRONMENT = {"PATH": "/usr/bin:/bin", "USER": "operator", "CONDA_SHLVL": "1", "VSCODE_PID": "7"}


class Cluster(local_cluster.Cluster):
    """Nodes with shorthands for requests. Their data contains `host`, so the tests start the nodes there too."""

    def __init__(self, program: pathlib.Path, folder: pathlib.Path, host: str, nodes: Sequence[int] = NODES) -> None:
        super().__init__(
            folder,
            [local_cluster.MemberPorts(7400 + node, 7500 + node, 7500 + node) for node in nodes],
            settings=f"[pool]\nsize = 2\n{local_cluster.TEST_PROFILE}",
            hosts=dict.fromkeys(nodes, local_cluster.Host(host, PRIVATE_HOST)),
            program=program,
        )
        self.writes = 0
        self.wall_offset_ms = 0

    def start_at(self, clock: datetime.datetime) -> None:
        self.wall_offset_ms = round((clock.timestamp() - time.time()) * 1000)
        self._environment["RAFTQ_TEST_WALL_OFFSET_MS"] = str(self.wall_offset_ms)
        self.start()

    def now_ms(self) -> int:
        return round(time.time() * 1000) + self.wall_offset_ms

    def flush(self, *nodes: int) -> None:
        """Restarts the nodes cleanly, which is the only way to make every release write its rows to the store."""
        for node in nodes:
            self.processes[node].terminate()
            self.processes.pop(node).wait()
        self.start()

    def level(self) -> int:
        return int(self.get("/v1/cluster").get("feature_level", 1))

    def basic_steps(self) -> dict[str, Any]:
        """Returns the claim options of the simplest workflow worker that the release serves."""
        return {"steps": True, "step_outcomes": True} if self.level() >= 16 else {"steps": True}

    def until(self, condition: str, probe: Callable[[], object]) -> None:
        self._until(f"the condition '{condition}'", probe)

    def call(self, method: str, path: str, body: object = None, node: int = 1, **extra_headers: str) -> Any:
        headers = {"raftq-user": "operator"} | {name.replace("_", "-"): value for name, value in extra_headers.items()}
        if method != "GET":
            headers["idempotency-key"] = f"store-release/{self.writes}"
            self.writes += 1
        return self.request(method, path, body, node=node, headers=headers)

    def expect_conflict(self, method: str, path: str, body: object = None) -> None:
        """Sends a request whose rejection the cluster stores with the idempotency key."""
        try:
            self.call(method, path, body)
        except local_cluster.ClusterError as error:
            if "status 409" not in str(error):
                raise
        else:
            raise SystemExit(f"not rejected: {method} {path}")

    def cli(self, *arguments: str, stdin: str = "", directory: pathlib.Path = pathlib.Path("/")) -> str:
        """Runs the released CLI, and returns its standard output."""
        command = [*PRIVATE_HOST, "env", f"--chdir={directory}", f"PWD={directory}", str(self.program), "--server", self.servers]
        return subprocess.run(
            [*command, *arguments], input=stdin, env=ENVIRONMENT, check=True, stdout=subprocess.PIPE, text=True
        ).stdout

    @staticmethod
    def accepted(response: Any) -> Any:
        """Returns the results of a request with several items, none of which may be rejected."""
        rejected = [result for result in response["results"] if not result["ok"]]
        if rejected:
            raise SystemExit(f"rejected: {rejected}")
        return response["results"]

    def get(self, path: str) -> Any:
        return self.call("GET", path)

    def put(self, path: str, **body: object) -> Any:
        return self.call("PUT", path, body)

    def verb(self, job: int, verb: str, **body: object) -> None:
        self.call("POST", f"/v1/jobs/{job}/{verb}", body)

    def submit(self, *specs: dict[str, Any], **batch: object) -> list[int]:
        return [result["id"] for result in self.accepted(self.call("POST", "/v1/jobs", {"jobs": specs, **batch}))]

    def wait(self, job: int, status: str) -> None:
        self.until(f"job {job} is {status}", lambda: self.get(f"/v1/jobs/{job}")["status"] == status)

    def claim(self, *jobs: int, start: bool = True, **more: Any) -> dict[int, int]:
        """Claims these jobs for a day and returns the lease of each job."""
        body = {"worker": WORKER, "ids": jobs, "max": len(jobs), "start": start, "lease_ms": DAY_MS, **more}
        return {grant["job"]["id"]: grant["lease"] for grant in self.call("POST", "/v1/claim", body)["jobs"]}

    def claim_from(self, queue: str, **more: Any) -> dict[int, int]:
        """Claims the next job of a queue, if it has one."""
        body = {"worker": WORKER, "queues": [queue], "max": 1, "start": True, "lease_ms": DAY_MS, **more}
        return {grant["job"]["id"]: grant["lease"] for grant in self.call("POST", "/v1/claim", body)["jobs"]}

    def report(self, leases: dict[int, int], do: str, **more: Any) -> None:
        items = [{"job": job, "lease": lease, "do": do, **more} for job, lease in leases.items()]
        if not items:
            return
        # Like raftq's own workers, ask the cluster to hold the jobs that a finish submits while the queue is drained.
        self.accepted(self.call("POST", "/v1/leases", {"items": items}, raftq_keep_jobs="true"))

    def _is_ready(self, node: int) -> bool:
        # The first release reports no feature level.
        responses = [self._send(node, "GET", path) for path in ("/readyz", "/v1/queues", "/v1/cluster")]
        view = responses[-1][1]
        return all(status == 200 for status, _ in responses) and view.get("feature_level") == view.get("feature_level_known")


@contextlib.contextmanager
def fixed_directory(path: pathlib.Path) -> Iterator[None]:
    """Creates a temporary directory whose path a fixture can contain."""
    if path.exists():
        raise SystemExit(f"cannot create {path}: it exists; remove it unless a recording or a test is running")
    path.mkdir()
    try:
        yield
    finally:
        shutil.rmtree(path)


def task(**more: Any) -> dict[str, Any]:
    """Returns the spec of a job that has no command, so that only this script's worker claims it."""
    work = {} if "ops" in more else {"kind": "task", "body": "a day"}
    return {"queue": "etl", **work, **more}

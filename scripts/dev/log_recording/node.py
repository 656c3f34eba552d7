"""Runs the node whose log is recorded, and sends the requests of the workloads."""

from __future__ import annotations

import collections
import json
import os
import pathlib
import socket
import ssl
import subprocess
import time
import urllib.error
import urllib.request
from collections.abc import Callable, Sequence
from typing import Any

DAY_MS = 86_400_000
# The node's wall clock starts here, so that the fixtures do not depend on the day of the recording.
START_MS = 1_796_086_800_000
QUEUES = ["red", "green", "blue"]
WORKERS = {"small": {"cores": 2, "ram_mb": 1000}, "medium": {"cores": 4, "ram_mb": 3000}, "large": {"cores": 8, "ram_mb": 9000}}
FAIL_REASONS = [
    *("exit_nonzero", "signal", "ram", "time", "not_executable", "not_found", "invalid_exit", "killed", "cwd_missing"),
    *("env_invalid", "start_failed", "interrupted", "lost_contact", "smtp"),
]
SHORT_BACKOFF = {"base_ms": 1, "cap_ms": 1}

Json = dict[str, Any]


class Node:
    """A single-node cluster and an HTTP client for it."""

    def __init__(self, program: str, directory: pathlib.Path, launcher: Sequence[str] = ()) -> None:
        self.launcher = launcher
        self.program = program
        self.directory = directory
        self.api = free_address()
        self.process: subprocess.Popen[bytes] | None = None
        self.wall_offset_ms = START_MS - round(time.time() * 1000)
        self.level = 1
        #: The newest level that the program supports.
        self.newest_level = 1

        self.tls: ssl.SSLContext | None = None
        self.token: str | None = None
        self.user: str | None = None
        #: The running job in whose name requests are sent.
        self.parent_job: int | None = None

        self.requests = 0
        self.last_job = 0
        self.outcomes: collections.Counter[str] = collections.Counter()

        config = f'id = 1\ndata_dir = "{directory}/data"\n[[member]]\nid = 1\napi = "{self.api}"\npeer = "{free_address()}"\n'
        (directory / "node.toml").write_text(config + '[pool]\nsize = 2\n[raft]\nprofile = "test"\n')

    def start(self, level: int) -> None:
        self.level = level
        environment = {"PATH": os.defpath + ":/usr/sbin", "RAFTQ_TEST_WALL_OFFSET_MS": str(self.wall_offset_ms)}
        command = [*self.launcher, self.program]
        command += ["node", "--config", f"{self.directory}/node.toml", "--init-if-new", "--feature-level-max", str(level)]
        with (self.directory / "node.log").open("ab") as log:
            self.process = subprocess.Popen(command, env=environment, cwd="/", stdout=log, stderr=log)
        wait_until(f"the node leads at level {level}", self.is_ready)

    def is_ready(self) -> bool:
        if self.process and self.process.poll() is not None:
            raise SystemExit(f"cannot start the node: {(self.directory / 'node.log').read_text()}")
        try:
            urllib.request.urlopen(self.url("/readyz"), timeout=5, context=self.tls).close()
        except OSError:
            return False
        status = self.get("/v1/cluster")
        self.newest_level = status["feature_level_known"]
        return bool(status["feature_level"] == self.level)

    def kill(self) -> None:
        if self.process:
            self.process.kill()
            self.process.wait()

    def restart(self, level: int, clock_change_ms: int) -> None:
        self.kill()
        self.wall_offset_ms += clock_change_ms
        self.start(level)

    def url(self, path: str) -> str:
        return f"{'https' if self.tls else 'http'}://{self.api}{path}"

    def now_ms(self) -> int:
        return round(time.time() * 1000) + self.wall_offset_ms

    def call(self, method: str, path: str, body: object = None, **extra_headers: str) -> Any:
        """Returns the response body, also for a rejection."""
        self.requests += 1
        headers = {"content-type": "application/json", "raftq-keep-jobs": "true"}
        if method != "GET":
            headers["idempotency-key"] = f"recorder/{self.requests}"
        if self.token:
            headers["authorization"] = f"Bearer {self.token}"
        if self.user:
            headers["raftq-user"] = self.user
        if self.parent_job:
            headers["raftq-parent-job"] = str(self.parent_job)
        headers |= {name.replace("_", "-"): value for name, value in extra_headers.items()}

        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(self.url(path), data, headers, method=method)
        try:
            with urllib.request.urlopen(request, timeout=60, context=self.tls) as response:
                result = json.load(response)
        except urllib.error.HTTPError as error:
            result = json.load(error)

        if method != "GET":
            self.outcomes.update(item["error"]["code"] if "error" in item else "ok" for item in result.get("results", [result]))
        return result

    def get(self, path: str) -> Any:
        return self.call("GET", path)

    def put(self, path: str, **body: object) -> Any:
        return self.call("PUT", path, body)

    def act(self, job: int, action: str, **body: object) -> None:
        self.call("POST", f"/v1/jobs/{job}/{action}", body)

    def edit(self, job: int, **body: object) -> None:
        self.call("PATCH", f"/v1/jobs/{job}", body)

    def bulk(self, action: str, select: Json, **options: object) -> None:
        self.call("POST", "/v1/jobs/bulk", {"do": action, "select": select, **options})

    def submit(self, *specs: Json, **options: object) -> list[int]:
        """Returns an ID for each spec. A rejected spec gets an ID that never exists."""
        response = self.call("POST", "/v1/jobs", {"jobs": specs, **options})
        ids = [result.get("id", 0) for result in response.get("results", [{}] * len(specs))]
        self.last_job = max(self.last_job, *ids)
        return [job or 999_999 for job in ids]

    def submit_keyed(self, group: str, rows: dict[str, Json]) -> list[int]:
        """Submits the specs as the rows of a keyed table. A row's revision is its body."""
        revisions = [spec["body"] for spec in rows.values()]
        versions = [{"key": key, "revision": spec["body"]} for key, spec in rows.items()]
        plan = self.call("POST", f"/v1/groups/{group}/plan", {"rows": versions})["rows"]

        specs = [{**spec, "groups": [group], "unique": row["unique"]} for spec, row in zip(rows.values(), plan, strict=True)]
        return self.submit(*specs, once=True, revisions=revisions)

    def claim(self, worker: str = "large", instance: int | None = None, **options: Any) -> list[Json]:
        """Returns the job and lease of each claimed job."""
        claimer = {"id": worker, "host": worker, "pid": 1, **({"instance": instance} if instance else {})}
        body = {"worker": claimer, "start": True, "lease_ms": DAY_MS, "max": 100, **options}
        if self.newest_level >= 16 and options.get("steps"):
            # These releases no longer serve workflow workers without step outcomes.
            body.setdefault("step_outcomes", True)
        claimed = self.call("POST", "/v1/claim", body).get("jobs", [])
        return [{"job": item["job"]["id"], "lease": item["lease"]} for item in claimed if "lease" in item]

    def report(self, leases: list[Json], action: str, **details: object) -> None:
        if leases:
            self.call("POST", "/v1/leases", {"items": [{**lease, "do": action, **details} for lease in leases]})

    def succeed(self, leases: list[Json], **details: object) -> None:
        self.report(leases, "finish", outcome="success", **details)

    def fail(self, leases: list[Json], reason: str = "exit_nonzero", **details: object) -> None:
        self.report(leases, "finish", outcome="failure", fail_reason=reason, **details)

    def signal(self, job: int, name: str, **body: object) -> None:
        self.act(job, "signals", name=name, **body)

    def finish_all(self, *queues: str) -> None:
        """Runs the jobs of these queues until none is ready. The grants expose the state to the hash."""
        while leases := self.claim(queues=queues, steps=True):
            self.succeed(leases)

    def register(self, worker: str, queues: list[str], kinds: list[str] | None = None, ttl_ms: int = DAY_MS) -> None:
        metadata = {"queues": queues, "kinds": kinds or ["task", "exec"]}
        entry = {"kind": "runner", "host": worker, "slots": 8, "resources": WORKERS[worker], "metadata": metadata}
        self.put(f"/v1/workers/{worker}", **entry, ttl_ms=ttl_ms)

    def wait_for_tick(self) -> None:
        """Waits until the leader has processed everything that is due now."""
        self.pass_time(20)

    def pass_time(self, duration_ms: int) -> None:
        """Waits until the cluster's clock has advanced, and everything that is due by then has been processed."""
        (job,) = self.submit(task("clock", delay_ms=duration_ms))
        wait_until("the leader ticks", lambda: self.get(f"/v1/jobs/{job}").get("status") != "delayed")

    def create_token(self, name: str, *flags: str) -> str:
        return self.administer("token", "create", name, *flags)

    def administer(self, *arguments: str) -> str:
        """Runs a command in the node's directory, with its admin socket as the server."""
        command = [self.program, "--server", f"unix:{self.directory}/data/admin.sock", *arguments]
        result = subprocess.run(command, cwd=self.directory, capture_output=True, text=True, check=False)
        if result.returncode:
            raise SystemExit(f"cannot run raftq {' '.join(arguments)}: {result.stderr}")
        return result.stdout.strip()


def free_address() -> str:
    with socket.socket() as listener:
        listener.bind(("127.0.0.1", 0))
        return f"127.0.0.1:{listener.getsockname()[1]}"


def wait_until(description: str, condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + 120
    while not condition():
        if time.monotonic() > deadline:
            raise SystemExit(f"timed out waiting until {description}")
        time.sleep(0.02)


def task(queue: str, **fields: Any) -> Json:
    default_kind = {} if {"ops", "shell", "argv"} & fields.keys() else {"kind": "task"}
    return {"queue": queue, **default_kind, **fields}


def after(job: int | str, *statuses: str) -> list[Any]:
    return [[job, list(statuses)]]

"""A raftq cluster on loopback, and a client for its HTTP API."""

from __future__ import annotations

import json
import os
import pathlib
import socket
import subprocess
import time
import urllib.error
import urllib.request
import uuid
from typing import Any

from polling import TIMEOUT_S, until

# Concurrent test runs can each use their own loopback address.
HOST = os.environ.get("RAFTQ_TEST_HOST", "127.0.0.1")
RETRYABLE_ERRORS = ("no_leader", "timeout", "outcome_unknown")
HOUR_MS = 3_600_000


def send_json(method: str, url: str, body: object = None, headers: dict[str, str] | None = None) -> Any:
    data = None if body is None else json.dumps(body).encode()
    request = urllib.request.Request(url, data, {"content-type": "application/json", **(headers or {})}, method=method)
    with urllib.request.urlopen(request, timeout=TIMEOUT_S) as response:
        return json.load(response)


def reserve_port(host: str = HOST) -> socket.socket:
    """Keeps a port away from other processes until the socket is closed, even while its server is down.

    Linux lets a server with SO_REUSEADDR listen on a port to which another socket is only bound.
    """
    reservation = socket.socket()
    reservation.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    reservation.bind((host, 0))
    return reservation


class Node:
    """The API of one node."""

    def __init__(self, address: str) -> None:
        self.address = address
        self.url = f"http://{address}"

    def request(self, method: str, path: str, body: object = None) -> Any:
        """Retries through a leader change. The idempotency key ensures that a write is applied only once."""
        headers = {"raftq-forward": "1"}
        if method != "GET":
            headers["idempotency-key"] = uuid.uuid4().hex
        deadline = time.monotonic() + TIMEOUT_S
        while True:
            try:
                return send_json(method, f"{self.url}/v1/{path}", body, headers)
            except urllib.error.HTTPError as error:
                details = error.read().decode()
                is_retryable = error.code in (503, 504) and json.loads(details)["error"]["code"] in RETRYABLE_ERRORS
                if not is_retryable or time.monotonic() > deadline:
                    raise OSError(f"{method} {path} failed with {error.code}: {details}") from error
            time.sleep(0.1)

    def get(self, path: str) -> Any:
        return self.request("GET", path)

    def submit(self, **spec: object) -> int:
        return self.submit_all([spec])[0]

    def submit_all(self, specs: list[dict[str, object]]) -> list[int]:
        results = self.request("POST", "jobs", {"jobs": specs})["results"]
        assert all(result["ok"] for result in results), results
        return [result["id"] for result in results]

    def submit_failure(self, message: str, exit_code: int = 1, **spec: object) -> int:
        """Submits a job that fails, and waits for the failure. `message` is a format for printf."""
        job = self.submit(shell=f"printf '{message}\\n' >&2; exit {exit_code}", **spec)
        self.wait_for("error" if spec.get("on_failure") == "error" else "buried", job)
        return job

    def submit_delayed(self, **spec: object) -> int:
        return self.submit(sleep=0, delay_ms=HOUR_MS, **spec)

    def submit_after(self, *parents: int, **spec: object) -> int:
        return self.submit(sleep=0, depends=[[parent, ["success"]] for parent in parents], **spec)

    def act(self, verb: str, job: int, **body: object) -> None:
        self.request("POST", f"jobs/{job}/{verb}", body)

    def field(self, name: str, *jobs: int) -> list[Any]:
        ids = ",".join(map(str, jobs))
        return [job[name] for job in self.get(f"jobs?archived=true&ids={ids}&fields={name}")["jobs"]]

    def wait_for(self, status: str, *jobs: int) -> None:
        until(f"jobs {jobs} are {status}", lambda: self.field("status", *jobs) == [status] * len(jobs))


class Cluster:
    """Node processes whose configuration, data and logs are in one directory."""

    def __init__(
        self, raftq: str, directory: pathlib.Path, size: int = 1, slots: int = 2, queues: tuple[str, ...] = ("default",)
    ) -> None:
        self.raftq = raftq
        self.directory = directory
        self._reservations = [reserve_port() for _ in range(2 * size)]
        addresses = [f"{HOST}:{reservation.getsockname()[1]}" for reservation in self._reservations]
        self.nodes = [Node(address) for address in addresses[:size]]
        members = [f'id = {n + 1}\napi = "{addresses[n]}"\npeer = "{addresses[size + n]}"\n' for n in range(size)]
        shared = "".join(f"[[member]]\n{member}" for member in members)
        shared += f"[pool]\nsize = {slots}\nqueues = {json.dumps(queues)}\n"
        # With the default timeouts, a busy machine causes elections, which interrupt running jobs.
        shared += '[raft]\nprofile = "test"\n'
        for index, member in enumerate(members):
            (directory / f"node{index + 1}.toml").write_text(f'{member}data_dir = "{directory}/data{index + 1}"\n{shared}')
        self._processes = [self._spawn(index) for index in range(size)]
        self._workers: list[subprocess.Popen[bytes]] = []

    def wait_until_ready(self) -> None:
        for node in self.nodes:
            until(f"{node.address} is ready", lambda node=node: urllib.request.urlopen(f"{node.url}/readyz", timeout=10).read())
        # The route is unavailable until the cluster reaches the feature level that the tests need.
        until("the cluster counts groups", lambda: self.nodes[0].get("groups"))

    def leader(self) -> int:
        """Returns the index of the leader."""
        return until("a leader is elected", lambda: self.nodes[0].get("cluster")["leader"])["id"] - 1

    def start_worker(self, name: str, *arguments: str) -> subprocess.Popen[bytes]:
        servers = ",".join(node.address for node in self.nodes)
        command = [self.raftq, "--server", servers, "worker", "--name", name, "--scratch-dir", str(self.directory), *arguments]
        self._workers.append(subprocess.Popen(command, stderr=subprocess.DEVNULL))
        return self._workers[-1]

    def administer(self, *arguments: str) -> str:
        """Runs a command through the first node's admin socket."""
        command = [self.raftq, "--server", "unix:data1/admin.sock", "--timeout", f"{TIMEOUT_S}s", *arguments]
        return subprocess.run(command, cwd=self.directory, check=True, capture_output=True, text=True).stdout.strip()

    def kill(self, index: int) -> None:
        self._processes[index].kill()
        self._processes[index].wait()

    def restart(self, index: int) -> None:
        self.kill(index)
        self._processes[index] = self._spawn(index)
        self.wait_until_ready()

    def log(self) -> str:
        return (self.directory / "node1.log").read_text()

    def close(self) -> None:
        for process in [*self._workers, *self._processes]:
            process.kill()
            process.wait()
        for reservation in self._reservations:
            reservation.close()

    def _spawn(self, index: int) -> subprocess.Popen[bytes]:
        config = self.directory / f"node{index + 1}.toml"
        with config.with_suffix(".log").open("a") as log:
            return subprocess.Popen([self.raftq, "node", "--config", str(config), "--init-if-new"], stdout=log, stderr=log)


def wait_command(gate: pathlib.Path) -> str:
    """Returns a shell command that runs until the file is deleted."""
    return f"while test -e '{gate}'; do sleep 0.1; done"

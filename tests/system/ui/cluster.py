"""A cluster with workers, and shortcuts for its HTTP API."""

from __future__ import annotations

import json
import pathlib
import subprocess
from typing import Any

import local_cluster
from polling import until

HOST = "127.0.0.1"
HOUR_MS = 3_600_000
#: The browsers can starve a node for a second, which must not change the leader. Followers detect a killed leader immediately.
PATIENT_TIMERS = "[raft]\nheartbeat_ms = 200\nelection_min_ms = 4000\nelection_max_ms = 5000\n"


class Node:
    """The API of one node."""

    def __init__(self, cluster: Cluster, node_id: int) -> None:
        self._cluster = cluster
        self._id = node_id
        self.address = cluster.addresses[node_id]
        self.url = f"http://{self.address}"

    def request(self, method: str, path: str, body: object = None) -> Any:
        return self._cluster.request(method, f"/v1/{path}", body, node=self._id)

    def cli(self, *arguments: str, directory: pathlib.Path | None = None) -> str:
        return local_cluster.run_raftq("--server", self.address, *arguments, directory=directory)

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


class Cluster(local_cluster.Cluster):
    """A cluster that also stops the workers that it started."""

    def __init__(
        self,
        directory: pathlib.Path,
        size: int,
        slots: int = 2,
        queues: tuple[str, ...] = ("default",),
        program: pathlib.Path | None = None,
        arguments: tuple[str, ...] = (),
    ) -> None:
        timers = PATIENT_TIMERS if size > 1 else local_cluster.TEST_PROFILE
        settings = f"[pool]\nsize = {slots}\nqueues = {json.dumps(queues)}\n{timers}"
        super().__init__(directory, size, settings=settings, host=HOST, program=program, arguments=arguments)
        self.nodes = {node_id: Node(self, node_id) for node_id in self.addresses}
        self._workers: list[subprocess.Popen[bytes]] = []

    def start_worker(self, name: str, *arguments: str) -> None:
        command = [self.program, "--server", self.servers, "worker", "--name", name, "--scratch-dir", self.directory, *arguments]
        self._workers.append(subprocess.Popen(command, stderr=subprocess.DEVNULL))

    def kill_workers(self) -> None:
        for worker in self._workers:
            worker.kill()
            worker.wait()

    def close(self) -> None:
        self.kill_workers()
        super().close()


def wait_command(gate: pathlib.Path) -> str:
    """Returns a shell command that runs until the file is deleted."""
    return f"while test -e '{gate}'; do sleep 0.1; done"

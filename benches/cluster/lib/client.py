"""A blocking HTTP client for JSON APIs, with shortcuts for raftq."""

from __future__ import annotations

import http.client
import json
import pathlib
import select
import socket
import ssl
from typing import Any

Json = dict[str, Any]

BATCH = 1_000
REQUEST_TIMEOUT_SECONDS = 60
HEADERS = {"content-type": "application/json", "raftq-timeout-ms": str(REQUEST_TIMEOUT_SECONDS * 1000)}


class Rejected(Exception):
    """The server rejected a request or a job."""


REQUEST_ERRORS = (OSError, http.client.HTTPException, Rejected)


def is_readable(connection: socket.socket) -> bool:
    poller = select.poll()
    poller.register(connection, select.POLLIN)
    return bool(poller.poll(0))


class Client:
    """One persistent connection to a loopback port. The client neither retries nor follows redirects."""

    def __init__(self, port: int, ca: pathlib.Path | None = None) -> None:
        self.port = port
        timeout = 2 * REQUEST_TIMEOUT_SECONDS
        self.connection = (
            http.client.HTTPSConnection("127.0.0.1", port, timeout=timeout, context=ssl.create_default_context(cafile=ca))
            if ca
            else http.client.HTTPConnection("127.0.0.1", port, timeout=timeout)
        )

    def send(self, method: str, path: str, body: Json | None = None, key: str | None = None) -> str:
        headers = HEADERS if key is None else {**HEADERS, "idempotency-key": key}
        # An idle connection is readable only if the server has closed it.
        if self.connection.sock and is_readable(self.connection.sock):
            self.connection.close()
        try:
            self.connection.request(method, path, None if body is None else json.dumps(body).encode(), headers)
            response = self.connection.getresponse()
            text = response.read().decode()
        except (OSError, http.client.HTTPException):
            self.connection.close()
            raise
        if response.status != 200:
            raise Rejected(f"{method} {path}: {text.strip()}")
        return text

    def call(self, method: str, path: str, body: Json | None = None) -> Any:
        return json.loads(self.send(method, path, body))

    def call_batch(self, path: str, body: Json, key: str | None = None) -> list[Json]:
        """Posts a batch and returns its results. Raises `Rejected` if any item fails."""
        results: list[Json] = json.loads(self.send("POST", path, body, key))["results"]
        for result in results:
            if "error" in result:
                raise Rejected(result["error"]["message"])
        return results

    def metric(self, name: str) -> float:
        lines = self.send("GET", "/metrics").splitlines()
        return next(float(line.split()[1]) for line in lines if line.startswith(f"{name} "))

    def metric_sum(self, prefix: str) -> float:
        """Adds up the samples whose name and labels start with `prefix`."""
        lines = self.send("GET", "/metrics").splitlines()
        return sum(float(line.split()[-1]) for line in lines if line.startswith(prefix))

    def serves(self, path: str) -> bool:
        try:
            self.send("GET", path)
        except REQUEST_ERRORS:
            return False
        return True

    def submit(self, jobs: list[Json]) -> list[int]:
        """Submits the jobs in batches and returns their IDs."""
        ids = []
        for start in range(0, len(jobs), BATCH):
            ids += [result["id"] for result in self.call_batch("/v1/jobs", {"jobs": jobs[start : start + BATCH]})]
        return ids

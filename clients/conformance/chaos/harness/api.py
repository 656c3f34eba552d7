"""Calls the HTTP API with one user's token."""

import http.client
import json
import ssl
import time
import uuid
from collections import deque
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

from local_cluster import RETRYABLE_STATUSES, Cluster

from runner.messages import Json
from runner.polling import PATIENCE_S

RETRY_INTERVAL_S = 0.1


class Rejected(Exception):
    def __init__(self, request: str, error: Json) -> None:
        super().__init__(f"cannot {request}: {error}")
        self.code = error["code"]


class Api:
    """Retries every call until its outcome is known, so that no checker has to allow for an uncertain write."""

    def __init__(self, cluster: Cluster, token_file: Path) -> None:
        self._addresses = deque(cluster.addresses.values())
        self._tls = ssl.create_default_context(cafile=cluster.ca)
        self._token = token_file.read_text().strip()
        self._idle: list[http.client.HTTPSConnection] = []

    def close(self) -> None:
        for connection in self._idle:
            connection.close()

    def get(self, path: str, **query: object) -> Any:
        return self.call("GET", f"{path}?{urlencode(query)}" if query else path)

    def pages(self, path: str, field: str, **query: object) -> list[Json]:
        """Concatenates a field of all pages."""
        page = self.get(path, **query)
        items = list(page[field])
        while page["next"] is not None:
            page = self.get(path, **query, after=page["next"])
            items += page[field]
        return items

    def submit(self, specs: list[Json], **options: object) -> list[int]:
        results = self.call("POST", "/v1/jobs", {"jobs": specs, **options})["results"]
        assert all(result["ok"] for result in results), results
        return [result["id"] for result in results]

    def call(self, method: str, path: str, body: object = None) -> Any:
        headers = {"authorization": f"Bearer {self._token}", "raftq-forward": "1"}
        if method != "GET":
            headers |= {"content-type": "application/json", "idempotency-key": uuid.uuid4().hex}

        deadline = time.monotonic() + PATIENCE_S
        while time.monotonic() < deadline:
            connection = self._connection()
            try:
                connection.request(method, path, None if body is None else json.dumps(body), headers)
                response = connection.getresponse()
                content = json.load(response)
            except (OSError, http.client.HTTPException):
                response = None
            if response is None or _asks_for_retry(response.status, content):
                connection.close()
                time.sleep(RETRY_INTERVAL_S)
                continue

            self._idle.append(connection)
            if response.status >= http.HTTPStatus.BAD_REQUEST:
                raise Rejected(f"{method} {path}", content["error"])
            return content
        raise AssertionError(f"cannot {method} {path}: no node responded for {PATIENCE_S:g} s")

    def _connection(self) -> http.client.HTTPSConnection:
        try:
            return self._idle.pop()
        except IndexError:
            self._addresses.rotate()
            return http.client.HTTPSConnection(self._addresses[0], timeout=PATIENCE_S / 2, context=self._tls)


def _asks_for_retry(status: int, content: Any) -> bool:
    """Overload and a full disk are faults that end. Other causes of `busy`, such as a limit, do not pass with time."""
    if status == http.HTTPStatus.TOO_MANY_REQUESTS:
        return bool(content["error"].get("details", {}).get("cause") == "overloaded")
    return status in RETRYABLE_STATUSES or status == http.HTTPStatus.INSUFFICIENT_STORAGE

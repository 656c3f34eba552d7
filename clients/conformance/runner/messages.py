"""The HTTP requests and responses that pass through the proxy."""

import json
import re
import time
from dataclasses import dataclass, field
from functools import cached_property
from typing import Any
from urllib.parse import parse_qsl

Json = dict[str, Any]


@dataclass
class Response:
    status: int
    body: bytes
    headers: dict[str, str] = field(default_factory=lambda: {"content-type": "application/json"})

    @classmethod
    def of(cls, body: Json, status: int = 200) -> "Response":
        return cls(status, json.dumps(body).encode())

    @classmethod
    def error(cls, status: int, code: str, details: Json | None = None) -> "Response":
        return cls.of({"error": api_error(code, details)}, status)

    @classmethod
    def foreign(cls, status: int) -> "Response":
        """A response of a proxy or an unrelated server."""
        return cls(status, f"<h1>Status {status}</h1>".encode(), {"content-type": "text/html"})

    @classmethod
    def redirect(cls, address: str, target: str) -> "Response":
        response = cls.error(307, "not_leader", {"leader": {"id": 1, "api": address}})
        response.headers["location"] = f"http://{address}{target}"
        return response

    def json(self) -> Any:
        return json.loads(self.body)


@dataclass
class Request:
    """A request from a client. Header names are in lowercase."""

    address: str
    method: str
    target: str
    headers: dict[str, str]
    body: bytes
    received_at: float = field(default_factory=time.monotonic)
    #: The response that the proxy sent to the client, if any.
    response: Response | None = None
    #: Whether the client is still waiting for the response.
    is_open: bool = True

    @property
    def succeeded(self) -> bool:
        return self.response is not None and self.response.status == 200

    @property
    def path(self) -> str:
        return self.target.partition("?")[0]

    @property
    def query(self) -> dict[str, str]:
        return dict(parse_qsl(self.target.partition("?")[2]))

    @property
    def key(self) -> str | None:
        return self.headers.get("idempotency-key")

    @cached_property
    def json(self) -> Json:
        return dict(json.loads(self.body or b"{}"))

    @property
    def jobs(self) -> list[Json]:
        """The submitted job specs."""
        if (self.method, self.path) != ("POST", "/v1/jobs"):
            return []
        return list(self.json.get("jobs", [self.json]))

    @property
    def claim(self) -> Json | None:
        """The claim, whether the claim is the whole request or accompanies lease calls."""
        return self.json if self.path == "/v1/claim" else self.json.get("claim")

    @property
    def is_long_poll(self) -> bool:
        return self.path == "/v1/claim" and bool(self.json.get("wait_ms"))

    @property
    def awaited_jobs(self) -> list[int]:
        """The IDs of the jobs that the request waits for."""
        if self.path == "/v1/jobs" and "wait_ms" in self.query:
            return [int(job_id) for job_id in self.query["ids"].split(",")]
        match = re.fullmatch(r"/v1/jobs/(\d+)/wait", self.path)
        return [int(match[1])] if match else []

    def lease_calls(self, *verbs: str) -> list[Json]:
        """The lease calls with one of these verbs, or all lease calls."""
        items = self.json["items"] if self.path == "/v1/leases" else []
        return [item for item in items if not verbs or item["do"] in verbs]

    def __repr__(self) -> str:
        outcome = f"{self.response.status} {self.response.body[:200]!r}" if self.response else "no response"
        return f"{self.address} {self.method} {self.target} key={self.key} {self.body[:300]!r} -> {outcome}"


def api_error(code: str, details: Json | None = None) -> Json:
    """An error object whose message reveals nothing, so that a client can only branch on the code."""
    return {"code": code, "message": "injected by the proxy"} | ({"details": details} if details else {})


def is_submission(request: Request) -> bool:
    return bool(request.jobs)


def is_merged(request: Request) -> bool:
    return len(request.jobs) > 1


def is_read(request: Request) -> bool:
    return request.method == "GET"


def is_claim(request: Request) -> bool:
    return request.claim is not None


def is_offer(request: Request) -> bool:
    return request.is_long_poll and bool(request.json.get("start_rerunnable"))


def is_withdrawal(request: Request) -> bool:
    return request.method == "DELETE" and request.path.endswith("/offers")


def is_stops_poll(request: Request) -> bool:
    return request.method == "GET" and request.path.endswith("/stops")


def has_grant(response: Response) -> bool:
    return bool(response.json()["jobs"])


def distinct(requests: list[Request]) -> list[Request]:
    """Omits retries. A loaded machine can make any try time out, so scenarios count calls instead of tries."""
    return list({(request.key, request.target, request.body): request for request in requests}.values())

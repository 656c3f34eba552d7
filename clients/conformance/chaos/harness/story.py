"""A story is one user's dealings with a few jobs: what the user does, sees and expects."""

import json
import random
import time
import traceback
import uuid
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

from runner.messages import Json
from runner.polling import INTERVAL_S, PATIENCE_S
from runner.scenario import FINAL_STATUSES

from ..promises import Promise, Verdict
from .api import Api, Rejected
from .deployment import Deployment
from .history import Line

#: No number of faults may exhaust a job's attempts, so that a story knows how its job must end.
JOB_DEFAULTS = {"lost_limit": 1000, "grace_s": 1, "backoff": {"base_ms": 50, "cap_ms": 50}}
#: These libraries have streams and continuations. The other drivers write an emitted value to the log.
STREAM_LANGUAGES = ("python", "typescript")
REQUEST_INTERVAL_S = 0.3
LINE_WIDTH = 1500


class Inconclusive(Exception):
    """A job has visibly failed, because its input was deleted, or the faults exhausted a loss limit that the story cannot set."""


class Story:
    def __init__(self, deployment: Deployment, verdict: Verdict, language: str, name: str) -> None:
        self.deployment = deployment
        self.language = language
        self.name = name
        self.random = random.Random(name)
        self.api = deployment.web_api
        self.events = deployment.history.events
        #: A name for unique keys, groups and files.
        self.key = uuid.uuid4().hex[:8]
        #: The jobs whose history a violation shows.
        self.jobs: set[int] = set()
        #: Lets someone else act on these jobs whenever the story waits or calls a client.
        self.interruption: Callable[[], None] = lambda: None
        #: Whether someone else has deleted one of these jobs, which excuses a visible failure.
        self.has_lost_jobs = False
        self._verdict = verdict
        self._caller = self.random.choice(list(deployment.callers))
        self._lines: list[Line] = []
        self._gates: set[Path] = set()

    def play(self, plot: Callable[["Story"], None], promise: Promise) -> bool:
        """Returns whether the story was conclusive. If it gets stuck or a call fails, that violates `promise`."""
        self._record(f"begins {self.name}")
        try:
            plot(self)
        except Inconclusive:
            return False
        except (AssertionError, Rejected) as failure:
            if self.has_lost_jobs and isinstance(failure, Rejected) and failure.code == "not_found":
                return False
            self._record(traceback.format_exc(limit=3))
            self.expect(promise, False, str(failure))
        finally:
            # A handler that still waits would keep its slot forever.
            for gate in self._gates:
                gate.touch()
        return True

    def expect(self, promise: Promise, condition: object, otherwise: str) -> None:
        if not condition:
            self._verdict.add(promise, f"{self.name}: {otherwise}", self.history())

    def chance(self, probability: float) -> bool:
        return self.random.random() < probability

    def hesitate(self, longest_s: float) -> None:
        """Varies the timing. No expectation depends on the duration."""
        time.sleep(self.random.uniform(0, longest_s))

    def gate(self, name: str) -> str:
        """Returns a file for `hold`, `pause` or `if`, which exists once the story has opened it."""
        path = self.deployment.directory / f"{self.key}-{name}"
        self._gates.add(path)
        return str(path)

    def open(self, name: str) -> None:
        self._record(f"open {name}")
        Path(self.gate(name)).touch()

    def spec(self, program: list[Json], **fields: object) -> Json:
        return {"kind": "workflow", "queue": self.language, "args": program, **fields}

    def submit(self, spec: Json) -> int:
        job: int = self.request("POST", "/v1/jobs", JOB_DEFAULTS | spec)["results"][0]["id"]
        self.jobs.add(job)
        return job

    def request(self, method: str, path: str, body: object = None, api: Api | None = None) -> Any:
        self._record(f"{method} {path} {json.dumps(body)}")
        try:
            response = (api or self.api).call(method, path, body)
        except Rejected as rejection:
            self._record(f"  -> {rejection}")
            raise
        self._record(f"  -> {json.dumps(response)}")
        return response

    def call(self, op: str, **fields: object) -> Any:
        """Calls a client library, which need not have the worker's language."""
        self.interruption()
        caller = self.language if op == "stream" else self._caller
        self._record(f"{caller} {op} {json.dumps(fields)}")
        response = self.deployment.callers[caller].send(op, **fields).response()
        self._record(f"  -> {json.dumps(response)}")
        if "error" in response:
            raise Rejected(op, response["error"])
        return response["ok"]

    def signal(self, job: int, name: str, value: object) -> bool:
        """Returns whether the signal was acknowledged, as opposed to rejected by a finished job."""
        try:
            self.call("signal", job=job, name=name, value=value)
        except Rejected as rejection:
            if rejection.code != "finished":
                raise
            return False
        return True

    def emitted_values(self, job: int) -> list[str]:
        if self.language not in STREAM_LANGUAGES:
            return [line["text"] for line in self.api.get(f"/v1/jobs/{job}/log")["log"]]
        return list(self.call("stream", job=job)["values"])

    def job(self, job: int) -> Json:
        return dict(self.api.get(f"/v1/jobs/{job}"))

    def find_jobs(self, **query: object) -> list[Json]:
        jobs = self.api.pages("/v1/jobs", "jobs", fields="id,status,ops,fail_reason", archived="true", **query)
        self.jobs.update(job["id"] for job in jobs)
        return jobs

    def steps(self, job: int) -> dict[str, Json]:
        return {step["name"]: step for step in self.api.pages(f"/v1/jobs/{job}/steps", "steps")}

    def polls(self, description: str, interval_s: float = REQUEST_INTERVAL_S) -> Iterator[int]:
        """Yields until the caller has seen what it waits for, and fails if that takes too long."""
        deadline = time.monotonic() + PATIENCE_S
        count = 0
        while time.monotonic() < deadline:
            count += 1
            if interval_s >= REQUEST_INTERVAL_S or count == 1:
                self.interruption()
            yield count
            time.sleep(interval_s)
        raise AssertionError(f"timed out while waiting for {description}")

    def until(self, description: str, condition: Callable[[], object], interval_s: float = REQUEST_INTERVAL_S) -> None:
        any(condition() for _ in self.polls(description, interval_s))

    def reaches(self, job: int, event: str, **fields: object) -> bool:
        """Waits for an event of the handler. Returns false if the job ends first."""
        for count in self.polls(f"job {job} to report {event} {fields}", INTERVAL_S):
            if self.events(job, event, **fields):
                return True
            if count % 25 == 0 and self.job(job)["status"] in FINAL_STATUSES:
                break
        return False

    def finished(self, job: int) -> Json:
        return self._with_status(job, *FINAL_STATUSES)

    def suspends(self, job: int) -> bool:
        """Waits until the job is suspended. Returns false if it ends first."""
        return bool(self._with_status(job, "blocked", *FINAL_STATUSES)["status"] == "blocked")

    def result(self, job: int) -> Any:
        """Waits for a job that must succeed."""
        view = self.finished(job)
        if view["status"] != "success":
            self.excuse_losses(job)
            if self.has_lost_jobs and "deleted" in (view["error_line"] or ""):
                raise Inconclusive
        assert view["status"] == "success", f"job {job} ended as {view['status']}: {view['fail_reason']}: {view['error_line']}"
        return view["ops"][0]["result"]

    def excuse_losses(self, job: int) -> None:
        view = self.job(job)
        losses = sum(attempt["fail_reason"] == "lost_contact" for attempt in view["ops"][0]["history"])
        children = self.api.pages(f"/v1/jobs/{job}/steps", "children")
        if losses > view["lost_limit"] or any(child.get("fail_reason") == "lost_contact" for child in children):
            raise Inconclusive

    def history(self) -> str:
        start = self._lines[0].at
        lines = self._lines + [fault for fault in self.deployment.history.faults if fault.at > start - 5]
        lines += self._lease_calls(start)
        for job in self.jobs:
            lines += self.deployment.history.lines(job)
        return "\n".join(f"{line.at - start:8.3f} {line.text[:LINE_WIDTH]}" for line in sorted(lines, key=lambda line: line.at))

    def _lease_calls(self, start: float) -> Iterator[Line]:
        """These only help to explain a violation. No checker sees them."""
        for request in self.deployment.client_network.requests(lambda request: request.received_at > start):
            for index, call in enumerate(request.lease_calls()):
                if call["job"] in self.jobs:
                    outcome = request.response.json()["results"][index] if request.response and request.succeeded else "no result"
                    yield Line(request.received_at, f"worker   {json.dumps(call)[: LINE_WIDTH // 2]} -> {json.dumps(outcome)}")

    def _with_status(self, job: int, *statuses: str) -> Json:
        query = {"ids": job, "status": ",".join(statuses), "wait_ms": 2000, "fields": "id,status,ops,fail_reason,error_line"}
        pages = (self.api.get("/v1/jobs", **query) for _ in self.polls(f"job {job} to be one of {statuses}", INTERVAL_S))
        view: Json = next(page["jobs"][0] for page in pages if page["jobs"])
        if view.get("missing"):
            raise Rejected(f"read job {job}", {"code": "not_found"})
        self._record(f"job {job} is {view['status']}: {view['error_line'] or view['ops'][0]['result']}")
        self.interruption()
        return view

    def _record(self, text: str) -> None:
        self._lines.append(Line(time.monotonic(), f"user     {text.replace(f'{self.deployment.directory}/{self.key}-', '')}"))

"""An in-memory cluster, for testing programs that submit functions.

The fake supports submitting, awaiting and fetching jobs. Arguments and results pass through JSON, as they do in production.
Delays, schedules and dependencies are recorded but have no effect.
"""

from __future__ import annotations

import json
import math
from typing import TYPE_CHECKING, Any, TypeVar

from ._transport.request import Request
from .errors import NotFound
from .job import SETTLED
from .worker.task import Task, invoke_handler

if TYPE_CHECKING:
    from collections.abc import Callable

    from .client import Job
    from .functions import FunctionRegistry

T = TypeVar("T")
Fields = dict[str, Any]


class FakeCluster:
    """The jobs of one test. With `run`, calls to `functions` run immediately in the submitting thread."""

    def __init__(self, functions: FunctionRegistry, make: Callable[[Fields], Job], *, run: bool) -> None:
        self._functions = functions
        self._make = make
        self._run = run
        #: The jobs, in submission order.
        self.jobs: list[Job] = []
        #: The IDs of the jobs that were deleted on success.
        self.removed: set[int] = set()

    def respond(self, call: Request[T]) -> T:
        """Returns the result that a node would return for `call`."""
        result: T = call.read(self._route_request(call))
        return result

    def _route_request(self, call: Request[Any]) -> Any:
        path, _, query = call.path.partition("?")
        route, *rest = path[len("/v1/") :].split("/")
        if call.method == "POST" and path == "/v1/jobs":
            body = json.loads(call.body or b"{}")
            return {"results": [self.submit(spec) for spec in body.get("jobs", [body])]}
        if call.method == "GET" and path == "/v1/workers":
            return {"workers": []}
        if call.method == "GET" and route == "jobs" and rest:
            return self._job_response(int(rest[0]), rest[1:], query)
        raise NotImplementedError(f"{call.method} {path} needs a cluster, and this is a test without one")

    def submit(self, spec: Fields) -> Fields:
        """Records a job, and runs the job if running is enabled."""
        ops = spec.get("ops") or [{name: spec[name] for name in ("kind", "args", "body") if name in spec}]
        ops = [{"kind": "body", "result": None, "attempts": 0, "history": [], **op} for op in ops]
        usual: Fields = {"queue": "default", "name": None, "status": "queued", "checkpoint": None, "progress": None, "log": []}
        fields = {**usual, **spec, "id": len(self.jobs) + 1, "version": 1, "fail_reason": None, "ops": ops}
        self.jobs.append(self._make(fields))
        if self._run and all(self._functions.knows(op.get("args")) for op in ops):
            for op in ops:
                FakeExecution(self, fields, op).run(self._functions)
        return {"ok": True, "id": fields["id"], "existed": False}

    def _job_response(self, number: int, what: list[str], query: str) -> Any:
        if not 1 <= number <= len(self.jobs) or number in self.removed:
            raise NotFound(f"there is no job {number}")
        fields = self.jobs[number - 1].fields
        if what == ["wait"]:
            if fields["status"] not in SETTLED:
                raise RuntimeError(f"job {number} is {fields['status']}, and nothing runs it in this test")
            return {"job": fields}
        if what == ["log"]:
            return {"log": fields["log"] if query.startswith("after=0&") else []}
        return fields


class FakeExecution:
    """Runs the attempts of one op, and acts as the lease holder for their tasks."""

    def __init__(self, cluster: FakeCluster, fields: Fields, op: Fields) -> None:
        self._cluster = cluster
        self._fields = fields
        self._op = op
        self._outcome: Fields = {}

    def run(self, functions: FunctionRegistry) -> None:
        """Runs the op, retrying without backoff."""
        while self._fields["status"] == "queued":
            self._op["attempts"] += 1
            ops = self._fields["ops"]
            self._fields["results"] = [op["result"] for op in ops[: ops.index(self._op)]]
            task = Task({"job": self._fields, "op": self._op, "lease": self._op["attempts"], "lease_ms": 0}, math.inf, self)
            with task:
                task.result = invoke_handler(functions.run, task)
            self._end(self._outcome)
            if self._outcome["do"] == "release":
                return
        if self._fields["status"] == "success":
            if self._op is not self._fields["ops"][-1]:
                self._fields["status"] = "queued"
            elif self._outcome.get("remove"):
                self._cluster.removed.add(self._fields["id"])

    def _end(self, reported: Fields) -> None:
        """Applies an attempt's outcome to the job, as the cluster would."""
        if reported.get("outcome") == "success":
            self._fields["status"], self._op["result"] = "success", reported.get("result")
            for spec in reported.get("jobs", ()):
                self._cluster.submit(spec)
        elif reported["do"] != "release":
            reason = self._fields["fail_reason"] = reported.get("fail_reason") or reported.get("reason") or "buried"
            self._op["history"].append({"fail_reason": reason, "error": reported.get("error"), "ended_at": self._op["attempts"]})
            is_last = reported["do"] == "bury" or not reported.get("retryable", True)
            if is_last or self._op["attempts"] > self._fields.get("retries", 0):
                self._fields["status"] = {"error": "error"}.get(self._fields.get("on_failure", ""), "buried")

    def end(self, task: Task, item: bytes) -> None:
        self.news(task)
        self._outcome = json.loads(item)

    def news(self, task: Task) -> None:
        for name, text in task.take_news():
            value = json.loads(text)
            if name == "log":
                self._fields["log"].append({**value, "serial": len(self._fields["log"]) + 1})
            else:
                self._fields[name] = value

    def look(self, task: Task) -> None:
        """Does nothing, because fake jobs are never canceled."""

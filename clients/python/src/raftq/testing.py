"""An in-memory cluster, for testing programs that submit functions.

The fake supports submitting, awaiting and fetching jobs. Arguments and results pass through JSON, as they do in production.
Delays, schedules and dependencies are recorded but have no effect.
"""

from __future__ import annotations

import json
import math
import threading
from collections.abc import Callable, Mapping
from functools import partial
from typing import TYPE_CHECKING, Any, TypeVar
from urllib.parse import unquote

from ._transport.request import Request
from .errors import Invalid, NotFound
from .job import ENDED, SETTLED
from .spec import Spec, unknown_field
from .worker.middleware import Pipeline
from .worker.task import Task, invoke_handler

if TYPE_CHECKING:
    from .client import Job
    from .functions import FunctionRegistry

T = TypeVar("T")
Fields = dict[str, Any]
Handler = Callable[[Task], object]

#: The fields of a job whose spec doesn't set them.
DEFAULTS: Fields = {
    **dict.fromkeys(("name", "meta", "checkpoint", "progress", "fail_reason")),
    "queue": "default",
    "status": "queued",
    "rerun_on_loss": True,
    "version": 1,
}


class FakeCluster:
    """The jobs of one test. With `run`, a job runs during its submission if it calls a function or its kind has a handler."""

    def __init__(
        self,
        functions: FunctionRegistry,
        make: Callable[[Fields], Job],
        *,
        run: bool,
        handlers: Mapping[str, Handler] | None = None,
    ) -> None:
        self._functions = functions
        self._handlers = handlers or {}
        self._schedules: dict[str, Fields] = {}
        self._by_key: dict[str, Fields] = {}
        self._lock = threading.Lock()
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
            response = self._by_key.get(call.key or "") or self._submit_all(json.loads(call.body or b"{}"))
            return self._by_key.setdefault(call.key, response) if call.key else response
        if call.method == "POST" and path == "/v1/jobs/bulk" and (bulk := json.loads(call.body or b"{}")).get("do") == "kick":
            self._kick(bulk["select"]["ids"])
            return {"refusals": []}
        if route == "schedules" and len(rest) <= 1:
            return self._schedule_response(call, unquote(rest[0]) if rest else None)
        if call.method == "GET" and path == "/v1/workers":
            return {"workers": []}
        if call.method == "GET" and route == "jobs" and rest:
            return self._job_response(int(rest[0]), rest[1:], query)
        raise NotImplementedError(f"{call.method} {path} needs a cluster, and this is a test without one")

    def _submit_all(self, body: Fields) -> Fields:
        specs = body.get("jobs", [body])
        errors = [_validate(spec) for spec in specs]
        first_error = next(filter(None, errors), None)
        if first_error is not None and body.get("atomic", "jobs" not in body):
            raise Invalid(first_error["message"], first_error["details"])
        once = body.get("once", False)
        return {"results": [{"ok": False, "error": e} if e else self.submit(spec, once=once) for spec, e in zip(specs, errors)]}

    def submit(self, spec: Fields, *, once: bool = False) -> Fields:
        """Records a job, and runs the job if running is enabled."""
        ops = spec.get("ops") or [{name: spec[name] for name in ("kind", "args", "body") if name in spec}]
        ops = [{"kind": "body", "result": None, "attempts": 0, "history": [], **op} for op in ops]
        with self._lock:
            existing = self._find_unique(spec.get("unique"), once=once)
            if existing is not None:
                return {"ok": True, "id": existing.id, "existed": True}
            fields = {**DEFAULTS, **spec, "id": len(self.jobs) + 1, "ops": ops, "log": []}
            self.jobs.append(self._make(fields))
        self._execute(fields)
        return {"ok": True, "id": fields["id"], "existed": False}

    def _find_unique(self, key: str | None, *, once: bool) -> Job | None:
        for job in self.jobs if key is not None else ():
            if job.fields.get("unique") != key or job.id in self.removed:
                continue
            is_freed = job.fields.get("unique_until") == "start" and job.fields["ops"][0]["attempts"] > 0
            if (job.status not in ENDED and not is_freed) or (once and job.status == "success"):
                return job
        return None

    def _kick(self, ids: list[int]) -> None:
        for fields in [job.fields for job in self.jobs if job.id in ids and job.status in ("buried", "error")]:
            fields.update(status="queued", fail_reason=None, held_by=[])
            self._execute(fields)

    def _execute(self, fields: Fields) -> None:
        handlers = [self._handler(op) for op in fields["ops"]]
        if not self._run or None in handlers:
            return
        for op, handle in zip(fields["ops"], handlers):
            if handle is not None and op.get("status") != "success" and not FakeExecution(self, fields, op).run(handle):
                return

    def _handler(self, op: Fields) -> Handler | None:
        if op["kind"] in self._handlers:
            return partial(Pipeline().run, self._handlers[op["kind"]])
        return self._functions.run if self._functions.knows(op.get("args")) else None

    def _schedule_response(self, call: Request[Any], name: str | None) -> Fields:
        if name is None:
            return {"schedules": list(self._schedules.values())}
        if call.method == "PUT":
            self._schedules[name] = {"name": name, **json.loads(call.body or b"{}")}
        if name not in self._schedules:
            raise NotFound(f"there is no schedule {name}")
        return self._schedules.pop(name) if call.method == "DELETE" else self._schedules[name]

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


def _validate(spec: Fields) -> Fields | None:
    """Returns the error that a node would report for an unknown field."""
    unknown = unknown_field(spec, Spec)
    return None if unknown is None else {"code": "invalid", "message": ": ".join(unknown), "details": {"field": unknown[0]}}


class FakeExecution:
    """Runs the attempts of one op, and acts as the lease holder for their tasks."""

    def __init__(self, cluster: FakeCluster, fields: Fields, op: Fields) -> None:
        self._cluster = cluster
        self._fields = fields
        self._op = op
        self._outcome: Fields = {}
        #: The last attempt number after which a failure is retried.
        self._retries_end = 0

    def run(self, handle: Handler) -> bool:
        """Runs the op, retrying without backoff. Returns whether the op succeeded."""
        self._retries_end = self._op["attempts"] + self._fields.get("retries", 0)
        while self._fields["status"] == "queued":
            self._op["attempts"] += 1
            ops = self._fields["ops"]
            self._fields["results"] = [op["result"] for op in ops[: ops.index(self._op)]]
            task = Task({"job": self._fields, "op": self._op, "lease": self._op["attempts"], "lease_ms": 0}, math.inf, self)
            with task:
                task.result = invoke_handler(handle, task)
            self._end(self._outcome)
            if self._outcome["do"] == "release":
                return False
        if self._fields["status"] != "success":
            return False
        self._op["status"] = "success"
        if self._op is not self._fields["ops"][-1]:
            self._fields["status"] = "queued"
        elif self._outcome.get("remove"):
            self._cluster.removed.add(self._fields["id"])
        return True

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
            if is_last or self._op["attempts"] > self._retries_end:
                self._fields["status"] = {"error": "error"}.get(self._fields.get("on_failure", ""), "buried")
                self._fields["held_by"] = ["on hold" if reported["do"] == "bury" else f"buried; {reason}"]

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

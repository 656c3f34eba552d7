"""Fixtures for an application's tests: `Node`, which is a real node, and the in-memory fake behind `Client.testing`.

The fake is frozen. It keeps working as released, and a new feature is tested with a `Node`.

The fake supports submitting, awaiting and fetching jobs. Arguments and results pass through JSON, as they do in production.
The fake also applies conflict policies, `max_fails` and dependencies on the outcomes of groups. Delays, limits, resources,
schedules and other dependencies are recorded but have no effect, and cause an `IgnoredOptionWarning`. To test those, use `Node`.

A snoozed or released job stays queued until the test waits for it or kicks it. Likewise, waiting for a workflow skips its sleeps
and signal timeouts. Time limits use the real clock.
"""

from __future__ import annotations

import json
import math
import threading
import time
from collections import Counter
from collections.abc import Callable, Mapping
from functools import partial
from typing import TYPE_CHECKING, Any, TypeVar, cast
from urllib.parse import parse_qs, unquote

from .. import _legacy
from .._legacy_calls import with_options_in_arguments
from .._wire.request import Fields, Request
from ..errors import ApiError, Conflict, Invalid, NotFound
from ..job import ENDED, SETTLED
from ..spec import Spec, unknown_field
from ..worker.middleware import Pipeline
from ..worker.task import Fail, Task, invoke_handler
from ..worker.workflow.rejection import outcome_of_rejection
from . import conflicts, groups, ignored
from .ignored import IgnoredOptionWarning as IgnoredOptionWarning
from .node import Node as Node
from .settings import FakeSettings
from .workflows import FakeWorkflows, result_record

if TYPE_CHECKING:
    from ..client import Job
    from ..functions import FunctionRegistry

T = TypeVar("T")
Handler = Callable[[Task], object]

#: The fields of a job whose spec doesn't set them.
DEFAULTS: Fields = {
    **dict.fromkeys(("name", "meta", "checkpoint", "progress", "fail_reason", "suspended", "signal", "ended_at")),
    **dict.fromkeys(("title", "index", "params")),
    "queue": "default",
    "status": "queued",
    "rerun_on_loss": True,
    "retries": 0,
    "version": 1,
}
# How often one wait reruns a snoozed job. The limit keeps a job that always snoozes from hanging the test.
RESUMES_MAX = 100
# The same limit for the sleeps and timeouts of workflows.
DEADLINES_MAX = 1000
CAPABILITIES = ("attempt_facts", "release_causes", "steps")
NEEDS_NODE = "needs a cluster; use raftq.testing.Node"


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
        self.client = functions.client
        self.workflows = FakeWorkflows(self._submit_child, self._kick)
        self._handlers = handlers or {}
        self._settings = FakeSettings()

        #: The spec of each job, for reruns.
        self._specs: dict[int, Fields] = {}
        #: The jobs that wait for the outcome of a group, by ID.
        self._blocked: dict[int, Fields] = {}
        #: The IDs of the queued jobs that a handler has snoozed or released.
        self.released: set[int] = set()

        self._by_key: dict[str, tuple[Any, Fields]] = {}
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
        route, *rest = map(unquote, path[len("/v1/") :].split("/"))
        body = json.loads(call.body or b"{}")

        if call.method == "POST" and path == "/v1/jobs":
            return self._submit_once(call.key, body) if call.key else self._submit_all(body)

        if call.method == "POST" and route == "jobs":
            response = self._action_response(rest, body)
        elif call.method == "GET" and route == "jobs":
            response = self._job_response(int(rest[0]), rest[1:], query) if rest else self._list_jobs(parse_qs(query))
        elif call.method == "GET" and route == "groups" and rest[1:] == ["results"]:
            response = {"results": self._group_results(rest[0]), "deleted": self._deleted_members(rest[0]), "next": None}
        elif call.method == "GET" and route == "groups":
            response = self._awaited_group(rest[0], query) if rest else self._list_groups(parse_qs(query))
        else:
            response = self._settings.respond(call.method, route, rest, body)
            if self._run and call.method == "PUT" and route in ignored.SETTINGS:
                ignored.warn(ignored.SETTINGS[route])

        if response is None:
            raise NotImplementedError(f"cannot send {call.method} {path} in test mode: this request {NEEDS_NODE}")
        return response

    @property
    def _stored(self) -> list[Fields]:
        return [job.fields for job in self.jobs if job.id not in self.removed]

    def _submit_once(self, key: str, body: Any) -> Fields:
        if key not in self._by_key:
            self._by_key[key] = (body, self._submit_all(body))
        first_body, response = self._by_key[key]
        if body != first_body:
            raise Conflict(f"idempotency key {key} was used for another request")
        return response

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
        spec = with_options_in_arguments(spec, time.time())  # Like an older cluster, the fake leaves them to the worker.
        ops = spec.get("ops") or [{name: spec[name] for name in ("kind", "args", "body", "timeout_s") if name in spec}]
        ops = [{"kind": "body", "result": None, "attempts": 0, "history": [], **op} for op in ops]
        fields = {**DEFAULTS, **spec, "ops": ops, "log": [], "wait_reasons": [], "scheduled_at": _start_time(spec)}
        fields["on_failure"] = spec.get("on_failure") or ("error" if len(ops) > 1 else "bury")

        with self._lock:
            stored = self._stored if spec.get("unique") else []
            holder, outcome = conflicts.resolve(stored, {**spec, "on_conflict": "skip_succeeded"} if once else spec)
            if holder is None:
                holder = {**fields, "id": len(self.jobs) + 1}
                self.jobs.append(self._make(holder))
            elif outcome != "existing" and self.workflows.has_steps(holder):
                spec = self._specs[holder["id"]]
                self._requeue(holder)
            elif outcome != "existing":
                _replace_spec(holder, self._specs[holder["id"]], fields)
            if outcome != "existing":
                self._specs[holder["id"]] = spec
                self.released.discard(holder["id"])

        if outcome != "existing":
            self._start(holder)
        return {"ok": True, "id": holder["id"], "existed": outcome != "created", "outcome": outcome}

    def _submit_child(self, spec: Fields) -> tuple[Fields, bool]:
        submitted = self.submit(spec)
        return self.jobs[submitted["id"] - 1].fields, submitted["existed"]

    def _action_response(self, rest: list[str], body: Fields) -> Fields | None:
        if rest == ["bulk"] and body.get("do") in ("kick", "retry", "unhold"):
            return self._bulk_response(body["do"], body["select"])
        if rest == ["rerun"]:
            originals = [self._job_response(job_id, [], "")["id"] for job_id in body["ids"]]
            copies = {job_id: self._rerun(job_id) for job_id in sorted(originals)}
            return {"results": [{**copies[job_id], "of": job_id} for job_id in originals]}

        if rest[1:] not in (["rerun"], ["kick"], ["signals"]):
            return None
        fields = self._job_response(int(rest[0]), [], "")

        if rest[1] == "rerun":
            return self._rerun(fields["id"])
        if rest[1] == "signals":
            self.workflows.send_signal(fields, body)
            self._run_unblocked()
        else:
            self._kick([fields])
        return {"job": fields}

    def _rerun(self, number: int) -> Fields:
        return self.submit({name: value for name, value in self._specs[number].items() if name != "on_conflict"})

    def _bulk_response(self, action: str, select: Fields) -> Fields:
        selected = [job for job in self._stored if _matches(job, select)]
        if select.keys().isdisjoint(("ids", "state", "status")):
            selected = [job for job in selected if job["status"] == "buried"]
        on_hold = [job for job in selected if job["suspended"] == "on_hold"]
        skipped = on_hold if action == "retry" and "ids" not in select else []
        changed = self._kick(on_hold if action == "unhold" else [job for job in selected if job not in skipped])
        return {"changed": changed, "refused": 0, "refusals": [], "skipped_on_hold": len(skipped), "next": None}

    def _kick(self, jobs: list[Fields]) -> int:
        kicked = [job for job in jobs if job["status"] in ("buried", "error", "canceled") or job["id"] in self.released]
        for fields in kicked:
            self._requeue(fields)
        for fields in kicked:
            if fields["status"] == "queued":
                self._start(fields)
        return len(kicked)

    def _requeue(self, fields: Fields) -> None:
        fields.update(status="queued", fail_reason=None, suspended=None, held_by=[])
        self.workflows.reopen(fields)

    def _start(self, fields: Fields) -> None:
        """Runs a waiting job if its dependencies allow that, and then the jobs that were waiting for its groups."""
        if fields.get("depends"):
            with self._lock:
                self._blocked[fields["id"]] = fields
        else:
            self._execute(fields)
        self._run_unblocked()

    def _run_unblocked(self) -> None:
        while (ready := self._take_unblocked()) is not None:
            if ready["status"] == "queued":
                self._execute(ready)

    def _resume(self, jobs: list[Fields]) -> None:
        """Continues `jobs` and the children that they wait for, as if their delays, sleeps and timeouts had passed."""
        resumes: Counter[int] = Counter()
        for _ in range(DEADLINES_MAX):
            while snoozed := [job for job in self._awaited(jobs) if self._is_snoozed(job) and resumes[job["id"]] < RESUMES_MAX]:
                for fields in filter(self._is_snoozed, snoozed):
                    resumes[fields["id"]] += 1
                    self._start(fields)

            if not self.workflows.skip_to_deadline(self._awaited(jobs)):
                return
            self._run_unblocked()

    def _is_snoozed(self, fields: Fields) -> bool:
        return fields["id"] in self.released and fields["status"] == "queued"

    def _awaited(self, jobs: list[Fields]) -> list[Fields]:
        return [awaited for fields in jobs for awaited in self.workflows.awaited_jobs(fields)]

    def _take_unblocked(self) -> Fields | None:
        with self._lock:
            for fields in self._blocked.values():
                fields["status"] = groups.status_by_outcomes(fields, self._stored)
                if fields["status"] != "blocked":
                    return self._blocked.pop(fields["id"])
            return self.workflows.take_resumable()

    def _execute(self, fields: Fields) -> None:
        handlers = [self._handler(op) for op in fields["ops"]]
        if not self._run or None in handlers:
            return

        ignored.warn_of_options(self._specs[fields["id"]])
        if fields["id"] not in self.released:
            fields["failures"] = 0
        self.released.discard(fields["id"])

        # Jobs run during their submission, so the failures that would have put this job on hold have already happened.
        if fields.get("max_fails") and "held_by" not in fields and groups.has_too_many_failures(fields, self._stored):
            fields.update(status="buried", suspended="on_hold", held_by=["on hold"])
            return

        for op, handle in zip(fields["ops"], handlers):
            if handle is not None and op.get("status") != "success" and not FakeExecution(self, fields, op).run(handle):
                return

    def _handler(self, op: Fields) -> Handler | None:
        if op["kind"] in self._handlers:
            return partial(Pipeline().run, self._handlers[op["kind"]])
        return None if self._functions.find(op["kind"], op.get("args")) is None else self._run_function

    def _run_function(self, task: Task) -> object:
        result = self._functions.run_in_thread(task)
        # A worker would have interrupted a function that is still running at its time limit.
        if not task.ended and task.stop.cause == "timeout":
            task.interrupt()
        return result

    def _list_jobs(self, query: dict[str, list[str]]) -> Fields:
        """Returns a single page. A worker's list is always empty, because jobs run without workers."""
        select: Fields = {name: values[0] for name, values in query.items() if name not in ("fields", "limit", "archived")}
        order = select.pop("order", "id")
        if order not in ("id", "newest"):
            raise NotImplementedError(f"cannot list jobs by {order} in test mode: this order {NEEDS_NODE}")

        if "ids" in select:
            select["ids"] = [int(job_id) for job_id in select["ids"].split(",")]
        if "state" in select:
            select["state"] = select["state"].split(",")
        if "status" in select:
            select["status"] = select["status"].replace("failed", "buried,error").split(",")

        jobs = [] if "worker" in select else [job for job in self._stored if _matches(job, select)]
        return {"jobs": jobs[::-1] if order == "newest" else jobs, "next": None}

    def _group_response(self, name: str) -> Fields:
        members = groups.members(self._stored, name)
        if not members:
            raise NotFound(f"there is no group {name}")
        return groups.describe(name, members)

    def _awaited_group(self, name: str, query: str) -> Fields:
        if "wait_ms" not in parse_qs(query):
            return self._group_response(name)
        before = self._group_response(name)["counts"]
        self._resume(groups.members(self._stored, name))
        group = self._group_response(name)
        if group["counts"] == before:
            raise RuntimeError(f"group {name} has waiting jobs, and nothing runs them in this test")
        return group

    def _group_results(self, name: str) -> list[Fields]:
        return [result_record(job) for job in groups.members(self._stored, name) if not groups.is_callback(job, name)]

    def _deleted_members(self, name: str) -> int:
        return len(groups.members((self.jobs[number - 1].fields for number in self.removed), name))

    def _inputs(self, fields: Fields) -> Fields:
        results = []
        deleted = 0
        for target in dict.fromkeys(entry[0] for entry in fields.get("depends") or ()):
            if isinstance(target, str) and target.startswith("group:"):
                name = target.removeprefix("group:")
                results += [{**record, "group": name} for record in self._group_results(name) if record["status"] in SETTLED]
                deleted += self._deleted_members(name)
            elif isinstance(target, int) and target > 0:
                is_stored = target <= len(self.jobs) and target not in self.removed
                results.append(result_record(self.jobs[target - 1].fields) if is_stored else {"id": target, "status": None})
            else:
                raise NotImplementedError(f"cannot read the input {target} in test mode: depend on a job ID or a group")
        return {"results": results, "deleted": deleted, "next": None}

    def _list_groups(self, query: dict[str, list[str]]) -> Fields:
        jobs = [job for job in self._stored if "active" not in query or job["status"] not in ENDED]
        names = {name for job in jobs for name in job.get("groups") or () if name.startswith(query.get("prefix", [""])[0])}
        return {"groups": [self._group_response(name) for name in sorted(names)], "next": None}

    def _job_response(self, job_id: int, subpath: list[str], query: str) -> Any:
        if not 1 <= job_id <= len(self.jobs) or job_id in self.removed:
            raise NotFound(f"there is no job {job_id}")

        fields = self.jobs[job_id - 1].fields
        if subpath == ["wait"]:
            self._resume([fields])
            if fields["status"] not in SETTLED:
                raise RuntimeError(f"job {job_id} is {fields['status']}, and nothing runs it in this test")
            return {"job": fields}
        if subpath == ["inputs"]:
            return self._inputs(fields)
        if subpath == ["log"]:
            return {"log": fields["log"] if query.startswith("after=0&") else []}
        return None if subpath else fields


def _start_time(spec: Fields) -> int:
    return int(spec.get("run_at_ms") or time.time() * 1000 + (spec.get("delay_ms") or 0))


def _replace_spec(job: Fields, old_spec: Fields, new: Fields) -> None:
    """Gives a waiting or failed job the fields of a new submission, and keeps the job's history."""
    for op, old in zip(new["ops"], job["ops"]):
        op.update({name: old[name] for name in ("result", "attempts", "history", "status") if name in old})
    preserved_fields = {name: job[name] for name in ("log", "checkpoint")}
    for name in old_spec:
        del job[name]
    job.update({**new, **preserved_fields})


def _matches(job: Fields, select: Fields) -> bool:
    for name, expected in select.items():
        if name not in ("ids", "group", "queue", "state", "status", "name", "tenant"):
            raise NotImplementedError(f"cannot use the filter {name} in test mode: this filter {NEEDS_NODE}")
        special = {"group": job.get("groups") or (), "ids": [job["id"]], "state": [_legacy.state(job)]}
        values = special.get(name, [job.get(name)])
        if set(values).isdisjoint(expected if isinstance(expected, list) else [expected]):
            return False
    return True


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

    def run(self, handle: Handler) -> bool:
        """Runs the op, retrying without backoff. Returns whether the op succeeded."""
        while self._fields["status"] == "queued":
            self._op["attempts"] += 1
            ops = self._fields["ops"]
            self._fields["results"] = [op["result"] for op in ops[: ops.index(self._op)]]
            task = Task(self._grant(), math.inf, self, self._cluster.client)
            with task:
                task.result = invoke_handler(handle, task)

            self._end(self._outcome)
            if self._fields["status"] in ENDED:
                self._cluster.workflows.end_op(self._fields)
            if self._outcome["do"] == "release":
                return False

        if self._fields["status"] != "success":
            return False

        self._op["status"] = "success"
        if self._op is not self._fields["ops"][-1]:
            self._fields.update(status="queued", failures=0)
        elif self._outcome.get("remove"):
            self._cluster.removed.add(self._fields["id"])
        return True

    def _grant(self) -> Fields:
        limit_s = self._op.get("timeout_s")
        op = {**self._op, "timeout_ms": None if limit_s is None else limit_s * 1000}
        steps = self._cluster.workflows.grant(self._fields)
        job = self._fields if steps is None else {**self._fields, "steps": steps}
        return {"job": job, "op": op, "lease": op["attempts"], "lease_ms": 0, "capabilities": CAPABILITIES}

    def _end(self, reported: Fields) -> None:
        """Applies an attempt's outcome to the job, as the cluster would."""
        if reported.get("outcome") == "success":
            self._fields["status"], self._op["result"] = "success", reported.get("result")
            self._fields["fail_reason"] = None
            for spec in reported.get("jobs", ()):
                self._cluster.submit(spec)
        elif reported["do"] == "suspend":
            self._suspend(reported["steps"])
        elif reported["do"] == "release":
            if reported["cause"] == "interrupted" and not self._fields["rerun_on_loss"]:
                self._end({"do": "finish", "fail_reason": "lost_contact", "retryable": False})
            else:
                self._cluster.released.add(self._fields["id"])
        else:
            self._fail(reported)

    def _fail(self, reported: Fields) -> None:
        self._cluster.workflows.mark_failed(self._fields, reported.get("failed_steps", []))
        reason = self._fields["fail_reason"] = reported.get("fail_reason") or "buried"
        self._op["history"].append({"fail_reason": reason, "error": reported.get("error"), "ended_at": self._op["attempts"]})

        is_last = reported["do"] == "bury" or not reported.get("retryable", True)
        if not is_last and self._fields["failures"] < self._fields["retries"]:
            # The job stays queued, so `run` retries it.
            self._fields["failures"] += 1
            return

        is_error = self._fields["on_failure"] == "error" and reported["do"] != "bury"
        self._fields["status"] = "error" if is_error else "buried"
        if self._fields["status"] == "buried":
            self._fields["suspended"] = "failed"
        self._fields["held_by"] = [f"buried; {reason}"]

    def _suspend(self, steps: list[Fields]) -> None:
        try:
            self._record(steps)
        except ApiError as error:
            failure = cast("Fail", outcome_of_rejection(error))
            self._end({"do": "finish", "fail_reason": failure.reason, "error": failure.error, "retryable": failure.retryable})
        else:
            self._cluster.workflows.suspend(self._fields)

    def _record(self, steps: list[Fields]) -> None:
        invalid = next(filter(None, (_validate(spec) for step in steps for spec in step.get("jobs", ()))), None)
        if invalid is not None:
            raise ApiError.of(invalid)
        self._cluster.workflows.record(self._fields, steps)

    def record(self, task: Task, item: bytes) -> Fields:
        try:
            self._record(json.loads(item)["steps"])
        except ApiError as error:
            return {"ok": False, "error": {"code": error.code, "message": error.message}}
        return {"ok": True}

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
        """Does nothing, because a task tracks its own time limit and fake jobs are never canceled."""

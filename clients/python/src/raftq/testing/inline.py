"""The mode behind `Client.testing`, for machines without a node: it records submissions and calls plain functions.

It simulates nothing, so it cannot disagree with a node. Whatever a node would have to decide raises `NotImplementedError`.
"""

from __future__ import annotations

import json
import math
import re
import threading
import time
from collections.abc import Callable, Mapping
from functools import partial
from typing import Any, NoReturn, TypeVar, cast

from .._outbox import Row
from .._results import JobResult
from .._wire.request import Fields, Request, to_json
from ..client import Client, Job
from ..errors import Invalid, NotFound
from ..spec import Spec, unknown_field
from ..worker.failures import Failure
from ..worker.middleware import Pipeline
from ..worker.task import Task, invoke_handler

T = TypeVar("T")
Handler = Callable[[Task], object]

#: The fields that need no decision of a node. Those of the last two lines are rejected when they would take effect.
INERT_FIELDS = frozenset(
    {
        *("kind", "args", "body", "queue", "name", "priority", "groups", "tenant", "meta", "index", "params", "on_failure_job"),
        *("comment", "reason", "lease_ms", "lost_limit", "rerun_on_loss", "on_failure", "limits", "retries", "backoff"),
        *("no_retry_after_ms", "timeout_s", "grace_s"),
        *("unique", "unique_until", "on_conflict"),
    }
)
DEFAULTS: Fields = {"queue": "default", "priority": 0, "retries": 0, **dict.fromkeys(("name", "meta", "checkpoint", "progress"))}
#: A node applies its size limits only above these sizes.
SPEC_BYTES_MAX = 1 << 20
RESULT_BYTES_MAX = 2 << 20
JOB_PATH = re.compile(r"/v1/jobs/(\d+)(/wait)?(\?.*)?")
ROW_PATH = re.compile(r"/v1/outbox/([^?]+)")


class InlineMode:
    """The jobs of one test. With `run`, a job runs during its submission if it calls a function or its kind has a handler."""

    def __init__(self, client: Client, *, run: bool, handlers: Mapping[str, Handler]) -> None:
        self._client = client
        self._run = run
        self._handlers = handlers
        self._lock = threading.Lock()
        #: The fields of the latest job that has used each key.
        self._keys: dict[str, Fields] = {}
        self._rejections: list[NotImplementedError] = []
        #: The job of each outbox row.
        self._rows: dict[str, int] = {}
        #: The failed job of each job that handles a failure.
        self._failed_jobs: dict[int, Fields] = {}
        #: The jobs, in submission order.
        self.jobs: list[Job] = []
        #: Whether a submission raises the error of the job that it has run.
        self.propagates_errors = False

    def respond(self, call: Request[T]) -> T:
        """Returns the result that a node would return for `call`."""
        if call.method == "POST" and call.path == "/v1/jobs":
            response = self._submit(json.loads(call.body or b""), call.key)
        elif call.path.endswith("/batches") and json.loads(call.body or b"").get("only_for_run"):
            response = {}  # A submission without jobs has nothing to record.
        elif call.method == "GET" and (match := JOB_PATH.fullmatch(call.path)):
            response = self._fetch(int(match[1]), waits=bool(match[2]))
        elif match := ROW_PATH.match(call.path):
            response = {"job": self._rows.get(match[1]) or self.reject(f"wait for the unknown outbox row {match[1]}")}
        else:
            self.reject(f"send {call.method} {call.path.partition('?')[0]}")
        return cast("T", call.read(response))

    def relay(self, row: Row) -> None:
        """Submits an outbox row at once, as if its transaction had committed."""
        self._rows[row.id] = self._submit(json.loads(row.spec), None)["results"][0]["id"]

    def reject(self, action: str, cause: BaseException | None = None) -> NoReturn:
        self._rejections.append(NotImplementedError(f"cannot {action} in inline mode: test with raftq.testing.Node instead"))
        raise self._rejections[-1] from cause

    def _submit(self, body: Fields, idempotency_key: str | None, failed_job: Fields | None = None) -> Fields:
        specs = body.get("jobs", [body])
        for spec in specs:
            self._check(spec, is_atomic=body.get("atomic", True))

        with self._lock:
            jobs = [Job(self._client, len(self.jobs) + offset, fields=_recorded(spec)) for offset, spec in enumerate(specs, 1)]
            if idempotency_key:
                self._take_key(f"idempotency key {idempotency_key}", {}, is_reusable=False)
            for fields in (job.fields for job in jobs if job.fields.get("unique")):
                is_once = body.get("once") or fields.get("on_conflict") == "skip_succeeded"
                self._take_key(f"unique key {fields['unique']}", fields, is_reusable=not is_once)
            self.jobs += jobs

        for job, spec in zip(jobs, specs):
            job.fields["id"] = job.id
            if failed_job is not None:
                self._failed_jobs[job.id] = failed_job
            if handle := self._handler(spec):
                self._execute(job.fields, handle)
        return {"results": [{"ok": True, "id": job.id, "existed": False} for job in jobs]}

    def _check(self, spec: Fields, *, is_atomic: bool) -> None:
        if unknown := unknown_field(spec, Spec):
            if not is_atomic:
                self.reject(f"submit part of a batch with the unknown field {unknown[0]}")
            raise Invalid(": ".join(unknown), {"field": unknown[0]})
        if len(to_json(spec)) > SPEC_BYTES_MAX:
            self.reject("submit a job of more than 1 MiB")
        if self._handler(spec) and (option := _active_option(spec)):
            self.reject("run a chain" if option == "ops" else f"run a job with the option {option}")

    def _take_key(self, key: str, job: Fields, *, is_reusable: bool) -> None:
        """A finished job no longer holds its unique key."""
        if key in self._keys and not (is_reusable and self._keys[key].get("status") in ("success", "error")):
            self.reject(f"use the {key} twice")
        self._keys[key] = job

    def _fetch(self, job_id: int, *, waits: bool) -> Fields:
        if not 1 <= job_id <= len(self.jobs):
            raise NotFound(f"there is no job {job_id}")
        fields = self.jobs[job_id - 1].fields
        if "status" not in fields or (waits and fields["status"] in ("queued", "running")):
            self.reject(f"follow job {job_id}, which is only recorded")
        return {"job": fields} if waits else fields

    def _handler(self, spec: Fields) -> Handler | None:
        if not self._run:
            return None
        op = (spec.get("ops") or [spec])[0]
        kind = op.get("kind", "body" if "body" in op else "")
        if kind in self._handlers:
            return partial(Pipeline().run, self._handlers[kind])
        return self._client.functions.run_in_thread if self._client.functions.find(kind, op.get("args")) else None

    def _execute(self, fields: Fields, handle: Handler) -> None:
        task, errors = self._attempt(fields, handle)
        while _is_retried(task):  # A backoff changes no outcome.
            fields["ops"][0]["history"].append(_failed_attempt(task.outcome))
            task, errors = self._attempt(fields, handle)

        _record_outcome(fields, task.outcome)
        if fields["status"] != "success" and (handler := fields.get("on_failure_job")):
            failed = {**fields, **_failed_attempt(task.outcome), "state": "failed"}
            self._submit({**handler, **({"tenant": fields["tenant"]} if "tenant" in fields else {})}, None, failed)
        if errors and self.propagates_errors:
            raise errors[0]

    def _attempt(self, fields: Fields, handle: Handler) -> tuple[_InlineTask, list[BaseException]]:
        fields["ops"][0]["attempts"] += 1
        fields["status"] = "running"
        task = _InlineTask(fields, self._client, self.reject, self._failed_jobs.get(fields["id"]))
        earlier_rejections = len(self._rejections)
        errors: list[BaseException] = []

        def announce(failure: Failure) -> None:
            errors.append(failure.error)
            if len(self._rejections) == earlier_rejections:
                self._client.functions.failure_hooks.announce(failure)

        task.reporting.deliver = announce
        with task:
            task.result = invoke_handler(handle, task)
        del fields["status"]

        # The function may have caught the error, or failed because of it. On a node, it would have done neither.
        if len(self._rejections) > earlier_rejections:
            raise self._rejections[earlier_rejections]
        if effect := _further_effect(task, fields):
            self.reject(f"{effect} job {task.id} ({task.title})", next(iter(errors), None))
        return task, errors


class _InlineTask(Task):
    """A task that is its own lease holder."""

    def __init__(self, fields: Fields, client: Client, reject: Callable[[str], NoReturn], failed_job: Fields | None) -> None:
        failures = fields["ops"][0]["attempts"] - 1
        job = {**fields, "failures": failures, "results": [], "scheduled_at": int(time.time() * 1000)}
        limit_s = fields.get("timeout_s")
        op = {**fields["ops"][0], "timeout_ms": limit_s and limit_s * 1000}
        super().__init__(
            {"job": json.loads(to_json(job)), "op": json.loads(to_json(op)), "lease": 1, "lease_ms": 0}, math.inf, self, client
        )
        self._fields = fields
        self._reject = reject
        self._failed_job = failed_job
        self.outcome: Fields = {}

    @property
    def _run(self) -> NoReturn:
        self._reject("use steps, signals or inputs")

    @property
    def tenant(self) -> str | None:
        return super().tenant or self._reject("read the tenant of a job that was submitted without one")

    def inputs(self) -> list[JobResult]:
        return super().inputs() if self._failed_job is None else [JobResult(self._failed_job)]

    def emit(self, value: Any) -> NoReturn:
        self._reject("emit a value")

    def end(self, task: Task, item: bytes) -> None:
        self.outcome = json.loads(item)

    def record(self, *_: object) -> NoReturn:
        self._reject("record steps")

    def news(self, task: Task) -> None:
        self._fields.update((name, json.loads(text)) for name, text in self.take_news() if name != "log")

    def look(self, task: Task) -> None:
        """Does nothing, because a task tracks its own time limit, and nothing can cancel it."""


def _active_option(spec: Fields) -> str | None:
    # A debounced job's delay only leaves time for duplicates.
    inert = INERT_FIELDS | {"delay_ms"} if spec.get("on_conflict") == "replace" else INERT_FIELDS
    return next((name for name, value in spec.items() if name not in inert and value not in (None, [], {})), None)


def _recorded(spec: Fields) -> Fields:
    """Returns a job's fields as they were submitted. The job has a status only if no option could change it."""
    op: Fields = {"kind": "body", **{name: spec[name] for name in ("kind", "args", "body") if name in spec}}
    fields = {**DEFAULTS, "ops": [{**op, "result": None, "attempts": 0, "history": []}], **spec}
    return fields if _active_option(spec) else {**fields, "status": "queued", "fail_reason": None}


def _is_retried(task: _InlineTask) -> bool:
    is_retryable = task.outcome.get("outcome") == "failure" and task.outcome.get("retryable", True)
    return bool(is_retryable and task.attempt <= task.job["retries"])


def _failed_attempt(outcome: Fields) -> Fields:
    return {name: outcome.get(name) for name in ("fail_reason", "error", "summary", "ended_at")}


def _further_effect(task: _InlineTask, fields: Fields) -> str | None:
    """Names what a node would do beyond storing the outcome."""
    outcome = task.outcome
    effects = {
        "apply the time limit of": task.stop.cause is not None,
        "requeue or hold": outcome["do"] != "finish",
        "retry": _is_retried(task) and fields.get("no_retry_after_ms") is not None,
        "delay the limit group of": "delay_limit" in outcome,
        "submit the follow-up jobs of": "jobs" in outcome,
        "delete": "remove" in outcome,
        "store the large result of": len(to_json(outcome.get("result"))) > RESULT_BYTES_MAX,
    }
    return next((effect for effect, applies in effects.items() if applies), None)


def _record_outcome(fields: Fields, outcome: Fields) -> None:
    (op,) = fields["ops"]
    if outcome["outcome"] == "success":
        fields["status"] = op["status"] = "success"
        op["result"] = outcome.get("result")
        return

    is_finished = fields.get("on_failure") not in (None, "bury")
    fields.update(status="error" if is_finished else "buried", suspended=None if is_finished else "failed")
    fields["fail_reason"] = outcome["fail_reason"]
    op["history"].append(_failed_attempt(outcome))

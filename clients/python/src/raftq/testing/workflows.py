"""The steps, waits and signals of the in-memory cluster. Deadlines use a simulated clock, which moves only when a test waits."""

from __future__ import annotations

import copy
import itertools
import math
from collections import defaultdict, deque
from collections.abc import Callable, Iterator
from typing import Any

from .._wire.request import Fields, to_json
from ..errors import Finished, TooLarge
from ..job import ENDED

STEPS_MAX = CHILDREN_MAX = 10_000
VALUE_BYTES_MAX = 2 << 20


class FakeWorkflow:
    """The steps of a job's current op, and the job's signals."""

    def __init__(self, job: Fields) -> None:
        self.job = job
        #: Each step has the fields of a replay, and can have `deadline`, `jobs`, `owned` and `outcomes`.
        self.steps: dict[str, Fields] = {}
        self.signals: defaultdict[str, deque[Any]] = defaultdict(deque)
        self.keys: set[str] = set()
        #: The waits that have ended since the last grant, in order.
        self.news: list[Fields] = []
        self.is_suspended = False
        self.failed_steps: list[str] = []

    @property
    def waits(self) -> list[Fields]:
        return [step for step in self.steps.values() if step["status"] == "waiting"]

    def end_wait(self, step: Fields, status: str, result: Any = None) -> None:
        step.update(status=status, result=result)
        self.news.append(step)


class FakeWorkflows:
    """The workflows of one test. `submit` creates a child job, and `retry` retries jobs."""

    def __init__(self, submit: Callable[[Fields], tuple[Fields, bool]], retry: Callable[[list[Fields]], object]) -> None:
        self._submit = submit
        self._retry = retry
        self._workflows: dict[int, FakeWorkflow] = {}
        self._orders = itertools.count()
        self._clock_ms = 0

    def has_steps(self, job: Fields) -> bool:
        return job["id"] in self._workflows and bool(self._workflows[job["id"]].steps)

    def grant(self, job: Fields) -> Fields | None:
        """Returns the steps that a new run must replay."""
        if not self.has_steps(job):
            return None

        workflow = self._of(job)
        for step in workflow.news:
            step["order"] = next(self._orders)
        workflow.news, workflow.failed_steps = [], []

        steps = [step for step in workflow.steps.values() if step["status"] != "reopened"]
        listed = [{name: value for name, value in step.items() if name not in ("jobs", "owned", "outcomes")} for step in steps]
        children = [
            {**outcome, "step": step["name"]} for step in steps if "order" in step for outcome in step.get("outcomes", ())
        ]
        return copy.deepcopy({"steps": listed, "children": children, "next": None})

    def record(self, job: Fields, steps: list[Fields]) -> None:
        """Stores steps and opens their waits. Raises `TooLarge` beyond the limits."""
        workflow = self._of(job)
        if len(workflow.steps) + sum(step["name"] not in workflow.steps for step in steps) > STEPS_MAX:
            raise TooLarge(f"a job can have at most {STEPS_MAX} steps")
        for step in steps:
            if len(step.get("jobs", ())) > CHILDREN_MAX or len(to_json(step.get("result"))) > VALUE_BYTES_MAX:
                raise TooLarge(f"step {step['name']} exceeds {CHILDREN_MAX} children or {VALUE_BYTES_MAX} bytes")

        for step in steps:
            job["failures"] = 0
            workflow.steps[step["name"]] = self._new_step(workflow, step)
            self._deliver_signals(workflow)

    def suspend(self, job: Fields) -> None:
        job["status"], self._of(job).is_suspended = "blocked", True

    def mark_failed(self, job: Fields, names: list[str]) -> None:
        if names:
            self._of(job).failed_steps = names

    def reopen(self, job: Fields) -> None:
        """Lets a retry continue from the steps that failed the job."""
        workflow = self._of(job)
        for name in workflow.failed_steps:
            workflow.steps[name]["status"] = "reopened"

    def end_op(self, job: Fields) -> None:
        """Cancels the open waits of an op that has ended, and their unfinished children."""
        if not self.has_steps(job):
            return

        workflow = self._of(job)
        workflow.is_suspended = False
        for step in workflow.waits:
            step["status"] = "reopened"
            for child in (child for child in step.get("owned", ()) if child["status"] not in ENDED):
                child["status"] = "canceled"
                self.end_op(child)

        if job["status"] == "success":
            workflow.steps, workflow.news = {}, []

    def send_signal(self, job: Fields, signal: Fields) -> None:
        workflow = self._of(job)
        if signal.get("key") in workflow.keys:
            return
        if job["status"] in ENDED:
            raise Finished(f"job {job['id']} has already finished")
        if len(to_json(signal.get("value"))) > VALUE_BYTES_MAX:
            raise TooLarge(f"a signal's value can have at most {VALUE_BYTES_MAX} bytes")

        workflow.keys.update(filter(None, [signal.get("key")]))
        workflow.signals[signal["name"]].append(signal.get("value"))
        self._deliver_signals(workflow)

    def take_resumable(self) -> Fields | None:
        """Requeues and returns a suspended job that can continue."""
        for workflow in [workflow for workflow in self._workflows.values() if workflow.is_suspended]:
            self._collect_children(workflow)
            if workflow.news or not workflow.waits:
                workflow.job["status"], workflow.is_suspended = "queued", False
                return workflow.job
        return None

    def awaited_jobs(self, job: Fields) -> Iterator[Fields]:
        """Yields the job and the unfinished descendants that it waits for."""
        yield job
        for step in self._of(job).waits if self.has_steps(job) else ():
            for child in step.get("jobs", ()):
                if child is not job and _outcome(child) is None:
                    yield from self.awaited_jobs(child)

    def skip_to_deadline(self, jobs: list[Fields]) -> bool:
        """Ends the earliest sleep or timeout of these jobs, and returns whether there was one."""
        workflows = [self._of(job) for job in jobs if self.has_steps(job) and self._of(job).is_suspended]
        timers = [(step["deadline"], workflow, step) for workflow in workflows for step in workflow.waits if "deadline" in step]
        deadline = min((timer[0] for timer in timers), default=math.inf)
        for _, workflow, step in (timer for timer in timers if timer[0] == deadline):
            self._clock_ms = max(self._clock_ms, step["deadline"])
            workflow.end_wait(step, "success" if step["type"] == "sleep" else "timeout")
        return bool(timers)

    def _of(self, job: Fields) -> FakeWorkflow:
        return self._workflows.get(job["id"]) or self._workflows.setdefault(job["id"], FakeWorkflow(job))

    def _new_step(self, workflow: FakeWorkflow, sent: Fields) -> Fields:
        if sent["type"] == "run":
            return {**sent, "status": "error" if "error" in sent else "success", "order": next(self._orders)}

        step = {"name": sent["name"], "type": sent["type"], "status": "waiting"}
        if sent["type"] == "children":
            return {**step, "children": len(sent["jobs"]), **self._start_children(workflow, sent)}
        if sent["type"] == "signal":
            step["signal"] = sent.get("signal", sent["name"])
        duration = sent.get("ms", sent.get("timeout_ms"))
        return step if duration is None else {**step, "deadline": self._clock_ms + duration}

    def _start_children(self, workflow: FakeWorkflow, sent: Fields) -> Fields:
        earlier = workflow.steps.get(sent["name"])
        if earlier is not None:
            self._retry(earlier["owned"])
            return {"jobs": earlier["jobs"], "owned": earlier["owned"]}
        inherited: Fields = {name: workflow.job[name] for name in ("tenant", "priority") if name in workflow.job}
        submitted = [self._submit({"on_failure": "error", **inherited, **spec}) for spec in sent["jobs"]]
        return {"jobs": [job for job, _ in submitted], "owned": [job for job, existed in submitted if not existed]}

    def _collect_children(self, workflow: FakeWorkflow) -> None:
        for step in (step for step in workflow.waits if step["type"] == "children"):
            if all(map(_outcome, step["jobs"])):
                step["outcomes"] = [result_record(child) | {"status": _outcome(child)} for child in step["jobs"]]
                workflow.end_wait(
                    step, "success" if all(outcome["status"] == "success" for outcome in step["outcomes"]) else "error"
                )

    def _deliver_signals(self, workflow: FakeWorkflow) -> None:
        for step in workflow.waits if any(workflow.signals.values()) else ():
            if step["type"] == "signal" and workflow.signals[step["signal"]]:
                workflow.end_wait(step, "success", workflow.signals[step["signal"]].popleft())


def result_record(job: Fields) -> Fields:
    """Describes a job as the lists of results do."""
    record = {"id": job["id"], "name": job["name"], "status": job["status"]}
    if job["status"] == "success":
        return {**record, "result": copy.deepcopy(job["ops"][-1]["result"])}
    attempts = [attempt for op in job["ops"] for attempt in op["history"]]
    return {**record, "fail_reason": job["fail_reason"], "error": attempts[-1]["error"] if attempts else None}


def _outcome(job: Fields) -> str | None:
    """A buried failure is an outcome, but a hold is not."""
    return job["status"] if job["status"] in ENDED else "error" if job["suspended"] == "failed" else None

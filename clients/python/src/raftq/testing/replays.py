"""Checks a deploy: replays a cluster's unfinished workflows against the functions of this process."""

from __future__ import annotations

import math
from collections.abc import Iterator
from typing import NoReturn, TypeVar

from .._wire.request import Fields, Request
from ..client import Client
from ..errors import NotFound
from ..worker.error_text import summary_of
from ..worker.task import Interrupted, Task, invoke_handler
from ..worker.workflow import undo
from ..worker.workflow.divergence import Diverged, skipped
from ..worker.workflow.methods import Undone, is_step_failure
from ..worker.workflow.state import RunState

T = TypeVar("T")

STATES = "waiting,scheduled,retrying,running,on_hold"
NO_FUNCTION = "no function serves it; restore the function, or leave other workers' jobs out with `queue` or `filter`"


def check_replays(client: Client, **select: object) -> int:
    """Replays the unfinished workflows with the client's functions, and returns their number. Runs no step and sends no write.

    Raises `AssertionError` with each job that the code could not continue or undo, or has no function for. `select` has the
    filters of `Client.jobs`.
    """
    functions = client.functions
    functions.application.discover()
    problems: list[str] = []
    count = 0

    with Client(**client.settings) as reader, functions.lifespan.running(lambda: None):
        for grant in _grants(reader, {"state": STATES, "filter": "step_count > 0", **select}):
            task = _DryTask(grant, client)
            if functions.find(task.kind, grant["op"].get("args")) is None:
                task.problems.append(NO_FUNCTION)
            else:
                with client._using_inline_mode(_ReadOnly(reader)), task:  # noqa: SLF001
                    invoke_handler(functions.run_in_thread, task)
            count += 1
            problems += [f"job {task.id} ({task.title}): {problem}" for problem in task.problems]

    if problems:
        raise AssertionError("\n".join([f"cannot replay {len(problems)} of {count} workflows:", *problems]))
    return count


def _grants(reader: Client, select: Fields) -> Iterator[Fields]:
    """Yields the grant of an undo run for each workflow, because such a run starts no step."""
    for listed in reader.jobs(**select, fields="id,step_count"):
        if not listed.fields.get("step_count"):
            continue
        try:
            job = reader.job(listed.id).fields
            index = next((index for index, op in enumerate(job["ops"]) if op["status"] != "success"), -1)
            op: Fields = {**job["ops"][index], "timeout_ms": None}

            pages: list[Fields] = []
            while not pages or pages[-1]["next"] is not None:
                pages.append(reader.request("GET", f"/v1/jobs/{listed.id}/history", after=pages[-1]["next"] if pages else None))
        except NotFound:
            continue

        steps = {**pages[-1], **{name: [item for page in pages for item in page[name]] for name in ("steps", "children")}}
        run = {"steps": steps, "results": [earlier.get("result") for earlier in job["ops"][:index]], "final_run": None}
        run["scheduled_at"] = pages[0].get("scheduled_at", job["received_at"])
        if steps["steps"]:
            yield {"job": {**job, **run}, "op": op, "lease": 0, "lease_ms": 0, "replay": {"undoing": True}}


class _ReadOnly:
    def __init__(self, reader: Client) -> None:
        self._reader = reader

    def respond(self, call: Request[T]) -> T:
        if call.method != "GET":
            raise RuntimeError(f"cannot send {call.method} {call.path} while checking a replay; move that call into a step")
        # A job's inputs are its dependencies, but need its lease.
        return self._reader.call(call._replace(path=call.path.replace("/inputs?lease=0", "/dependencies?").replace("?&", "?")))


class _DryTask(Task):
    """A task that is its own lease holder, and reports nothing."""

    def __init__(self, grant: Fields, client: Client) -> None:
        super().__init__(grant, math.inf, self, client)
        self.problems: list[str] = []
        self.reporting.deliver = lambda _: None
        self._workflow = _DryRun(self, client, self.problems)

    def end(self, task: Task, item: bytes) -> None:
        if not self._run.is_reviewed:
            self.problems.append("the handler has ended the attempt before its replay was complete")

    def record(self, *_: object) -> NoReturn:
        raise Interrupted

    def news(self, task: Task) -> None:
        list(self.take_news())

    def look(self, task: Task) -> None:
        """Does nothing, because nothing can cancel the task."""


class _DryRun(RunState):
    def __init__(self, task: Task, client: Client, problems: list[str]) -> None:
        super().__init__(task, client)
        self._problems = problems

    def undo(self, stop: BaseException | None, wait: undo.Await | None) -> BaseException:
        if isinstance(stop, Diverged) and (stop.fields["steps"] or self.is_behind):
            self._problems.append(str(stop))
        elif isinstance(stop, Exception) and not is_step_failure(stop):
            self._problems.append(summary_of(stop))
        elif self.is_behind:
            self._problems.append(str(skipped(self.position.missing)))
        elif missing := undo.find_missing(self, None):
            self._problems.append(str(missing))
        return Undone()

"""One run of a workflow that learns nothing after its grant, so that every wait suspends the job."""

from __future__ import annotations

import logging
import math
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any

from ...._transport.clock import now
from ...._wire.request import Fields
from ....errors import ApiError
from ...error_text import format_traceback, summarize
from ...task import Fail, Interrupted, Snooze, Task, _ms
from ..history import ReplayPosition, records_of
from ..methods import Suspended
from ..pending_work import RECHECK_S, is_in_event_loop
from ..rejection import outcome_of_rejection
from ..rules import Enter, RunRules
from ..step import NEW_ORDER, Step, count_for_call, encode_call

if TYPE_CHECKING:
    from ..._client import WorkerClient
    from .scheduler import StepScheduler

log = logging.getLogger("raftq")


class WorkflowRun(RunRules):
    """Replays the stored steps of a task, and records its new steps."""

    def __init__(self, task: Task, client: WorkerClient) -> None:
        super().__init__(task, client)
        #: The number of `run` steps that have started and not committed.
        self.running = 0
        #: The finished `run` steps and the new waits that have not been sent.
        self.unsent_results: list[Step] = []
        self.unsent_waits: list[Step] = []
        self.scheduler: StepScheduler | None = None
        self._stored: dict[str, Fields] | None = None
        self._next_order = NEW_ORDER
        #: Allows one request at a time, so that the order of the commits is known.
        self._request_lock = threading.Lock()

    def _call_blocking(self, enter: Enter) -> tuple[Step, Any]:
        step = self.open(enter)
        return step, self.run_step(step) if step.type == "run" else self.wait(step)

    async def call_async(self, enter: Enter) -> tuple[Step, Any]:
        from .scheduler import StepScheduler  # noqa: PLC0415  That module imports asyncio, which is slow.

        return await StepScheduler.of(self).call(enter)

    def open(self, enter: Enter) -> Step:
        """Enters a step. A new wait is queued."""
        (step,) = enter()
        if step.record is None:
            with self.changed:
                self.end_replay()
                if step.type != "run" and not self.is_over:
                    self.unsent_waits.append(step)
        return step

    def run_step(self, step: Step) -> Any:
        """Runs or replays a `run` step in the calling thread."""
        if step.record is None:
            with self.executing(step) as results:
                results.append(step.code())
            while step.record is None:
                self.commit(self.unsent_results, until=step)
                if step.record is None and self.is_over and step not in self.unsent_results:
                    raise Suspended
        return self.deliver(step)

    def wait(self, step: Step) -> Any:
        """Replays a wait, or suspends the job once the other threads have nothing left to do."""
        if step.record is not None and step.record["status"] != "waiting":
            return self.deliver(step)
        if self.running and is_in_event_loop():
            self.reject(step.name, "it would block the steps that are running; await the method of `task.aio` instead")

        while len(self.unsent_waits) > count_for_call(self.unsent_waits):
            self.commit(self.unsent_waits)

        with self.changed:
            while not self.is_over:
                if not self.running:
                    can_wait = not (self.must_stop or is_in_event_loop())
                    self.suspend_unless(has_pending_work=can_wait and self.scope.has_busy_threads)
                if not self.is_over:
                    self.changed.wait(RECHECK_S)
        raise Suspended

    @contextmanager
    def executing(self, step: Step) -> Iterator[list[Any]]:
        """Surrounds the code of a step, which appends its result to the list. Queues the outcome, or raises."""
        results: list[Any] = []
        started = now()
        is_queued = False

        with self.changed:
            if self.is_over:
                raise Suspended
            self.running += 1

        try:
            try:
                with self.inside(step):
                    yield results
                step.outcome = {"result": self.stored_result(step, results[0])}
            except BaseException as error:  # noqa: BLE001  Each kind of exception has its own rule.
                step.outcome = {"error": self._final_error(step, self.as_step_error(error))}
                step.cause = error

            self.encode(step, lambda: {**step.outcome, "wall_ms": _ms(now() - started)})
            with self.changed:
                self.unsent_results.append(step)
                is_queued = True
        finally:
            if not is_queued:
                self._leave(1)

    def commit(self, unsent: list[Step], until: Step | None = None) -> None:
        """Records the first steps of `unsent`, unless another thread has recorded `until` in the meantime."""
        with self._request_lock:
            with self.changed:
                steps = unsent[: count_for_call(unsent)] if until is None or until.record is None else []
                del unsent[: len(steps)]

            try:
                if steps and not self.task.ended:
                    self._record(steps)
            except BaseException:
                self.end(Interrupted())  # The outcome of the call is unknown, so no later step may run.
                raise
            finally:
                self._leave(sum(step.type == "run" for step in steps))

    def withdraw(self, step: Step) -> None:
        """Forgets a new wait that the handler no longer awaits."""
        with self.changed:
            if step in self.unsent_waits:
                self.unsent_waits.remove(step)

    def is_next(self, step: Step) -> bool:
        """Returns whether the handler has received all stored outcomes that precede the outcome of `step`."""
        return self.position.next_order == step.order < math.inf

    def deliver(self, step: Step) -> Any:
        """Returns the result of a step that has an outcome, or raises its error."""
        if self.is_over:
            raise Suspended
        return self.result_of(step)

    @property
    def needs_pages(self) -> bool:
        return self._stored is None and (self.task.job.get("steps") or {}).get("next") is not None

    def load(self) -> dict[str, Fields]:
        """Returns the stored steps by name."""
        if self._stored is None:
            with self._request_lock:
                if self._stored is None:
                    first = self.task.job.get("steps")
                    stored = {} if first is None else records_of(self.read_steps(None, first))
                    self.position = ReplayPosition((record.get("order", math.inf), name) for name, record in stored.items())
                    self._stored = stored
        return self._stored

    def require_outcomes(self, name: object, feature: str) -> None:
        hint = "upgrade all nodes to raftq 0.13.0, or test with raftq.testing.Node"
        self.reject(name, f"{feature} requires feature level 13; {hint}")

    def suspension(self) -> str:
        return encode_call("suspend", self.unsent_waits)

    def conclude(self, item: bytes) -> None:
        """Does nothing, because the handler's own threads send all calls."""

    def notify(self) -> None:
        with self.changed:
            self.changed.notify_all()
        if self.scheduler is not None:
            self.scheduler.notify()

    def _stored_record(self, name: str) -> Fields | None:
        return self.load().get(name)

    def _final_error(self, step: Step, error: Exception) -> str:
        """Returns the text to record for an exception. Raises if the exception is not the step's outcome."""
        has_retries = (self.task.failures or 0) < (self.task.retries or 0)
        if self.must_stop or step.has_nested_step:
            self.end(Interrupted())
        elif isinstance(error, (Snooze, Interrupted)) or (has_retries and self.task.is_retryable(error)):
            self.end(error)
        else:
            log.warning("step %r of job %s failed: %r", step.name, self.task.id, error, exc_info=error)
            self.task.reporting.step_errors[step.name] = error
            if isinstance(error, Fail):
                return summarize(error, [getattr(error, "reason", ""), getattr(error, "error", "")])
            self.task.log(f"step {step.name!r} failed:\n{format_traceback(error)}")
            return summarize(error)
        raise Suspended

    def _record(self, steps: list[Step]) -> None:
        result = self.task.record(encode_call("record", steps))
        if not result["ok"]:
            self.end(outcome_of_rejection(ApiError.of(result["error"])))
            return

        self.task.claimed["job"]["failures"] = 0
        for step in steps:
            if step.type == "run":
                self._next_order += 1
                status = "error" if "error" in step.outcome else "success"
                step.record = {**step.outcome, "status": status, "order": self._next_order}
                if self.scheduler is not None:
                    self.scheduler.committed.append(step)

    def _leave(self, count: int) -> None:
        with self.changed:
            self.running -= count
        self.notify()

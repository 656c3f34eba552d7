"""Sends the `record` calls of a run from a thread, one at a time, so that the order of the commits is known."""

from __future__ import annotations

import logging
import math
import threading
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING

from ..._transport.clock import now
from ..._wire.request import Fields
from ...errors import ApiError
from ..task import Interrupted
from .divergence import Diverged
from .methods import Suspended
from .rejection import outcome_of_rejection
from .step import Step, count_for_call, encode_call

if TYPE_CHECKING:
    from .state import RunState

log = logging.getLogger("raftq")

# A step that has run for this long is announced in a separate call.
ANNOUNCE_AFTER_S = 0.5
RUNNING_MAX = 100


class Outbox:
    """The steps that the cluster doesn't have yet. Callers hold the run's lock."""

    def __init__(self, run: RunState) -> None:
        self._run = run
        #: New waits are deferred, because a `suspend` call may be able to open them.
        self._waits: dict[Step, None] = {}
        #: Abandonments are deferred until another step is due, because a handler that fails first must not record them.
        self._abandonments: list[Step] = []
        self._uncommitted_abandonments = 0

        self._queued: list[Step] = []
        self._is_sending = False
        #: The started steps that have no outcome, each with the time at which its announcement is due.

        self._running: dict[Step, float] = {}
        self._announced: set[Step] = set()

        #: The steps of earlier runs that the handler has called with an undo that the cluster doesn't know of.
        self.late_undos: list[str] = []

        self._has_committed = False
        self._is_closed = False
        #: Whether the `suspend` call has been encoded.
        self.has_suspension = False
        self._thread: threading.Thread | None = None

    @property
    def is_busy(self) -> bool:
        return bool(self._queued) or self._is_sending

    @property
    def fits_suspension(self) -> bool:
        """Whether a `suspend` call can carry all that is deferred. With an abandonment, the job would be requeued."""
        return not self._abandonments and count_for_call(list(self._waits)) == len(self._waits)

    def defer(self, wait: Step) -> None:
        self._waits[wait] = None

    def add(self, step: Step) -> None:
        """Queues an outcome."""
        self._queued.append(step)
        self._wake()

    def abandon(self, step: Step, abandonment: Step) -> None:
        self._waits.pop(step, None)
        self._running.pop(step, None)
        if step.encoded and step in self._queued:
            self._queued.remove(step)
        self._abandonments.append(abandonment)
        self._uncommitted_abandonments += 1

    def flush_abandonments(self) -> None:
        if self._abandonments:
            self._queued += self._abandonments
            self._abandonments = []
            self._wake()

    def open_waits(self) -> None:
        if self._waits:
            self.flush()

    def flush(self) -> None:
        self.flush_abandonments()
        if self._waits:
            self._queued += self._waits
            self._waits = {}
            self._wake()

    def prepare_start(self, steps: Sequence[Step]) -> bool:
        """Lists the steps as running. Returns whether everything has committed that must precede their start."""
        if self._uncommitted_abandonments:
            return False
        for step in steps:
            if step not in self._running:
                self._running[step] = now() + (0 if self._needs_announcement(step) else ANNOUNCE_AFTER_S)
                self._wake()
        is_announced = all(step in self._announced or not self._needs_announcement(step) for step in steps)
        return is_announced and not any(step.must_declare_undo for step in steps)

    def suspension(self) -> str:
        self.has_suspension = True
        if isinstance(ending := self._run.ending, Diverged):
            self._run.emitted.discard()
            return encode_call("suspend", [], {"diverged": ending.fields, "receipt": self._run.receipt.suspension_fields()})

        # A canceled job must not submit children.
        steps = [*self._abandonments, *(() if self._run.task.is_recalled else self._waits)]
        del steps[count_for_call(steps) :]
        fields = self._common_fields(steps, self._run.receipt.suspension_fields)
        return encode_call("suspend", steps, {**fields, "resume": True} if self._run.resumes else fields)

    def close(self) -> None:
        self._is_closed = True
        self._run.changed.notify_all()

    def _needs_announcement(self, step: Step) -> bool:
        """Returns whether the cluster must know of a step before a crash could end the step."""
        is_known_workflow = self._has_committed or bool(self._run.history.steps)
        return step.options.retries is not None or (bool(self._run.task.job.get("last_attempt")) and not is_known_workflow)

    def _wake(self) -> None:
        if self._thread is None:
            self._thread = threading.Thread(target=self._send_all, name="raftq steps", daemon=True)
            self._thread.start()
        self._run.changed.notify_all()

    def _send_all(self) -> None:
        while (batch := self._next_batch()) is not None:
            try:
                with suppress(Suspended):
                    self._send(*batch)
            except Exception:
                log.exception("cannot record the steps of job %s", self._run.task.id)
                self._run.end(Interrupted())  # The outcome of the call is unknown, so no later step may run.
            finally:
                self._is_sending = False
                self._run.notify()

    def _next_batch(self) -> tuple[list[Step], list[Step], Fields] | None:
        """Waits until a call is due, and returns its steps, the running steps and its other fields."""
        with self._run.changed:
            while not (self._is_closed or self._queued):
                delay = self._announcement_due_at - now()
                if delay <= 0:
                    break
                self._run.changed.wait(None if delay == math.inf else delay)
            if self._is_closed:
                return None

            steps = self._queued[: _count_for_record(self._queued)]
            del self._queued[: len(steps)]
            for step in steps:
                self._running.pop(step, None)
            self._is_sending = True
            starting = () if self._run.is_over else self._running
            return steps, self._listed, self._common_fields(steps, self._run.receipt.fields, starting)

    @property
    def _listed(self) -> list[Step]:
        """The running steps that fit into a call."""
        return sorted(self._running, key=lambda step: step.options.retries is None)[:RUNNING_MAX]

    @property
    def _announcement_due_at(self) -> float:
        if self._run.is_over:
            return math.inf
        if any(step.must_declare_undo for step in self._running):
            return 0
        return min((self._running[step] for step in self._listed if step not in self._announced), default=math.inf)

    def _common_fields(self, steps: Sequence[Step], receipt: Callable[[], Fields], starting: Iterable[Step] = ()) -> Fields:
        run = self._run
        run.reached.update(step.name for step in steps if step.outcome)
        fields: Fields = {"reached": len(run.reached)}
        if run.history.version is not None:
            fields["since"] = run.history.version
        if undos := [*self.late_undos, *(step.name for step in (*steps, *starting) if step.must_declare_undo)]:
            fields["undos"] = list(dict.fromkeys(undos))
            self.late_undos = []
        return {**fields, "receipt": receipt()}

    def _send(self, steps: list[Step], running: list[Step], fields: Fields) -> None:
        run = self._run
        announcement = [_announcement_of(step) for step in running]
        result = run.task.record(encode_call("record", steps, {**fields, "running": announcement}))
        if not result["ok"]:
            run.end(outcome_of_rejection(ApiError.of(result["error"])))
            return
        if run.is_over:
            return

        run.task.claimed["job"]["failures"] = result.get("failures", run.task.failures)
        since = fields.get("since")
        own_results = {step.name: step.outcome["result"] for step in steps if "result" in step.outcome}
        pages = run.read_steps(since, result.get("steps"))

        with run.changed:
            run.apply(pages, since, own_results)
            run.receipt.on_committed(fields.get("receipt", {}))
            declared = set(fields.get("undos", ()))
            for step in self._running:
                step.must_declare_undo &= step.name not in declared

            self._has_committed = True
            self._announced = set(running)
            self._uncommitted_abandonments -= sum("abandoned" in step.outcome for step in steps)
            self._is_sending = False


def _announcement_of(step: Step) -> Fields:
    if step.options.retries is None:
        return {"name": step.name}
    return {"name": step.name, "retries": step.options.retries}


def _count_for_record(steps: Sequence[Step]) -> int:
    """Returns how many of the first steps can share a call. Children can be rejected, and would take a result with them."""
    count = count_for_call(steps)
    has_children = False
    has_result = False
    for index, step in enumerate(steps[:count]):
        has_children |= step.children > 0
        has_result |= step.type == "run" and "abandoned" not in step.outcome
        if has_children and has_result:
            return index
    return count

"""The state of one run of a workflow: which calls are open, which can start, and which have an outcome.

    open_call ──► advance ──► (code runs, or waits open) ──► apply ──► deliver
        └──────────────┴──────────────────┴────────────────────┴─────► give_up

The cluster assigns every order, so a step's outcome always comes from the history, even if this run has recorded it.
"""

from __future__ import annotations

import math
import threading
from collections.abc import Callable, Mapping, Sequence
from typing import TYPE_CHECKING, Any

from ..._transport.clock import now
from ..task import Interrupted, Task, _ms
from . import blocking
from .call import Call
from .history import History, ReplayPosition
from .methods import Suspended
from .outbox import Outbox
from .rules import Enter, RunRules
from .step import Fields, Step
from .suspender import Suspender

if TYPE_CHECKING:
    from ...client import Client
    from .awaiting import CallScheduler

# How long a run that must stop still waits for the commit of its finished steps.
LAST_COMMIT_S = 1.0
POLL_INTERVAL_S = 0.1


class RunState(RunRules):
    """Replays the stored steps of a task, and records its new steps."""

    def __init__(self, task: Task, client: Client) -> None:
        super().__init__(task, client)
        self.history = History()
        self.outbox = Outbox(self)
        self.suspender = Suspender(self)
        self.schedulers: list[CallScheduler] = []
        #: The calls for which the handler is waiting, by the names of their steps.
        self.calls: dict[str, tuple[Call, Step]] = {}
        #: The calls that `advance` has not finished with, and the calls that have an outcome.
        self.unstarted: set[Call] = set()
        self.ready: set[Call] = set()
        #: The steps whose code is running, and the waits that are open in the cluster.
        self.executing: set[Step] = set()
        self.open_waits: set[Step] = set()
        #: The names of the called steps that have an outcome.
        self.reached: set[str] = set()
        #: The number of threads that are blocked in a call.
        self.blocked_threads = 0
        #: Whether the suspension asks for an immediate new run.
        self.resumes = False
        #: The cause that unfinished steps fail with, until the handler has received the first such failure.
        self._final_cause: Fields | None = task.job.get("final_run")
        self._is_loaded = False
        self._load_lock = threading.Lock()

    def call(self, enter: Enter) -> tuple[Step, Any]:
        return blocking.call(self, enter)

    async def call_async(self, enter: Enter) -> tuple[Step, Any]:
        from .awaiting import CallScheduler  # noqa: PLC0415  That module imports asyncio, which is slow.

        return await CallScheduler.of(self).call(enter)

    def open_call(self, enter: Enter, on_ready: Callable[[Call], None] = lambda _: None) -> Call:
        """Registers a call. The caller must end it with `give_up`, even after `deliver`."""
        version = self.history.version
        steps = enter()
        with self.changed:
            if version != self.history.version:  # A wait can have ended since its record was looked up.
                for step in steps:
                    step.record = self.history.record(step.name) or step.record
            call = Call(steps, on_ready)
            for step in steps:
                self.calls[step.name] = (call, step)
                self._note_record(step)
            if call.is_ready:
                self._mark_ready(call)
            else:
                call.is_final = self._final_cause is not None
                self.position.has_new_step |= call.is_final or any(step.record is None for step in steps)
                self.unstarted.add(call)
            self.suspender.is_contended = False
        return call

    def advance(self, call: Call) -> bool:
        """Queues what must commit before a call's code can start. Returns true once, when the caller must start that code."""
        if call not in self.unstarted:
            return False
        if not call.is_queued:
            call.is_queued = True
            self._queue(call)
        if not call.code_steps:
            self.unstarted.discard(call)
            return False
        if self.must_stop:
            self.end(Interrupted())
            return False
        if self.task.link.is_stopping():
            self.resumes = True
            self.end(Suspended())
            return False
        self.outbox.flush()
        # A wait that has already ended wins a race before the other steps have any effect.
        has_open_waits = all(step.record is not None for step in call.live if step.type != "run")
        if not (has_open_waits and self.outbox.prepare_start(call.code_steps)):
            return False
        self.unstarted.discard(call)
        for step in call.code_steps:
            step.started_at = now()
            self.executing.add(step)
        return True

    def apply(self, pages: Sequence[Fields], since: str | None, own_results: Mapping[str, Any] | None = None) -> None:
        """Adds a read to the history, and passes new outcomes to their calls."""
        with self.changed:
            if self.is_over:
                return  # A suspension must name the version on which it was decided.
            changed = self.history.apply(pages, since, own_results)
            for name in (record["name"] for record in changed if record["name"] in self.calls):
                call, step = self.calls[name]
                step.record = self.history.record(name)
                self._note_record(step)
                self.active_at = now()
                if call.is_ready and call not in self.ready:
                    self._mark_ready(call)
            if changed:
                self.suspender.is_contended = False
            if any(record["type"] != "run" for record in changed):
                self.task.stop.restart_limit()
                self.task.link.on_limit_restart(self.task)
        self.notify()

    def deliver(self, call: Call) -> tuple[Step, Any]:
        """Returns the winner of a call and its result, or raises the winner's error. The other steps are abandoned."""
        with self.changed:
            if self.is_over:
                raise Suspended
            winner = call.winner
            if call.is_final and self._final_cause is not None and (winner.record or {}).get("error") is not None:
                self._final_cause = None
            self._retire(call, winner)
        return winner, self.result_of(winner)

    def give_up(self, call: Call) -> None:
        """Abandons the steps of a call whose outcome the handler has not received."""
        with self.changed:
            if self.is_open(call):
                self._retire(call, None)
                self.active_at = now()
                self.notify()

    def is_open(self, call: Call) -> bool:
        return call.steps[0].name in self.calls

    def settle(self, step: Step) -> bool:
        """Returns whether the caller is the first to decide how the code of a step has ended."""
        with self.changed:
            was_settled, step.is_settled = step.is_settled, True
        return not was_settled

    def leave(self, step: Step, *, has_outcome: bool) -> None:
        """Marks the end of a step's code, and queues its outcome unless the handler has given up in the meantime."""
        with self.changed:
            if has_outcome and step.name in self.calls:
                self.outbox.add(step)
            self.executing.discard(step)
            if not self.outbox.is_busy:
                self.notify()

    @property
    def is_busy(self) -> bool:
        """Whether a step has started and not committed."""
        return bool(self.executing) or self.outbox.is_busy

    @property
    def needs_pages(self) -> bool:
        return not self._is_loaded and (self.task.job.get("steps") or {}).get("next") is not None

    def load(self) -> None:
        with self._load_lock:
            if self._is_loaded:
                return
            first = self.task.job.get("steps")
            cached = self.task.link.histories.take(self.task.id)
            if cached is not None and self.needs_pages:
                cached.apply(self.read_steps(cached.version), cached.version)
                self.history = cached
            elif first is not None:
                self.history.apply(self.read_steps(None, first), None)
            self.position = ReplayPosition(self.history.orders())
            self._is_loaded = True

    def require_outcomes(self, name: object, feature: str) -> None:
        """Does nothing, because this path has every feature."""

    def suspension(self) -> str:
        return self.outbox.suspension()

    def conclude(self, item: bytes) -> None:
        is_success = self.task.is_success(item.decode())
        with self.changed:
            self.close()
            if is_success:
                self.outbox.flush_abandonments()
            give_up_at = math.inf
            while self.outbox.is_busy and now() < give_up_at:
                if self.must_stop:
                    give_up_at = min(give_up_at, now() + LAST_COMMIT_S)
                self.changed.wait(POLL_INTERVAL_S)
            self.outbox.close()
        if not (is_success or self.is_last):
            self.task.link.histories.put(self.task.id, self.history)

    def notify(self) -> None:
        with self.changed:
            self.changed.notify_all()
        for scheduler in self.schedulers:
            scheduler.notify()

    def _stored_record(self, name: str) -> Fields | None:
        self.load()
        with self.changed:
            return self.history.record(name)

    def _queue(self, call: Call) -> None:
        cause = self.task.job.get("final_run") or {}
        for step in call.live:
            if call.is_final:
                self.outbox.flush_abandonments()
                self.outbox.add(step.with_outcome({"error": cause.get("error") or cause["reason"], "reason": cause["reason"]}))
            elif step.type != "run" and step.record is None:
                self.outbox.defer(step)

    def _note_record(self, step: Step) -> None:
        if step.status == "waiting":
            self.open_waits.add(step)
        else:
            self.open_waits.discard(step)
        if 0 <= step.order < math.inf:
            self.reached.add(step.name)

    def _mark_ready(self, call: Call) -> None:
        self.unstarted.discard(call)
        self.ready.add(call)
        call.on_ready(call)

    def _retire(self, call: Call, winner: Step | None) -> None:
        self.unstarted.discard(call)
        self.ready.discard(call)
        # The end of a run abandons nothing, because the next run continues with these steps.
        is_alive = not (self.is_over or self.must_stop)
        for step in call.steps:
            del self.calls[step.name]
            self.open_waits.discard(step)
            if step is winner:
                continue
            self.position.give_up(step.name)
            self._stop_code(step)
            if is_alive and step.status != "abandoned" and step.order >= 0:
                self.outbox.abandon(step, step.with_outcome({"abandoned": True, "wall_ms": _ms(now() - call.called_at)}))

    def _stop_code(self, step: Step) -> None:
        if step in self.executing and self.settle(step):
            self.executing.discard(step)
            step.stop_cause = self.task.stop.cause or "canceled"
            step.interrupt()

"""The state of one run of a workflow: which calls are open, which can start, and which have an outcome.

    open_call ──► advance ──► (code runs, or waits open) ──► apply ──► deliver
        └──────────────┴──────────────────┴────────────────────┴─────► give_up

The cluster assigns every order, so a step's outcome always comes from the history, even if this run has recorded it.
"""

from __future__ import annotations

import logging
import math
import threading
from collections.abc import Callable, Mapping, Sequence
from typing import TYPE_CHECKING, Any

from ..._transport.clock import now
from ..._wire.request import Fields
from ...errors import StepFailed
from ..task import Interrupted, Task, _ms
from . import blocking
from ._catch_up import CatchUp, list_steps
from ._compensations import CompensationOrder
from .call import Call
from .history import History, ReplayPosition
from .methods import Continued, Suspended
from .outbox import Outbox
from .pending_work import is_in_event_loop
from .receipt import Receipt
from .rules import Enter, RunRules
from .run_slot import RunSlot
from .step import Step
from .suspender import Suspender

if TYPE_CHECKING:
    from .._client import WorkerClient
    from .awaiting import CallScheduler

log = logging.getLogger("raftq")

# How long a run that must stop still waits for the commit of its finished steps.
LAST_COMMIT_S = 1.0
POLL_INTERVAL_S = 0.1


class RunState(RunRules):
    """Replays the stored steps of a task, and records its new steps."""

    def __init__(self, task: Task, client: WorkerClient) -> None:
        super().__init__(task, client)
        self.history = History()
        self.emitted = task._emitted_values  # noqa: SLF001  A task can emit values before it has a run.
        self._replay: Fields = task.claimed.get("replay") or {}
        self.receipt = Receipt(self._replay, task.held_since, self.emitted)
        self._catch_up = CatchUp(self.history, {}, None)
        self._compensations = CompensationOrder(self)

        self.outbox = Outbox(self)
        self.suspender = Suspender(self)
        self.slot = RunSlot(self)
        self.schedulers: list[CallScheduler] = []
        #: The calls for which the handler is waiting, by the names of their steps.

        self.calls: dict[str, tuple[Call, Step]] = {}
        #: The calls that `advance` has not finished with, and the calls that have an outcome.
        self.unstarted: set[Call] = set()
        self.ready: set[Call] = set()
        #: The calls that neither start nor fail until the replay has caught up, or until other children have ended.
        self.held: set[Call] = set()
        #: The steps whose code is running, and the waits that are open in the cluster.

        self.executing: set[Step] = set()
        self.open_waits: set[Step] = set()
        #: The names of the called steps that have an outcome.
        self.reached: set[str] = set()
        #: Whether the suspension asks for an immediate new run.

        self.resumes = False
        #: When the cluster must resume the suspended job, even if none of its waits has ended.
        self.resume_after_ms: int | None = None
        #: The cause that unfinished steps fail with, until the handler has received the first such failure.
        self._final_cause: Fields | None = task.job.get("final_run")

        self._is_loaded = False
        self._load_lock = threading.Lock()

    def _call_blocking(self, enter: Enter) -> tuple[Step, Any]:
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
                self.receipt.schedule(step)
                self._note_record(step)

            if call.is_ready:
                self._mark_ready(call)
            else:
                call.is_final = self._receives_final_cause(call)
                if call.is_final or any(step.record is None and step.due_at is None for step in steps):
                    self.end_replay()
                self.unstarted.add(call)
            self.suspender.is_contended = False
            self._review_held_calls()
        return call

    def advance(self, call: Call) -> bool:
        """Queues what must commit before a call's code can start. Returns true when the caller must run `call.starting`."""
        if call not in self.unstarted:
            return False
        if self.task.is_recalled:
            self.hand_back()
            return False

        if not call.is_queued:
            if self._postpone_call(call):
                return False
            call.is_queued = True
            self._queue(call)
        if not call.code_steps:
            self.unstarted.discard(call)
            return False

        call.starting = call.due_steps
        if not (call.starting and self._prepare_start(call)):
            return False

        self.emitted.flush()
        for step in call.starting:
            step.started_at = now()
            self.executing.add(step)
            self.receipt.end_backoff(step)
        if not call.unstarted_steps:
            self.unstarted.discard(call)
        return True

    def resolve_held_calls(self) -> bool:
        """Decides what becomes of the held calls of a handler that can do nothing else. Returns false if they must wait."""
        if added := {call for call in self.held if all(map(self._catch_up.can_start, call.live))}:
            # These steps lead to the compensation, so they get the same retries and the same protection.
            for call in added:
                call.is_final = False
                for step in call.live:
                    step.options = step.options._replace(compensation=True)
            self._release(added)
        elif not all(call.is_final or call in self.held for call, _ in self.calls.values()):
            return False
        elif self._catch_up.can_skip_removed_steps:
            self._catch_up.skip_removed_steps()
            self._release(self.held)
        else:
            self.end(self._catch_up.failure())
        return True

    def review_outcome(self, *, is_success: bool) -> None:
        with self.changed:
            if self.is_cut_short:
                return
            if self._catch_up.has_skipped_compensation(is_success=is_success):
                self.ending = self._catch_up.failure()
                self.decides_outcome = True
                self.is_closed = False
                self.failed_steps = []  # A retry must replay the cancellation.
            elif warning := self._catch_up.take_warning():
                self.task.log_always(warning)

    def hand_back(self) -> None:
        """Ends the run at a step boundary, and returns the job to its queue."""
        self.resumes = True
        self.end(Suspended())

    def postpone(self) -> None:
        """Suspends a run despite its pending work, which starts over in a later run."""
        self.resume_after_ms = max(_ms(self.task.link.pending_work_s), 1)
        self.warn_of_dropped_work()
        self.end(Suspended())

    def retry(self, step: Step, error: Exception) -> None:
        """Fails the attempt, so that this step runs again after its backoff."""
        scope = self.scope
        has_pending_work = scope.has_busy_tasks(counts_timeouts=False) if is_in_event_loop() else scope.has_busy_threads
        with self.changed:
            self.receipt.on_retry(step, (called for _, called in self.calls.values()), has_pending_work=has_pending_work)
            self.end(error)

    def note_idle(self) -> None:
        """Marks a moment at which the handler has sent the updates for every outcome that it has received."""
        with self.changed:
            first_undelivered = min((call.order for call in self.ready), default=math.inf)
            self.receipt.on_idle(first_undelivered, has_dropped_work=self.has_dropped_work)

    def receipt_for(self, outcome: str) -> Fields:
        with self.changed:
            if outcome == "success":
                return self.receipt.fields()
            return self.receipt.failure_fields(is_step_error=isinstance(self.task.reporting.raised, StepFailed))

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
                self.slot.on_progress()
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
            self.receipt.on_delivered(winner)
            self._catch_up.on_delivered(winner)
            self._compensations.on_delivered(winner)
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
    def is_catching_up(self) -> bool:
        return bool(self.held) and self._catch_up.is_behind

    @property
    def can_proceed(self) -> bool:
        """Whether a call has an outcome to deliver, or something to start."""
        return bool(self.ready) or not all(call.is_in_backoff for call in self.unstarted)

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

            backoffs = [(math.inf, name) for name in self.receipt.delayed_steps]
            self.position = ReplayPosition([*self.history.orders(), *backoffs], self._replay.get("received", math.inf))
            self._catch_up = CatchUp(self.history, self._replay, self._final_cause)
            self.receipt.on_loaded(self.history)
            self.emitted.on_loaded(self.history)
            self._is_loaded = True

    def suspension(self) -> str:
        with self.changed:
            return self.outbox.suspension()

    def conclude(self, item: bytes) -> None:
        is_success = self.task.is_success(item.decode())
        with self.changed:
            self.close()
            if self.is_closed or isinstance(self.ending, Continued):
                self.end_replay()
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
            self.receipt.on_called(name)
            self._catch_up.on_called(name)
            self.emitted.on_called(name)
            return self.history.record(name)

    def _prepare_continuation(self) -> None:
        self.load()
        with self.changed:
            # The handler's state would lack these signals, and the new job would never receive them.
            known = {*self._names, *self._replay.get("unread", ())}
            uncalled = [name for name, step in self.history.outcomes() if step.type == "signal" and name not in known]
            records = (self.history.record(name) or {} for name in uncalled)
            last_order = self.position.last_order
            skipped = [record for record in records if record["status"] == "success" and record["order"] <= last_order]
            if skipped:
                self.receipt.return_signals_after(skipped, self.history)
                names = list_steps([record["name"] for record in skipped])
                hint = "deploy code that calls them, and retry the job"
                raise ValueError(f"the handler has not reached the steps {names}, which have received signals; {hint}")

            children = [step for _, step in self.calls.values() if step.type == "children" and step.order == math.inf]

        if stopped := [step.name for step in children if step.record is None or not step.options.compensation]:
            log.warning("job %s continues, which cancels the unfinished children of %s", self.task.id, list_steps(stopped))
        # The cluster names only the children that it knows.
        if unsent := [step.name for step in children if step.record is None]:
            self.task.log_always(f"continuing as a new job drops the children of the steps {list_steps(unsent)}")

    def _receives_final_cause(self, call: Call) -> bool:
        """A compensation must still run, unless its own code may have used up the job's attempts."""
        if self._final_cause is None:
            return False
        is_canceled = self._final_cause["reason"] == "canceled"
        return not all(step.options.compensation and (is_canceled or step.type != "run") for step in call.live)

    def _postpone_call(self, call: Call) -> bool:
        """Returns whether the call must wait for other steps."""
        if self._must_hold(call):
            self.unstarted.discard(call)
            self.held.add(call)
            return True
        # Unlike a held call, an unstarted call keeps the run from suspending, and is checked at intervals.
        return self._compensations.must_wait(call)

    def _must_hold(self, call: Call) -> bool:
        if call.is_final:
            return self._catch_up.is_behind
        if not all(step.options.compensation for step in call.live):
            return self._catch_up.awaits_cause
        # These children might still do the work that the compensation would undo.
        others = (step for other, step in self.calls.values() if not (other.is_final or step.options.compensation))
        return any(step.type == "children" and step.order == math.inf for step in others)

    def _review_held_calls(self) -> None:
        """Lets `advance` decide again."""
        if self.held and not self._catch_up.is_behind:
            self._release(self.held)

    def _release(self, calls: set[Call]) -> None:
        self.unstarted |= calls
        self.held = self.held - calls
        self.notify()

    def _prepare_start(self, call: Call) -> bool:
        """Returns whether the code of the call's due steps can start now."""
        if self.must_stop:
            self.end(Interrupted())
            return False
        if self.task.link.is_stopping():
            self.hand_back()
            return False

        self.outbox.flush()
        # A wait that has already ended wins a race before the other steps have any effect.
        has_open_waits = all(step.record is not None for step in call.live if step.type != "run")
        return has_open_waits and self.outbox.prepare_start(call.starting)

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
        self.held.discard(call)
        self.ready.add(call)
        call.on_ready(call)

    def _retire(self, call: Call, winner: Step | None) -> None:
        self.unstarted.discard(call)
        self.held.discard(call)
        self.ready.discard(call)

        # The end of a run abandons nothing, because the next run continues with these steps.
        is_alive = not (self.is_over or self.must_stop)
        for step in call.steps:
            del self.calls[step.name]
            self.open_waits.discard(step)
            if is_alive:
                self.receipt.end_backoff(step)
            if step is winner:
                continue

            self.position.give_up(step.name)
            self._stop_code(step)
            if is_alive and step.status != "abandoned" and step.order >= 0:
                self.outbox.abandon(step, step.with_outcome({"abandoned": True, "wall_ms": _ms(now() - call.called_at)}))

        self._review_held_calls()

    def _stop_code(self, step: Step) -> None:
        if step in self.executing and self.settle(step):
            self.executing.discard(step)
            step.stop_cause = self.task.stop.cause or "canceled"
            step.interrupt()

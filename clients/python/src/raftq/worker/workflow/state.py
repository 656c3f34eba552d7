"""The state of one run of a workflow: which calls are open, which can start, and which have an outcome.

    open_call ──► advance ──► (code runs, or waits open) ──► apply ──► deliver
        └──────────────┴──────────────────┴────────────────────┴─────► give_up

The cluster assigns every order, so a step's outcome always comes from the history, even if this run has recorded it.
"""

from __future__ import annotations

import inspect
import math
import threading
from collections.abc import Callable, Coroutine, Mapping, Sequence
from typing import TYPE_CHECKING, Any, NoReturn, TypeVar

from ..._running_job import has_own_process
from ..._transport.clock import now
from ..._wire.request import Fields
from ..task import Fail, Interrupted, Task, _ms
from . import blocking, undo
from .call import Call
from .divergence import Diverged, list_steps, skipped
from .history import ReplayPosition
from .methods import Continued, Suspended, is_step_failure
from .outbox import Outbox
from .pending_work import current_continuation, is_in_event_loop
from .receipt import Receipt
from .rejection import INVALID_STEP
from .rules import INNER_NAME_BYTES_MAX, Enter, RunRules
from .run_slot import RunSlot
from .step import Step
from .suspender import Suspender

if TYPE_CHECKING:
    from .._client import WorkerClient
    from .awaiting import CallScheduler
    from .child_job import ChildJob

T = TypeVar("T")

# How long a run that must stop still waits for the commit of its finished steps.
LAST_COMMIT_S = 1.0
POLL_INTERVAL_S = 0.1
SUBMISSION = "the handler submits a job or sends a signal outside steps, which every replay would repeat; move that into a step"


class RunState(RunRules):
    """Replays the stored steps of a task, and records its new steps."""

    def __init__(self, task: Task, client: WorkerClient) -> None:
        super().__init__(task, client)
        self.emitted = task._emitted_values  # noqa: SLF001  A task can emit values before it has a run.
        self.receipt = Receipt(self.replay, task.held_since, self.emitted)

        self.outbox = Outbox(self)
        self.suspender = Suspender(self)
        self.slot = RunSlot(self)
        self.schedulers: list[CallScheduler] = []
        #: The calls for which the handler is waiting, by the names of their steps.

        self.calls: dict[str, tuple[Call, Step]] = {}
        #: The calls that `advance` has not finished with, and the calls that have an outcome.
        self.unstarted: set[Call] = set()
        self.ready: set[Call] = set()
        #: The calls that neither start nor fail until the replay has caught up.
        self.held: set[Call] = set()
        #: The steps whose code is running, and the waits that are open in the cluster.

        self.executing: set[Step] = set()
        self.open_waits: set[Step] = set()
        #: The names of the called steps that have an outcome.
        self.reached: set[str] = set()
        #: Whether the suspension asks for an immediate new run.

        self.resumes = False
        #: The cause that unfinished steps fail with, until the handler has received the first such failure.
        self._final_cause: Fields | None = task.job.get("final_run")

        #: The earlier steps that the handler has called with an undo.
        self.undos: dict[str, Step] = {}
        #: The latest call for each signal.
        self._listeners: dict[str, Call] = {}
        #: Whether the handler has passed on a step's error, and the steps that it had left behind when it returned or continued.
        self.has_step_failed = False
        self.unreceived: dict[str, None] = {}
        #: The coroutines that the handler has created through `task.aio`, with the names of their steps.
        self._coroutines: dict[Coroutine[Any, Any, Any], str] = {}

        self.is_reviewed = False
        self._is_loaded = False
        self._load_lock = threading.Lock()

    def call(self, enter: Enter) -> tuple[Step, Any]:
        """Blocks until one of the steps has an outcome. Returns that step and its result, or raises its error."""
        with self.scope.calling():
            return blocking.call(self, enter)

    async def call_async(self, enter: Enter) -> tuple[Step, Any]:
        from .awaiting import CallScheduler  # noqa: PLC0415  That module imports asyncio, which is slow.

        return await CallScheduler.of(self).call(enter)

    def expect_await(self, name: str, coroutine: Coroutine[Any, Any, T]) -> Coroutine[Any, Any, T]:
        self._coroutines[coroutine] = name
        return coroutine

    def open_call(self, enter: Enter, on_ready: Callable[[Call], None] = lambda _: None) -> Call:
        """Registers a call. The caller must end it with `give_up`, even after `deliver`."""
        self.load()
        with self.changed:
            steps = enter()
            call = Call(steps, on_ready)
            for step in steps:
                self.calls[step.name] = (call, step)
                self.receipt.schedule(step)
                self._note_record(step)
                self._note_call(call, step)

            if call.is_ready:
                self._mark_ready(call)
            else:
                call.is_final = self._final_cause is not None
                if not self.is_behind and any(call.is_final or (step.record is None and step.due_at is None) for step in steps):
                    self.end_replay()
                self.unstarted.add(call)

            self.suspender.is_contended = False
            if self.held and not (self.is_behind or self.is_undoing):
                self.unstarted |= self.held
                self.held = set()
                self.notify()
        return call

    def advance(self, call: Call) -> bool:
        """Queues what must commit before a call's code can start. Returns true when the caller must run `call.starting`."""
        if call not in self.unstarted:
            return False
        if self.is_behind or self.is_undoing:
            self.unstarted.discard(call)
            self.held.add(call)
            return False
        if self.task.is_recalled:
            self.hand_back()
            return False

        if not call.is_queued:
            call.is_queued = True
            self._queue(call)
        if self.is_over or not call.code_steps:
            self.unstarted.discard(call)
            return False

        call.starting = call.due_steps
        if not (call.starting and self._prepare_start(call)):
            return False

        self.end_replay()
        self.emitted.flush()
        for step in call.starting:
            step.started_at = now()
            self.executing.add(step)
            self.receipt.end_backoff(step)
        if not call.unstarted_steps:
            self.unstarted.discard(call)
        return True

    @property
    def can_hold_outcome(self) -> bool:
        """Whether a stored outcome can still wait for other branches to reach their steps."""
        patience_s = min(self.task.link.pending_work_s, (self.task.stop.limit_at - self.active_at) / 2)
        return now() < self.active_at + patience_s and not self.must_stop

    def decide_change(self, name: str) -> str | None:
        """Stores the answer in `changes`, and returns the name of the step that the caller must run for it, if any."""
        marker = f"changed({name})"
        self.check_name(name, INNER_NAME_BYTES_MAX)
        self.load()
        with self.changed:
            if name in self.changes:
                return None
            self.changes[name] = marker in self.history.steps or marker in self.position.passed or not self.position.passed
            return marker if self.changes[name] else None

    def check_submission(self) -> None:
        """Raises `Suspended` instead of letting the handler submit what an earlier or later run would also submit."""
        self.load()
        with self.changed:
            if self.is_reviewed or self.is_closed or isinstance(self.ending or self.continuation, Continued):
                return
            is_repeated = self.is_behind and any(step.type != "run" for step in self.history.steps.values())
            if is_repeated or any(step.type != "run" and not call.is_ready for call, step in self.calls.values()):
                self.fail(f"cannot run the workflow: {SUBMISSION}")
            if self.is_undoing or self.is_over:
                self.end(Diverged([], SUBMISSION))
                raise Suspended

    def continue_as(self, job: ChildJob[Any] | Mapping[str, Any]) -> NoReturn:
        try:
            ending = Interrupted() if self.task.stop.voids_return else Continued(self.continuation_spec(job))
        except (TypeError, ValueError, OverflowError) as error:
            self.fail(f"cannot continue as a new job: {error}")
        else:
            with self.changed:
                self.continuation = self.continuation or ending
                if self.task.asyncio_task is not None and is_in_event_loop() and self.must_finish_branches:
                    current_continuation.set(self.continuation)
                else:
                    self.close(None)
        raise Suspended

    def close(self, error: BaseException | None) -> bool:
        """Marks the end of the handler, after which no step starts. Returns whether the running steps must end first."""
        with self.changed:
            if self.ending is None and self.continuation is not None:
                self.ending = self.continuation
                self._note_unreceived()
            elif self.ending is None:
                self.decides_outcome = False
                self.is_closed = True
                self.has_step_failed = is_step_failure(error) and not self.is_undoing
                self.ending = Interrupted()
                if error is None:
                    self._note_unreceived()
        self.notify()
        return isinstance(self.ending, Continued) or (self.is_closed and (error is None or self.has_step_failed))

    def review(self, error: BaseException | None, wait: undo.Await | None) -> None:
        """Replaces the outcome of a handler that has ended, if it breaks a rule or if this is an undo run."""
        if self.is_reviewed:
            return
        self.is_reviewed = True
        is_leaving = self.close(error)

        if self.is_undoing:
            if self._is_loaded and not self.resumes:
                stop = error if self.is_closed else self.ending
                self._replace_ending(Interrupted())
                self._replace_ending(self.undo(stop, wait))
        elif is_leaving:
            if self.is_behind:
                self._replace_ending(Interrupted() if self.must_stop else skipped(self.position.missing))
            elif not self.has_step_failed and (cause := self._describe_unfinished_steps()):
                failure = Fail(INVALID_STEP, f"cannot end the workflow: {cause}", retryable=False)
                self._replace_ending(Interrupted() if self.must_stop else failure)
            with self.changed:
                while self.executing and not (self.must_stop or self.enclosing_step or is_in_event_loop()):
                    self.changed.wait(POLL_INTERVAL_S)

    @property
    def must_finish_branches(self) -> bool:
        """Whether a return or a continuation must wait, because a branch has yet to receive a step."""
        has_code = any(step.type == "run" and step.status != "abandoned" for _, step in self.calls.values())
        return (has_code or (self.is_behind and bool(self.ready))) and not (self.is_over or self.must_stop)

    @property
    def _could_outlast_undo(self) -> bool:
        """Whether the run must wait for interrupted code, which an undo could follow. A job's own process is replaced instead."""
        task = self.task
        has_time = now() < (self.last_moment if task.stop.cause is None else task.stop.grace_ends) and not task.is_lost
        can_wait = has_time and not (has_own_process() or self.enclosing_step or is_in_event_loop())
        return can_wait and self.has_undoable_code

    def undo(self, stop: BaseException | None, wait: undo.Await | None) -> BaseException:
        """Returns the outcome of an undo run. `stop` is what has ended its replay."""
        from ..middleware import Pipeline  # noqa: PLC0415  That module imports the task's module.

        if self.must_stop:
            return Interrupted()
        return undo.run_all(self, stop, wait or Pipeline().wait_for)

    def hand_back(self) -> None:
        """Ends the run at a step boundary, and returns the job to its queue."""
        self.resumes = True
        self.end(Suspended())

    def retry(self, step: Step, error: Exception) -> None:
        """Fails the attempt, so that this step runs again after its backoff."""
        has_pending_work = self.scope.has_pending_work(counts_timeouts=False)
        with self.changed:
            self.receipt.on_retry(step, (called for _, called in self.calls.values()), has_pending_work=has_pending_work)
            self.end(error)

    def note_idle(self) -> None:
        """Marks a moment at which the handler has sent the updates for every outcome that it has received."""
        with self.changed:
            first_undelivered = min((call.order for call in self.ready), default=math.inf)
            self.receipt.on_idle(first_undelivered, has_dropped_work=self.has_dropped_work)

    def outcome_fields(self, outcome: str) -> Fields:
        """Returns what a `finish` call reports about the steps."""
        with self.changed:
            if outcome == "success":
                return {"receipt": self.receipt.fields()}
            fields = {"failed_steps": self.failed_steps, "step_failed": self.has_step_failed, "undos": self.outbox.late_undos}
            stated = {name: value for name, value in fields.items() if value and not self.is_undoing}
            return {"receipt": self.receipt.failure_fields(), **stated}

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
            if not self.is_undoing:
                self.receipt.on_delivered(winner)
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
            if cached is not None and self.needs_pages and not self.is_undoing:
                cached.apply(self.read_steps(cached.version), cached.version)
                self.history = cached
            elif first is not None:
                self.history.apply(self.read_steps(None, first), None)

            self.position = ReplayPosition(self.history, self.replay)
            self._is_loaded = True

    def conclude(self, item: bytes) -> None:
        is_success = self.task.is_success(item.decode())
        with self.changed:
            self.close(Interrupted())
            if self.is_closed or isinstance(self.ending, Continued):
                self.end_replay()
            if is_success:
                self.outbox.flush_abandonments()

            while not is_success and self._could_outlast_undo:
                self.changed.wait(POLL_INTERVAL_S)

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

    def _replace_ending(self, ending: BaseException) -> None:
        with self.changed:
            self.ending = ending
            self.decides_outcome = True
            self.is_closed = self.has_step_failed = False
            self.failed_steps = []

    def _describe_unfinished_steps(self) -> str | None:
        if self.unreceived:
            return f"it has not received the outcomes of the steps {list_steps(self.unreceived)}; await or cancel them first"

        # A task that is stopped can drop a coroutine that it was going to await. The tasks of a handler's own loop are unknown.
        work = self.scope.async_work
        may_have_stopped_task = bool(self.schedulers) if work is None else work.may_have_stopped_task
        names = [name for call, name in self._coroutines.items() if inspect.getcoroutinestate(call) == inspect.CORO_CREATED]
        if names and not may_have_stopped_task:
            return f"it has never awaited the steps {list_steps(names)}; add `await`, or `close()` a coroutine to skip its step"
        return None

    def _note_unreceived(self) -> None:
        steps = (step for _, step in self.calls.values() if step.type in ("run", "children") and step is not self.origin_step)
        self.unreceived = dict.fromkeys(step.name for step in steps if step.status != "abandoned")

    def _note_call(self, call: Call, step: Step) -> None:
        if step.signal is not None and step.status == "waiting":
            self._listeners[step.signal] = call
        if step.undo is not None and (step.name in self.history.steps or step.name in self.position.started):
            self.undos[step.name] = step
            if step.must_declare_undo:
                self.outbox.late_undos.append(step.name)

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
                self._open_wait(call, step)

    def _open_wait(self, call: Call, step: Step) -> None:
        cause = SUBMISSION if self.task.has_submitted else None
        if step.signal is not None:
            other = self._listeners.get(step.signal, call)
            self._listeners[step.signal] = call
            if other is not call and self.is_open(other) and not other.is_ready:
                cause = f"another wait for the signal {step.signal!r} is still open, and would take it; use `task.race`"

        if cause is None:
            self.end_replay()
            self.outbox.defer(step)
        else:
            self.fail(f"cannot run step {step.name!r}: {cause}")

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
        is_alive = not (self.is_over or self.must_stop or self.is_undoing)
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

    def _stop_code(self, step: Step) -> None:
        if step in self.executing and self.settle(step):
            self.executing.discard(step)
            step.stop_cause = self.task.stop.cause or "canceled"
            step.interrupt()

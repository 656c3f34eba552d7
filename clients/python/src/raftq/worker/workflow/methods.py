"""The workflow methods of a task, in blocking and awaitable form."""

from __future__ import annotations

import threading
from collections.abc import Awaitable, Callable, Coroutine, Iterable, Mapping
from contextlib import suppress
from datetime import timedelta
from functools import partial
from typing import TYPE_CHECKING, Any, NoReturn, TypeVar, cast, overload

from ... import _endpoints as endpoints
from ..._results import JobResult
from ..._running_job import submission_check
from ..._transport.clock import now
from ...errors import NotFound, StepFailed
from ..error_text import members_of
from .branches import Branch, Branches, Winner, enter_race, winner_of
from .pending_work import HandlerScope, current_scope, is_in_event_loop
from .worker_link import WorkerLink

if TYPE_CHECKING:
    import asyncio

    import typing_extensions

    from .._client import WorkerClient
    from ..task import Task
    from .branches import Undo
    from .child_job import ChildJob
    from .state import RunState
    from .undo import Await

    P = typing_extensions.ParamSpec("P")
    Result = typing_extensions.TypeVar("Result", default=Any)

T = TypeVar("T")

_first_step = threading.Lock()
_BRANCHES = Branches()
#: The link of a task that has no worker, as in inline mode.
_NO_WORKER = WorkerLink()


class Suspended(BaseException):
    """Unwinds a handler whose run is over. Catching this exception doesn't change the job's outcome."""


class Continued(Suspended):
    """Ends a run with a success that hands the job over to a new job."""

    def __init__(self, spec: Mapping[str, Any]) -> None:
        super().__init__()
        self.spec = spec


class Undone(Suspended):
    """Ends an undo run in which no undo is left."""


def has_step_failure(error: BaseException) -> bool:
    """Returns whether `error` is a `StepFailed`, or the exception group of a `TaskGroup` with such an error."""
    return any(isinstance(member, StepFailed) for member in members_of(error))


def is_step_failure(error: BaseException | None, depth: int = 100) -> bool:
    """Returns whether `error` only passes on the failures of steps. `depth` ends a cycle of causes."""
    if not isinstance(error, Exception) or depth == 0:
        return False
    return all(isinstance(member, StepFailed) or is_step_failure(member.__cause__, depth - 1) for member in members_of(error))


class _Steps:
    """The source of the steps that `task` and `task.using` have in common."""

    __slots__ = ()
    _branches = _BRANCHES

    if TYPE_CHECKING:

        @property
        def _run(self) -> RunState: ...

    @property
    def _waits(self) -> Branches:
        return self._branches._for_waits()  # noqa: SLF001


class _BlockingSteps(_Steps):
    __slots__ = ()

    @overload
    def step(self, name: str, function: Callable[..., T], /, *args: Any, undo: Undo, **kwargs: Any) -> T: ...

    @overload
    def step(self, name: str, function: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> T: ...

    def step(self, name: str, function: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
        """Calls `function` and stores its result as JSON under `name`. Later runs of the job return that result without the call.

        After a cancellation or an uncaught step failure, `undo` is called with the same arguments, and with `result` if it has
        that parameter. With a time limit, `function` runs in a separate thread.
        """
        return _call(self._run, self._branches.step(name, function, *args, **kwargs))

    @overload
    def all(self, name: str, jobs: Iterable[ChildJob[T]], *, undo: Undo = None) -> list[T]: ...

    @overload
    def all(self, name: str, jobs: Iterable[ChildJob[Any] | Mapping[str, Any]], *, undo: Undo = None) -> list[Any]: ...

    def all(self, name: str, jobs: Iterable[Any], *, undo: Undo = None) -> Any:
        """Submits child jobs once, suspends the job until they have ended, and returns their results in order.

        A child is a call such as `resize.with_args(path)`, or any job spec.
        """
        return _call(self._run, self._waits.all(name, jobs, undo=undo))

    def call(self, name: str, job: ChildJob[Result] | Mapping[str, Any], *, undo: Undo = None) -> Result:
        """Like `all`, for one child."""
        return cast("Result", _call(self._run, self._waits.call(name, job, undo=undo)))

    def sleep(self, name: str, duration: float | timedelta) -> None:
        """Suspends the job for a number of seconds or a `timedelta`."""
        _call(self._run, self._waits.sleep(name, duration))

    def wait_for(self, name: str, *, timeout: float | timedelta | None = None, signal: str | None = None) -> Any:
        """Suspends the job until it receives a signal, and returns the signal's value. `signal` defaults to `name`."""
        return _call(self._run, self._waits.wait_for(name, timeout=timeout, signal=signal))


class _AsyncSteps(_Steps):
    # The methods are not `async def`, because they must see an undo's variables before the caller's loop moves on, and because
    # the run must know of a call that the handler never awaits.

    @overload
    async def step(self, name: str, function: Callable[..., Awaitable[T]], /, *args: Any, undo: Undo, **kwargs: Any) -> T: ...

    @overload
    async def step(self, name: str, function: Callable[..., T], /, *args: Any, undo: Undo, **kwargs: Any) -> T: ...

    @overload
    async def step(self, name: str, function: Callable[P, Awaitable[T]], /, *args: P.args, **kwargs: P.kwargs) -> T: ...

    @overload
    async def step(self, name: str, function: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> T: ...

    def step(self, name: str, function: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Coroutine[Any, Any, Any]:
        """Like `Task.step`, but awaits the function's result if that is awaitable."""
        return _call_async(self._run, self._branches.step(name, function, *args, **kwargs))

    @overload
    async def all(self, name: str, jobs: Iterable[ChildJob[T]], *, undo: Undo = None) -> list[T]: ...

    @overload
    async def all(self, name: str, jobs: Iterable[ChildJob[Any] | Mapping[str, Any]], *, undo: Undo = None) -> list[Any]: ...

    def all(self, name: str, jobs: Iterable[Any], *, undo: Undo = None) -> Coroutine[Any, Any, Any]:
        """See `Task.all`."""
        return _call_async(self._run, self._waits.all(name, jobs, undo=undo))

    def call(self, name: str, job: ChildJob[Result] | Mapping[str, Any], *, undo: Undo = None) -> Coroutine[Any, Any, Result]:
        """See `Task.call`."""
        return _call_async(self._run, self._waits.call(name, job, undo=undo))

    def sleep(self, name: str, duration: float | timedelta) -> Coroutine[Any, Any, None]:
        """See `Task.sleep`."""
        return _call_async(self._run, self._waits.sleep(name, duration))

    def wait_for(
        self, name: str, *, timeout: float | timedelta | None = None, signal: str | None = None
    ) -> Coroutine[Any, Any, Any]:
        """See `Task.wait_for`."""
        return _call_async(self._run, self._waits.wait_for(name, timeout=timeout, signal=signal))


class WorkflowMethods(_BlockingSteps):
    """The part of `Task` that makes a job a workflow. A failed step raises `StepFailed`."""

    __slots__ = ("_client", "_workflow", "asyncio_task", "has_submitted", "link", "scope")

    def __init__(self, client: WorkerClient | None) -> None:
        self._client = client
        self._workflow: RunState | None = None
        #: The asyncio task that is running the handler, which is canceled when a step ends the run.
        self.asyncio_task: asyncio.Task[Any] | None = None
        #: Whether the handler has submitted a job or sent a signal outside its steps.
        self.has_submitted = False
        self.link = _NO_WORKER
        self.scope: HandlerScope | None = None

    def using(self, *, timeout_s: float | timedelta | None = None, retries: int | None = None, **unknown: None) -> LimitedSteps:
        """Gives a step its own limits, for example `task.using(timeout_s=30, retries=0).step("pay", charge, order)`."""
        return LimitedSteps(self, _BRANCHES.using(timeout_s=timeout_s, retries=retries, **unknown))

    def changed(self, name: str) -> bool:
        """Returns false if the workflow had passed this point before the code had this call. The answer never changes."""
        if marker := self._run.decide_change(name):
            _call(self._run, _BRANCHES.step(marker, bool, 1))
        return self._run.changes[name]

    def race(self, branches: Mapping[Any, Branch]) -> Winner:
        """Returns the key and the result of the branch that has the first outcome, and abandons the other branches.

        key, value = task.race({"approved": task.branch.wait_for("approval"), "late": task.branch.sleep("limit", 60)})
        """
        return winner_of(branches, *self._run.call(partial(enter_race, self._run, branches)))

    @property
    def branch(self) -> Branches:
        """Describes the steps of a race."""
        return _BRANCHES

    def continue_as(self, job: ChildJob[Any] | Mapping[str, Any]) -> NoReturn:
        """Ends this job, and starts `job` with an empty history and with this job's options, unique key and unread signals.

        Callers that await the result or read the stream follow the new job. Like a suspension, this call unwinds the handler.
        """
        self._run.continue_as(job)

    def inputs(self) -> list[JobResult]:
        """Returns the outcomes of the job's dependencies. Raises `NotFound` if members of an awaited group were deleted."""
        task = cast("Task", self)
        pages = self._run.read_pages(partial(endpoints.inputs, task.id, task.lease))
        if deleted := sum(page["deleted"] for page in pages):
            raise NotFound(f"cannot read the inputs of job {task.id}: {deleted} of the jobs that it depends on were deleted")
        return [JobResult(record) for page in pages for record in page["results"]]

    @property
    def aio(self) -> AsyncWorkflowMethods:
        """The awaitable forms of the workflow methods, which can run concurrently."""
        return AsyncWorkflowMethods(self, _BRANCHES)

    @property
    def is_replaying(self) -> bool:
        """Whether an earlier run has already come this far. If so, `log`, `progress` and `emit` are not repeated."""
        if cast("Task", self).job.get("steps") is None or self._client is None:
            return False
        if self._run.needs_pages:
            return True
        self._run.load()
        return self._run.origin_step is None if self._run.is_undoing else self._run.position.is_replaying

    def join_steps(self, seconds: float) -> bool:
        """Waits for the threads of steps that have timed out or were abandoned. Returns whether all such code has ended."""
        threads = {} if self._workflow is None else self._workflow.threads
        deadline = now() + seconds
        for thread in threads:
            thread.join(max(deadline - now(), 0))
        return not (any(thread.is_alive() for thread in threads) or (self._workflow and self._workflow.has_undoable_code))

    def open_scope(self) -> None:
        """Marks the start of the handler. The asyncio tasks and timers that start from here on belong to it."""
        self.scope = HandlerScope(cast("Task", self).title)
        current_scope.set(self.scope)
        submission_check.set(self._check_submission)
        if is_in_event_loop():
            self.scope.observe_loop()

    def load_steps(self) -> None:
        """Reads the history before the handler starts, so that the read doesn't count toward the handler's own timeouts."""
        if self._has_steps:
            with suppress(Suspended):
                self._run.load()

    @property
    def ending(self) -> BaseException | None:
        """The exception that replaces the handler's outcome, because a step has ended the run."""
        if self._workflow is not None and self._workflow.decides_outcome:
            return self._workflow.ending
        return None

    def raise_ending(self) -> None:
        """Raises `ending`, if any. Middleware can then replace a failure, but not a suspension."""
        ending = self.ending
        if ending is not None:
            self._run.decides_outcome = isinstance(ending, Suspended)
            raise ending

    def review_steps(self, error: BaseException | None, wait: Await | None = None) -> None:
        """Marks the end of the handler, which can set `ending` and run the undos. `wait` awaits an asynchronous undo."""
        if self._has_steps and not cast("Task", self).ended:
            self.load_steps()
            self._run.review(error, wait)

    async def finish_branches(self) -> None:
        """Lets the other asyncio tasks of a handler that has returned or continued receive their `run` steps."""
        if self._workflow is not None and self._workflow.must_finish_branches:
            from .awaiting import CallScheduler  # noqa: PLC0415  That module imports asyncio, which is slow.

            await CallScheduler.of(self._workflow).finish_branches()

    async def close_steps(self, error: BaseException | None) -> None:
        """Marks the end of an asynchronous handler, whose other asyncio tasks may still await steps."""
        self.asyncio_task = None
        if self._workflow is not None and self._workflow.close(error):
            from .awaiting import join_steps  # noqa: PLC0415  That module imports asyncio, which is slow.

            await join_steps(self._workflow)

    def _check_submission(self) -> None:
        if cast("Task", self).ended or (self._workflow is not None and self._workflow.origin_step is not None):
            return
        if self._has_steps:
            self._run.check_submission()
        self.has_submitted = True

    @property
    def _has_steps(self) -> bool:
        return self._workflow is not None or (cast("Task", self).job.get("steps") is not None and self._client is not None)

    @property
    def _run(self) -> RunState:
        if self._workflow is None:
            if self._client is None:
                raise RuntimeError("cannot use steps in this task: it doesn't belong to a worker")
            run = _new_run(cast("Task", self), self._client)
            with _first_step:
                self._workflow = self._workflow or run
        return self._workflow


class _WithOptions(_Steps):
    def __init__(self, task: WorkflowMethods, branches: Branches) -> None:
        self._task = task
        self._branches = branches

    @property
    def _run(self) -> RunState:
        return self._task._run  # noqa: SLF001


class LimitedSteps(_WithOptions, _BlockingSteps):
    """The result of `Task.using`."""


class AsyncLimitedSteps(_WithOptions, _AsyncSteps):
    """The result of `task.aio.using`."""


class AsyncWorkflowMethods(AsyncLimitedSteps):
    """The workflow methods of `Task` as coroutines. A suspension cancels the handler."""

    def using(
        self, *, timeout_s: float | timedelta | None = None, retries: int | None = None, **unknown: None
    ) -> AsyncLimitedSteps:
        """See `Task.using`."""
        return AsyncLimitedSteps(self._task, _BRANCHES.using(timeout_s=timeout_s, retries=retries, **unknown))

    def changed(self, name: str) -> Coroutine[Any, Any, bool]:
        """See `Task.changed`."""
        return self._run.expect_await(f"changed({name})", self._changed(name))

    async def _changed(self, name: str) -> bool:
        if marker := self._run.decide_change(name):
            await self.step(marker, bool, 1)
        return self._run.changes[name]

    def race(self, branches: Mapping[Any, Branch]) -> Coroutine[Any, Any, Winner]:
        """See `Task.race`."""
        return self._run.expect_await("race", self._race(branches))

    async def _race(self, branches: Mapping[Any, Branch]) -> Winner:
        return winner_of(branches, *await self._run.call_async(partial(enter_race, self._run, branches)))

    async def inputs(self) -> list[JobResult]:
        """See `Task.inputs`."""
        import asyncio  # noqa: PLC0415  A top-level import would slow the startup of every worker process.

        return await asyncio.to_thread(self._task.inputs)


def _call(run: RunState, branch: Branch) -> Any:
    return run.call(lambda: [branch.enter(run)])[1]


def _call_async(run: RunState, branch: Branch) -> Coroutine[Any, Any, Any]:
    return run.expect_await(branch.name, _await_step(run, branch))


async def _await_step(run: RunState, branch: Branch) -> Any:
    return (await run.call_async(lambda: [branch.enter(run)]))[1]


def _new_run(task: Task, client: WorkerClient) -> RunState:
    from .state import RunState  # noqa: PLC0415  That module imports the task's module.

    return RunState(task, client)

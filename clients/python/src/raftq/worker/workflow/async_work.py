"""Records the asyncio tasks, futures and timers that a handler creates outside its steps.

The records come from wrappers around five public methods of the event loop. Counting the open steps alone would not do: it cannot
tell `gather` of two waits, which should suspend immediately, from a wait next to I/O or inside a timeout, which must not.
"""

from __future__ import annotations

import asyncio
import inspect
import sys
from collections.abc import Callable, Coroutine, Generator, Iterable, Iterator
from contextlib import suppress
from functools import cache, partial
from types import CodeType, FrameType
from typing import Any
from weakref import WeakSet

from .pending_work import current_scope, current_step

TIMER_MARGIN_S = 1.0
#: The functions that wait for tasks or futures, each of which has its own record.
JOINS = {asyncio.wait.__code__}
if sys.version_info >= (3, 11):
    JOINS.add(asyncio.TaskGroup.__aexit__.__code__)
if sys.version_info < (3, 12):  # Later versions run the awaitable in the calling task.
    JOINS.add(asyncio.wait_for.__code__)
#: The functions in which a task waits until another task or a timer releases it.
HANDOFFS = {
    method.__code__
    for method in (asyncio.Event.wait, asyncio.Lock.acquire, asyncio.Queue.get, asyncio.Queue.put, asyncio.Semaphore.acquire)
}

_observed_loops: WeakSet[asyncio.AbstractEventLoop] = WeakSet()


class StepTurn(asyncio.Future[Any]):
    """The future on which a coroutine waits for its step."""


class ObservedCoroutine(Coroutine[Any, Any, Any], Generator[Any, Any, Any]):
    """Wraps a coroutine, and remembers the future that the coroutine last passed to its task."""

    def __init__(self, coroutine: Any, creator: ObservedCoroutine | None = None) -> None:
        self._coroutine = coroutine
        self.creator = creator
        self.awaited: asyncio.Future[Any] | None = None
        #: The future of its latest `asyncio.sleep`.
        self.sleep: asyncio.Future[Any] | None = None
        #: How many outcomes of steps it has received.
        self.outcomes = 0
        #: The coroutine that a timer has released from waiting for this one, and its `outcomes` at that time.
        self.overtaken_by: tuple[ObservedCoroutine, int] | None = None

    def send(self, value: Any) -> Any:
        self.awaited = self._coroutine.send(value)
        return self.awaited

    def throw(self, *error: Any) -> Any:
        self.awaited = self._coroutine.throw(*error)
        return self.awaited

    def close(self) -> None:
        self._coroutine.close()

    def __await__(self) -> Generator[Any, Any, Any]:
        return self

    def __getattr__(self, name: str) -> Any:
        return getattr(self._coroutine, name)

    def awaiting_functions(self) -> list[CodeType]:
        """Returns the chain of suspended coroutine functions, from the outermost to the innermost."""
        functions = []
        coroutine = self._coroutine
        while inspect.iscoroutine(coroutine):
            functions.append(coroutine.cr_code)
            coroutine = coroutine.cr_await
        return functions


class AsyncWork:
    """The records of one handler, which is running in the current task. Only the loop's thread can use them."""

    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._is_observed = _observe(self._loop)
        self._tasks: dict[asyncio.Future[Any] | None, ObservedCoroutine] = {asyncio.current_task(): ObservedCoroutine(None)}
        self.futures: WeakSet[asyncio.Future[Any]] = WeakSet()
        #: The futures of calls in other threads.
        self.requests: WeakSet[asyncio.Future[Any]] = WeakSet()
        self.timers: WeakSet[asyncio.TimerHandle] = WeakSet()
        self.has_expired_timer = False
        self._has_canceled_task = False

    @property
    def current(self) -> ObservedCoroutine | None:
        return self._tasks.get(asyncio.current_task(self._loop))

    def add_future(self, future: asyncio.Future[Any], creator: FrameType) -> None:
        """Watches the futures on which `asyncio.wait` and `asyncio.shield` wait, because leaving those cancels no step."""
        self.futures.add(future)
        name = creator.f_code.co_name if creator.f_globals is vars(asyncio.tasks) else None
        if (waiter := self.current) is None:
            return
        if name == "sleep":
            waiter.sleep = future
        elif name in ("_wait", "shield"):
            awaited = list(creator.f_locals.get("fs") or [creator.f_locals.get("inner")])
            future.add_done_callback(partial(self._on_wait_ended, waiter, awaited, creator.f_locals.get("return_when")))

    def _on_wait_ended(self, waiter: ObservedCoroutine, awaited: list[Any], return_when: str | None, _: object) -> None:
        if self.has_expired_timer and not any(_ends_wait(future, return_when) for future in awaited):
            for coroutine in filter(None, map(self._tasks.get, _unfinished(awaited))):
                coroutine.overtaken_by = (waiter, waiter.outcomes)

    def count_outcome(self) -> bool:
        """Returns whether a timer has overtaken the caller's step, and has led to no other step that would tell a replay so."""
        if (current := self.current) is not None:
            current.outcomes += 1
        marks = (coroutine.overtaken_by for coroutine in self._ancestors() if coroutine.overtaken_by)
        return any(waiter.outcomes == outcomes for waiter, outcomes in marks)

    def note_abandonment(self) -> None:
        """The caller's abandoned step tells a replay of the timer."""
        for coroutine in self._ancestors():
            coroutine.overtaken_by = None

    def _ancestors(self) -> Iterator[ObservedCoroutine]:
        coroutine = self.current
        while coroutine is not None:
            yield coroutine
            coroutine = coroutine.creator

    def observe_handler(self, handler: object) -> ObservedCoroutine:
        """Returns what the current task must await instead of the handler's coroutine."""
        observed = ObservedCoroutine(handler)
        self._tasks[asyncio.current_task()] = observed
        return observed

    def add_task(self, task: asyncio.Task[Any], coroutine: ObservedCoroutine) -> None:
        self._tasks[task] = coroutine
        task.add_done_callback(self._remove_task)

    def _remove_task(self, task: asyncio.Task[Any]) -> None:
        del self._tasks[task]
        self._has_canceled_task |= task.cancelled()

    def park(self, turn: StepTurn) -> None:
        """Notes a wait for a step. A `with task` block has no coroutine of its own that would report it."""
        if (coroutine := self.current) is not None:
            coroutine.awaited = turn

    @property
    def is_parked(self) -> bool:
        """Whether every task is waiting for a step, so that none is still reacting to an outcome."""
        awaited = (coroutine.awaited for coroutine in self._tasks.values())
        return self._is_observed and all(isinstance(future, StepTurn) and not future.done() for future in awaited)

    @property
    def has_other_tasks(self) -> bool:
        return len(self._tasks) > 1

    @property
    def may_have_stopped_task(self) -> bool:
        """Whether a handler that has ended may have canceled one of its tasks, or left one behind."""
        return self._has_canceled_task or self.has_other_tasks or not self._is_observed

    @property
    def has_timed_wait(self) -> bool:
        """Whether a task may be in `asyncio.wait` with a timeout, which cancels no step when it expires."""
        return self._has_timers() and any(asyncio.wait.__code__ in task.awaiting_functions() for task in self._tasks.values())

    def is_pending(self, *, counts_timeouts: bool) -> bool:
        """Returns whether anything but a step might continue the handler. A timer that no task awaits is a timeout."""
        if not self._is_observed or self._loop is not asyncio.get_running_loop():
            return True
        has_timers = self._has_timers()
        if has_timers and counts_timeouts:
            return True

        coroutines = [coroutine for task, coroutine in self._tasks.items() if task is not asyncio.current_task()]
        awaited = {coroutine.awaited for coroutine in coroutines}
        if any(not future.done() and future not in awaited for future in self.futures):
            return True

        workflow_files = set() if has_timers else self._workflow_files()
        return not all(self._is_idle(coroutine, workflow_files) for coroutine in coroutines)

    def known_work(self, *, counts_timeouts: bool) -> str | None:
        """Describes the pending work, unless it is a lock, a queue or a plain future, which a step's outcome might release."""
        if counts_timeouts and self._has_timers():
            return "a timer or a timeout"
        if any(not request.done() for request in self.requests):
            return "a call in another thread"

        handler = next(iter(self._tasks.values())).awaiting_functions()[:1]
        doubted_files = self._workflow_files() | {function.co_filename for function in (*handler, *HANDOFFS)}
        for coroutine in self._tasks.values():
            functions = coroutine.awaiting_functions()
            if not functions:
                continue
            if coroutine.awaited is None or coroutine.awaited.done():
                is_known = asyncio.current_task() is None  # Otherwise, a blocking call has merely delayed the task's turn.
            else:
                is_known = not self._is_idle(coroutine, set()) and functions[-1].co_filename not in doubted_files
            if is_known:
                return f"the asyncio task of {functions[0].co_name}()"
        return None

    def _has_timers(self) -> bool:
        # A timer that has just become due may not have run yet.
        expired_at = self._loop.time() - TIMER_MARGIN_S
        return any(not timer.cancelled() and timer.when() > expired_at for timer in self.timers)

    def _workflow_files(self) -> set[str]:
        parked = (coroutine for coroutine in self._tasks.values() if isinstance(coroutine.awaited, StepTurn))
        return {function.co_filename for coroutine in parked for function in coroutine.awaiting_functions()}

    def _is_idle(self, coroutine: ObservedCoroutine, workflow_files: set[str]) -> bool:
        """Returns whether a task only waits for a step, or for the handler's other tasks."""
        awaited = coroutine.awaited
        if awaited is None or awaited.done():
            return False
        if isinstance(awaited, (StepTurn, _gather_type())) or awaited in self._tasks:
            return True

        # Libraries also wait for their sockets on events and queues, so a handoff counts only in code that calls steps.
        functions = coroutine.awaiting_functions()
        if functions and functions[-1] in HANDOFFS:
            callers = [function.co_filename for function in functions if function.co_filename != functions[-1].co_filename]
            return callers[-1] in workflow_files if callers else bool(workflow_files)
        return not JOINS.isdisjoint(functions)


def _ends_wait(future: asyncio.Future[Any], return_when: str | None) -> bool:
    """Returns whether a future ends an `asyncio.wait` early, other than by ending with an `asyncio.sleep`."""
    if return_when == asyncio.FIRST_EXCEPTION:
        return future.done() and not future.cancelled() and future.exception() is not None
    coroutine: object = future.get_coro() if isinstance(future, asyncio.Task) else None
    has_slept = isinstance(coroutine, ObservedCoroutine) and coroutine.sleep is not None and coroutine.awaited is coroutine.sleep
    return return_when == asyncio.FIRST_COMPLETED and future.done() and not has_slept


def _unfinished(futures: Iterable[Any]) -> Iterator[Any]:
    """Includes the members of a `gather`."""
    for future in futures:
        if future is not None and not future.done():
            yield future
            yield from _unfinished(getattr(future, "_children", ()))


@cache
def _gather_type() -> type:
    """Returns the type of the future that `gather` returns, for which asyncio has no public name."""
    sample: asyncio.Future[None] = asyncio.Future()
    sample.set_result(None)
    return type(asyncio.gather(sample))


def _observe(loop: Any) -> bool:
    """Wraps the loop's methods once. Returns false for a loop that doesn't permit that."""
    with suppress(AttributeError, TypeError):
        if loop not in _observed_loops:
            loop.create_task = partial(_create_task, loop.create_task)
            loop.create_future = partial(_create_future, loop.create_future)
            loop.run_in_executor = partial(_create_request, loop.run_in_executor)
            loop.call_at = partial(_create_timer, loop.call_at)
            loop.call_later = partial(_create_timer, loop.call_later)
            _observed_loops.add(loop)
        return True
    return False


def _current_work() -> AsyncWork | None:
    """Returns the records of the handler whose own code is the caller."""
    scope = current_scope.get()
    run, _ = current_step.get() or (None, None)
    if scope is None or (run is not None and run.task.scope is scope):
        return None
    return scope.async_work


def _create_task(create: Callable[..., asyncio.Task[Any]], coro: Any, **options: Any) -> asyncio.Task[Any]:
    work = _current_work()
    if work is None or not asyncio.iscoroutine(coro):
        return create(coro, **options)
    observed = ObservedCoroutine(coro, work.current)
    task = create(observed, **options)
    work.add_task(task, observed)
    return task


def _create_future(create: Callable[[], asyncio.Future[Any]]) -> asyncio.Future[Any]:
    future = create()
    if work := _current_work():
        work.add_future(future, sys._getframe(1))  # noqa: SLF001  This function is documented.
    return future


def _create_request(create: Callable[..., asyncio.Future[Any]], *args: Any, **options: Any) -> asyncio.Future[Any]:
    request = create(*args, **options)
    if (work := _current_work()) and asyncio.isfuture(request):
        work.requests.add(request)
    return request


def _create_timer(create: Callable[..., asyncio.TimerHandle], *args: Any, **options: Any) -> asyncio.TimerHandle:
    if (work := _current_work()) is None:
        return create(*args, **options)

    def expire(callback: Callable[..., object], *arguments: Any) -> None:
        work.has_expired_timer = True
        callback(*arguments)

    timer = create(args[0], expire, *args[1:], **options) if args[1:] else create(*args, **options)
    # For a delay of zero, some loops return a plain handle.
    if hasattr(timer, "when"):
        work.timers.add(timer)
    return timer

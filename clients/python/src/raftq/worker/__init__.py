"""Claims jobs and delivers them to the program as tasks.

OfferSender (long poll) ──► ready ──► program ──► LeaseKeeper, which reports outcomes and claims more jobs
       ▲                                 ▲             │
       │                            StopWatcher        │
       └────────────── slots that remain empty ◄───────┘
"""

from __future__ import annotations

import inspect
import json
import logging
import math
import os
import socket
import threading
import time
import uuid
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from queue import Empty, SimpleQueue
from typing import TYPE_CHECKING, Any, TypedDict

from .. import _endpoints as endpoints
from .._transport.clock import now
from .._transport.contact import CONTACT_TIMEOUT_S, ContactMonitor
from .._transport.session import Session, SessionClosed
from .._wire.grants import decode as decode_for_children
from .._wire.request import Decode, to_json
from ..errors import ApiError, Error
from ._main_thread import get_interruptibly
from ._stuck import StuckMonitor
from .gpus import Gpus
from .heartbeat import Heartbeat
from .lease_keeper import PAUSE_S, TRANSIENT_CODES, LeaseKeeper
from .lender import Lender
from .middleware import A, Pipeline
from .offers import WAIT_MS, WITHDRAW_INTERVAL_S, OfferSender
from .resources import ResourceLedger, Resources
from .signals import Stopped, StopSignals
from .slots import SlotThreads
from .stop_state import DEFAULT_GRACE_S
from .stop_watcher import StopWatcher
from .task import Task, invoke_handler, is_generator_function
from .waiting_runs import WaitingRuns
from .workflow.worker_link import HISTORY_CACHE_MB, PENDING_WORK_S, WorkerLink

if TYPE_CHECKING:
    from typing_extensions import Self

    from ._client import WorkerClient

log = logging.getLogger("raftq")

# The longest that a stopping worker waits for the responses to its claims. Even a claim that isn't withdrawn returns sooner.
LAST_CLAIM_S = WAIT_MS / 1000 + 2
# A loop that waits this long for a task may have failed to complete its earlier tasks.
STALL_WARNING_S = 10.0
# The server's limit for one claim.
SLOTS_MAX = 1000


class WorkerOptions(TypedDict, total=False):
    """The rarely changed arguments of a worker; see docs/reference/python-workers.md."""

    pending_work_timeout: float
    history_cache_mb: float
    contact_timeout: float
    exit_when_stuck: float | None


class Worker:
    """Claims jobs of the given kinds from the given queues.

        with client.worker(queues="mail", slots=4) as worker:
            for task in worker:
                with task:
                    send(task.body)

    `slots` is the number of tasks that the worker holds at a time. Several threads can iterate concurrently. With a single loop,
    the extra tasks are prefetched, which saves round trips for jobs that take a few milliseconds. The default kind is `body`.

    `gpus` lists the worker's device IDs, and `resources` contains its other named resources and labels, for example
    `{"license": 2, "avx512": True}`. The worker claims only the jobs that fit, and `task.gpus` lists a job's devices.

    On SIGTERM, the worker stops claiming and releases the jobs that have not started. The main thread's task has `grace` seconds
    to finish. After that, or after a second SIGTERM, `SystemExit` is raised in the task and its job is released.
    """

    def __init__(
        self,
        client: WorkerClient,
        queues: str | Iterable[str],
        kinds: str | Iterable[str],
        slots: int,
        *,
        lease: float | None,
        grace: float,
        name: str | None,
        in_processes: bool = False,
        gpus: Gpus = (),
        resources: Resources | None = None,
        pending_work_timeout: float = PENDING_WORK_S,
        history_cache_mb: float = HISTORY_CACHE_MB,
        contact_timeout: float = CONTACT_TIMEOUT_S,
        exit_when_stuck: float | None = None,
    ) -> None:
        if not 1 <= slots <= SLOTS_MAX:
            raise ValueError(f"invalid slots {slots}: expected 1 to {SLOTS_MAX}")

        self._resources = ResourceLedger(gpus, resources)
        host = socket.gethostname()
        self.name = name or f"{host}-{os.getpid()}-{uuid.uuid4().hex[:6]}"
        self.slots = slots
        self.grace = grace
        #: Whether the worker has stopped claiming jobs.
        self.stopping = False
        #: Whether the worker has stopped, and will deliver no further tasks.
        self.is_drained = False

        #: The names and patterns of the queues from which the worker claims jobs.
        self.queues = [queues] if isinstance(queues, str) else list(queues)

        self._client = client
        self._claim: dict[str, Any] = {
            "worker": {"id": self.name, "host": host, "pid": os.getpid()},
            "queues": self.queues,
            "kinds": [kinds] if isinstance(kinds, str) else list(kinds),
            "steps": True,
            "step_outcomes": True,
            "undo": True,
        }
        if lease is not None:
            self._claim["lease_ms"] = int(lease * 1000)

        #: The tasks that have not started, followed by `None` after a stop.
        self._ready: SimpleQueue[Task | None] = SimpleQueue()
        #: Called when tasks become ready, and when the worker stops.
        self.ring: Callable[[], None] = lambda: None
        #: Called once, when the cluster has accepted the first claim.
        self.on_ready: Callable[[], None] = lambda: None
        #: Counts of free slots for the next long poll, followed by `None` after a stop.
        self._free: SimpleQueue[int | None] = SimpleQueue()

        decode: Decode = decode_for_children if in_processes else json.loads
        self._offers = OfferSender(client, self.name, decode)
        self._lease_keeper = LeaseKeeper(client.session(), self._next_claim, self._on_slots_freed, decode)
        self._claims = threading.Thread(target=self._claim_all, name="raftq claims", daemon=True)
        self._rejection: ApiError | None = None
        self._stopped_at = math.inf
        #: Gives up on the last claims of a stopping worker if the cluster doesn't respond.
        self._last_claim_timer = threading.Timer(min(client.timeout, LAST_CLAIM_S), self._abort_claims)
        self._last_claim_timer.daemon = True
        #: Acquired, and never released, by the first caller that stops the worker.
        self._first_stop = threading.Lock()

        self._has_warned = False
        #: Whether each slot has a thread, so that no ready task waits for another task.
        self._has_slot_threads = False
        #: Whether the first claim, which doesn't wait, has returned.
        self._has_claimed = False

        self._heartbeat = Heartbeat(client)
        self._registration: dict[str, Any] = {}
        self._nodes = client._nodes  # noqa: SLF001  A worker is a part of its client.
        self._contact = ContactMonitor(contact_timeout)

        self.link = WorkerLink(self.queues, pending_work_timeout, history_cache_mb)
        self.link.is_stopping = lambda: self.stopping
        self.waiting_runs = WaitingRuns(self, lambda: len(self._stop_watcher.tasks) - self.lender.lent_slots)
        self.link.slot_lender = self.waiting_runs
        self.link.has_free_slot = lambda: len(self._stop_watcher.tasks) < self.slots + self.waiting_runs.lent_slots
        self.link.has_backlog = lambda: not (self._has_slot_threads or self._ready.empty())

        #: In this mode, the process pool opens slots individually, and terminates its functions at `ends_at`.
        self._in_processes = in_processes
        hurry = self.hurry if in_processes else None
        self._signals = StopSignals(self.stop, grace, hurry, self._signal_shutdown)

        self._stop_watcher = StopWatcher(client.session(), self.name, self._lease_keeper.renew)
        self._stuck = StuckMonitor(self, self._heartbeat, lambda: self._stop_watcher.tasks, exit_when_stuck)
        self._pipeline = Pipeline()
        #: Fills the slots of tasks that are waiting for other jobs.
        self.lender = Lender(self, client.session(), self.queues)

    def __enter__(self) -> Self:
        self._signals.install()
        self._offers.session.look_up_nodes()
        self._nodes.add_monitor(self._contact)

        self._registration = {
            "kind": "python",
            "slots": self.slots,
            "host": socket.gethostname(),
            "pid": os.getpid(),
            "queues": self.queues,
            "kinds": self._claim["kinds"],
            "metadata": {"queues": self.queues, "kinds": self._claim["kinds"]},
            "instance": uuid.uuid4().hex,
            **self._resources.capacity.fields,
        }

        self._heartbeat.enter(self.name, **self._resources.with_gpu_identities(self._registration))
        if not self._in_processes:
            self._free.put(self.slots)
            self._stuck.start()
        self._lease_keeper.start()
        self._claims.start()
        self._stop_watcher.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def __iter__(self) -> Iterator[Task]:
        return self

    def __next__(self) -> Task:
        while (task := self._take()) is not None and (task.is_canceled or task.is_lost):
            task.requeue("unstarted")
        if task is None:
            self._ready.put(None)  # Wake the other iterating threads.
            if self._rejection is not None:
                raise self._rejection
            raise StopIteration

        task.is_taken = True
        return task

    def _take(self) -> Task | None:
        try:
            return get_interruptibly(self._ready, math.inf if self._has_warned else STALL_WARNING_S)
        except Empty:
            open_tasks = [task.id for task in self._lease_keeper.held if not task.ended]

        if len(open_tasks) >= self.slots:
            self._has_warned = True
            log.warning("cannot claim more jobs until one of these finishes: %s; put `with task:` around the work", open_tasks)
        return get_interruptibly(self._ready)

    def take_ready(self) -> Iterator[Task]:
        """Yields the tasks that have not started, without blocking."""
        while not self._ready.empty():
            try:
                task = self._ready.get_nowait()
            except Empty:  # Another thread took the task.
                return
            if task is not None:
                yield task

    @property
    def held(self) -> list[Task]:
        """The tasks whose leases this worker holds."""
        return self._lease_keeper.held

    def around(self, hook: A) -> A:
        """Registers middleware for the handler of `run`; see `Client.around`."""
        self._pipeline.add(hook)
        return hook

    def run(self, handle: Callable[[Task], object]) -> None:
        """Calls `handle` for each task, in one thread per slot, until the worker stops. Its return value is the job's result."""
        if is_generator_function(handle) or inspect.iscoroutinefunction(handle):
            raise TypeError(f"cannot use {handle!r} as a handler: its code would never run; remove `async` and `yield`")
        if not self._registration:
            log.warning("this worker claims no jobs until it is started; call `run` inside `with client.worker(...) as worker:`")
        self._run_in_slots(partial(self._pipeline.run, handle))

    def _run_in_slots(self, handle: Callable[[Task], object]) -> None:
        """Like `run`, for a handler that has its own pipeline."""

        def execute(task: Task) -> None:
            with task:
                task.result = invoke_handler(handle, task)

        slots = SlotThreads(self, execute)
        self._has_slot_threads = True
        if self.slots == 1:
            slots.run_here()
        else:
            slots.run()
        self.check()

    def check(self) -> None:
        """Raises the rejection that has stopped the worker, if any."""
        if self._rejection is not None:
            raise self._rejection

    def claim_by_id(self, session: Session, job_id: int) -> Task | None:
        """Claims a job for a lent slot and delivers its task. Returns `None` if the job can't be claimed."""
        request = {name: value for name, value in self._claim.items() if name != "queues"}
        with self._exclusive_claim():
            if self.stopping:
                return None
            offer = self._resources.offer()
            sent = now()
            grants = session.call(endpoints.claim({**request, "ids": [job_id], "start": True, **offer.fields}), math.inf)
            offer.assign(grants)
            tasks = self._accept(grants, sent, has_started=True)

        for task in tasks:
            task.is_borrowed = True
        self._admit(tasks)
        return next(iter(tasks), None)

    def begin_record(self, task: Task, item: bytes, on_recorded: Callable[[dict[str, Any]], None]) -> None:
        """Sends a `record` call for a task that runs in another process."""
        self._lease_keeper.begin_record(task, item, on_recorded)

    @property
    def members(self) -> str:
        """The addresses that the cluster has last listed for its members."""
        return self._nodes.members

    @property
    def cluster_id(self) -> str | None:
        """The cluster to which `members` belong."""
        return self._nodes.guard.cluster

    def open_slot(self) -> None:
        """Increases the number of concurrent tasks by one."""
        try:
            self._lease_keeper.surplus.pop()
        except IndexError:
            self._free.put(1)

    def close_slot(self) -> None:
        """Decreases the number of concurrent tasks by one, taking effect when the next task finishes."""
        self._lease_keeper.surplus.append(None)

    @property
    def ends_at(self) -> float:
        """The deadline for tasks that run in child processes."""
        return self._stopped_at + self.grace

    def hurry(self) -> None:
        """Cuts the grace period short."""
        self.grace = 0

    def stop(self) -> None:
        """Stops claiming jobs and releases the jobs that have not started. Loops over this worker then exit."""
        self._stopped_at = min(self._stopped_at, now())
        self._stop_claiming()

    def abort(self, rejection: ApiError) -> None:
        """Stops claiming jobs, and makes `check` raise `rejection`. Running tasks can finish without a deadline."""
        self._rejection = rejection
        self._stop_claiming()

    def _stop_claiming(self) -> None:
        if not self._first_stop.acquire(blocking=False):
            return
        self.stopping = True
        self._offers.stop()
        self.lender.stop()
        self._free.put(None)
        self._release_ready()

        if self._claims.ident is not None:
            self._last_claim_timer.start()
        self._drain()

    def _abort_claims(self) -> None:
        self._offers.session.close()
        self.lender.abort()

    def _drain(self) -> None:
        """Ends the loops over this worker."""
        self.is_drained = True
        self._ready.put(None)
        self.ring()

    def close(self) -> None:
        """Stops the worker, and waits until the cluster has recorded the outcomes.

        Tasks in other threads have `grace` seconds from the stop to finish, and are then told to stop. Python can't kill a
        thread, so the jobs that are still running after their own grace period are released when this process exits.
        """
        try:
            try:
                self._signals.disarm()
            except Stopped:
                self._signals.disarm()  # The interrupt raced with the last task, and the worker is closing anyway.

            self.stop()
            self._drain()  # Nothing would run a task that arrives now.
            if self._claims.ident is not None:
                self._finish()
        finally:
            self._stuck.close()
            self._nodes.remove_monitor(self._contact)
            self._signals.restore()

    def _finish(self) -> None:
        self._claims.join()
        self.lender.join()
        self._last_claim_timer.cancel()
        self._abort_claims()
        self._release_ready()
        self._heartbeat.close()

        self._wait_for_tasks(lambda _: now() < self.ends_at)
        self._signal_shutdown()
        self._wait_for_tasks(lambda task: task.stop.is_in_grace)
        self._stop_watcher.close()

        running, unreported = self._lease_keeper.close(0, self._client.timeout)
        if running:
            log.warning("jobs that are still running will be released when this process exits: %s", [task.id for task in running])
            from .release_on_exit import release_after_exit  # noqa: PLC0415  That module also runs as a program.

            release_after_exit(self._client, running)
        if unreported:
            log.warning("cannot report the outcomes of these jobs, so they count as lost: %s", [task.id for task in unreported])

        # The rejection of an outcome can start a hook, so this comes last.
        hooks_end_at = max(self.ends_at, now() + DEFAULT_GRACE_S)
        while now() < hooks_end_at and any(thread.is_alive() for thread in self.link.hook_threads.copy()):
            time.sleep(0.01)

    def _wait_for_tasks(self, has_time: Callable[[Task], bool]) -> None:
        while any(has_time(task) and (task.stop.is_in_hooks or not task.is_revoked) for task in self._stop_watcher.tasks):
            time.sleep(0.01)

    def _signal_shutdown(self) -> float:
        """Tells the running tasks to stop. Returns the remaining grace period of those that check `stop_cause`."""
        stops = [task.stop for task in self._stop_watcher.tasks]
        for stop in stops:
            stop.request("shutdown")
        return max([0, *(stop.interrupt_at - now() for stop in stops)])

    def _release_ready(self) -> None:
        for task in self.take_ready():
            task.requeue("unstarted")
        if self.is_drained:
            self._ready.put(None)

    def _claim_all(self) -> None:
        try:
            with suppress(SessionClosed):
                while slots := self._free_slots():
                    self._fill(self._claim_for(slots), slots)
        finally:
            self._drain()

    def _claim_for(self, slots: int) -> list[Task]:
        request = {**self._claim, "max": slots}
        if self._has_claimed:
            request.update(wait_ms=WAIT_MS, start_rerunnable=True)
        else:
            request["start"] = True

        try:
            with self._exclusive_claim():
                offer = self._resources.offer()
                sent = now()
                grants = self._offers.send(request, offer)
                if not self._has_claimed:
                    self._has_claimed = True
                    self.on_ready()
                offer.assign(grants)
                return self._accept(grants, sent, has_started="start" in request)
        except Error as error:
            if isinstance(error, ApiError) and error.code not in TRANSIENT_CODES:
                self.abort(error)  # The token may have expired.
            else:
                log.warning("cannot claim jobs, retrying: %s", error)
                self._offers.session.pause(PAUSE_S)
        return []

    @contextmanager
    def _exclusive_claim(self) -> Iterator[None]:
        """Prevents two claims from offering the same resources, by withdrawing a claim that is waiting."""
        if not self._resources.is_limited:
            yield
            return

        self._offers.withdraw()
        while not self._resources.lock.acquire(timeout=WITHDRAW_INTERVAL_S):
            self._offers.withdraw()
        try:
            yield
        finally:
            self._resources.lock.release()

    def _free_slots(self) -> int:
        """Waits for a free slot and returns the number of free slots, or 0 after a stop."""
        slots = self._free.get()
        while slots is not None and not self.stopping:
            try:
                count = self._free.get_nowait()
            except Empty:
                return slots
            slots = None if count is None else slots + count
        return 0

    def _next_claim(self, slots: int) -> bytes | None:
        """Returns the non-blocking claim to attach to a batch of lease calls, which can't wait for an exclusive claim."""
        if self.stopping or self._resources.is_limited:
            return None
        return to_json({**self._claim, "start": True, "max": slots, **self._resources.capacity.fields})

    def _on_slots_freed(self, grants: endpoints.Grants, sent: float, slots: int) -> None:
        self._fill(self._accept(grants, sent, has_started=True) if grants else [], slots)
        self._offers.withdraw_if_outdated()

    def _fill(self, tasks: list[Task], slots: int) -> None:
        self._admit(tasks)
        if slots > len(tasks):
            self._free.put(slots - len(tasks))

    def _accept(self, grants: endpoints.Grants, sent: float, *, has_started: bool) -> list[Task]:
        """Creates a task for each granted job. `has_started` means that the claim started all of its jobs."""
        jobs = [claimed for claimed in grants if claimed.get("ok", True)]
        for claimed in jobs:
            claimed["started"] = has_started or claimed.get("started", False)
        tasks = [Task(claimed, sent + grants.waited_s, self._lease_keeper, self._client) for claimed in jobs]
        for task in tasks:
            task.link = self.link
        self._resources.track(tasks)
        return tasks

    def _admit(self, tasks: list[Task]) -> None:
        """Delivers the tasks that have started and still have half of their lease, and sends `start` for the others."""
        ready: list[Task] = []
        pending: list[Task] = []
        for task in tasks:
            is_fresh = now() <= (task.began + task.ends) / 2
            (ready if task.claimed["started"] and is_fresh else pending).append(task)

        if ready:
            self._deliver(ready)
        if self.stopping:
            for task in pending:
                task.requeue("unstarted")
        elif pending:
            self._lease_keeper.begin(pending, self._deliver)

    def _deliver(self, tasks: list[Task]) -> None:
        if self.stopping or self.is_drained:
            for task in tasks:
                task.requeue("unstarted")
            return

        with self.waiting_runs.lock:
            # Each release closes a surplus slot. Without one, the next claim would only bring the job back.
            claimed = sum(not task.is_borrowed for task in tasks)
            excess = min(self.waiting_runs.count_excess(claimed), len(self._lease_keeper.surplus), claimed)
            admitted = tasks[: len(tasks) - excess]
            for task in admitted:
                self._lease_keeper.hold(task)
            self._stop_watcher.watch(admitted)

        for task in tasks[len(admitted) :]:
            task.requeue("unstarted")
        for task in admitted:
            self._ready.put(task)
        self.ring()
        if self.stopping or self.is_drained:  # The worker stopped in the meantime.
            self._release_ready()

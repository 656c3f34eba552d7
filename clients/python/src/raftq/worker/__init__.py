"""Claims jobs and delivers them to the program as tasks.

POST /v1/claim (long poll) ──► ready ──► program ──► LeaseKeeper, which reports outcomes and claims more jobs
          ▲                                              │
          └────────────── slots that remain empty ◄──────┘
"""

from __future__ import annotations

import inspect
import logging
import math
import os
import socket
import threading
import uuid
from collections.abc import Callable, Iterable, Iterator
from contextlib import AbstractContextManager, nullcontext, suppress
from functools import partial
from queue import Empty, SimpleQueue
from typing import TYPE_CHECKING, Any

from .. import _endpoints as endpoints
from .._transport.clock import now
from .._transport.request import to_json
from .._transport.session import Session, SessionClosed
from ..errors import ApiError, Error, Forbidden
from .cancel_poller import CancelPoller
from .heartbeat import Heartbeat
from .lease_keeper import PAUSE_S, TRANSIENT_CODES, LeaseKeeper
from .lender import Lender
from .middleware import A, Pipeline
from .resources import Gpus, ResourceLedger, Resources
from .signals import Stopped, StopSignals
from .slots import SlotThreads
from .task import Task, invoke_handler, is_generator_function

if TYPE_CHECKING:
    from typing_extensions import Self

    from ..client import Client

log = logging.getLogger("raftq")

# The long-poll duration: short enough to detect a frozen leader quickly, and long enough to add negligible load.
WAIT_MS = 10_000
# The interval between the claims of a busy worker with limited resources. A long poll would keep offering outdated amounts.
BUSY_POLL_S = 0.5
# A loop that waits this long for a task may have failed to complete its earlier tasks.
STALL_WARNING_S = 10.0
# The server's limit for one claim.
SLOTS_MAX = 1000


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
        client: Client,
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
    ) -> None:
        if not 1 <= slots <= SLOTS_MAX:
            raise ValueError(f"invalid slots {slots}: expected 1 to {SLOTS_MAX}")
        self._resources = ResourceLedger(gpus, resources)
        #: Set when a finished task may have freed resources.
        self._freed = threading.Event()
        host = socket.gethostname()
        self.name = name or f"{host}-{os.getpid()}-{uuid.uuid4().hex[:6]}"
        self.slots = slots
        self.grace = grace
        #: Whether the worker has stopped claiming jobs.
        self.stopping = False
        self._client = client
        self._claim: dict[str, Any] = {
            "worker": {"id": self.name, "host": host, "pid": os.getpid()},
            "queues": [queues] if isinstance(queues, str) else list(queues),
            "kinds": [kinds] if isinstance(kinds, str) else list(kinds),
            "start": True,
        }
        if lease is not None:
            self._claim["lease_ms"] = int(lease * 1000)
        #: The tasks that have not started, followed by `None` after a stop.
        self._ready: SimpleQueue[Task | None] = SimpleQueue()
        #: Called when tasks become ready, and when the worker stops.
        self.ring: Callable[[], None] = lambda: None
        #: Counts of free slots for the next long poll, followed by `None` after a stop.
        self._free: SimpleQueue[int | None] = SimpleQueue()
        self._session = client.session()
        self._lease_keeper = LeaseKeeper(client.session(), self._next_claim, self._on_slots_freed)
        self._claims = threading.Thread(target=self._claim_all, name="raftq claims", daemon=True)
        self._rejection: ApiError | None = None
        self._stopped_at = math.inf
        #: Whether a claim was aborted in flight.
        self._claim_interrupted = False
        self._has_warned = False
        self._heartbeat = Heartbeat(client)
        #: In this mode, the process pool opens slots individually, and terminates its functions at `ends_at`.
        self._in_processes = in_processes
        self._signals = StopSignals(self.stop, grace, self.hurry if in_processes else None)
        self._cancel_poller = CancelPoller(client.session(), self.name, lambda: self._lease_keeper.held)
        self._pipeline = Pipeline()
        #: Fills the slots of tasks that are waiting for other jobs.
        self.lender = Lender(self, client.session(), self._claim["queues"])

    def __enter__(self) -> Self:
        self._signals.install()
        self._session.look_up_nodes()
        self._heartbeat.enter(
            self.name,
            kind="python",
            slots=self.slots,
            host=socket.gethostname(),
            pid=os.getpid(),
            metadata={"queues": self._claim["queues"], "kinds": self._claim["kinds"]},
            instance=uuid.uuid4().hex,
            **self._resources.capacity.fields,
        )
        if not self._in_processes:
            self._free.put(self.slots)
        self._lease_keeper.start()
        self._claims.start()
        self._cancel_poller.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def __iter__(self) -> Iterator[Task]:
        return self

    def __next__(self) -> Task:
        task = self._take()
        if task is None:
            self._ready.put(None)  # Wake the other iterating threads.
            if self._rejection is not None:
                raise self._rejection
            raise StopIteration
        return task

    def _take(self) -> Task | None:
        if not self._has_warned:
            with suppress(Empty):
                return self._ready.get(timeout=STALL_WARNING_S)
            open_tasks = [task.id for task in self._lease_keeper.held if not task.ended]
            if len(open_tasks) >= self.slots:
                self._has_warned = True
                log.warning(
                    "cannot claim more jobs until one of these finishes: %s; put `with task:` around the work", open_tasks
                )
        return self._ready.get()

    def take_ready(self) -> Iterator[Task]:
        """Yields the tasks that have not started, without blocking."""
        with suppress(Empty):
            while True:
                task = self._ready.get_nowait()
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
        """Calls `handle` for each task, using one thread per slot, until the worker is stopped.

        The handler's return value becomes the job's result.
        """
        if is_generator_function(handle) or inspect.iscoroutinefunction(handle):
            raise TypeError(f"cannot use {handle!r} as a handler: its code would never run; remove `async` and `yield`")

        def execute(task: Task) -> None:
            with task:
                task.result = invoke_handler(partial(self._pipeline.run, handle), task)

        slots = SlotThreads(self, execute)
        if self.slots == 1:
            slots.run_here()
        else:
            slots.run()
        self.check()

    def check(self) -> None:
        """Raises the error with which the cluster rejected a claim, if any."""
        if self._rejection is not None:
            raise self._rejection

    def claim_by_id(self, session: Session, job_id: int) -> Task | None:
        """Claims a job for a lent slot and delivers its task. Returns `None` if the job can't be claimed."""
        request = {name: value for name, value in self._claim.items() if name != "queues"}
        with self._exclusive_claim():
            sent = now()
            try:
                jobs = self._send_claim(session, {**request, "ids": [job_id]})
            except SessionClosed:
                self._claim_interrupted = True
                raise
            tasks = self._accept(jobs, sent)
        for task in tasks:
            task.is_borrowed = True
        self._deliver(tasks)
        return next(iter(tasks), None)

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

    def _stop_claiming(self) -> None:
        self.stopping = True
        self._session.close()
        self.lender.stop()
        self._free.put(None)
        self._freed.set()
        self._release_ready()

    def close(self) -> None:
        """Stops the worker, and waits until the cluster has recorded the outcomes.

        Tasks in other threads have `grace` seconds from the stop to finish. Python can't kill a thread, so the jobs that are
        still running after that are released when this process exits.
        """
        try:
            try:
                self._signals.disarm()
            except Stopped:
                self._signals.disarm()  # The interrupt raced with the last task, and the worker is closing anyway.
            self.stop()
            if self._claims.ident is not None:
                self._finish()
        finally:
            self._signals.restore()

    def _finish(self) -> None:
        self._claims.join()
        self.lender.join()
        self._release_ready()
        self._cancel_poller.close()
        self._heartbeat.close()
        self._release_interrupted_claim()
        running, unheard = self._lease_keeper.close(self._stopped_at + self.grace, self._client.timeout)
        if running:
            log.warning("jobs that are still running will be released when this process exits: %s", [task.id for task in running])
            from .release_on_exit import release_after_exit  # noqa: PLC0415  Avoids an import cycle through the client.

            release_after_exit(self._client, running)
        if unheard:
            log.warning("cannot report the outcomes of these jobs, so they will run again: %s", [task.id for task in unheard])

    def _release_ready(self) -> None:
        for task in self.take_ready():
            task.release()
        self._ready.put(None)
        self.ring()

    def _claim_all(self) -> None:
        while slots := self._free_slots():
            tasks: list[Task] = []
            self._freed.clear()
            is_busy = self._resources.is_busy
            request = {**self._claim, "start": False, "max": slots, "wait_ms": 0 if is_busy else WAIT_MS}
            try:
                with self._exclusive_claim():
                    if reserved := self._send_claim(self._session, request):
                        sent, jobs = self._started(reserved)
                        tasks = self._accept(jobs, sent)
            except SessionClosed:
                self._claim_interrupted = True
                return
            except Error as error:
                if isinstance(error, ApiError) and error.code not in TRANSIENT_CODES:
                    self._rejection = error
                    # The token may have expired. Running tasks can finish without a deadline.
                    return self._stop_claiming()
                log.warning("cannot claim jobs, retrying: %s", error)
                self._session.pause(PAUSE_S)
            self._fill(tasks, slots)
            if is_busy and not tasks:
                self._freed.wait(BUSY_POLL_S)

    def _exclusive_claim(self) -> AbstractContextManager[object]:
        """Prevents two claims from offering the same resources. A long poll never blocks a lent slot, which implies a task."""
        return self._resources.lock if self._resources.is_limited else nullcontext()

    def _send_claim(self, session: Session, request: dict[str, Any]) -> list[dict[str, Any]]:
        offer = self._resources.offer()
        granted = session.call(endpoints.claim({**request, **offer.fields}), math.inf)
        offer.assign(granted)
        return granted

    def _started(self, reserved: list[dict[str, Any]]) -> tuple[float, list[dict[str, Any]]]:
        """Starts the jobs that a long poll reserved, so that their leases run from now instead of from the start of the poll.

        If this process was frozen and another worker has claimed the jobs, no attempt is consumed.
        """
        items = [to_json({"job": one["job"]["id"], "lease": one["lease"], "do": "start"}) for one in reserved]
        ends = now() + min(one["lease_ms"] for one in reserved) / 1000
        while True:
            sent = now()
            try:
                results, _ = self._session.call(endpoints.leases(items), math.inf)
                started = [one for one, result in zip(reserved, results) if result["ok"]]
                for one in started:
                    one["op"]["attempts"] += 1  # The reservation didn't include this attempt.
                return sent, started
            except ApiError as error:
                if error.code not in TRANSIENT_CODES or now() + PAUSE_S > ends:
                    raise
            self._session.pause(PAUSE_S)

    def _free_slots(self) -> int:
        """Waits for a free slot and returns the number of free slots, or 0 after a stop."""
        slots = self._free.get()
        while slots is not None and not self.stopping:
            try:
                more = self._free.get_nowait()
            except Empty:
                return slots
            slots = None if more is None else slots + more
        return 0

    def _next_claim(self, slots: int) -> bytes | None:
        """Returns the non-blocking claim to attach to a batch of lease calls, which can't wait for an exclusive claim."""
        if self.stopping or self._resources.is_limited:
            return None
        return to_json({**self._claim, "max": slots, **self._resources.capacity.fields})

    def _on_slots_freed(self, jobs: list[dict[str, Any]], sent: float, slots: int) -> None:
        self._fill(self._accept(jobs, sent), slots)
        self._freed.set()

    def _fill(self, tasks: list[Task], slots: int) -> None:
        self._deliver(tasks)
        if slots > len(tasks):
            self._free.put(slots - len(tasks))

    def _accept(self, jobs: list[dict[str, Any]], sent: float) -> list[Task]:
        """Creates a task for each claimed job whose lease is still valid."""
        tasks = [Task(claimed, sent, self._lease_keeper) for claimed in jobs if claimed.get("ok", True)]
        for task in tasks:
            if task.lost:
                log.warning("cannot start job %s: its lease expired while this process was frozen or disconnected", task.id)
        tasks = [task for task in tasks if not task.gone]
        self._resources.track(tasks)
        return tasks

    def _deliver(self, tasks: list[Task]) -> None:
        for task in tasks:
            self._lease_keeper.hold(task)
            self._ready.put(task)
        self.ring()
        if self.stopping:
            self._release_ready()

    def _release_interrupted_claim(self) -> None:
        """Releases any jobs that an aborted claim was granted."""
        if not self._claim_interrupted:
            return
        try:
            rows, _ = self._client.call(endpoints.page({"worker": self.name, "fields": "id,ops"}))
            held = {task.lease for task in self._lease_keeper.held}
            # Another process may use the same worker name.
            ours = {"worker": self.name, "host": self._claim["worker"]["host"], "pid": os.getpid()}
            items = [
                to_json({"job": row["id"], "lease": op["lease"], "do": "release"})
                for row in rows
                for op in row["ops"]
                if op.get("lease") and op["lease"] not in held and ours.items() <= op.items()
            ]
            if items:
                self._client.call(endpoints.leases(items))
        except Forbidden as error:
            log.info("cannot look for jobs that were claimed during shutdown: %s", error)
        except Error as error:
            log.warning("cannot release jobs that were claimed during shutdown, so their leases must expire: %s", error)

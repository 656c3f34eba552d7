"""Claims jobs and hands them out as tasks.

POST /v1/claim, a long poll ──► ready ──► the program ──► Reports, which finishes them and claims the next
          ▲                                                   │
          └────────────── slots that found no job ◄───────────┘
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
from contextlib import suppress
from queue import Empty, SimpleQueue
from typing import TYPE_CHECKING, Any

from .. import _endpoints as endpoints
from .._transport.clock import now
from .._transport.request import to_json
from .._transport.session import SessionClosed
from ..errors import ApiError, Error, Forbidden
from .cancel_poller import CancelPoller
from .heartbeat import Heartbeat
from .lease_keeper import PAUSE_S, TRANSIENT_CODES, LeaseKeeper
from .signals import Stopped, StopSignals
from .slots import SlotThreads
from .task import Task, invoke_handler, is_generator_function

if TYPE_CHECKING:
    from typing_extensions import Self

    from ..client import Client

log = logging.getLogger("raftq")

# Short enough that a frozen leader is noticed soon, long enough to cost nothing.
WAIT_MS = 10_000
# A loop that waits for so long has perhaps not ended its tasks.
STALL_WARNING_S = 10.0
# A node takes no more jobs in one claim.
SLOTS_MAX = 1000


class Worker:
    """Takes jobs of some kinds from some queues.

        with client.worker(queues="mail", slots=4) as worker:
            for task in worker:
                with task:
                    send(task.body)

    `slots` is how many tasks it holds at a time. Several threads may iterate at once. In a single loop, tasks wait for their
    turn, which saves round trips where jobs take a few milliseconds. Without `kinds` it takes jobs with a `body`.

    On SIGTERM it takes no more jobs and gives those back that nobody has begun. The task that the main thread is in has `grace`
    seconds to end; then `SystemExit` is raised in it, and its job goes back as well. A second SIGTERM does that at once.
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
    ) -> None:
        if not 1 <= slots <= SLOTS_MAX:
            raise ValueError(f"slots is {slots}; it may be 1 to {SLOTS_MAX}")
        host = socket.gethostname()
        self.name = name or f"{host}-{os.getpid()}-{uuid.uuid4().hex[:6]}"
        self.slots = slots
        self.grace = grace
        #: No more tasks are taken.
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
        #: Tasks that nobody has begun, and one `None` at the end.
        self._ready: SimpleQueue[Task | None] = SimpleQueue()
        #: Called when there are some, and when the worker stops.
        self.ring: Callable[[], None] = lambda: None
        #: Numbers of slots for which the next long poll asks, and `None` at the end.
        self._free: SimpleQueue[int | None] = SimpleQueue()
        self._session = client.session()
        self._lease_keeper = LeaseKeeper(client.session(), self._next_claim, self._granted)
        self._claims = threading.Thread(target=self._claim_all, name="raftq claims", daemon=True)
        self._rejection: ApiError | None = None
        self._stopped_at = math.inf
        #: Whether a claim was broken off.
        self._claim_interrupted = False
        self._has_warned = False
        self._heartbeat = Heartbeat(client)
        #: The slots come one by one, and processes that are no part of this one are ended by `ends_at`.
        self._in_processes = in_processes
        self._signals = StopSignals(self.stop, grace, self.hurry if in_processes else None)
        self._cancel_poller = CancelPoller(client.session(), self.name, lambda: self._lease_keeper.held)

    def __enter__(self) -> Self:
        self._signals.install()
        self._heartbeat.enter(
            self.name,
            kind="python",
            slots=self.slots,
            host=socket.gethostname(),
            pid=os.getpid(),
            metadata={"queues": self._claim["queues"], "kinds": self._claim["kinds"]},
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
            self._ready.put(None)  # For the other threads.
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
                log.warning("no job is taken until one of these has ended: %s; put `with task:` around the work", open_tasks)
        return self._ready.get()

    def take_ready(self) -> Iterator[Task]:
        """The tasks that nobody has begun. It does not wait."""
        with suppress(Empty):
            while True:
                task = self._ready.get_nowait()
                if task is not None:
                    yield task

    def run(self, handle: Callable[[Task], object]) -> None:
        """Gives each task to `handle`, in as many threads as there are slots, until the worker is stopped.

        What `handle` returns is the result of the job.
        """
        if is_generator_function(handle) or inspect.iscoroutinefunction(handle):
            raise TypeError(f"a call of {handle!r} would run none of its code: give a function without `yield` and `async`")

        def execute(task: Task) -> None:
            with task:
                task.result = invoke_handler(handle, task)

        slots = SlotThreads(self, execute)
        if self.slots == 1:
            slots.run_here()
        else:
            slots.run()
        self.check()

    def check(self) -> None:
        """Raises what the cluster has said against this worker's claims, if it has refused one."""
        if self._rejection is not None:
            raise self._rejection

    def open_slot(self) -> None:
        """Takes one more task at a time."""
        try:
            self._lease_keeper.surplus.pop()
        except IndexError:
            self._free.put(1)

    def close_slot(self) -> None:
        """Takes one task less at a time, from the next one on that ends."""
        self._lease_keeper.surplus.append(None)

    @property
    def ends_at(self) -> float:
        """When the tasks have to end that run in processes of their own."""
        return self._stopped_at + self.grace

    def hurry(self) -> None:
        """The time is over that tasks had to end by themselves."""
        self.grace = 0

    def stop(self) -> None:
        """Takes no more jobs, and gives those back that nobody has begun. The loops over this worker end."""
        self._stopped_at = min(self._stopped_at, now())
        self._stop_claiming()

    def _stop_claiming(self) -> None:
        self.stopping = True
        self._session.close()
        self._free.put(None)
        self._release_ready()

    def close(self) -> None:
        """Stops, and waits until the cluster knows how the tasks ended.

        Tasks that run in other threads have `grace` seconds for that, counted from the stop. Python can't end a thread, so
        the jobs of those that go on after that are given back when this process has ended.
        """
        try:
            try:
                self._signals.disarm()
            except Stopped:
                self._signals.disarm()  # It came while the last task ended, and everything ends here anyway.
            self.stop()
            if self._claims.ident is not None:
                self._finish()
        finally:
            self._signals.restore()

    def _finish(self) -> None:
        self._claims.join()
        self._release_ready()
        self._cancel_poller.close()
        self._heartbeat.close()
        self._release_interrupted_claim()
        running, unheard = self._lease_keeper.close(self._stopped_at + self.grace, self._client.timeout)
        if running:
            log.warning("jobs that still run are given back when this process has ended: %s", [task.id for task in running])
            from .release_on_exit import release_after_exit  # noqa: PLC0415  It has a client, which has workers.

            release_after_exit(self._client, running)
        if unheard:
            log.warning("the cluster has not heard how these jobs ended, so they run again: %s", [task.id for task in unheard])

    def _release_ready(self) -> None:
        for task in self.take_ready():
            task.release()
        self._ready.put(None)
        self.ring()

    def _claim_all(self) -> None:
        while slots := self._free_slots():
            sent = 0.0
            jobs: list[dict[str, Any]] = []
            try:
                reserved = self._session.call(
                    endpoints.claim({**self._claim, "start": False, "max": slots, "wait_ms": WAIT_MS}), math.inf
                )
                if reserved:
                    sent, jobs = self._started(reserved)
            except SessionClosed:
                self._claim_interrupted = True
                return
            except Error as error:
                if isinstance(error, ApiError) and error.code not in TRANSIENT_CODES:
                    self._rejection = error
                    # The token may have ended. Tasks that run have all the time they need.
                    return self._stop_claiming()
                log.warning("the cluster gives no jobs now, they are asked for again: %s", error)
                self._session.pause(PAUSE_S)
            self._granted(jobs, sent, slots)

    def _started(self, reserved: list[dict[str, Any]]) -> tuple[float, list[dict[str, Any]]]:
        """Starts jobs that a long poll has brought: their leases count from now, and not from when the poll began.

        Nothing counts as an attempt if this process was frozen meanwhile and somebody else has the jobs.
        """
        items = [to_json({"job": one["job"]["id"], "lease": one["lease"], "do": "start"}) for one in reserved]
        ends = now() + min(one["lease_ms"] for one in reserved) / 1000
        while True:
            sent = now()
            try:
                results, _ = self._session.call(endpoints.leases(items), math.inf)
                started = [one for one, result in zip(reserved, results) if result["ok"]]
                for one in started:
                    one["op"]["attempts"] += 1  # A reserved job has not counted this one yet.
                return sent, started
            except ApiError as error:
                if error.code not in TRANSIENT_CODES or now() + PAUSE_S > ends:
                    raise
            self._session.pause(PAUSE_S)

    def _free_slots(self) -> int:
        """Waits until a slot is free, and takes all that are. 0 once the worker is stopped."""
        slots = self._free.get()
        while slots is not None and not self.stopping:
            try:
                more = self._free.get_nowait()
            except Empty:
                return slots
            slots = None if more is None else slots + more
        return 0

    def _next_claim(self, slots: int) -> bytes | None:
        """The claim that goes along with reports. It does not wait."""
        return None if self.stopping else to_json({**self._claim, "max": slots})

    def _granted(self, jobs: list[dict[str, Any]], sent: float, slots: int) -> None:
        for claimed in jobs:
            if not claimed.get("ok", True):
                continue
            task = Task(claimed, sent, self._lease_keeper)
            if task.lost:
                log.warning("job %s came too late: this process was frozen, or the cluster was away", task.id)
                continue
            slots -= 1
            self._lease_keeper.hold(task)
            self._ready.put(task)
        self.ring()
        if slots:
            self._free.put(slots)
        if self.stopping:
            self._release_ready()

    def _release_interrupted_claim(self) -> None:
        """A claim that is broken off may have been granted all the same. Those jobs go back too."""
        if not self._claim_interrupted:
            return
        try:
            rows, _ = self._client.call(endpoints.page({"worker": self.name, "fields": "id,ops"}))
            held = {task.lease for task in self._lease_keeper.held}
            # Another process may have the same name.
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
            log.info("jobs that were claimed at the last moment can't be looked for: %s", error)
        except Error as error:
            log.warning("jobs that were claimed at the last moment may wait for the end of their leases: %s", error)

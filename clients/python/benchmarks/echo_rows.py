#!/usr/bin/env python3
"""Measures the CPU time of an echo of 800 KB of rows: raftq with one node, compared with Dramatiq on one Redis.

    python3 benchmarks/echo_rows.py

The benchmark needs Linux, a release build of raftq (`scripts/build --release`, or `RAFTQ_BIN`), `redis-server`, and
`pip install 'dramatiq[redis]'`. It fails if raftq's caller, worker and server together cost more than Dramatiq's.
"""

from __future__ import annotations

import ctypes
import os
import pathlib
import shutil
import statistics
import sys
import tempfile
import time
from collections.abc import Callable
from contextlib import ExitStack
from typing import Any, NamedTuple

from empty_jobs import client, process, redis_server  # This import also extends the search path.
from local_cluster import ROOT, Cluster

import raftq
from raftq.functions.prefork.watchdog import subtrees

ROWS = 12_000
ROUNDS = 9
CALLS_PER_ROUND = 5
TIMEOUT_S = 60

Rows = list[dict[str, Any]]


class System(NamedTuple):
    call: Callable[[Rows], object]
    worker: int
    server: int


def echo(rows: Rows) -> Rows:
    return rows


# A worker serves only one client, and the imported module already has one.
client.task("echo")(echo)


def dramatiq_actor(url: str) -> Any:
    import dramatiq  # noqa: PLC0415  The raftq worker imports this module too.
    from dramatiq.brokers.redis import RedisBroker  # noqa: PLC0415
    from dramatiq.results import Results, backends  # noqa: PLC0415

    broker = RedisBroker(url=url)
    broker.add_middleware(Results(backend=backends.RedisBackend(url=url)))
    dramatiq.set_broker(broker)
    return dramatiq.actor(echo, store_results=True)


def set_up_dramatiq() -> None:
    """The entry point of Dramatiq's worker."""
    dramatiq_actor(os.environ["REDIS"])


def start_raftq(stack: ExitStack) -> System:
    cluster = stack.enter_context(Cluster(pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory())), 1))
    command = [sys.executable, "-m", "raftq", "worker", "echo_rows", "--slots", "1"]
    worker = stack.enter_context(process(*command, RAFTQ_SERVER=cluster.servers))
    function = raftq.Client(cluster.servers).task("echo")(echo)
    return System(lambda rows: function.delay(rows).get(TIMEOUT_S), worker.started.pid, cluster.processes[1].pid)


def start_dramatiq(stack: ExitStack, program: str) -> System:
    connection, url = stack.enter_context(redis_server(program, "--appendonly", "yes", "--appendfsync", "always"))
    command = [sys.executable, "-m", "dramatiq", "echo_rows:set_up_dramatiq", "--processes", "1", "--threads", "1"]
    worker = stack.enter_context(process(*command, REDIS=url))
    actor = dramatiq_actor(url)

    def call(rows: Rows) -> object:
        return actor.send(rows).get_result(block=True, timeout=TIMEOUT_S * 1000)

    return System(call, worker.started.pid, connection.info()["process_id"])


def cpu_clock(pid: int) -> int:
    """Returns the ID of a process's CPU clock, because the ticks in /proc are longer than a server's work for a call."""
    clock = ctypes.c_int()
    if error := ctypes.CDLL(None).clock_getcpuclockid(pid, ctypes.byref(clock)):
        raise OSError(error, os.strerror(error))
    return clock.value


def cpu_s(root: int) -> float:
    """Returns the CPU time of a process and its descendants."""
    return sum(time.clock_gettime(cpu_clock(pid)) for pid in subtrees({root}))


def measure(system: System, rows: Rows) -> list[float]:
    """Returns the milliseconds per call of the caller, the worker and the server."""
    worker, server, caller = cpu_s(system.worker), cpu_s(system.server), time.process_time()
    for _ in range(CALLS_PER_ROUND):
        system.call(rows)
    spent = [time.process_time() - caller, cpu_s(system.worker) - worker, cpu_s(system.server) - server]
    return [seconds * 1000 / CALLS_PER_ROUND for seconds in spent]


def main() -> None:
    os.environ.setdefault("RAFTQ_BIN", str(ROOT / "target/release/raftq"))
    program = shutil.which("redis-server") or sys.exit("cannot measure Dramatiq: there is no redis-server")
    rows = [{"id": number, "name": f"item {number}", "price": number / 4, "active": True} for number in range(ROWS)]

    with ExitStack() as stack:
        systems = {"raftq": start_raftq(stack), "Dramatiq": start_dramatiq(stack, program)}
        if any(system.call(rows) != rows for system in systems.values()):
            sys.exit("an echo has changed the rows")
        # Taking turns exposes both systems to the same load.
        rounds = [{name: measure(system, rows) for name, system in systems.items()} for _ in range(ROUNDS)]

    medians = {name: [statistics.median(part) for part in zip(*(times[name] for times in rounds))] for name in systems}
    print(f"{'ms per call':12}{'caller':>8}{'worker':>8}{'server':>8}{'total':>8}")
    for name, parts in medians.items():
        print(f"{name:12}" + "".join(f"{part:8.1f}" for part in (*parts, sum(parts))))
    if sum(medians["raftq"]) > sum(medians["Dramatiq"]):
        sys.exit("raftq costs more than Dramatiq")


if __name__ == "__main__":
    main()

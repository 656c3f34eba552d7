#!/usr/bin/env python3
"""Measures one worker's throughput for empty functions: raftq with three nodes, compared with RQ and Celery on one Redis.

    python3 benchmarks/empty_jobs.py [JOBS]

All workers and servers run on this machine, on loopback. The benchmark needs a release build of raftq (`scripts/build --release`,
or `RAFTQ_BIN`), `redis-server`, and `pip install rq celery redis packaging`. Missing components are reported and skipped.
"""

from __future__ import annotations

import importlib.util
import os
import pathlib
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import IO, Any, NamedTuple

HERE = pathlib.Path(__file__).resolve().parent
sys.path[:0] = [str(HERE), str(HERE.parent / "src"), str(HERE.parents[2] / "scripts/lib")]

from local_cluster import HOST, ROOT, Cluster, free_ports  # noqa: E402

import raftq  # noqa: E402

SLOTS = 8
# A worker that makes no progress for this long is considered broken.
PATIENCE_S = 60.0
# An RQ worker can take a minute to exit, so a process is killed after this long.
EXIT_S = 8.0

client = raftq.Client()


@client.task(queue="bench")
def empty() -> None:
    """The job."""


def empty_rq() -> None:
    """The job, for RQ."""


def __getattr__(name: str) -> Any:
    """Creates `empty_jobs.app` lazily, so that only the Celery benchmark needs Celery."""
    if name != "app":
        raise AttributeError(name)
    import celery  # noqa: PLC0415

    app = celery.Celery("empty_jobs", broker=os.environ.get("REDIS"))
    app.task(name="empty", ignore_result=True)(empty_rq)
    return app


class Process(NamedTuple):
    """A worker or server process, whose error output is shown only on failure."""

    started: subprocess.Popen[bytes]
    said: IO[bytes]

    def check(self, *, is_late: bool) -> None:
        """Raises an error if the process has exited or stalled."""
        if is_late or self.started.poll() is not None:
            self.said.seek(0)
            last = self.said.read().decode(errors="replace").splitlines()[-1:]
            raise RuntimeError(": ".join(["it does nothing" if is_late else "it has ended", *last]))


@contextmanager
def process(*command: str, **variables: str) -> Iterator[Process]:
    environment = {**os.environ, "PYTHONPATH": os.pathsep.join(sys.path), **variables}
    with (
        tempfile.TemporaryFile() as output,
        subprocess.Popen(command, env=environment, stdout=subprocess.DEVNULL, stderr=output) as started,
    ):
        try:
            yield Process(started, output)
        finally:
            started.terminate()
            try:
                started.wait(EXIT_S)
            except subprocess.TimeoutExpired:
                started.kill()


def rate(left: Callable[[], int], jobs: int, worker: Process) -> float:
    """Returns the jobs per second, excluding the worker's startup."""

    def until(count: int) -> int:
        before = jobs
        progressed_at = time.monotonic()
        while (now := left()) > count:
            if now < before:
                before = now
                progressed_at = time.monotonic()
            worker.check(is_late=time.monotonic() - progressed_at > PATIENCE_S)
            time.sleep(0.02)
        return now

    first = until(int(jobs * 0.95))
    started_at = time.monotonic()
    until(0)
    return first / (time.monotonic() - started_at)


def measure_raftq(servers: str, jobs: int, *options: str) -> float:
    cluster = raftq.Client(servers)
    for offset in range(0, jobs, 10_000):
        call = {"function": "empty_jobs:empty", "args": [], "kwargs": {}}
        cluster.submit_all([{"queue": "bench", "kind": "python", "args": call}] * min(10_000, jobs - offset))

    def left() -> int:
        return sum(sum(queue["counts"].values()) for queue in cluster.queues() if queue["name"] == "bench")

    command = [sys.executable, "-m", "raftq", "worker", "empty_jobs", "--slots", str(SLOTS), *options]
    with process(*command, RAFTQ_SERVER=servers) as worker:
        return rate(left, jobs, worker)


@contextmanager
def redis_server(program: str, *options: str) -> Iterator[Any]:
    import redis  # noqa: PLC0415

    (port,) = free_ports(1, HOST)
    with tempfile.TemporaryDirectory() as directory:
        base_options = ["--port", str(port), "--bind", HOST, "--dir", directory, "--save", ""]
        with process(program, *base_options, *options) as server:
            connection = redis.Redis(HOST, port)
            while True:
                server.check(is_late=False)
                try:
                    connection.ping()
                    break
                except redis.ConnectionError:
                    time.sleep(0.05)
            yield connection, f"redis://{HOST}:{port}"


def measure_rq(connection: Any, url: str, jobs: int, worker: str) -> float:
    import rq  # noqa: PLC0415

    queue = rq.Queue("bench", connection=connection)
    for offset in range(0, jobs, 1000):
        queue.enqueue_many([rq.Queue.prepare_data("empty_jobs.empty_rq") for _ in range(min(1000, jobs - offset))])
    command = [sys.executable, "-m", "rq.cli", "worker", "--url", url, "--quiet", "--worker-class", worker, "bench"]
    with process(*command) as started:
        return rate(lambda: len(queue), jobs, started)


def measure_celery(connection: Any, url: str, jobs: int) -> float:
    os.environ["REDIS"] = url
    app = __getattr__("app")
    with app.producer_pool.acquire() as producer:
        for _ in range(jobs):
            app.send_task("empty", producer=producer)

    def left() -> int:
        return int(connection.llen("celery") + connection.hlen("unacked"))

    worker = ["worker", "--concurrency", str(SLOTS), "--loglevel", "error", "--without-gossip", "--without-mingle"]
    with process(sys.executable, "-m", "celery", "-A", "empty_jobs:app", *worker) as started:
        return rate(left, jobs, started)


def show(what: str, measure: Callable[..., float], *arguments: Any) -> None:
    """Prints one measurement. A failure doesn't prevent the remaining measurements."""
    try:
        print(f"{what:60} {measure(*arguments):8.0f} jobs/s", flush=True)
    except RuntimeError as error:
        print(f"{what:60} was not measured: {error}", flush=True)


def main() -> None:
    jobs = int(sys.argv[1]) if len(sys.argv) > 1 else 20_000
    os.environ.setdefault("RAFTQ_BIN", str(ROOT / "target/release/raftq"))

    with tempfile.TemporaryDirectory() as directory, Cluster(pathlib.Path(directory)) as cluster:
        show(f"raftq, {SLOTS} processes", measure_raftq, cluster.servers, jobs)
        show(f"raftq, {SLOTS} threads", measure_raftq, cluster.servers, jobs, "--threads")

    server = shutil.which("redis-server")
    missing = [package for package in ("redis", "rq", "celery", "packaging") if importlib.util.find_spec(package) is None]
    if server is None or missing:
        print(f"RQ and Celery were not measured: there is no {', '.join(missing) or 'redis-server'}")
        return

    modes = {"in memory": [], "with an fsync for each write": ["--appendonly", "yes", "--appendfsync", "always"]}
    for mode, options in modes.items():
        with redis_server(server, *options) as (connection, url):
            show(f"Celery, {SLOTS} processes, one Redis {mode}", measure_celery, connection, url, jobs // 2)
            show(f"RQ, one process, one Redis {mode}", measure_rq, connection, url, jobs // 10, "rq.SimpleWorker")
            show(f"RQ, a process for each job, one Redis {mode}", measure_rq, connection, url, jobs // 100, "rq.Worker")


if __name__ == "__main__":
    main()

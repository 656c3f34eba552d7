"""Drives a three-node cluster with the built-in load generators, `raftq bench` and `raftq drill`."""

from __future__ import annotations

import contextlib
import errno
import itertools
import json
import os
import pathlib
import resource
import shlex
import sys
import time
from collections.abc import Callable, Iterator, Sequence

from local_cluster import ROOT

from .client import Json
from .cluster import Cluster, start_cluster
from .processes import Process, run_process, start_process, temporary_directory

CONDITIONS = "200-byte jobs, fsync on a majority before each acknowledgment"
COMMAND_SECONDS_MAX = 2 * 3600
# Room for the jobs that the measurements submit.
MEASURED_JOBS_MAX = 10_000_000


@contextlib.contextmanager
def start_load_cluster(binary: pathlib.Path, live_jobs: int = 0, *, tls: bool = False) -> Iterator[Cluster]:
    """Runs an empty cluster with room for `live_jobs`. It needs no tokens, so that `tls` changes nothing else."""
    # The nodes and the load generator need a file descriptor per connection.
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))

    # The system's temporary directory can be in memory, where fsync costs nothing.
    parent = ROOT / (os.environ.get("RAFTQ_DATA") or "data")
    parent.mkdir(parents=True, exist_ok=True)

    variables = {"RAFTQ_LOCAL_USERS": "owner"}
    with start_cluster(binary, 3, pool_size=2, variables=variables, client_tls=tls, log_level="info", parent=parent) as cluster:
        run_raftq(cluster, f"policy --live-jobs-max {live_jobs + MEASURED_JOBS_MAX}")
        yield cluster


def raftq_command(cluster: Cluster, arguments: str) -> list[str]:
    return cluster.command("--timeout", "1h", *shlex.split(arguments))


def run_raftq(cluster: Cluster, arguments: str, prefix: Sequence[str] = ()) -> str:
    return run_process([*prefix, *raftq_command(cluster, arguments)], COMMAND_SECONDS_MAX)


def start_bench(cluster: Cluster, arguments: str) -> contextlib.AbstractContextManager[Process]:
    return start_process(raftq_command(cluster, f"bench {arguments}"))


def bench(cluster: Cluster, arguments: str, prefix: Sequence[str] = ()) -> Json:
    """Returns the figures of one measurement. `prefix` is a command that runs the load generator, such as perf."""
    run: Json = json.loads(run_raftq(cluster, f"--json bench {arguments}", prefix))["runs"][0]
    if run["missing"]:
        sys.exit(f"{run['missing']} acknowledged jobs are missing after: raftq bench {arguments}")
    return run


def bench_when_idle(cluster: Cluster, arguments: str, seconds: int) -> Json:
    cluster.settle()
    return bench(cluster, f"{arguments} --duration {seconds}s")


def cpu_microseconds_per_job(cluster: Cluster, workload: str, jobs: int, prefix: Sequence[str] = ()) -> float:
    """Runs a fixed number of jobs, and returns the CPU time that all nodes together spent on each."""
    before = cluster.cpu_seconds()
    bench(cluster, f"{workload} --in-flight 64 --total {jobs} --warm-up 0s", prefix)
    return (cluster.cpu_seconds() - before) * 1e6 / jobs


def add_live_jobs(cluster: Cluster, count: int) -> None:
    bench(cluster, f"submit --per-request 1000 --in-flight 2 --total {count} --warm-up 0s --keep --without-keys")


def add_archived_jobs(cluster: Cluster, count: int) -> None:
    before = count_archived_jobs(cluster)
    bench(cluster, f"life --take-next --per-request 200 --in-flight 4 --total {count} --warm-up 0s --keep")
    run_raftq(cluster, "archive --state succeeded")

    archived = count_archived_jobs(cluster) - before
    if archived < count:
        sys.exit(f"cannot continue: only {archived} of {count} jobs were archived")


def count_archived_jobs(cluster: Cluster) -> int:
    return int(cluster.leader().client.call("GET", "/v1/stats")["totals"]["archived"])


def parse_summary(output: str) -> dict[str, str]:
    """Returns the lines of a command's piped output that consist of a name and a value, without the numbered rounds."""
    rows = (line.split("\t") for line in output.splitlines())
    return {row[0]: row[1] for row in rows if len(row) == 2 and not row[0].isdecimal()}


def drill(cluster: Cluster, rounds: int, disrupt: Callable[[int], None]) -> dict[str, str]:
    """Calls `disrupt` with the leader's ID in each round of `raftq drill`, and returns the drill's summary.

    The drill's hooks are shell commands, but the nodes are children of this process. Each hook therefore only reads a named
    pipe, which this process holds open while it does the hook's work.
    """
    with temporary_directory() as directory:
        hooks = {directory / "do": lambda: disrupt(cluster.leader().id), directory / "restore": cluster.launcher.start}
        command = raftq_command(cluster, f"drill --rounds {rounds}")
        for pipe in hooks:
            os.mkfifo(pipe)
            command += [f"--{pipe.name}", shlex.join(["cat", str(pipe)])]

        with start_process(command) as process:
            for pipe, action in itertools.cycle(hooks.items()):
                writer = wait_for_reader(pipe, process)
                if writer is None:
                    break
                with open(writer, "wb"):
                    action()

            process.check_success(COMMAND_SECONDS_MAX)
            return parse_summary(process.log_path.read_text())


def wait_for_reader(pipe: pathlib.Path, process: Process) -> int | None:
    """Opens a named pipe for writing once it has a reader. Returns `None` if the process exits first."""
    while process.child.poll() is None:
        try:
            return os.open(pipe, os.O_WRONLY | os.O_NONBLOCK)
        except OSError as error:
            if error.errno != errno.ENXIO:
                raise
        time.sleep(0.01)
    return None

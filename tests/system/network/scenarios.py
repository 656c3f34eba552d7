"""The scenarios of the network test. Run them through `check`, which isolates them from the machine's network."""

from __future__ import annotations

import argparse
import base64
import random
import shutil
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager
from functools import partial
from pathlib import Path

from local_cluster import Cluster, ClusterError, Host, MemberPorts, clean_environment
from router import Conditions, start_network
from workload import QUEUE_SLOTS, Violation, Workload, submit

SCENARIOS = ("distance", "slow-follower")
#: The longest round trip that the manual supports for each profile.
ROUND_TRIPS_MS = {"lan": 50, "wan": 125}
LOSS = 0.001
NODE_COUNT = 3
WORKER_HOST_COUNT = 2
PORTS = MemberPorts(api=7400, peer=7500, advertised_peer=7500)
POLL_INTERVAL_S = 0.2
#: The workload pauses at this many unfinished jobs, so that a slow machine does not build up a backlog.
BACKLOG_MAX = 20
#: Longer than a lease, because a job whose grant was lost with the leader waits for its lease to expire.
DRAIN_TIMEOUT_S = 180


def distance(directory: Path, seed: int, profile: str, seconds: float) -> str:
    """At a profile's longest round trip, acknowledged jobs succeed without overlaps, and only a crash causes an election."""
    generator = random.Random(seed)
    conditions = Conditions(ROUND_TRIPS_MS[profile], loss=LOSS)
    with ExitStack() as stack:
        _, hosts = stack.enter_context(start_network(NODE_COUNT + WORKER_HOST_COUNT, conditions, seed))
        cluster = stack.enter_context(start_cluster(directory, hosts[:NODE_COUNT], profile))
        first_term = current_term(cluster)
        for host in hosts[NODE_COUNT:]:
            for queue in QUEUE_SLOTS:
                stack.enter_context(start_worker(cluster, host, queue))
        workload = Workload(cluster, generator)

        seconds_before_crash = seconds * generator.uniform(0.3, 0.7)
        run_workload(cluster, workload, first_term, seconds_before_crash)
        cluster.kill(cluster.leader())
        # A failover can take several terms if votes split. It is over when both survivors have stored a write.
        workload.submit_batch()
        last_term = current_term(cluster)
        run_workload(cluster, workload, last_term, seconds - seconds_before_crash)

        for _ in poll_for(DRAIN_TIMEOUT_S):
            expect_term(cluster, last_term)
            if workload.poll() == 0:
                break
        workload.verify()
    return (
        f"{len(workload.acknowledged)} jobs at {conditions.round_trip_ms} ms, at least {len(workload.prefetched)} prefetched; "
        f"term {first_term} before the failover and {last_term} after it"
    )


def slow_follower(directory: Path, seed: int, megabytes: float) -> str:
    """A follower that has missed several megabytes of jobs catches up over a 1 Mbit/s link."""
    generator = random.Random(seed)
    # The short round trip keeps this scenario independent of `distance`.
    fast = Conditions(10, loss=LOSS)
    slow = Conditions(10, megabits_per_second=1, loss=LOSS)
    with start_network(NODE_COUNT, fast, seed) as (router, hosts), start_cluster(directory, hosts, "lan") as cluster:
        leader = cluster.leader()
        follower = generator.choice([node for node in cluster.addresses if node != leader])
        cluster.kill(follower)

        # The large job is one log entry that occupies the link for many election timeouts.
        sizes = [900_000]
        while sum(sizes) < megabytes * 1e6:
            sizes.append(generator.randint(5_000, 50_000))
        generator.shuffle(sizes)
        for size in sizes:
            submit(cluster, [{"queue": "backlog", "body": base64.b64encode(generator.randbytes(size * 3 // 4)).decode()}])
        committed = cluster.request("GET", "/v1/cluster", node=cluster.leader())["committed"]
        first_term = current_term(cluster)

        address = hosts[follower - 1].address
        inbound = [link for (_, destination), link in router.links.items() if destination == address]
        bytes_before = sum(link.delivered_bytes for link in inbound)
        started = time.monotonic()
        router.set_conditions(address, slow)
        cluster.spawn(follower)

        transfer_seconds = sum(sizes) * 8 / (slow.megabits_per_second * 1e6)
        for _ in poll_for(30 + 3 * transfer_seconds):
            status = cluster.request("GET", "/v1/cluster", node=cluster.leader())
            applied = next(member["applied"] or 0 for member in status["members"] if member["id"] == follower)
            if applied >= committed:
                break

        received_bytes = sum(link.delivered_bytes for link in inbound) - bytes_before
        summary = (
            f"node {follower} reached entry {applied} of {committed} in {time.monotonic() - started:.0f} s, and received "
            f"{received_bytes / 1e6:.1f} MB for {sum(sizes) / 1e6:.1f} MB of jobs; "
            f"the term went from {first_term} to {status['term']}"
        )
        if applied < committed:
            raise Violation(f"the follower did not catch up: {summary}")

        # So far, this is only the leader's view. Wait until the follower itself serves a linearizable read.
        cluster.start()
    return summary


def run_workload(cluster: Cluster, workload: Workload, term: int, seconds: float) -> None:
    for _ in poll_for(seconds):
        if workload.poll() < BACKLOG_MAX:
            workload.submit_batch()
        expect_term(cluster, term)


def current_term(cluster: Cluster) -> int:
    return int(max(cluster.request("GET", "/v1/cluster", node=node)["term"] for node in cluster.processes))


def expect_term(cluster: Cluster, expected: int) -> None:
    if (term := current_term(cluster)) != expected:
        raise Violation(f"the term went from {expected} to {term} although the leader was running")


def poll_for(seconds: float) -> Iterator[None]:
    """Yields immediately, and then periodically until the time is up."""
    deadline = time.monotonic() + seconds
    yield
    while time.monotonic() < deadline:
        time.sleep(POLL_INTERVAL_S)
        yield


@contextmanager
def start_cluster(directory: Path, hosts: Sequence[Host], profile: str) -> Iterator[Cluster]:
    settings = f'[pool]\nsize = 1\n[raft]\nprofile = "{profile}"\n'
    cluster = Cluster(directory, [PORTS] * len(hosts), settings=settings, tls=True, hosts=dict(enumerate(hosts, start=1)))
    with closing(cluster):
        for node in cluster.addresses:
            cluster.spawn(node)

        # A cluster with TLS that other hosts can reach requires tokens from the start, so `start` already needs one.
        cluster.request("GET", "/readyz", node=1)
        cluster.require_tokens()
        cluster.start()
        yield cluster


@contextmanager
def start_worker(cluster: Cluster, host: Host, queue: str) -> Iterator[None]:
    """Runs `raftq worker` on the host, and checks that it is still running at the end."""
    name = f"worker-{queue}-{host.address}"
    command = [*host.command_prefix, str(cluster.program), "--server", cluster.servers, "--ca", str(cluster.ca)]
    command += ["worker", "--name", name, "--queue", queue, "--slots", str(QUEUE_SLOTS[queue])]
    command += ["--scratch-dir", str(cluster.directory)]

    environment = {**clean_environment(), "RAFTQ_TOKEN": cluster.create_token(name, "work")}
    with (cluster.directory / f"{name}.log").open("wb") as log:
        worker = subprocess.Popen(command, env=environment, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    try:
        yield
        # Otherwise, the pool could finish the workload by itself and hide the failure.
        if worker.poll() is not None:
            raise Violation(f"{name} exited with code {worker.returncode}")
    finally:
        worker.kill()
        worker.wait()


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="tests/system/network/check", usage="%(prog)s [OPTION...] [SCENARIO...]")
    parser.add_argument("directory", type=Path)
    parser.add_argument("scenarios", nargs="*")
    parser.add_argument("--long", action="store_true")
    parser.add_argument("--seconds", type=float)
    parser.add_argument("--seed", type=int)

    arguments = parser.parse_intermixed_args()
    if unknown := [name for name in arguments.scenarios if name not in SCENARIOS]:
        parser.error(f"unknown scenario '{unknown[0]}': expected {' or '.join(SCENARIOS)}")

    if arguments.seconds is None:
        arguments.seconds = 300 if arguments.long else 8
    if arguments.seed is None:
        arguments.seed = random.randrange(2**32) if arguments.long else 1
    return arguments


def main() -> int:
    arguments = parse_arguments()
    selected = arguments.scenarios or SCENARIOS
    runs: dict[str, Callable[[Path, int], str]] = {}
    if "distance" in selected:
        for profile in ROUND_TRIPS_MS:
            runs[f"distance-{profile}"] = partial(distance, profile=profile, seconds=arguments.seconds)
    if "slow-follower" in selected:
        runs["slow-follower"] = partial(slow_follower, megabytes=10 if arguments.long else 3)

    exit_code = 0
    for name, run in runs.items():
        print(f"==> {name}, seed {arguments.seed}", flush=True)
        directory = arguments.directory.resolve() / name
        try:
            print(f"passed: {run(directory, arguments.seed)}", flush=True)
            shutil.rmtree(directory)
        except (Violation, ClusterError, subprocess.CalledProcessError) as error:
            print(f"FAILED: {error}\nThe logs are in {directory}", flush=True)
            exit_code = 1
    return exit_code


if __name__ == "__main__":
    sys.exit(main())

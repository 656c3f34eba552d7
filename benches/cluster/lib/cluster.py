"""Runs a temporary raftq cluster, and workers for it, on loopback."""

from __future__ import annotations

import contextlib
import os
import pathlib
import signal
import time
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass

import local_cluster
from local_cluster import MemberPorts

from .client import Client
from .cpu import read_stat
from .processes import WAIT_SECONDS, Process, run_process, start_process, temporary_directory, wait_until
from .report import print_progress

RESTART_SECONDS_MAX = 600
SETTLE_SECONDS_MAX = 60
# The nodes are idle if together they use less than this share of a core.
IDLE_CORES = 0.3


@dataclass
class Node:
    launcher: local_cluster.Cluster
    id: int
    client: Client

    @property
    def pid(self) -> int:
        return self.launcher.processes[self.id].pid

    def cpu_seconds(self) -> float:
        return read_stat(self.pid).own_seconds

    def is_idle(self) -> bool:
        before = self.cpu_seconds()
        time.sleep(0.25)
        return self.cpu_seconds() - before < 0.03

    def memory_bytes(self) -> int:
        """Returns the resident memory, excluding mapped files."""
        return self._read_proc_field("status", "RssAnon") * 1024

    def written_bytes(self) -> int:
        return self._read_proc_field("io", "write_bytes")

    def disk_mb(self, part: str = ".") -> int:
        """Returns the disk usage of a part of the data directory."""
        # du exits with 1 if a compaction removes a file during the scan.
        usage = run_process(["du", "-sm", self.launcher.directory / f"node{self.id}" / part], WAIT_SECONDS, exit_codes=(0, 1))
        return int(usage.split()[0])

    def snapshot(self) -> None:
        self.client.send("POST", "/v1/cluster/snapshot", {})

    def restart(self, stop: signal.Signals, path: str) -> float:
        """Stops the node with a signal, and returns the seconds from its next start until it serves `path`."""
        process = self.launcher.processes[self.id]
        process.send_signal(stop)
        process.wait(RESTART_SECONDS_MAX)

        started_at = time.monotonic()
        self.launcher.spawn(self.id)
        self.wait_until_serving(path)
        return time.monotonic() - started_at

    def wait_until_serving(self, path: str) -> None:
        def is_serving() -> bool:
            if self.launcher.processes[self.id].poll() is not None:
                raise local_cluster.ClusterError(f"node {self.id} exited: {self.launcher.log(self.id)}")
            return self.client.serves(path)

        wait_until(f"node {self.id} serves {path}", is_serving, 0.01, RESTART_SECONDS_MAX)

    def _read_proc_field(self, file: str, name: str) -> int:
        lines = pathlib.Path(f"/proc/{self.pid}/{file}").read_text().splitlines()
        return next(int(line.split()[1]) for line in lines if line.startswith(f"{name}:"))


@dataclass
class Cluster:
    launcher: local_cluster.Cluster
    nodes: list[Node]
    #: The authority that clients must trust, if they use TLS.
    ca: pathlib.Path | None

    def leader(self) -> Node:
        return self.nodes[self.launcher.leader() - 1]

    def followers(self) -> list[Node]:
        leader = self.leader()
        return [node for node in self.nodes if node is not leader]

    def cpu_seconds(self) -> float:
        return sum(node.cpu_seconds() for node in self.nodes if node.id in self.launcher.processes)

    def snapshot(self) -> None:
        for node in self.nodes:
            node.snapshot()

    def settle(self) -> None:
        """Waits until the nodes have been idle for two seconds, which means that compactions and snapshots have finished."""
        # Gigabytes of dirty pages would slow down every fsync.
        os.sync()

        idle_seconds = 0
        for _ in range(SETTLE_SECONDS_MAX):
            before = self.cpu_seconds()
            time.sleep(1)
            idle_seconds = idle_seconds + 1 if self.cpu_seconds() - before < IDLE_CORES else 0
            if idle_seconds == 2:
                return
        print_progress("the nodes are still busy, which may distort the next measurement")

    def term(self) -> int:
        """Returns the highest Raft term of any node. Each election increases the term."""
        return int(max(node.client.metric("raftq_term") for node in self.nodes))

    def command(self, *arguments: str) -> list[str]:
        """Returns a raftq command line that connects to the leader first."""
        leader = self.leader()
        nodes = sorted(self.nodes, key=lambda node: node is not leader)
        servers = ",".join(f"127.0.0.1:{node.client.port}" for node in nodes)
        trust = ["--ca", str(self.ca)] if self.ca else []
        return [str(self.launcher.program), "--server", servers, *trust, *arguments]


@contextlib.contextmanager
def start_cluster(
    binary: pathlib.Path,
    members: int | Sequence[MemberPorts],
    pool_size: int = 0,
    variables: Mapping[str, str] | None = None,
    *,
    peer_tls: bool = False,
    client_tls: bool = False,
    log_level: str = "error",
    parent: pathlib.Path | None = None,
) -> Iterator[Cluster]:
    """Runs a cluster in a temporary directory under `parent`. `client_tls` implies `peer_tls`."""
    # The launcher uses TLS if the nodes have certificates, even if the benchmark's clients use plaintext.
    tls_arguments = ["--tls-api-mode", "optional"] if peer_tls and not client_tls else []
    with (
        temporary_directory(parent) as directory,
        local_cluster.Cluster(
            directory,
            members,
            settings=f"[pool]\nsize = {pool_size}\n",
            tls=peer_tls or client_tls,
            host="127.0.0.1",
            program=binary,
            arguments=["--log-level", log_level, *tls_arguments],
            variables=variables,
        ) as launcher,
    ):
        ports = {node: int(address.rpartition(":")[2]) for node, address in launcher.addresses.items()}
        ca = launcher.ca if client_tls else None
        yield Cluster(launcher, [Node(launcher, node, Client(port, ca)) for node, port in ports.items()], ca)


@contextlib.contextmanager
def start_worker(cluster: Cluster, *arguments: str) -> Iterator[Process]:
    """Runs `raftq worker`. SIGTERM stops it, so that it stops its commands too."""
    with temporary_directory() as scratch:
        command = cluster.command("worker", "--scratch-dir", str(scratch), *arguments)
        with start_process(command, stop_signal=signal.SIGTERM) as worker:
            yield worker

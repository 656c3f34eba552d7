"""Runs a temporary raftq cluster, and workers for it, on loopback."""

from __future__ import annotations

import contextlib
import pathlib
import signal
import time
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass

import local_cluster
from local_cluster import MemberPorts

from .client import Client
from .cpu import read_stat
from .processes import Process, start_process, temporary_directory


@dataclass
class Node:
    pid: int
    client: Client

    def cpu_seconds(self) -> float:
        return read_stat(self.pid).own_seconds

    def is_idle(self) -> bool:
        before = self.cpu_seconds()
        time.sleep(0.25)
        return self.cpu_seconds() - before < 0.03


@dataclass
class Cluster:
    launcher: local_cluster.Cluster
    nodes: list[Node]

    def leader(self) -> Node:
        return self.nodes[self.launcher.leader() - 1]

    def term(self) -> int:
        """Returns the highest Raft term of any node. Each election increases the term."""
        return int(max(node.client.metric("raftq_term") for node in self.nodes))

    def command(self, *arguments: str) -> list[str]:
        """Returns a raftq command line that connects to the leader first."""
        leader = self.leader()
        nodes = sorted(self.nodes, key=lambda node: node is not leader)
        return [str(self.launcher.program), "--server", ",".join(f"127.0.0.1:{node.client.port}" for node in nodes), *arguments]


@contextlib.contextmanager
def start_cluster(
    binary: pathlib.Path,
    members: int | Sequence[MemberPorts],
    pool_size: int = 0,
    variables: Mapping[str, str] | None = None,
    *,
    peer_tls: bool = False,
) -> Iterator[Cluster]:
    # The benchmarks' clients use plaintext, whereas the launcher uses TLS if the nodes have certificates.
    tls_arguments = ["--tls-api-mode", "optional"] if peer_tls else []
    with (
        temporary_directory() as directory,
        local_cluster.Cluster(
            directory,
            members,
            settings=f"[pool]\nsize = {pool_size}\n",
            tls=peer_tls,
            host="127.0.0.1",
            program=binary,
            arguments=["--log-level", "error", *tls_arguments],
            variables=variables,
        ) as launcher,
    ):
        ports = {node: int(address.rpartition(":")[2]) for node, address in launcher.addresses.items()}
        yield Cluster(launcher, [Node(launcher.processes[node].pid, Client(port)) for node, port in ports.items()])


@contextlib.contextmanager
def start_worker(cluster: Cluster, *arguments: str) -> Iterator[Process]:
    """Runs `raftq worker`. SIGTERM stops it, so that it stops its commands too."""
    with temporary_directory() as scratch:
        command = cluster.command("worker", "--scratch-dir", str(scratch), *arguments)
        with start_process(command, stop_signal=signal.SIGTERM) as worker:
            yield worker

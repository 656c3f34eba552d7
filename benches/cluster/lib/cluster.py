"""Runs a temporary raftq cluster, and workers for it, on loopback."""

from __future__ import annotations

import contextlib
import pathlib
import signal
import time
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass

from .client import REQUEST_ERRORS, Client
from .cpu import read_stat
from .processes import Process, free_ports, start_process, temporary_directory, wait_until


@dataclass
class MemberPorts:
    api: int
    peer: int
    # The port that the other members connect to. It differs from `peer` if there is a proxy in between.
    advertised_peer: int


@dataclass
class Node:
    process: Process
    client: Client

    def cpu_seconds(self) -> float:
        return read_stat(self.process.pid).own_seconds

    def is_idle(self) -> bool:
        before = self.cpu_seconds()
        time.sleep(0.25)
        return self.cpu_seconds() - before < 0.03

    def is_ready(self) -> bool:
        """Returns whether the node serves requests at its newest feature level."""
        self.process.check_running()
        try:
            self.client.send("GET", "/readyz")
            cluster = self.client.call("GET", "/v1/cluster")
        except REQUEST_ERRORS:
            return False
        return bool(cluster["feature_level"] == cluster["feature_level_known"])


@dataclass
class Cluster:
    binary: pathlib.Path
    nodes: list[Node]

    def leader(self) -> Node:
        leaders: list[Node] = []

        def has_one_leader() -> bool:
            leaders[:] = [node for node in self.nodes if node.client.metric("raftq_is_leader")]
            return len(leaders) == 1

        wait_until("the cluster has a leader", has_one_leader, interval=0.05)
        return leaders[0]

    def term(self) -> int:
        """Returns the highest Raft term of any node. Each election increases the term."""
        return int(max(node.client.metric("raftq_term") for node in self.nodes))

    def command(self, *arguments: str) -> list[str]:
        """Returns a raftq command line that connects to the leader first."""
        leader = self.leader()
        nodes = sorted(self.nodes, key=lambda node: node is not leader)
        return [str(self.binary), "--server", ",".join(f"127.0.0.1:{node.client.port}" for node in nodes), *arguments]


def direct_ports(members: int) -> list[MemberPorts]:
    ports = free_ports(2 * members)
    return [MemberPorts(api, peer, peer) for api, peer in zip(ports[:members], ports[members:], strict=True)]


@contextlib.contextmanager
def start_cluster(
    binary: pathlib.Path, members: Sequence[MemberPorts], pool_size: int = 0, variables: Mapping[str, str] | None = None
) -> Iterator[Cluster]:
    with temporary_directory() as directory, contextlib.ExitStack() as stack:
        nodes = []
        for node_id, ports in enumerate(members, start=1):
            config = directory / f"node{node_id}.toml"
            config.write_text(format_config(node_id, members))
            command = [str(binary), "node", "--config", str(config), "--init-if-new", "--log-level", "error"]
            command += ["--data-dir", str(directory / f"node{node_id}"), "--pool-size", str(pool_size)]
            nodes.append(Node(stack.enter_context(start_process(command, variables)), Client(ports.api)))
        # The list makes every poll check every node, so that a node that fails to start is reported immediately.
        wait_until("the cluster is ready", lambda: all([node.is_ready() for node in nodes]), interval=0.05)
        yield Cluster(binary, nodes)


@contextlib.contextmanager
def start_worker(cluster: Cluster, *arguments: str) -> Iterator[Process]:
    """Runs `raftq worker`. SIGTERM stops it, so that it stops its commands too."""
    with temporary_directory() as scratch:
        command = cluster.command("worker", "--scratch-dir", str(scratch), *arguments)
        with start_process(command, stop_signal=signal.SIGTERM) as worker:
            yield worker


def format_config(node_id: int, members: Sequence[MemberPorts]) -> str:
    own = members[node_id - 1]
    lines = [f"id = {node_id}", f'peer = "127.0.0.1:{own.peer}"', f'advertise_peer = "127.0.0.1:{own.advertised_peer}"']
    for member_id, ports in enumerate(members, start=1):
        lines += ["[[member]]", f"id = {member_id}"]
        lines += [f'api = "127.0.0.1:{ports.api}"', f'peer = "127.0.0.1:{ports.advertised_peer}"']
    return "\n".join(lines) + "\n"

"""Runs a temporary etcd cluster on loopback, as a reference for latency."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from local_cluster import MemberPorts

from .client import REQUEST_ERRORS, Client
from .processes import Process, start_process, temporary_directory, wait_until


@dataclass
class EtcdNode:
    process: Process
    client: Client

    def is_leader(self) -> bool:
        self.process.check_running()
        try:
            return self.client.metric("etcd_server_is_leader") == 1
        except REQUEST_ERRORS:
            return False


@dataclass
class EtcdCluster:
    nodes: list[EtcdNode]

    def leader(self) -> EtcdNode:
        leaders: list[EtcdNode] = []

        def has_one_leader() -> bool:
            leaders[:] = [node for node in self.nodes if node.is_leader()]
            return len(leaders) == 1

        wait_until("etcd has a leader", has_one_leader, interval=0.05)
        return leaders[0]


@contextlib.contextmanager
def start_etcd(members: Sequence[MemberPorts], command_prefix: Sequence[str]) -> Iterator[EtcdCluster]:
    initial_cluster = ",".join(f"node{index}={url(ports.advertised_peer)}" for index, ports in enumerate(members))
    with temporary_directory() as directory, contextlib.ExitStack() as stack:
        nodes = []
        for index, ports in enumerate(members):
            command = [*command_prefix, "etcd", "--name", f"node{index}", "--data-dir", str(directory / f"node{index}")]
            command += ["--listen-client-urls", url(ports.api), "--advertise-client-urls", url(ports.api)]
            command += ["--listen-peer-urls", url(ports.peer), "--initial-advertise-peer-urls", url(ports.advertised_peer)]
            command += ["--initial-cluster", initial_cluster, "--logger", "zap", "--log-level", "error"]
            nodes.append(EtcdNode(stack.enter_context(start_process(command)), Client(ports.api)))
        yield EtcdCluster(nodes)


def url(port: int) -> str:
    return f"http://127.0.0.1:{port}"

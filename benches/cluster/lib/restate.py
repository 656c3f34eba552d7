"""Runs a temporary Restate cluster of three nodes on loopback."""

from __future__ import annotations

import contextlib
import json
import pathlib
import sys
import urllib.request
from collections.abc import Iterator
from dataclasses import dataclass

from local_cluster import free_ports

from .processes import Process, start_process, temporary_directory, wait_until
from .typescript import PROGRAMS

NODE_COUNT = 3
#: Each write is synced on two of the three nodes, as in raftq. Finished journals are not retained, and RocksDB collects no
#: statistics, both of which save Restate some work.
CONFIGURATION = """
node-name = "node{number}"
force-node-id = {number}
base-dir = "{directory}"
listen-mode = "tcp"
bind-address = "{node.peer}"
advertised-address = "http://{node.peer}"
auto-provision = {is_first}
default-num-partitions = {partitions}
default-replication = 2
default-journal-retention = "0s"
disable-telemetry = true
log-filter = "warn"
rocksdb-disable-statistics = true
rocksdb-perf-level = "disable"

[metadata-client]
addresses = {peers}

[worker]
max-command-batch-size = 256

[admin]
bind-address = "{node.admin}"

[ingress]
bind-address = "{node.ingress}"
"""


@dataclass
class RestateNode:
    peer: str
    admin: str
    ingress: str


def find_server() -> pathlib.Path:
    for path in PROGRAMS.glob("node_modules/@restatedev/restate-server-*/bin/restate-server"):
        return path
    sys.exit("cannot find Restate's server: npm has no package for this platform")


@contextlib.contextmanager
def start_restate(partitions: int) -> Iterator[list[RestateNode]]:
    addresses = iter(f"127.0.0.1:{port}" for port in free_ports(3 * NODE_COUNT))
    nodes = [RestateNode(next(addresses), next(addresses), next(addresses)) for _ in range(NODE_COUNT)]
    peers = json.dumps([f"http://{node.peer}" for node in nodes])
    with temporary_directory() as directory, contextlib.ExitStack() as stack:
        processes = []
        for number, node in enumerate(nodes, 1):
            path = directory / f"node{number}.toml"
            is_first = json.dumps(number == 1)
            path.write_text(
                CONFIGURATION.format(
                    number=number, node=node, directory=directory, is_first=is_first, partitions=partitions, peers=peers
                )
            )
            processes.append(stack.enter_context(start_process([find_server(), "--config-file", path])))
        wait_until("Restate is ready", lambda: all(map(is_ready, nodes, processes)), interval=0.1)
        yield nodes


def is_ready(node: RestateNode, process: Process) -> bool:
    process.check_running()
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    try:
        opener.open(f"http://{node.ingress}/restate/health", timeout=2).close()
    except OSError:
        return False
    return True

"""A cluster of real nodes on loopback, for tests."""

from __future__ import annotations

import json
import os
import pathlib
import socket
import ssl
import subprocess
import sys
import time
import urllib.request
from typing import Any

ROOT = pathlib.Path(__file__).resolve().parents[3]

# Stay below the ephemeral port range, where an outgoing connection could take a port before its node binds.
PORTS_FROM = 22000
PORTS = 1000
# Linux routes all of 127.0.0.0/8 to loopback. With its own address, a pytest worker cannot lose a port to another worker.
OWN_HOST = "127.{}.{}.{}".format(*(os.getpid() + (30 << 16)).to_bytes(3, "big"))
HOST = os.environ.get("RAFTQ_TEST_HOST", OWN_HOST if sys.platform == "linux" else "127.0.0.1")
# Use the `wan` profile on a busy machine, for longer timeouts.
RAFT = f'[raft]\nprofile = "{os.environ.get("RAFTQ_TEST_PROFILE", "test")}"\n'


def binary() -> pathlib.Path:
    """Returns the binary under test: `RAFTQ_BIN`, or else the debug build."""
    target = pathlib.Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target"))
    program = pathlib.Path(os.environ.get("RAFTQ_BIN", target / "debug/raftq")).resolve()
    if not program.exists():
        raise RuntimeError(f"{program} does not exist: run cargo build, or set RAFTQ_BIN")
    return program


def free_ports(count: int) -> list[int]:
    found: list[int] = []
    # Concurrent test runs start searching at different ports.
    for offset in range(PORTS):
        port = PORTS_FROM + (os.getpid() * 10 + offset) % PORTS
        with socket.socket() as attempt:
            attempt.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            try:
                attempt.bind((HOST, port))
            except OSError:
                continue
        found.append(port)
        if len(found) == count:
            return found
    raise RuntimeError("there are not enough free ports")


def certs(*arguments: object) -> None:
    """Runs `raftq certs`."""
    subprocess.run([str(binary()), "certs", *map(str, arguments)], check=True, capture_output=True)


class Cluster:
    """A cluster with one process per node. With `secure`, the nodes require TLS and clients must trust `ca`.

    With `formed=False`, the nodes wait for the test to initialize the cluster.
    """

    def __init__(self, directory: pathlib.Path, size: int = 3, *, secure: bool = False, formed: bool = True) -> None:
        self.directory = directory
        directory.mkdir(exist_ok=True)
        self.ca = directory / "ca/api-ca.pem"
        self._context = self._make_ca() if secure else None
        ports = free_ports(2 * size)
        self.nodes = {node: f"{HOST}:{ports[node - 1]}" for node in range(1, size + 1)}
        self.servers = ",".join(self.nodes.values())
        members = "".join(
            f'[[member]]\nid = {node}\napi = "{api}"\npeer = "{HOST}:{ports[size + node - 1]}"\n'
            for node, api in self.nodes.items()
        )
        (directory / "members.toml").write_text(members)
        self._processes: dict[int, subprocess.Popen[bytes]] = {}
        for node in self.nodes:
            config = f'id = {node}\ndata_dir = "{directory}/node{node}"\n{members}[pool]\nsize = 1\n{RAFT}'
            if secure:
                certs("node", node, "--ca", directory / "ca", "--host", HOST, "--out", directory / f"tls{node}")
                config += f'[tls]\ndir = "{directory}/tls{node}"\n'
            (directory / f"node{node}.toml").write_text(config)
            self.start(node, formed=formed)
        if formed:
            self.leader()

    def add(self, node: int) -> str:
        """Starts a node that is not a member yet, and returns its peer address."""
        api, peer = (f"{HOST}:{port}" for port in free_ports(2))
        config = f'id = {node}\ndata_dir = "{self.directory}/node{node}"\napi = "{api}"\npeer = "{peer}"\n{RAFT}'
        (self.directory / f"node{node}.toml").write_text(config)
        self.nodes[node] = api
        self.start(node, formed=False)
        return peer

    def start(self, node: int, *, formed: bool = True) -> None:
        with (self.directory / f"node{node}.log").open("ab") as log:
            command = [str(binary()), "node", "--config", f"{self.directory}/node{node}.toml"]
            command += ["--init-if-new"] if formed else []
            self._processes[node] = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def until_up(self, node: int) -> None:
        """Waits until the node responds, whether or not it is a member."""
        end = time.monotonic() + 30
        while not self._status(self.nodes[node]):
            if time.monotonic() > end:
                raise RuntimeError(f"node {node} does not answer; the logs lie in {self.directory}")
            time.sleep(0.05)

    def kill(self, node: int) -> None:
        """Kills a node with SIGKILL."""
        self._processes[node].kill()
        self._processes[node].wait()

    def leader(self) -> int:
        """Waits for a leader and returns its ID."""
        end = time.monotonic() + 30
        while time.monotonic() < end:
            for node, api in self.nodes.items():
                if self._processes[node].poll() is None and self._status(api).get("role") == "leader":
                    return node
            time.sleep(0.05)
        raise RuntimeError(f"no node leads; the logs lie in {self.directory}")

    def _make_ca(self) -> ssl.SSLContext:
        certs("init", self.directory / "ca")
        return ssl.create_default_context(cafile=self.ca)

    def _status(self, api: str) -> dict[str, Any]:
        url = f"{'https' if self._context else 'http'}://{api}/v1/cluster"
        try:
            with urllib.request.urlopen(url, timeout=1, context=self._context) as answer:
                status: dict[str, Any] = json.load(answer)
                return status
        except OSError:
            return {}

    def stop(self) -> None:
        """Kills all nodes. A graceful shutdown is unnecessary, because the data is discarded."""
        for process in self._processes.values():
            process.kill()
        for process in self._processes.values():
            process.wait()

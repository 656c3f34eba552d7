"""Runs a cluster of real nodes on loopback."""

import http.client
import json
import os
import signal
import socket
import ssl
import subprocess
import uuid
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Any

from .polling import until

REPOSITORY = Path(__file__).resolve().parents[3]
NODES = (1, 2, 3)
RETRYABLE_STATUSES = (307, 500, 503, 504)

# Linux routes all of 127.0.0.0/8 to loopback. With a separate address for each run, no other process can take a node's
# port before the node starts or restarts.
HOST = "127.{}.{}.{}".format(*(os.getpid() + (100 << 16)).to_bytes(3, "big"))

# Long election timeouts keep the leader stable on a loaded machine. Followers detect a killed leader immediately.
TIMERS = "[raft]\nheartbeat_ms = 200\nelection_min_ms = 1500\nelection_max_ms = 2500\n[pool]\nsize = 0\ntimeout_ms = 30000\n"


def binary() -> Path:
    """Returns the server binary: `RAFTQ_BIN`, or else the debug build."""
    target = Path(os.environ.get("CARGO_TARGET_DIR", REPOSITORY / "target"))
    path = Path(os.environ.get("RAFTQ_BIN") or target / "debug/raftq").resolve()
    if not path.is_file():
        raise RuntimeError(f"cannot find {path}: run `cargo build`, or set RAFTQ_BIN")
    return path


def clean_environment() -> dict[str, str]:
    """Returns the environment without the variables that would configure a node or a client."""
    return {name: value for name, value in os.environ.items() if not name.startswith("RAFTQ_")}


def run_raftq(*arguments: object) -> str:
    """Runs the command-line client, and returns the standard output."""
    command = [str(binary()), *map(str, arguments)]
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True, env=clean_environment()).stdout


class Cluster:
    """Three nodes, each in a separate process. With `tls`, the nodes accept only TLS connections."""

    def __init__(self, directory: Path, *, tls: bool = False) -> None:
        self.directory = directory
        self.ca = directory / "ca/api-ca.pem"
        self._processes: dict[int, subprocess.Popen[bytes]] = {}
        self._tls: ssl.SSLContext | None = None
        self._last_node = NODES[0]
        self._token: str | None = None
        ports = iter(_free_ports(2 * len(NODES)))
        self.addresses = {node: f"{HOST}:{next(ports)}" for node in NODES}
        members = "".join(
            f'[[member]]\nid = {node}\napi = "{address}"\npeer = "{HOST}:{next(ports)}"\n'
            for node, address in self.addresses.items()
        )
        if tls:
            run_raftq("certs", "init", directory / "ca")
            self._tls = ssl.create_default_context(cafile=self.ca)
        for node in NODES:
            config = f'id = {node}\ndata_dir = "{directory}/node{node}"\n{members}{TIMERS}'
            if tls:
                run_raftq("certs", "node", node, "--ca", directory / "ca", "--host", HOST, "--out", directory / f"tls{node}")
                config += f'[tls]\ndir = "{directory}/tls{node}"\n'
            (directory / f"node{node}.toml").write_text(config)

    def start(self) -> None:
        """Starts or resumes every node, and waits until all nodes serve requests."""
        for node in NODES:
            if node in self._processes:
                self._processes[node].send_signal(signal.SIGCONT)
                continue
            command = [str(binary()), "node", "--config", f"{self.directory}/node{node}.toml", "--init-if-new"]
            with (self.directory / f"node{node}.log").open("ab") as log:
                self._processes[node] = subprocess.Popen(
                    command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, env=clean_environment()
                )
        until(f"the nodes in {self.directory} to be ready", lambda: all(self._is_ready(node) for node in NODES))

    def stop(self) -> None:
        for node in list(self._processes):
            self.kill(node)

    def kill(self, node: int) -> None:
        process = self._processes.pop(node)
        process.kill()
        process.wait()

    def freeze(self, node: int) -> None:
        """Suspends a node. The kernel still accepts the node's connections, but nothing responds."""
        self._processes[node].send_signal(signal.SIGSTOP)

    def leader(self) -> int:
        def find() -> int | None:
            views = {node: self._try(node, "GET", "/v1/cluster") for node in self._processes}
            return next((node for node, (_, view) in views.items() if view.get("role") == "leader"), None)

        return until("a leader", find)

    def require_tokens(self) -> None:
        self._token = self.create_token("runner", "admin")
        self._administer("auth", "require", "--same-user")

    def create_token(self, user: str, roles: str) -> str:
        return self._administer("token", "create", user, "--role", roles).strip()

    def request(self, method: str, path: str, body: object = None) -> Any:
        """Calls the API directly, without the proxy or a client under test. Retries through elections."""
        key = uuid.uuid4().hex

        def attempt() -> tuple[int, Any] | None:
            status, response = self._try(self._last_node, method, path, body, key)
            if status is not None and status not in RETRYABLE_STATUSES:
                return status, response
            self._last_node = self._last_node % len(NODES) + 1
            return None

        status, response = until(f"a response to {method} {path}", attempt)
        if status != 200:
            raise RuntimeError(f"cannot {method} {path}: status {status}: {response}")
        return response

    def _administer(self, *arguments: str) -> str:
        return run_raftq("--server", f"unix:{self.directory}/node1/admin.sock", "--timeout", "120s", *arguments)

    def _is_ready(self, node: int) -> bool:
        if self._processes[node].poll() is not None:
            raise RuntimeError(f"cannot start node {node}: {(self.directory / f'node{node}.log').read_text()}")
        return self._try(node, "GET", "/v1/queues")[0] == 200

    def _try(self, node: int, method: str, path: str, body: object = None, key: str = "") -> tuple[int | None, Any]:
        """Sends one request. The status is `None` if the node did not respond."""
        headers = {"content-type": "application/json", "idempotency-key": key} if method != "GET" else {}
        if self._token:
            headers["authorization"] = f"Bearer {self._token}"
        address = self.addresses[node]
        connection = (
            http.client.HTTPSConnection(address, timeout=15, context=self._tls)
            if self._tls
            else http.client.HTTPConnection(address, timeout=15)
        )
        try:
            with closing(connection):
                connection.request(method, path, None if body is None else json.dumps(body), headers)
                response = connection.getresponse()
                return response.status, json.load(response)
        except (OSError, http.client.HTTPException):
            return None, {}


def _free_ports(count: int) -> list[int]:
    with ExitStack() as stack:
        return [stack.enter_context(socket.create_server((HOST, 0))).getsockname()[1] for _ in range(count)]

"""Runs a cluster of real nodes on this machine, for the Python test suites and benchmarks."""

from __future__ import annotations

import http.client
import itertools
import json
import os
import signal
import socket
import ssl
import subprocess
import time
import uuid
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Any, NamedTuple, TypeVar

ROOT = Path(__file__).resolve().parents[2]
# Linux routes all of 127.0.0.0/8 to loopback, and an address that is derived from the process ID has no other users.
HOST = "127.{}.{}.{}".format(*(os.getpid() + (100 << 16)).to_bytes(3, "big"))
# With the default timeouts, a busy machine causes elections, which interrupt running jobs.
TEST_PROFILE = '[raft]\nprofile = "test"\n'
# A lone node normally listens for two seconds in case it belongs to a cluster, which is impossible on its first start.
FIRST_START = {"RAFTQ_TEST_UNKNOWN_TO_ALL": "yes"}
TIMEOUT_S = 120
REQUEST_TIMEOUT_S = 15
RETRYABLE_STATUSES = (307, 500, 503, 504)

Result = TypeVar("Result")
AnyCluster = TypeVar("AnyCluster", bound="Cluster")


class ClusterError(OSError):
    """A node exited, rejected a request, or did not reach a state in time."""


class MemberPorts(NamedTuple):
    api: int
    peer: int
    #: The port that the other members connect to. It differs from `peer` if there is a proxy in between.
    advertised_peer: int


class Host(NamedTuple):
    address: str
    #: A command that executes its arguments on the host, for example by entering a network namespace.
    command_prefix: Sequence[str] = ()


class Cluster:
    """Nodes with the IDs 1 to N, each in a separate process. A `with` block starts and stops them.

    `members` is the number of nodes, or their ports. `settings` is TOML that is appended to each node's configuration, and
    `arguments` and `variables` extend its command line and environment. With `tls`, clients must trust the CA in `ca`.
    Nodes listen on the address `host`, unless `hosts` has an entry for their ID.
    """

    def __init__(
        self,
        directory: Path,
        members: int | Sequence[MemberPorts] = 3,
        *,
        settings: str = f"[pool]\nsize = 1\n{TEST_PROFILE}",
        tls: bool = False,
        host: str = HOST,
        hosts: Mapping[int, Host] | None = None,
        program: Path | None = None,
        arguments: Sequence[str] = (),
        variables: Mapping[str, str] | None = None,
    ) -> None:
        self.directory = directory
        self.program = program.resolve() if program else binary()
        self.ca = directory / "ca/api-ca.pem"
        #: The API address of each node.
        self.addresses: dict[int, str] = {}
        #: The process of each node that has been started and not killed.
        self.processes: dict[int, subprocess.Popen[bytes]] = {}
        self._host = host
        self._hosts = hosts or {}
        self._settings = settings
        self._arguments = arguments
        self._environment = {**clean_environment(), **(variables or {})}
        self._reservations = ExitStack()
        self._last_node = 1
        self._token: str | None = None
        self._tls: ssl.SSLContext | None = None

        directory.mkdir(exist_ok=True)
        if tls:
            self._run("certs", "init", "ca")
            self._tls = ssl.create_default_context(cafile=self.ca)
        if isinstance(members, int):
            members = [self._reserve_ports() for _ in range(members)]
        member_tables = "".join(
            f'[[member]]\nid = {node}\napi = "{self._host_of(node).address}:{ports.api}"\n'
            f'peer = "{self._host_of(node).address}:{ports.advertised_peer}"\n'
            for node, ports in enumerate(members, start=1)
        )
        for node, ports in enumerate(members, start=1):
            self._configure(node, ports, member_tables)

    def __enter__(self: AnyCluster) -> AnyCluster:
        try:
            self.start()
        except BaseException:
            self.close()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    @property
    def servers(self) -> str:
        """All API addresses, in the format of `RAFTQ_SERVER`."""
        return ",".join(self.addresses.values())

    def start(self) -> None:
        """Starts or resumes every node, and waits until all nodes serve requests at their newest feature level."""
        for node in self.addresses:
            if node in self.processes:
                self.processes[node].send_signal(signal.SIGCONT)
            else:
                self.spawn(node)
        self._until("the nodes to be ready", lambda: all(self._is_ready(node) for node in self.addresses))

    def spawn(self, node: int) -> None:
        """Starts one node without waiting for it."""
        self._spawn(node, "--init-if-new")

    def start_uninitialized(self, node: int) -> None:
        """Starts a node that does not form a cluster by itself, and waits until it responds."""
        self._spawn(node)
        self._until(f"node {node} to respond", lambda: self._send(node, "GET", "/v1/cluster")[0])

    def add(self, node: int) -> str:
        """Starts a node that is not a member yet, and returns its peer address."""
        ports = self._reserve_ports()
        self._configure(node, ports, member_tables="")
        self.start_uninitialized(node)
        return f"{self._host}:{ports.peer}"

    def kill(self, node: int) -> None:
        process = self.processes.pop(node)
        process.kill()
        process.wait()

    def freeze(self, node: int) -> None:
        """Suspends a node. The kernel still accepts the node's connections, but nothing responds."""
        self.processes[node].send_signal(signal.SIGSTOP)

    def close(self) -> None:
        """Kills all nodes. A graceful shutdown is unnecessary, because the data is discarded."""
        for node in list(self.processes):
            self.kill(node)
        self._reservations.close()

    def leader(self) -> int:
        """Waits for a leader and returns its ID."""
        return self._until("a leader", lambda: next(filter(self.is_leader, self.processes), None))

    def is_leader(self, node: int) -> bool:
        """Returns the node's own view, which a partition can make outdated."""
        return bool(self._send(node, "GET", "/v1/cluster")[1].get("role") == "leader")

    def log(self, node: int) -> str:
        return (self.directory / f"node{node}.log").read_text()

    def metric(self, node: int, name: str) -> float | None:
        """The sum of a metric over all of its labels, or `None` if the node does not respond."""
        status, text = self._send(node, "GET", "/metrics")
        if status != 200:
            return None
        samples = [line.split() for line in text.splitlines() if line.startswith((f"{name} ", f"{name}{{"))]
        assert samples, f"there is no metric {name}"
        return sum(float(sample[-1]) for sample in samples)

    def request(
        self, method: str, path: str, body: object = None, *, node: int | None = None, headers: Mapping[str, str] | None = None
    ) -> Any:
        """Calls the API on `node`, or else on any node. Retries through elections, with the same idempotency key."""
        defaults = {} if method == "GET" else {"content-type": "application/json", "idempotency-key": uuid.uuid4().hex}
        if node:
            defaults["raftq-forward"] = "1"
        headers = {**defaults, **(headers or {})}
        node_order = [node] if node else sorted(self.addresses, key=lambda other: other != self._last_node)
        candidates = itertools.cycle(node_order)

        def attempt() -> tuple[int, Any] | None:
            self._last_node = next(candidates)
            status, response = self._send(self._last_node, method, path, body, headers)
            return None if status is None or status in RETRYABLE_STATUSES else (status, response)

        status, response = self._until(f"a response to {method} {path}", attempt)
        if status >= http.HTTPStatus.MULTIPLE_CHOICES:
            raise ClusterError(f"cannot {method} {path}: status {status}: {response}")
        return response

    def administer(self, *arguments: str) -> str:
        """Runs a command through the admin socket of node 1. The path is relative, because a socket's path must be short."""
        return self._run("--server", "unix:node1/admin.sock", "--timeout", f"{TIMEOUT_S}s", *arguments).strip()

    def create_token(self, user: str, roles: str, *options: str) -> str:
        return self.administer("token", "create", user, "--role", roles, *options)

    def start_pool(self, size: int) -> None:
        self.administer("pool", "resize", str(size))
        self.administer("pool", "activate")

    def token_file(self, user: str, roles: str) -> Path:
        """Returns a file with the user's token, which is created on the first call."""
        path = self.directory / f"{user}.token"
        if not path.exists():
            path.touch(mode=0o600)
            path.write_text(self.create_token(user, roles))
        return path

    def client_environment(self, token_file: Path) -> dict[str, str]:
        """Returns the environment of an application, as the production guide describes it."""
        return {**self._environment, "RAFTQ_SERVER": self.servers, "RAFTQ_CA": str(self.ca), "RAFTQ_TOKEN_FILE": str(token_file)}

    def require_tokens(self) -> None:
        """Makes the cluster require tokens. The methods of this class then use an admin token."""
        self._token = self.create_token("runner", "admin")
        self.administer("auth", "require", "--same-user")

    def _run(self, *arguments: object) -> str:
        return run_raftq(*arguments, program=self.program, directory=self.directory)

    def _host_of(self, node: int) -> Host:
        return self._hosts.get(node, Host(self._host))

    def _reserve_ports(self) -> MemberPorts:
        api, peer = (self._reservations.enter_context(reserve_port(self._host)).getsockname()[1] for _ in range(2))
        return MemberPorts(api, peer, peer)

    def _configure(self, node: int, ports: MemberPorts, member_tables: str) -> None:
        host = self._host_of(node).address
        self.addresses[node] = f"{host}:{ports.api}"
        config = (
            f'id = {node}\ndata_dir = "{self.directory}/node{node}"\napi = "{self.addresses[node]}"\n'
            f'peer = "{host}:{ports.peer}"\nadvertise_peer = "{host}:{ports.advertised_peer}"\n'
            f"{member_tables}{self._settings}"
        )
        if self._tls:
            self._run("certs", "node", node, "--ca", "ca", "--host", host, "--out", f"tls{node}")
            config += f'[tls]\ndir = "{self.directory}/tls{node}"\n'
        (self.directory / f"node{node}.toml").write_text(config)

    def _spawn(self, node: int, *options: str) -> None:
        command = [str(self.program), "node", "--config", f"{self.directory}/node{node}.toml", *options, *self._arguments]
        command = [*self._host_of(node).command_prefix, *command]
        log_path = self.directory / f"node{node}.log"
        environment = self._environment if log_path.exists() else {**self._environment, **FIRST_START}
        with log_path.open("ab") as log:
            self.processes[node] = subprocess.Popen(command, env=environment, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def _is_ready(self, node: int) -> bool:
        # Listing the queues needs the leader's confirmation, which shows that a resumed node has caught up.
        for path in ("/readyz", "/v1/queues", "/v1/cluster"):
            status, response = self._send(node, "GET", path)
            if status != http.HTTPStatus.OK:
                return False
        return bool(response["feature_level"] == response["feature_level_known"])

    def _send(
        self, node: int, method: str, path: str, body: object = None, headers: Mapping[str, str] | None = None
    ) -> tuple[int | None, Any]:
        """Sends one request. The status is `None` if the node did not respond."""
        authorization = {"authorization": f"Bearer {self._token}"} if self._token else {}
        connection = (
            http.client.HTTPSConnection(self.addresses[node], timeout=REQUEST_TIMEOUT_S, context=self._tls)
            if self._tls
            else http.client.HTTPConnection(self.addresses[node], timeout=REQUEST_TIMEOUT_S)
        )
        try:
            with closing(connection):
                connection.request(method, path, None if body is None else json.dumps(body), {**authorization, **(headers or {})})
                response = connection.getresponse()
                is_metrics = path == "/metrics"
                return response.status, response.read().decode() if is_metrics else json.load(response)
        except (OSError, http.client.HTTPException):
            return None, {}

    def _until(self, description: str, probe: Callable[[], Result | None]) -> Result:
        """Returns the first true value of `probe`. Fails early if a node has exited."""
        deadline = time.monotonic() + TIMEOUT_S
        while not (result := probe()):
            for node, process in list(self.processes.items()):
                if process.poll() is not None:
                    raise ClusterError(f"node {node} exited with code {process.returncode}: {self.log(node)}")
            if time.monotonic() > deadline:
                raise ClusterError(f"timed out waiting for {description}: see the logs in {self.directory}")
            time.sleep(0.05)
        return result


def binary() -> Path:
    """Returns the binary under test: `RAFTQ_BIN`, or else the debug build."""
    target = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target"))
    path = Path(os.environ.get("RAFTQ_BIN") or target / "debug/raftq").resolve()
    if not path.is_file():
        raise ClusterError(f"cannot find {path}: run `scripts/build`, or set RAFTQ_BIN")
    return path


def run_raftq(*arguments: object, program: Path | None = None, directory: Path | None = None) -> str:
    """Runs the command-line client, and returns the standard output."""
    command = [str(program or binary()), *map(str, arguments)]
    return subprocess.run(command, cwd=directory, env=clean_environment(), check=True, stdout=subprocess.PIPE, text=True).stdout


def clean_environment() -> dict[str, str]:
    """Returns the environment without the variables that would configure a node or a client."""
    return {name: value for name, value in os.environ.items() if not name.startswith("RAFTQ_")}


def reserve_port(host: str) -> socket.socket:
    """Keeps a port away from other processes until the socket is closed, even while its server is down.

    Linux lets a server with SO_REUSEADDR listen on a port to which another socket is only bound.
    """
    reservation = socket.socket()
    reservation.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    reservation.bind((host, 0))
    return reservation


def free_ports(count: int, host: str = "127.0.0.1") -> list[int]:
    """Returns distinct ports that are free now, without reserving them."""
    with ExitStack() as stack:
        return [stack.enter_context(reserve_port(host)).getsockname()[1] for _ in range(count)]

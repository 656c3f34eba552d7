"""Runs a cluster that was set up as the deployment guide recommends: with `cluster init` and `join`, TLS and tokens."""

from __future__ import annotations

import fcntl
import os
import signal
import ssl
import subprocess
from collections.abc import Mapping
from pathlib import Path

from local_cluster import FIRST_START, HOST, TIMEOUT_S, Cluster, ClusterError, MemberPorts


class JoinedCluster(Cluster):
    """A `with` block sets up the nodes, and then runs them as child processes, as a supervisor would."""

    def __init__(self, directory: Path, size: int = 3, variables: Mapping[str, str] | None = None) -> None:
        # The setup logs its user in, which must not replace the developer's own login.
        variables = {"RAFTQ_PROFILE": "test", "XDG_CONFIG_HOME": str(directory / "config"), **(variables or {})}
        super().__init__(directory, members=0, variables=variables)

        self.ports: dict[int, MemberPorts] = {node: self._reserve_ports() for node in range(1, size + 1)}
        self.addresses = {node: f"{HOST}:{ports.api}" for node, ports in self.ports.items()}
        #: Further environment variables of single nodes.
        self.node_variables: dict[int, Mapping[str, str]] = {}
        self.ca = directory / "api-ca.pem"
        self.admin_token_file = directory / "node1/admin/token"

    def start(self) -> None:
        if not self.ca.exists():
            self.set_up()
        super().start()

    def set_up(self) -> None:
        """Creates the cluster, and leaves its nodes stopped."""
        try:
            self._run_setup("cluster", "init", *self._placement(1))
            _, *join = self.administer("cluster", "join-command").split()
            for node in list(self.ports)[1:]:
                self._run_setup(*join, *self._placement(node))
            self.ca.write_text(self.administer("cluster", "ca") + "\n")
        finally:
            for pid_file in self.directory.glob("node*/node.pid"):
                kill_background_process(pid_file)

        self._tls = ssl.create_default_context(cafile=self.ca)
        self._token = self.admin_token_file.read_text().strip()

    def move_peer_listener(self, node: int) -> MemberPorts:
        """Frees the port at which the others reach a stopped node, so that a relay can listen there."""
        self.ports[node] = self.ports[node]._replace(peer=self._reserve_ports().peer)
        return self.ports[node]

    def spawn(self, node: int) -> None:
        ports = self.ports[node]
        command = [str(self.program), "node", "--config", f"{self.directory}/node{node}/node.toml"]
        command += ["--peer", f"{HOST}:{ports.peer}", "--advertise-peer", f"{HOST}:{ports.advertised_peer}"]
        # With tokens, the pool would otherwise need a second user, and therefore root.
        command += ["--commands-same-user", "true"]
        environment = {**self._environment, **self.node_variables.get(node, {})}
        with (self.directory / f"node{node}.log").open("ab") as log:
            self.processes[node] = subprocess.Popen(command, env=environment, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def administer(self, *arguments: str) -> str:
        return self._run_setup("--credentials", str(self.admin_token_file.parent), *arguments)

    def _placement(self, node: int) -> list[str]:
        peer = f"{HOST}:{self.ports[node].peer}"
        return ["--dir", f"node{node}", "--host", HOST, "--api", self.addresses[node], "--peer", peer]

    def _run_setup(self, *arguments: str) -> str:
        command = [str(self.program), "--timeout", f"{TIMEOUT_S}s", *arguments]
        environment = {**self._environment, **FIRST_START}
        result = subprocess.run(command, cwd=self.directory, env=environment, capture_output=True, text=True)
        if result.returncode:
            raise ClusterError(f"cannot set up the cluster in {self.directory}: {result.stderr}")
        return result.stdout.strip()


def kill_background_process(pid_file: Path) -> None:
    """The process locks its PID file. The lock shows that the ID is still its own, and later that it has exited."""
    with pid_file.open() as file:
        try:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            os.kill(int(file.read()), signal.SIGKILL)
            fcntl.flock(file, fcntl.LOCK_EX)

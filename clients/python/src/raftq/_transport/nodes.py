"""Selects the node for each request. The client stays with the last known leader, and rotates to the next node on failure."""

from __future__ import annotations

import os
import threading
from collections import Counter
from collections.abc import Collection, Iterable
from contextlib import suppress

from .addresses import AddressBook
from .clock import now
from .cluster_guard import ClusterGuard
from .contact import ContactMonitor
from .credentials import Credentials
from .tls import HTTP, HTTPS, Path, TlsConfig

DEFAULT = "127.0.0.1:7401,127.0.0.1:7402,127.0.0.1:7403"

# A cluster has at most seven members, so this limit only stops a faulty server from growing the list indefinitely.
KNOWN_MAX = 32
# How long the client uses forwarding instead of connecting directly to an unreachable leader.
UNREACHABLE_S = 30.0


def authority(text: str) -> str:
    """Extracts `host:port` from `host:port`, `http://host:port/` or `https://host:port/`."""
    rest = text.strip()
    rest = rest.removeprefix(HTTP).removeprefix(HTTPS)
    rest = rest.split("/")[0]
    host, _, port = rest.rpartition(":")
    plain = host and "@" not in host and " " not in rest and rest.isprintable()
    if not (plain and port.isdecimal() and 0 < int(port) < 65536):
        raise ValueError(f"invalid server address {text!r}: expected host:port")
    return rest


def split_servers(servers: str | Iterable[str]) -> list[str]:
    texts = [servers] if isinstance(servers, str) else servers
    return [part for text in texts for part in text.split(",") if part.strip()]


def _job_token_file(nodes: Collection[str]) -> str | None:
    """Returns the credential of the job that runs this process, if all of `nodes` belong to that job's cluster."""
    # A worker of 0.16.0 sets only `RAFTQ_SERVER`.
    job_servers = os.environ.get("RAFTQ_JOB_SERVER") or os.environ.get("RAFTQ_SERVER", "")
    with suppress(ValueError):
        if set(map(authority, split_servers(job_servers))).issuperset(nodes):
            return os.environ.get("RAFTQ_JOB_TOKEN_FILE")
    return None


class NodeSelector:
    """The known nodes of one cluster, shared by all connections of a client."""

    def __init__(
        self,
        servers: str | Iterable[str] | None,
        ca: Path | None = None,
        token: str | None = None,
        token_file: Path | None = None,
    ) -> None:
        if servers is None:
            servers = os.environ.get("RAFTQ_SERVER") or DEFAULT

        listed = split_servers(servers)
        #: The server list as the caller wrote it.
        self.given = ",".join(listed)
        self._configured = list(dict.fromkeys(authority(part) for part in listed))
        #: The configured nodes, followed by the members and the targets of redirects. The list is replaced and never changed.
        self._known = self._configured
        if not self._known:
            raise ValueError("the server list is empty: expected host:port")

        self.security = TlsConfig(listed, ca)
        self.guard = ClusterGuard(self._configured, trusts_members=self.security.has_cluster_ca)
        self.credentials = Credentials(token, token_file, _job_token_file(self._configured))
        self.named = ",".join(self.security.scheme + node for node in self._known)
        self.addresses = AddressBook()

        self._current = self._known[0]
        #: The latest valid `raftq-members` header.
        self.members = ""
        #: The monitors of the workers that use these nodes.
        self.monitors: tuple[ContactMonitor, ...] = ()
        self._lock = threading.Lock()
        #: Whether any node has ever responded.
        self.reached = False
        #: The last redirect target that was unreachable, and the time of that failure.
        self.unreachable_leader: tuple[str, float] | None = None

    def __len__(self) -> int:
        return len(self._known)

    @property
    def current(self) -> str:
        return self._current

    @property
    def address_count(self) -> int:
        """The number of IP addresses of all nodes, as far as the client knows."""
        return sum(self.addresses.count(node) for node in self._known)

    def look_up_all(self) -> None:
        for node in self._known:
            self.addresses.resolver.look_up(node)

    def is_exhausted(self, failures: Counter[str], tried: Collection[str]) -> bool:
        """Returns whether every configured node has failed once for each of its IP addresses, and the others were tried."""
        is_covered = all(node in tried or failures[node] for node in self._known)
        return is_covered and all(failures[node] >= self.addresses.count(node) for node in self._configured)

    def learn(self, members: str | None) -> None:
        """Replaces the learned nodes with those of a `raftq-members` header, unless the header is malformed."""
        if not members or members == self.members:
            return

        listed = [part.strip() for part in members.split(",")]
        try:
            if len(listed) > KNOWN_MAX or any(authority(part) != part for part in listed):
                return
        except ValueError:
            return

        with self._lock:
            self.members = members
            self._known = list(dict.fromkeys([*self._configured, *listed]))

    def inherit(self, members: str, cluster: str | None) -> None:
        """Takes over what another process has learned about the same cluster."""
        self.guard.adopt(cluster)
        self.learn(members)

    def add_monitor(self, monitor: ContactMonitor) -> None:
        with self._lock:
            self.monitors += (monitor,)

    def remove_monitor(self, monitor: ContactMonitor) -> None:
        with self._lock:
            self.monitors = tuple(other for other in self.monitors if other is not monitor)
        monitor.close()

    def is_unreachable(self, leader: str) -> bool:
        """Returns whether a recent connection to `leader` failed."""
        last_failure = self.unreachable_leader
        return last_failure is not None and last_failure[0] == leader and now() - last_failure[1] < UNREACHABLE_S

    def after(self, node: str) -> str:
        """Returns the node that follows `node` in the list."""
        nodes = self._known
        return nodes[(nodes.index(node) + 1) % len(nodes)] if node in nodes else nodes[0]

    def prefer(self, leader: str) -> None:
        """Directs subsequent requests to `leader`."""
        if leader == self.current:
            return
        with self._lock:
            if leader not in self._known and len(self._known) < KNOWN_MAX:
                self._known = [*self._known, leader]
            if leader in self._known:
                self._current = leader

    def avoid(self, node: str) -> None:
        """Rotates away from a failed node, unless another thread has already done so."""
        with self._lock:
            if self.current == node:
                self._current = self.after(node)

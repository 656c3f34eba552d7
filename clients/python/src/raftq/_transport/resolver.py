"""Looks up the IP addresses of nodes, and remembers them so that a slow name server can't cost a worker its leases."""

from __future__ import annotations

import os
import socket
import threading
from concurrent.futures import Future
from contextlib import suppress
from typing import Any, NamedTuple

from .clock import now

# How long a connection waits for a lookup before it uses the last known addresses.
SLOW_LOOKUP_S = 0.1


class Candidate(NamedTuple):
    """One result of `getaddrinfo`."""

    family: int
    kind: int
    protocol: int
    name: str
    #: The socket address, which starts with the IP address and the port.
    peer: tuple[Any, ...]


class SlowLookup(ConnectionError):
    """The first lookup of a name has not finished yet."""


def address(node: str) -> tuple[str, int]:
    """Returns the host and port for a socket, without the brackets around an IPv6 address."""
    host, _, port = node.rpartition(":")
    return host.strip("[]"), int(port)


class Lookup:
    """One lookup of a node. It runs in a daemon thread, because the C library can neither time it out nor cancel it."""

    def __init__(self, node: str, known: list[Candidate]) -> None:
        self._node = node
        self._started = now()
        self._process = os.getpid()
        self._error: Exception = SlowLookup("the name lookup timed out")
        #: The result of this lookup, or else of the last lookup that succeeded.
        self.known = known
        self.finished: Future[None] = Future()
        # A waiter that gives up must not cancel the future for the other waiters.
        self.finished.set_running_or_notify_cancel()

    def start(self) -> None:
        with suppress(OSError, ValueError):  # An IP address needs no thread.
            self.known = self._query(socket.AI_NUMERICHOST)
            return self.finished.set_result(None)
        try:
            threading.Thread(target=self._run, name="raftq lookup", daemon=True).start()
        except RuntimeError:  # The interpreter is shutting down, or has too many threads.
            self._run()

    @property
    def is_running(self) -> bool:
        """A forked process doesn't inherit the thread."""
        return self._process == os.getpid() and not self.finished.done()

    def patience_s(self, seconds: float) -> float:
        """Returns how long to wait for `finished`, in a connection attempt that may take `seconds`."""
        return min(max(self._started + SLOW_LOOKUP_S - now(), 0), seconds / 2) if self.known else seconds

    def candidates(self) -> list[Candidate]:
        """Returns the newest addresses. Raises `OSError` if the name has never been resolved."""
        error = self._error
        if self.known:
            return self.known
        raise (SlowLookup if isinstance(error, SlowLookup) else ConnectionError)(str(error))

    def _run(self) -> None:
        try:
            self.known = self._query(0)
        except (OSError, ValueError) as error:  # A malformed name raises `UnicodeError`.
            self._error = error
        finally:
            self.finished.set_result(None)

    def _query(self, flags: int) -> list[Candidate]:
        return [Candidate(*result) for result in socket.getaddrinfo(*address(self._node), type=socket.SOCK_STREAM, flags=flags)]


class Resolver:
    """The lookups of one client. Connections share a running lookup, so a name server that hangs occupies one thread per node."""

    def __init__(self) -> None:
        self._latest: dict[str, Lookup] = {}

    def look_up(self, node: str) -> Lookup:
        """Starts a lookup unless one is running, and returns it without waiting."""
        latest = self._latest.get(node)
        if latest is not None and latest.is_running:
            return latest
        lookup = Lookup(node, latest.known if latest else [])
        lookup.start()
        self._latest[node] = lookup
        return lookup

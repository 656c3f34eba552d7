"""Connects to a name that can have several IP addresses.

Attempts start at short intervals and overlap, and the first connection wins (RFC 8305). A silent address therefore costs only one
interval.
"""

from __future__ import annotations

import os
import selectors
import socket
from collections import deque
from concurrent import futures
from contextlib import suppress
from typing import Any

from .clock import now
from .resolver import Candidate, Resolver

STAGGER_S = 0.25
TIMED_OUT = "the connection timed out"


class ConnectTimeout(ConnectionError):
    """An address neither accepted nor refused a connection."""


class AddressBook:
    """Remembers which addresses of each node have failed, so that the next connection tries the others first."""

    def __init__(self) -> None:
        self.resolver = Resolver()
        self._failed_at: dict[str, dict[tuple[Any, ...], float]] = {}

    def count(self, node: str) -> int:
        """Returns how many addresses `node` had at the last lookup."""
        return len(self._failed_at.get(node, ())) or 1

    def demote(self, node: str, peer: tuple[Any, ...] | None) -> None:
        """Moves a failed address of `node` to the end of the order."""
        failure_times = self._failed_at.get(node, {})
        if peer is not None and peer[:2] in failure_times:
            failure_times[peer[:2]] = now()

    def connect(self, node: str, seconds: float, timeout: float) -> tuple[socket.socket, tuple[Any, ...]]:
        """Returns a non-blocking socket and its peer. `seconds` is the request's time, and each address gets `timeout`."""
        lookup = self.resolver.look_up(node)
        with suppress(futures.TimeoutError):
            lookup.finished.result(lookup.patience_s(max(seconds, timeout)))
        candidates = self.order(node, lookup.candidates())
        opened, winner = _race(candidates, stagger_s(candidates, seconds), timeout)
        self.demote_losers(node, candidates, winner)
        return opened, winner.peer

    def order(self, node: str, candidates: list[Candidate]) -> list[Candidate]:
        """Records the current addresses of `node`, and returns them with the most recent failure last."""
        before = self._failed_at.get(node, {})
        failed_at = self._failed_at[node] = {entry.peer[:2]: before.get(entry.peer[:2], 0.0) for entry in candidates}
        return sorted(candidates, key=lambda one: failed_at[one.peer[:2]])

    def demote_losers(self, node: str, candidates: list[Candidate], winner: Candidate) -> None:
        """Demotes the addresses that lost a race despite their head start."""
        for loser in candidates[: candidates.index(winner)]:
            self.demote(node, loser.peer)


def stagger_s(candidates: list[Candidate], seconds: float) -> float:
    """Returns an interval that leaves at least half of `seconds` after the last attempt has started."""
    return min(STAGGER_S, seconds / 2 / max(len(candidates), 1))


def new_socket(candidate: Candidate) -> socket.socket:
    opened = socket.socket(candidate.family, candidate.kind, candidate.protocol)
    opened.setblocking(False)
    opened.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return opened


def _race(candidates: list[Candidate], stagger: float, timeout: float) -> tuple[socket.socket, Candidate]:
    untried = deque(candidates)
    error: OSError = ConnectionError("the name has no addresses")
    with selectors.DefaultSelector() as selector:
        try:
            while untried or selector.get_map():
                if untried:
                    try:
                        candidate = untried.popleft()
                        sock = _start_connecting(candidate)
                    except OSError as failure:
                        error = failure
                        continue
                    selector.register(sock, selectors.EVENT_WRITE, (sock, candidate))

                ready = selector.select(stagger if untried else timeout)
                if not ready and not untried:
                    raise ConnectTimeout(TIMED_OUT)

                for key, _ in ready:
                    sock, candidate = selector.unregister(key.fileobj).data
                    code = sock.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)
                    if code == 0:
                        return sock, candidate
                    sock.close()
                    error = OSError(code, os.strerror(code))
        finally:
            for key in list(selector.get_map().values()):
                selector.unregister(key.fileobj).data[0].close()
    raise error


def _start_connecting(candidate: Candidate) -> socket.socket:
    opened = new_socket(candidate)
    try:
        with suppress(BlockingIOError):
            opened.connect(candidate.peer)
    except BaseException:
        opened.close()
        raise
    return opened

"""Opens the connections of the asyncio client, by the rules of `addresses`.

This module doesn't use `happy_eyeballs_delay`, because uvloop lacks that option and it can't change the order of the addresses.
"""

from __future__ import annotations

import asyncio
import socket
from collections import deque

from .addresses import TIMED_OUT, ConnectTimeout, new_socket, stagger_s
from .clock import now
from .connection import CONNECT_S, HANDSHAKE_S
from .nodes import NodeSelector
from .resolver import Candidate, Lookup, address
from .tls import SlowHandshake, explain_tls_error

# Polling leaves no callback on a lookup that hangs, however many connections give up on it.
LOOKUP_POLL_S = 0.002

Streams = tuple[asyncio.StreamReader, asyncio.StreamWriter]


async def connect(nodes: NodeSelector, node: str, seconds: float) -> Streams:
    """Connects to `node`. Raises a descriptive `OSError` on failure."""
    addresses = nodes.addresses
    context = nodes.security.context
    host, _ = address(node)
    candidates = addresses.order(node, await _resolve(addresses.resolver.look_up(node), max(seconds, CONNECT_S)))
    sock, winner = await _race(candidates, stagger_s(candidates, seconds), CONNECT_S)
    addresses.demote_losers(node, candidates, winner)

    if context is None:
        return await asyncio.open_connection(sock=sock)

    handshake = asyncio.open_connection(sock=sock, ssl=context, server_hostname=host)
    try:
        return await asyncio.wait_for(handshake, max(min(seconds, HANDSHAKE_S), 0.001))
    except (OSError, asyncio.TimeoutError) as error:
        addresses.demote(node, winner.peer)
        if isinstance(error, asyncio.TimeoutError):
            raise SlowHandshake from None
        raise explain_tls_error(error, host) from None


async def _resolve(lookup: Lookup, seconds: float) -> list[Candidate]:
    deadline = now() + lookup.patience_s(seconds)
    pause = LOOKUP_POLL_S
    while lookup.is_running and now() < deadline:
        await asyncio.sleep(min(pause, deadline - now()))
        pause *= 1.5
    return lookup.candidates()


async def _race(candidates: list[Candidate], stagger: float, timeout: float) -> tuple[socket.socket, Candidate]:
    untried = deque(candidates)
    error: OSError = ConnectionError("the name has no addresses")
    attempts: dict[asyncio.Task[socket.socket], Candidate] = {}
    try:
        while untried or attempts:
            if untried:
                candidate = untried.popleft()
                attempts[asyncio.create_task(_connect_socket(candidate))] = candidate

            wait_s = stagger if untried else timeout
            ready, _ = await asyncio.wait(attempts, timeout=wait_s, return_when=asyncio.FIRST_COMPLETED)
            if not ready and not untried:
                raise ConnectTimeout(TIMED_OUT)

            for attempt in ready:
                candidate = attempts.pop(attempt)
                try:
                    return attempt.result(), candidate
                except OSError as failure:
                    error = failure
    finally:
        for attempt in attempts:
            attempt.cancel()
            attempt.add_done_callback(_close_result)
    raise error


async def _connect_socket(candidate: Candidate) -> socket.socket:
    opened = new_socket(candidate)
    try:
        await asyncio.get_running_loop().sock_connect(opened, candidate.peer)
    except BaseException:
        opened.close()
        raise
    return opened


def _close_result(attempt: asyncio.Task[socket.socket]) -> None:
    if not attempt.cancelled() and attempt.exception() is None:
        attempt.result().close()

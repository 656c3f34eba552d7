"""Points an application's client at a temporary node."""

# ruff: noqa: SLF001  Only tests and `dev` may redirect a client, so it has no public way to do that.

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING

from .._transport.nodes import NodeSelector
from .._waiting import SharedWaiter

if TYPE_CHECKING:
    from ..client import Client


@contextmanager
def redirected(client: Client, servers: str) -> Iterator[None]:
    """Sends the requests in the block to `servers`, without the client's credentials."""
    settings = client.settings
    waiter = client._waiter

    with client._using_nodes(NodeSelector(servers, token="")):
        client.settings = {**settings, "servers": servers, "ca": None, "token": "", "token_file": None}
        client._waiter = SharedWaiter(client.session)
        client.functions.workers.invalidate()
        try:
            yield
        finally:
            client._waiter.close()
            client.settings = settings
            client._waiter = waiter
            client.functions.workers.invalidate()

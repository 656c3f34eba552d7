"""What a client was made with, so that another process can make the same."""

from __future__ import annotations

import functools
import os
from typing import Any

from ._transport.tls import Path


class PicklableClient:
    """The base of both clients. One that is given to another process is made anew there: connections and locks stay here."""

    def __init__(
        self, servers: str, ca: Path | None, token: str | None, token_file: Path | None, user: str | None, timeout: float
    ) -> None:
        # The other process may begin in another directory.
        ca, token_file = (os.path.abspath(file) if file else None for file in (ca, token_file))
        #: The arguments of the client.
        self.settings: dict[str, Any] = {
            "servers": servers,
            "ca": ca,
            "token": token,
            "token_file": token_file,
            "user": user,
            "timeout": timeout,
        }

    def __reduce__(self) -> tuple[Any, ...]:
        return functools.partial(type(self), **self.settings), ()
